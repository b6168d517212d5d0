"""Reads the memory limit of this process's container, and how much memory the process has used.

The kernel kills a replica that reaches its limit. All replicas hold the same cluster, so they die together, and again
at each start. The alert and `doctor` therefore warn well before that.
"""

from collections.abc import Iterator
from pathlib import Path
from typing import Final

_LIMIT_FILES: Final = {"": "memory.max", "memory": "memory.limit_in_bytes"}
"""The file that has the limit, by the controller's name in /proc/self/cgroup. That name is empty in cgroup v2."""
_UNLIMITED: Final = 2**60
"""cgroup v1 has no word for "no limit", and writes a number near 2**63."""


def memory_limit(root: Path = Path("/")) -> int:
    """Return the lowest limit of this process's cgroup and its parents in bytes, or 0 if there is none."""
    limits = []
    for path in _limit_files(root):
        text = _read_text_or_empty(path).strip()
        # Without a limit, cgroup v2 writes "max".
        if text.isdecimal() and int(text) < _UNLIMITED:
            limits.append(int(text))
    return min(limits, default=0)


def _limit_files(root: Path) -> Iterator[Path]:
    """Yield the files that may have a memory limit: that of this process's cgroup, and those of its parents."""
    # A line is `ID:CONTROLLER:CGROUP`, such as `0::/kubepods/pod1` in cgroup v2, or `4:memory:/kubepods/pod1` in v1.
    for line in _read_text_or_empty(root / "proc/self/cgroup").splitlines():
        _, controller, cgroup_name = line.split(":", 2)
        if controller not in _LIMIT_FILES:
            continue

        # The last parent is the mount point itself. A container may see its own cgroup there, although the cgroup's
        # name is the one that the host uses.
        mount_point = root / "sys/fs/cgroup" / controller
        own_cgroup = Path(cgroup_name.lstrip("/"))
        for cgroup in (own_cgroup, *own_cgroup.parents):
            yield mount_point / cgroup / _LIMIT_FILES[controller]


def memory_counts() -> dict[str, int]:
    """Return the limit and the peak use for GetServerInfo, or nothing if there is no limit."""
    limit = memory_limit()
    if not limit:
        return {}
    import resource  # noqa: PLC0415 - Windows lacks it, and `berth why` runs a server in its own process there

    peak_kibibytes = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss
    return {"memory_limit_bytes": limit, "memory_peak_bytes": peak_kibibytes * 1024}


def _read_text_or_empty(path: Path) -> str:
    try:
        return path.read_text(encoding="utf-8", errors="replace")
    except OSError:
        return ""

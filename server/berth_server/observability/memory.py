"""Reads the memory limit of this process's container, and how much memory the process has used.

The kernel kills a replica that reaches its limit. All replicas hold the same cluster, so they die together, and again
at each start. The alert and `doctor` therefore warn well before that.
"""

from pathlib import Path
from typing import Final

_LIMIT_FILES: Final = {"": "memory.max", "memory": "memory.limit_in_bytes"}
"""The file that has the limit, by the controller's name in /proc/self/cgroup. That name is empty in cgroup v2."""
_UNLIMITED: Final = 2**60
"""cgroup v1 has no word for "no limit", and writes a number near 2**63."""


def memory_limit(root: Path = Path("/")) -> int:
    """Return the lowest limit of this process's cgroup and its parents in bytes, or 0 if there is none."""
    limits = []
    for line in _text_of(root / "proc/self/cgroup").splitlines():
        _, controller, name = line.split(":", 2)
        if controller not in _LIMIT_FILES:
            continue
        # A container may see its own cgroup at the mount point, although the name is the one that the host uses.
        own = Path(name.lstrip("/"))
        for group in (own, *own.parents):
            text = _text_of(root / "sys/fs/cgroup" / controller / group / _LIMIT_FILES[controller]).strip()
            if text.isdecimal() and int(text) < _UNLIMITED:
                limits.append(int(text))
    return min(limits, default=0)


def memory_counts() -> dict[str, int]:
    """Return the limit and the peak use for GetServerInfo, or nothing if there is no limit."""
    limit = memory_limit()
    if not limit:
        return {}
    import resource  # noqa: PLC0415 - Windows lacks it, and `berth why` runs a server in its own process there

    peak_kibibytes = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss
    return {"memory_limit_bytes": limit, "memory_peak_bytes": peak_kibibytes * 1024}


def _text_of(path: Path) -> str:
    try:
        return path.read_text(encoding="utf-8", errors="replace")
    except OSError:
        return ""

"""Runs a command in namespaces and cgroups of its own, so that a kubelet in it cannot change the host.

This is the host's side; `init.sh` is the inside. Processes, mounts, interfaces and firewall rules end with the
namespaces, even if the caller is killed. The cgroups are removed here, so a SIGKILL leaves them behind, empty.
"""

import errno
import os
import subprocess
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from ipaddress import IPv4Interface
from pathlib import Path
from typing import Final

BRIDGE: Final = IPv4Interface("10.88.0.1/16")
"""The node's address, and the network of its Pods. Nothing is routed between it and the host."""
CGROUPS: Final = Path("/sys/fs/cgroup")
CGROUP_PREFIX: Final = "berth-node-"
_INIT: Final = Path(__file__).parent / "init.sh"
_UNSHARE: Final = (
    *("setpriv", "--pdeathsig", "KILL"),
    *("unshare", "--mount", "--net", "--pid", "--ipc", "--uts", "--kill-child", "--mount-proc"),
)
# A cgroup namespace is rooted where its first process is, so that process joins the cgroups first.
_JOIN: Final = 'until [ "$1" = -- ]; do echo $$ > "$1/cgroup.procs"; shift; done; exec unshare --cgroup "$@"'
_CPU_WEIGHT: Final = {"cpu.shares": "2048", "cpu.weight": "200"}
"""Twice the default, for cgroup v1 and v2. By default the whole node would get the CPU share of one host thread."""
_EXIT_SECONDS: Final = 60.0


def run_isolated(command: Sequence[str], folder: Path, environment: Mapping[str, str]) -> int:
    """Run a command that may write to `folder`, and return its exit code once all that it started is gone."""
    with ExitStack() as stack:
        cgroups = [str(stack.enter_context(_cgroup(parent))) for parent in cgroup_parents()]
        whole = [*_UNSHARE, "sh", "-ec", _JOIN, "join", *cgroups, "--", str(_INIT), str(folder), str(BRIDGE), *command]
        return subprocess.run(whole, env=environment, check=False).returncode


def cgroup_parents() -> Iterator[Path]:
    """Yield the cgroup below which the node's is created, for each hierarchy."""
    for line in Path("/proc/self/cgroup").read_text().splitlines():
        _, controllers, own = line.split(":", 2)
        hierarchy = CGROUPS / (controllers.removeprefix("name=") or "unified")
        if hierarchy.is_dir():
            yield hierarchy / own.lstrip("/")
        elif not controllers and (CGROUPS / "cgroup.controllers").exists():
            # In cgroup v2 a cgroup that has processes cannot pass controllers on to children.
            yield CGROUPS / Path(own).parent.relative_to("/")


@contextmanager
def _cgroup(parent: Path) -> Iterator[Path]:
    path = parent / f"{CGROUP_PREFIX}{os.getpid()}"
    path.mkdir()
    try:
        for name in ("cpuset.cpus", "cpuset.mems"):
            # A new cpuset of cgroup v1 is empty, and no process can join it.
            if (parent / name).exists() and (path / name).exists():
                (path / name).write_text((parent / name).read_text())
        for name, weight in _CPU_WEIGHT.items():
            if (path / name).exists():
                (path / name).write_text(weight)
        yield path
    finally:
        _remove(path)


def _remove(cgroup: Path) -> None:
    """Remove a tree of cgroups, waiting for the kernel to end the processes in it."""
    deadline = time.monotonic() + _EXIT_SECONDS
    while cgroup.exists():
        try:
            for folder, _, _ in os.walk(cgroup, topdown=False):
                Path(folder).rmdir()
        except OSError as error:
            if error.errno != errno.EBUSY or time.monotonic() > deadline:
                raise
            time.sleep(0.1)

"""Runs each scenario on a real node, as one test and so in one worker, and checks the host around it."""

import os
import socket
from pathlib import Path
from typing import Final

import pytest

from testkit.node.isolation import CGROUP_PREFIX, cgroup_parents
from testkit.node.launch import launch, missing
from testkit.programs.needs import skip

SYSCTLS: Final = ("kernel/panic", "kernel/panic_on_oops", "vm/overcommit_memory", "net/ipv4/ip_forward")
FOLDERS: Final = ("/var/lib/kubelet", "/var/lib/containerd", "/var/log/pods", "/run/containerd", "/sys/class/net/cni0")


def host() -> dict[str, object]:
    """Return what a node would change on the host if it were not isolated, or not removed."""
    cgroups = [parent / name for parent in cgroup_parents() for name in ("k8s.io", f"{CGROUP_PREFIX}{os.getpid()}")]
    return {
        "hostname": socket.gethostname(),
        **{name: Path("/proc/sys", name).read_text() for name in SYSCTLS},
        **{str(path): path.exists() for path in (*map(Path, FOLDERS), *cgroups)},
    }


@pytest.mark.slow
@pytest.mark.programs
@pytest.mark.timeout(2400)
@pytest.mark.parametrize("name", ["scenario", "separate_driver", "guard"])
def test_a_release_on_a_real_node(name: str, tmp_path: Path) -> None:
    """Every step of the scenario passes, and the host is as it was."""
    if reason := missing():
        skip(reason)
    before = host()
    scenario = str(Path(__file__).with_name(f"{name}.py"))
    code = launch(["-m", "pytest", "-xv", scenario, "-k", "not test_the_gaps_are_short"], tmp_path)
    assert code == 0, f"see the captured output, and the logs in {tmp_path}"
    assert host() == before

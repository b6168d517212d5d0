"""kube-scheduler with Berth's extender, beside kube-scheduler alone and with `least_extender`.

The CPU and memory are those of both processes.

`python -m benchmarks.peers.extender` measures how soon rejected Pods are bound after a reservation is released.
"""

import subprocess
import sys
import tempfile
import time
import urllib.request
from collections.abc import Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager, suppress
from pathlib import Path
from typing import Any, Final

import uvloop
import yaml

from benchmarks.peers import schedulers
from benchmarks.peers.case import Case
from benchmarks.peers.pods import plain
from testkit.cluster.api import admin
from testkit.cluster.binaries import require
from testkit.cluster.extender import GROUPS, flood
from testkit.cluster.gates import scheduling_flags
from testkit.cluster.processes import CRDS, Cluster, running
from testkit.e2e.process import COMMAND, DEADLINE
from testkit.programs.ports import free_port


@contextmanager
def extended(cluster: Cluster, config: Mapping[str, Any], *flags: str) -> Iterator[Sequence[int]]:
    """Run Berth, and once its extender answers, kube-scheduler with the configuration that Berth prints."""
    port = free_port()
    with (
        schedulers.berth(cluster, {**GROUPS, **config}, f"--extender-listen=127.0.0.1:{port}", *flags) as ours,
        _kube_scheduler_calling(cluster, port) as theirs,
    ):
        yield [*ours, *theirs]


@contextmanager
def _least_extended(cluster: Cluster, _: Mapping[str, Any]) -> Iterator[Sequence[int]]:
    port = free_port()
    command = [sys.executable, "-m", "benchmarks.peers.least_extender", str(cluster.kubeconfig()), str(port)]
    with (
        schedulers.running(command, cluster.folder / "least.log") as least,
        _kube_scheduler_calling(cluster, port) as theirs,
    ):
        yield [least, *theirs]


def _kube_scheduler_calling(cluster: Cluster, port: int) -> AbstractContextManager[Sequence[int]]:
    printed = subprocess.check_output([COMMAND, "extender-config", f"--extender-listen=127.0.0.1:{port}"])  # noqa: S603
    extenders = yaml.safe_load(printed)["extenders"]
    _until_ready(extenders[0]["urlPrefix"])
    return schedulers.kube_scheduler(cluster, {}, extenders=extenders)


def _until_ready(url: str) -> None:
    deadline, body = time.monotonic() + DEADLINE, b'{"Pod": {"metadata": {"name": "probe"}}, "NodeNames": []}'
    while time.monotonic() < deadline:
        with suppress(OSError), urllib.request.urlopen(f"{url}/filter", body) as response:  # noqa: S310 -- loopback
            if b"NodeNames" in response.read():
                return
        time.sleep(0.1)
    raise TimeoutError("the extender did not become ready")


CASES: Final = (
    Case(
        "extender",
        "2,000 plain Pods on 1,000 Nodes, kube-scheduler with the extender",
        plain(1000),
        ours=extended,
    ),
    Case(
        "least-extender",
        "Berth's extender, against one that decides nothing",
        plain(1000),
        ours=extended,
        theirs=_least_extended,
    ),
)


async def _release_seconds(cluster: Cluster) -> float:
    address = f"127.0.0.1:{free_port()}"
    async with admin(cluster) as api:
        with extended(cluster, {}, "--driver=off", f"--listen={address}"):
            return await flood(api, address)


def main() -> None:
    """Print the time from the release of a gang's reservation until the Pods that it kept out are bound."""
    with (
        tempfile.TemporaryDirectory() as folder,
        running(require(), Path(folder), CRDS, flags=scheduling_flags()) as cluster,
    ):
        print(
            f"300 rejected Pods were bound {uvloop.run(_release_seconds(cluster)):.1f} s after the release (goal: 5 s)."
        )


if __name__ == "__main__":
    main()

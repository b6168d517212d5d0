"""Starts each scheduler as a process with its default settings, and reads its use of CPU and memory."""

import asyncio
import os
import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager
from pathlib import Path
from typing import Any, Final

import yaml

from testkit.cluster.binaries import require
from testkit.cluster.gates import workload_flags
from testkit.cluster.processes import Cluster, Process
from testkit.e2e.process import ANY_PORT, COMMAND

Scheduler = Callable[[Cluster, Mapping[str, Any]], AbstractContextManager[Sequence[int]]]
"""Runs a scheduler, given the case's keys for Berth's configuration file. Yields the IDs of its processes."""

# Berth takes the default scheduler's name, so that both schedulers get the same objects.
CONFIG: Final = {
    "kinds": {"pod": {"mode": "schedule", "schedulerNames": ["default-scheduler"]}},
    "groups": {"podGroup": "v1beta1"},
}


@contextmanager
def berth(cluster: Cluster, config: Mapping[str, Any], *flags: str, listen: str = ANY_PORT) -> Iterator[Sequence[int]]:
    """Run `berth-server serve`. The variable BENCH_WRAPPER can name a command prefix, such as a profiler."""
    path = cluster.folder / "berth.yaml"
    path.write_text(yaml.safe_dump({**CONFIG, **config}))
    source = (f"--config={path}", f"--kubeconfig={cluster.kubeconfig()}")
    command = [COMMAND, "serve", *source, f"--listen={listen}", f"--metrics-listen={ANY_PORT}", *flags]
    with running([*os.environ.get("BENCH_WRAPPER", "").split(), *command], cluster.folder / "berth.log") as pid:
        yield [pid]


@contextmanager
def kube_scheduler(cluster: Cluster, _: Mapping[str, Any], **settings: Any) -> Iterator[Sequence[int]]:
    """Run kube-scheduler without its client rate limit. `settings` add fields to its configuration."""
    config = {
        "apiVersion": "kubescheduler.config.k8s.io/v1",
        "kind": "KubeSchedulerConfiguration",
        "clientConnection": {"kubeconfig": str(cluster.kubeconfig()), "qps": 5000, "burst": 10000},
        # Without the rate limit, thousands of binds can delay its renewal for more than the default 10 s.
        "leaderElection": {"leaseDuration": "120s", "renewDeadline": "100s"},
    }
    path = cluster.folder / "kube-scheduler.yaml"
    path.write_text(yaml.safe_dump({**config, **settings}))
    command = [str(require().scheduler), f"--config={path}", "--secure-port=0", workload_flags()[1]]
    with running(command, cluster.folder / "kube-scheduler.log") as pid:
        yield [pid]


async def fail_on_exit(pids: Sequence[int]) -> None:
    """Raise ChildProcessError once one of the processes has exited, as a scheduler does when it loses its Lease."""
    while not any(map(_has_exited, pids)):  # noqa: ASYNC110 -- no event signals it
        await asyncio.sleep(1)
    raise ChildProcessError("the scheduler has exited")


def cpu_seconds(pids: Sequence[int]) -> float:
    """Return the CPU time that the processes have used, in all their threads."""
    fields = (Path(f"/proc/{pid}/stat").read_text(encoding="utf-8").rpartition(")")[2].split() for pid in pids)
    return sum(int(each[11]) + int(each[12]) for each in fields) / os.sysconf("SC_CLK_TCK")


def peak_bytes(pids: Sequence[int]) -> int:
    """Return the sum of the processes' peak resident memory."""
    texts = (Path(f"/proc/{pid}/status").read_text(encoding="utf-8") for pid in pids)
    return 1024 * sum(int(size) for text in texts for size in re.findall(r"VmHWM:\s+(\d+)", text))


def _has_exited(pid: int) -> bool:
    return os.waitid(os.P_PID, pid, os.WEXITED | os.WNOHANG | os.WNOWAIT) is not None


@contextmanager
def running(command: list[str], log: Path) -> Iterator[int]:
    """Run a program, and yield its PID. An error in the block gets the end of the log as a note."""
    process = Process(command, log)
    process.start()
    try:
        yield process.pid
    except Exception as error:
        error.add_note(log.read_text(errors="replace")[-2000:])
        raise
    finally:
        process.kill()

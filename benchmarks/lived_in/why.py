"""The CPU time of `berth why` from a kubeconfig, against that of `kubectl describe` for the same object.

`python -m benchmarks.lived_in.why [NODES...]` prints the medians of whole processes, which run in turns.
"""

import resource
import subprocess
import sys
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from statistics import median
from tempfile import TemporaryDirectory
from typing import Final

from testkit.chart import binaries
from testkit.cluster.binaries import require
from testkit.cluster.gates import scheduling_flags
from testkit.cluster.processes import CRDS, running
from testkit.lived_in import loading
from testkit.lived_in.cluster import LivedIn

TURNS: Final = 5
WHY: Final = (Path(sys.executable).with_name("berth"), "why", "--cluster=kubernetes", "--timeout=120s")


def main() -> None:
    """Print a table for the sizes on the command line, or for 30 and 300 Nodes."""
    tools = binaries.find() or sys.exit(binaries.MISSING)
    print("| Nodes | question | `berth why` | `kubectl describe` | ratio |\n|---|---|---|---|---|")
    for size in map(int, sys.argv[1:] or ("30", "300")):
        for question, own, other in _measured(size, tools.kubectl):
            print(f"| {size} | {question} | {own:.2f} s | {other:.2f} s | {own / other:.1f} |", flush=True)


def _measured(size: int, kubectl: Path) -> Iterator[tuple[str, float, float]]:
    world = LivedIn(size, scheduler="default-scheduler")
    healthy = next(workload for workload in world.workloads if workload.kind == "Deployment")
    large = world.workload(kind="Deployment", namespace=healthy.namespace, replicas=1, cpu=500_000)
    bound, unbound = healthy.pod(0)[-1], large.pod(0)[-1]
    questions = {
        "a mistyped name": ("deployment/typo", "there is no Deployment"),
        "a healthy workload": (f"deployment/{healthy.name}", f"{healthy.replicas} of {healthy.replicas} ready"),
        "a Pod that has a Node": (f"pod/{bound['metadata']['name']}", " is on "),
        "an unschedulable Pod": (f"pod/{unbound['metadata']['name']}", "would fit"),
    }
    with TemporaryDirectory() as folder, running(require(), Path(folder), CRDS, flags=scheduling_flags()) as cluster:
        loading.load(cluster, [*world.objects, *large.owners(ready=0), unbound])
        environment = {"HOME": folder, "PYTHONPYCACHEPREFIX": folder, "KUBECONFIG": str(cluster.kubeconfig())}
        for question, (subject, want) in questions.items():
            asked, own, other = (subject, "-n", healthy.namespace), [], []
            for _ in range(1 + TURNS):  # the first turn fills the caches of bytecode and of discovery
                own.append(_cpu((*WHY, *asked), environment, want))
                other.append(_cpu((kubectl, "describe", *asked), environment, subject.partition("/")[2]))
            yield question, median(own[1:]), median(other[1:])


def _cpu(command: Sequence[str | Path], environment: Mapping[str, str], want: str) -> float:
    before = resource.getrusage(resource.RUSAGE_CHILDREN)
    done = subprocess.run(command, env=environment, capture_output=True, text=True, check=False)  # noqa: S603 - ours
    after = resource.getrusage(resource.RUSAGE_CHILDREN)
    if want not in done.stdout + done.stderr:
        sys.exit(f"{command} did not print {want!r}: {done.stdout}{done.stderr}")
    return after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime


if __name__ == "__main__":
    main()

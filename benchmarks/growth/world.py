"""A cluster whose dimensions can grow one at a time. The rows ask about the pool `main` of the namespace `default`."""

import json
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

Json = dict[str, Any]
FREE_RUNS: Final = 120
"""How many Runs the rows can reserve or bind, in the pool `free`."""
FREE_GANGS: Final = 30
_CREATED: Final = "2026-01-01T00:00:00Z"
_LEFT_TO_CALLER: Final = {"berth.dev/placed-by": "benchmark"}


@dataclass(frozen=True)
class Sizes:
    """The usual size of each dimension."""

    pods: int = 100
    """The Runtime Pods of `main`. Each has one slot, which is in use."""
    pools: int = 200
    """The other pools. Each has one full Pod and one waiting Run."""
    waiting: int = 50
    """The Runs that wait for `main`. Each requests another amount of memory."""
    teams: int = 10
    finished: int = 2000
    held: int = 100


def write(sizes: Sizes, folder: Path) -> Path:
    """Write the cluster's objects to a file, and return its path."""
    path = folder / "cluster.json"
    objects = [*_main_pool(sizes), *_other_pools(sizes), *_small_pool(), *_free_pool(sizes), *_nodes_and_gangs()]
    path.write_text(json.dumps({"apiVersion": "v1", "kind": "List", "items": objects}))
    return path


def _main_pool(sizes: Sizes) -> Iterator[Json]:
    for number in range(sizes.pods):
        yield _runtime_pod(f"main-{number}", "default", "main", runs=1, memory="64Gi")
        yield _run(f"busy-{number}", "default", "main", pod=f"main-{number}")
    for number in range(sizes.waiting):
        labels = {"team": f"team-{number % sizes.teams}"}
        yield _run(f"waits-{number}", "default", "main", labels, requests={"memory": f"{number + 1}Mi"})
    for number in range(sizes.finished):
        yield _run(f"done-{number}", "default", "main", pod="main-0", phase="Succeeded")


def _other_pools(sizes: Sizes) -> Iterator[Json]:
    for number in range(sizes.pools):
        namespace, runtime = f"other-{number // 4}", f"runtime-{number % 4}"
        yield _runtime_pod(f"pod-{number}", namespace, runtime, runs=1)
        yield _run(f"busy-{number}", namespace, runtime, pod=f"pod-{number}")
        yield _run(f"waits-{number}", namespace, runtime)


def _small_pool() -> Iterator[Json]:
    """The question about this Run costs little, so it shows what the other pools add. It is the last in the queue."""
    yield _runtime_pod("small-0", "small", "small", runs=1)
    yield _run("busy", "small", "small", pod="small-0")
    waits = _run("waits", "small", "small")
    waits["metadata"]["creationTimestamp"] = "2026-01-01T00:00:01Z"
    yield waits


def _free_pool(sizes: Sizes) -> Iterator[Json]:
    yield _runtime_pod("free-0", "default", "free", runs=100_000)
    yield from (_run(f"free-{number}", "default", "free", _LEFT_TO_CALLER) for number in range(FREE_RUNS))
    yield from (_run(f"held-{number}", "default", "free", _LEFT_TO_CALLER) for number in range(sizes.held))


def _nodes_and_gangs() -> Iterator[Json]:
    status = {"allocatable": {"cpu": "64", "pods": "110"}, "conditions": [{"type": "Ready", "status": "True"}]}
    for number in range(20):
        yield {"apiVersion": "v1", "kind": "Node", "metadata": {"name": f"node-{number}"}, "status": status}
    yield _pod("large", {}, cpu="100")
    for number in range(FREE_GANGS):
        for member in range(2):
            pod = _pod(f"gang-{number}-{member}", _LEFT_TO_CALLER | {"berth.dev/pod-group-name": f"gang-{number}"})
            pod["metadata"]["annotations"] = {"berth.dev/min-count": "2"}
            yield pod


def _pod(name: str, labels: dict[str, str], cpu: str = "1") -> Json:
    spec = {"schedulerName": "berth", "containers": [{"name": "main", "resources": {"requests": {"cpu": cpu}}}]}
    return {"apiVersion": "v1", "kind": "Pod", "metadata": _metadata(name, "default", labels), "spec": spec}


def _runtime_pod(name: str, namespace: str, runtime: str, **capacity: object) -> Json:
    annotations = {f"kruntimes.io/capacity.{resource}": str(amount) for resource, amount in capacity.items()}
    metadata = _metadata(name, namespace, {"runtime": runtime}) | {"annotations": annotations}
    heartbeat = {"type": "kruntimes.io/RuntimedReady", "status": "True", "lastProbeTime": _CREATED}
    return {
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": metadata | {"uid": f"{namespace}-{name}"},
        "spec": {"nodeName": "runtimes"},
        "status": {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}, heartbeat]},
    }


def _run(
    name: str,
    namespace: str,
    runtime: str,
    labels: dict[str, str] | None = None,
    *,
    pod: str = "",
    phase: str = "Running",
    requests: dict[str, str] | None = None,
) -> Json:
    status = {"phase": phase, "attempt": 1, "assignedPod": pod, "assignedPodUID": f"{namespace}-{pod}"}
    return {
        "apiVersion": "kruntimes.io/v1alpha1",
        "kind": "Run",
        "metadata": _metadata(name, namespace, labels or {}),
        "spec": {"runtime": runtime, "mode": {"task": {}}, "resources": {"requests": requests or {}}},
        "status": status if pod else {},
    }


def _metadata(name: str, namespace: str, labels: dict[str, str]) -> Json:
    return {"name": name, "namespace": namespace, "labels": labels, "creationTimestamp": _CREATED}

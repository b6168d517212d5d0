"""Gang throughput of Berth and kube-scheduler on a real 1.38 API server, relative to a bare loop of the same writes.

Berth is timed from the start of its driver, which includes its decisions. kube-scheduler is timed from its first bind,
with its default sampling of Nodes and domains. The time to that first bind is reported separately.
"""

import sys
import tempfile
import time
from collections.abc import Iterator
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Final

import uvloop

from benchmarks.measure import Figure
from benchmarks.pod_driving import BERTH, CONFIG, CRDS, NOBODY, SLICE
from testkit.cluster import rate
from testkit.cluster.api import JSON, Api, admin
from testkit.cluster.berth import serving
from testkit.cluster.binaries import MISSING, find
from testkit.cluster.gangs import GROUPS, RACK, RACKS, SIZE, create_gang, create_group, create_rack
from testkit.cluster.gates import workload_flags
from testkit.cluster.kruntimes import beating, in_parallel
from testkit.cluster.kube_scheduler import scheduling
from testkit.cluster.pod_rate import NODES, PODS, bare_rate, bound_rate, create_pods
from testkit.cluster.processes import Cluster, running

RELEASE: Final = "1.38"
ROOM: Final = {"cpu": "32", "memory": "128Gi", "pods": "110"}


@dataclass(frozen=True, slots=True)
class _Case:
    """Equal-sized gangs with PODS members in total. `key` is their topology key, if any."""

    name: str
    size: int
    key: str = ""


CASES: Final = (_Case("20 gangs of 100", 100), _Case("4 rack gangs of 500", 500, RACK))


def gang_driving() -> Iterator[Figure]:
    """Yield all figures of this module; none without an API server and kube-scheduler."""
    binaries = find(RELEASE)
    if binaries is None or binaries.scheduler is None:
        print(MISSING, file=sys.stderr)
        return
    flags = (*workload_flags(release=RELEASE), "--disable-admission-plugins=TaintNodesByCondition")
    with tempfile.TemporaryDirectory() as name, running(binaries, Path(name), CRDS, flags=flags) as cluster:
        yield from uvloop.run(_measure(cluster, binaries.scheduler, Path(name)))


async def _measure(cluster: Cluster, scheduler: Path, folder: Path) -> list[Figure]:
    figures = []
    async with admin(cluster) as api:
        await in_parallel(api.create(_node(number)) for number in range(NODES))
        for case in CASES:
            before = await _bare(cluster, api)
            ours = await _berth(cluster, api, case)
            bare = 2 / (1 / before + 1 / await _bare(cluster, api))
            theirs, first = await _kube_scheduler(cluster, api, case, scheduler, folder)
            figures += [
                *_rates(f"Berth, {case.name}", ours, bare),
                *_rates(f"kube-scheduler {RELEASE}, {case.name}", theirs, bare),
                Figure(f"kube-scheduler {RELEASE}, {case.name}, first bind", first, f"{first:.1f} s"),
            ]
        return [*figures, *await _gang_of_runs(cluster, api)]


def _rates(name: str, placed: float, bare: float) -> list[Figure]:
    share = placed / bare
    return [Figure(name, placed, f"{placed:,.0f}/s"), Figure(f"{name}, of a bare loop", share, f"{share:.0%}")]


async def _bare(cluster: Cluster, api: Api) -> float:
    namespace = await api.new_namespace()
    found = await bare_rate(cluster, await create_pods(api, namespace, 2 * SLICE, NOBODY))
    await api.clear(namespace)
    return found


async def _berth(cluster: Cluster, api: Api, case: _Case) -> float:
    namespace = await _create(api, case, BERTH)
    async with serving(cluster.kubeconfig(), config=replace(CONFIG, groups=GROUPS.groups), driven=False) as berth:
        placed = await rate.placing_rate(berth, PODS)
        assert berth.scheduled == PODS
    await _check_and_clear(api, namespace, case)
    return placed


async def _kube_scheduler(cluster: Cluster, api: Api, case: _Case, binary: Path, folder: Path) -> tuple[float, float]:
    """Return kube-scheduler's bind rate, and the seconds from its start to its first bind."""
    namespace = await _create(api, case, "default-scheduler")
    _, gates = workload_flags(release=RELEASE)
    with scheduling(binary, cluster, folder, flags=(gates,), percentageOfNodesToScore=0):
        began = time.monotonic()
        placed = await bound_rate(api, namespace, patience=600)
        first = time.monotonic() - began - PODS / placed
    await _check_and_clear(api, namespace, case)
    return placed, first


async def _create(api: Api, case: _Case, scheduler: str) -> str:
    namespace = await api.new_namespace()
    for number in range(PODS // case.size):
        await create_group(api, namespace, f"g{number}", case.size, case.key)
        await create_pods(api, namespace, case.size, scheduler, group=f"g{number}")
    return namespace


async def _check_and_clear(api: Api, namespace: str, case: _Case) -> None:
    """Assert that every Pod has a Node, and that a gang with a constraint is in one rack."""
    specs = [pod["spec"] for pod in (await api.send("GET", f"/api/v1/namespaces/{namespace}/pods"))["items"]]
    racks = {(spec["schedulingGroup"]["podGroupName"], spec["nodeName"].partition("-")[0]) for spec in specs}
    assert not case.key or len(racks) == PODS // case.size
    await api.clear(namespace)


def _node(number: int) -> JSON:
    rack = f"r{number % RACKS}"
    metadata = {"name": f"{rack}-{number}", "labels": {RACK: rack}}
    return {"apiVersion": "v1", "kind": "Node", "metadata": metadata, "status": {"allocatable": ROOM, "capacity": ROOM}}


async def _gang_of_runs(cluster: Cluster, api: Api) -> list[Figure]:
    other, namespace = await api.new_namespace(), await api.new_namespace()
    racks = await in_parallel(create_rack(api, namespace, number, SIZE) for number in range(RACKS))
    async with beating(api, [pod for rack in racks for pod in rack]):
        before = await rate.bare_rate(cluster, await rate.create_runs(api, [other], SLICE))
        await create_gang(api, namespace, "g", SIZE)
        async with serving(cluster.kubeconfig(), config=GROUPS, driven=False) as berth:
            placed = await rate.placing_rate(berth, SIZE)
            assert berth.scheduled == SIZE
        after = await rate.bare_rate(cluster, await rate.create_runs(api, [other], SLICE))
    return _rates("Berth, rack gang of 1,000 Runs", placed, 2 / (1 / before + 1 / after))

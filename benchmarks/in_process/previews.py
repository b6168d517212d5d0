"""Previews of preemption in process, on 5,000 full Nodes that run 30,000 Pods of five priorities.

A fifth of the Pods have a budget, and a tenth belong to gangs that are evicted whole. A cost is given in cold decisions
for the same Pod on the same cluster. The two take turns, because machine speed drifts. One Pod is replaced between two
previews, as on a live cluster.
"""

import asyncio
import gc
import time
from collections.abc import Iterator
from dataclasses import replace
from statistics import median
from typing import Any, Final

import uvloop

from benchmarks.in_process.choosing import cold
from benchmarks.in_process.gang_steps import HOST, KINDS
from benchmarks.support.measure import TURN_SECONDS, TURNS, Figure, rate, timed
from benchmarks.support.services import Silent, service_of
from benchmarks.support.worlds import Json
from berth_server.api.preemption import PreviewOutcome, PreviewRequest
from berth_server.api.requests import ExistingItem, GroupRef
from berth_server.app.dump_records import RECORDS
from berth_server.config.file import Config
from berth_server.framework.engine import Engine
from berth_server.inspection.inspector import Inspector
from berth_server.kube.memory.store import EmbeddedStore
from berth_server.kube.scheme import Scheme
from berth_server.observability.collector import Collector, reading_much
from berth_server.placement.service import PlacementService
from testkit.groups.group_objects import RACK, member_pod, pod_group
from testkit.groups.training import created_by, system_pods
from testkit.pods import POD_PROFILE, budget_json, node_json, pod_json

NODES, RACKS, APPS = 5_000, 50, 500
_CPUS: Final = (4, 6, 8, 12, 16, 18)
"""The requests of the Pods on each Node. They add up to its capacity."""
_URGENT: Final[Json] = {"priority": 1000, "labels": {"app": "urgent"}}
_TERM: Final = {"topologyKey": HOST, "labelSelector": {"matchLabels": {"app": "app-1"}}}
_LONE: Final[dict[str, Json]] = {
    "lone Pod": {"cpu": "20"},
    "lone Pod that cannot fit": {"cpu": "65"},
    "lone Pod with anti-affinity": {
        "cpu": "20",
        "affinity": {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [_TERM]}},
    },
}
_GANGS: Final[dict[str, tuple[int, str, Json]]] = {
    "gang of 8 in one rack": (8, RACK, {"cpu": "20"}),
    "gang of 16 with anti-affinity": (16, "", _LONE["lone Pod with anti-affinity"]),
    "gang of 200": (200, "", {"cpu": "20"}),
}


def previews() -> Iterator[Figure]:
    """Yield all figures of this module."""
    yield from uvloop.run(_measure())


def _cluster() -> Iterator[Json]:
    for node in range(NODES):
        yield node_json(f"n{node}", cpu="64", labels={RACK: f"r{node % RACKS}"})
        for slot, cpu in enumerate(_CPUS):
            app = (node * 7 + slot * 131) % APPS
            common: dict[str, Any] = {"namespace": f"team-{app % 50}", "priority": app // 7 % 5 * 10}
            pod = {"on": f"n{node}", "cpu": str(cpu), "labels": {"app": f"app-{app}"}, **common}
            if app % 10 == 3:
                yield pod_group(group := f"g{app}-{slot}-{node // 1000}", 1, disruptionMode={"all": {}}, **common)
                pod["schedulingGroup"] = {"podGroupName": group}
            yield pod_json(f"p{node}-{slot}", **pod)
    yield from (budget_json(f"b{at}", at % 2, namespace=f"team-{at % 50}", app=f"app-{at}") for at in range(0, APPS, 5))
    yield from (pod_json(f"lone-{at}", **spec, **_URGENT) for at, spec in enumerate(_LONE.values()))
    for number, (size, key, spec) in enumerate(_GANGS.values()):
        yield pod_group(f"gang-{number}", size, key=key, priority=1000)
        for at in range(size):
            member = member_pod(f"m{number}-{at}", f"gang-{number}", **spec, **_URGENT)
            yield created_by("Job", f"gang-{number}", at, member)
    yield from system_pods([f"n{node}" for node in range(NODES)])


async def started() -> tuple[PlacementService, Inspector]:
    """Start a service on the cluster of this benchmark."""
    with reading_much():
        objects = list({(each["kind"], each["metadata"]["uid"]): each for each in _cluster()}.values())
        store = EmbeddedStore(Scheme(KINDS.followed, KINDS.decoder), history=2 * len(objects))
        store.load(objects)
        service = service_of(store, KINDS)
        await service.start()
    return service, Inspector(service, Config(), None, RECORDS)


async def _measure() -> list[Figure]:
    service, inspector = await started()
    state = service.state
    decisions = {name: cold(Engine(POD_PROFILE), state, state.items[f"ns/lone-{at}"]) for at, name in enumerate(_LONE)}
    for decide in decisions.values():
        decide()  # a scheduler has tried the Pod before anybody asks for a preview
    collecting = asyncio.create_task(Collector(time.monotonic, Silent()).run())
    cases = {name: ExistingItem("Pod", "ns", f"lone-{at}") for at, name in enumerate(_LONE)}
    gangs = {name: GroupRef("PodGroup", "ns", f"gang-{at}") for at, name in enumerate(_GANGS)}

    async def preview(name: str) -> None:
        answer = await inspector.preview_preemption(PreviewRequest((cases | gangs)[name]))
        assert answer.outcome is (PreviewOutcome.UNSCHEDULABLE if "cannot" in name else PreviewOutcome.EVICTS), answer

    running = [item for item in state.items.values() if item.assigned]
    longest_steps = []

    async def seconds_of(name: str) -> float:
        state.remove_item((item := running.pop()).uid)
        state.put_item(replace(item, uid=f"{item.uid}-new"))
        seconds, longest_step = await timed(preview(name))
        longest_steps.append(longest_step)
        return seconds

    await seconds_of("lone Pod")  # it builds the index
    figures = []
    for name, decide in decisions.items():
        cost = median([await seconds_of(name) * rate(decide, rounds=1, seconds=TURN_SECONDS) for _ in range(TURNS)])
        figures.append(Figure(f"preview, {name}, in cold decisions", cost, f"{cost:.0f}"))
    for name in gangs:
        await seconds_of(name)
    longest = max(longest_steps)
    collecting.cancel()
    await service.stop()
    gc.unfreeze()
    return [*figures, Figure("longest step of a preview", 1 / longest, f"{longest * 1e3:.0f} ms")]

"""Explanations in process, on 5,000 full Nodes that run 15,000 Pods, with 1,000 Pending Pods of 50 shapes.

A cost is given in runs of the yardstick, so that two versions can be compared on a busy machine.
"""

import gc
import time
from collections.abc import Awaitable, Callable, Iterator
from typing import Final

import uvloop

from benchmarks.driving import service_of
from benchmarks.gang_steps import HOST, KINDS
from benchmarks.measure import Figure, yardstick
from benchmarks.worlds import Json
from berth_server.api.explanation import ExplainPendingRequest, ExplainRequest
from berth_server.api.requests import ExistingItem
from berth_server.app.dump_records import RECORDS
from berth_server.config.file import Config
from berth_server.inspection.inspector import Inspector
from berth_server.kube.memory.store import EmbeddedStore
from berth_server.kube.scheme import Scheme
from berth_server.observability.collector import reading_much
from testkit.pods import node_json, pod_json

NODES, SHAPES, REPLICAS, ROUNDS = 5_000, 50, 20, 3
_POOLS: Final = 10
_OTHER: Final = "default-scheduler"


def explaining() -> Iterator[Figure]:
    """Yield all figures of this module."""
    yield from uvloop.run(_measure())


def _node(number: int) -> Json:
    if number < 3:
        return node_json(
            f"n{number}", taints=[{"key": "node-role.kubernetes.io/control-plane", "effect": "NoSchedule"}]
        )
    if number % 100 == 50:
        taint = {"key": "dedicated", "value": "batch", "effect": "NoSchedule"}
        return node_json(f"n{number}", cpu="64", labels={"pool": "batch"}, taints=[taint])
    return node_json(f"n{number}", cpu="16", labels={"pool": f"pool-{number % _POOLS}"}, unschedulable=number == 7)


def _shape(number: int) -> Json:
    """Return the spec of a Pod that lacks capacity, a toleration, a label, a Node without its peers, or a claim."""
    size = {"cpu": f"{100 + number}m"}
    apart = {"topologyKey": HOST, "labelSelector": {"matchLabels": {"app": "base"}}}
    return (
        {"cpu": f"{5000 + number * 100}m"},
        size | {"nodeSelector": {"pool": "batch"}},
        size | {"nodeSelector": {"pool": f"pool{number}"}},
        size | {"affinity": {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [apart]}}},
        size | {"volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": f"data-{number}"}}]},
    )[number % 5]


def _cluster() -> Iterator[Json]:
    for node in range(NODES):
        yield _node(node)
        for slot in range(3 * (node >= 3)):
            is_leaving = node % 500 == 9 and not slot
            yield pod_json(f"p{node}-{slot}", on=f"n{node}", cpu="4", labels={"app": "base"}, terminating=is_leaving)
    for shape in range(SHAPES):
        for replica in range(REPLICAS):
            pod = pod_json(f"w{shape}-{replica}", scheduler=_OTHER, **_shape(shape))
            pod["metadata"]["ownerReferences"] = [{"kind": "Job", "name": f"w{shape}", "controller": True}]
            yield pod


async def _cpu_seconds(call: Callable[[], Awaitable[object]]) -> float:
    spent = []
    for _ in range(ROUNDS):
        start = time.process_time()
        await call()
        spent.append(time.process_time() - start)
    return min(spent)


async def _measure() -> list[Figure]:
    with reading_much():
        objects = list(_cluster())
        store = EmbeddedStore(Scheme(KINDS.followed, KINDS.decoder), history=2 * len(objects))
        store.load(objects)
        service = service_of(store, KINDS)
        await service.start()
    inspector = Inspector(service, Config(), None, RECORDS)
    assert (await inspector.explain_pending(ExplainPendingRequest())).pending == SHAPES * REPLICAS
    calls: dict[str, Callable[[], Awaitable[object]]] = {
        "why -A, 1,000 Pods of 50 shapes": lambda: inspector.explain_pending(ExplainPendingRequest()),
        "why, one Pod that lacks cpu": lambda: inspector.explain(ExplainRequest(ExistingItem("Pod", "ns", "w45-0"))),
    }
    figures = []
    for name, call in calls.items():
        seconds = await _cpu_seconds(call)
        cost = seconds * yardstick()
        figures.append(Figure(name, cost, f"{seconds * 1e3:.0f} ms, {cost:,.0f} yardsticks"))
    await service.stop()
    gc.unfreeze()
    return figures

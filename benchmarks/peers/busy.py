"""The cases in which plain Pods meet a busy cluster: a backlog, churn, or many running Pods at start-up."""

import asyncio
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager
from dataclasses import replace
from functools import partial
from typing import Final

from benchmarks.peers.case import NAMESPACE, Case, World, nodes, pod, priority_class, scaled
from benchmarks.peers.pods import plain
from benchmarks.peers.timing import PODS, create_object
from benchmarks.support import node_worlds
from testkit.cluster.api import JSON, Api

_RUNNING_PER_NODE: Final = 10
_CHURN_SECONDS: Final = 0.5


def cases(node_count: int) -> tuple[Case, ...]:
    """Return the cases. They follow those of Kubernetes' `scheduler_perf`."""
    full = partial(_full, node_count)
    why = Case("why", "`berth why` on that cluster, against kube-scheduler's start-up", full)
    return (
        Case("backlog", "2,000 plain Pods behind 1,000 that fit nowhere", partial(_backlog, node_count)),
        Case("gated", "2,000 plain Pods beside 5,000 gated Pods", partial(_gated, node_count)),
        Case("churn", "2,000 plain Pods during churn", partial(_churned, node_count), beside=_churning),
        Case(
            "start-up",
            f"start-up with {node_count * _RUNNING_PER_NODE:,} running Pods",
            full,
            times_start_up=True,
            question=replace(why, times_start_up=True),
        ),
    )


def _too_large(number: int) -> JSON:
    """Return a Pod that is tried before the plain ones, and fits nowhere."""
    return pod("huge", number, {"cpu": "1000"}, priorityClassName="high")


def _plain_with(node_count: int, scale: float, others: list[JSON]) -> World:
    world = plain(node_count)(scale)
    return World([priority_class("high", 1000), *world.cluster, *others], world.pods)


def _backlog(node_count: int, scale: float) -> World:
    return _plain_with(node_count, scale, [_too_large(number) for number in range(scaled(1000, scale))])


def _gated(node_count: int, scale: float) -> World:
    gates = [{"name": "example.com/wait"}]
    gated = [pod("gated", number, schedulingGates=gates) for number in range(scaled(5000, scale))]
    return _plain_with(node_count, scale, gated)


def _churned(node_count: int, scale: float) -> World:
    return _plain_with(node_count, scale, [])


@asynccontextmanager
async def _churning(api: Api) -> AsyncIterator[None]:
    """Create and delete a Node, a Service and a Pod that fits nowhere, once a second."""
    (node,) = nodes(1, {"pods": "0"})
    node["metadata"] = {"name": "churn"}
    spec = {"clusterIP": "None", "selector": {"app": "churn"}}
    service = {
        "apiVersion": "v1",
        "kind": "Service",
        "metadata": {"namespace": NAMESPACE, "name": "churn"},
        "spec": spec,
    }
    objects = {
        "/api/v1/nodes/churn": node,
        f"/api/v1/namespaces/{NAMESPACE}/services/churn": service,
        f"{PODS}/huge-0": _too_large(0),
    }

    async def churn() -> None:
        while True:
            await asyncio.sleep(_CHURN_SECONDS)
            for raw in objects.values():
                await create_object(api, raw)
            await asyncio.sleep(_CHURN_SECONDS)
            for path in objects:
                await api.send("DELETE", path)

    async with asyncio.TaskGroup() as tasks:
        churning = tasks.create_task(churn())
        yield
        churning.cancel()


def _full(node_count: int, scale: float) -> World:
    cluster = nodes(node_count)

    def running() -> Iterator[JSON]:
        for number in range(scaled(node_count * _RUNNING_PER_NODE, scale)):
            node = cluster[number % node_count]["metadata"]["name"]
            raw = node_worlds.pod(f"running-{number}", app=number // 50, on=node, schedulerName="default-scheduler")
            # The API server would need gigabytes for the managed fields, which both schedulers drop.
            del raw["metadata"]["managedFields"]
            yield raw

    return World(cluster, [pod("first", 0)], running())

"""Objects and waits for kube-scheduler with Berth's extender. All Pods are in the namespace `default`."""

import asyncio
import time
from collections import Counter
from collections.abc import Callable, Iterable
from typing import Any, Final

import berth
from berth.v1.inspection_service_pb2 import GroupSummary
from berth_server.placement.extender.guard import RESERVED
from testkit.cluster.api import JSON, Api
from testkit.cluster.berth import PATIENCE
from testkit.objects.manifests import node_manifest, pod_manifest

GROUPS: Final = {"kinds": {"pod": {"mode": "schedule"}}, "groups": {"podGroup": "v1beta1"}}
"""The configuration with which a caller can reserve capacity for a gang."""
_PATHS: Final = {
    "Node": "/api/v1/nodes",
    "Pod": "/api/v1/namespaces/default/pods",
    "PodGroup": "/apis/scheduling.k8s.io/v1beta1/namespaces/default/podgroups",
    "PriorityClass": "/apis/scheduling.k8s.io/v1/priorityclasses",
}
_THEIRS: Final = f"{_PATHS['Pod']}?fieldSelector=spec.schedulerName=default-scheduler"
HOLD_SECONDS: Final = 120


def deletable_pod(name: str, cpu: int = 1, **spec: Any) -> JSON:
    """Return a Pod that can be deleted without a kubelet."""
    return pod_manifest(name, cpu, terminationGracePeriodSeconds=0, **spec)


async def create(api: Api, objects: Iterable[JSON]) -> None:
    """Create the objects, a few at a time."""
    left = iter(objects)

    async def work() -> None:
        for each in left:
            await api.send("POST", _PATHS[each["kind"]], each)

    await asyncio.gather(*(work() for _ in range(8)))


async def reserve_gang(api: Api, client: berth.Client, name: str, size: int, *, cpu: int) -> GroupSummary:
    """Create a PodGroup and its members for the scheduler `berth`, and reserve capacity for them."""
    spec = {"schedulingPolicy": {"gang": {"minCount": size}}}
    group = {"apiVersion": "scheduling.k8s.io/v1beta1", "kind": "PodGroup", "metadata": {"name": name}, "spec": spec}
    link = {"schedulerName": "berth", "schedulingGroup": {"podGroupName": name}}
    await create(api, [group, *(deletable_pod(f"{name}-{number}", cpu, **link) for number in range(size))])
    async with asyncio.timeout(PATIENCE):
        while True:
            for found in (await client.list_groups(namespace="default")).groups:
                if found.key.name == name and (await client.reserve_group(found, hold=HOLD_SECONDS)).held == size:
                    return found
            await asyncio.sleep(0.1)


async def flood(api: Api, address: str) -> float:
    """Flood a cluster with 500 Pods, and assert that they take no reserved capacity and are bound after its release.

    The Pods need the whole cluster. A gang holds 6 of 10 cpu on each Node, so binds race for the rest. Returns the
    seconds from the release until the last of the 300 rejected Pods is bound.
    """

    def is_full(pods: list[JSON]) -> bool:
        bound = Counter(each["spec"]["nodeName"] for each in pods if "nodeName" in each["spec"])
        assert max(bound.values(), default=0) <= 4, "reserved capacity was taken"
        return bound.total() == 200 and sum(RESERVED in message(each) for each in pods) == 300

    await create(api, [node_manifest(f"n{number}", 10) for number in range(50)])
    async with berth.Client(address, deadline=PATIENCE) as client:
        group = await reserve_gang(api, client, "gang", 50, cpu=6)
        await create(api, [deletable_pod(f"p{number}") for number in range(500)])
        async with asyncio.timeout(4 * PATIENCE):
            while not is_full(await all_pods(api)):
                assert (await client.reserve_group(group, hold=HOLD_SECONDS)).held == 50  # renews the hold
                await asyncio.sleep(0.5)
        began = time.monotonic()
        assert await client.release_group(group) == 50
    # Without a wake-up, kube-scheduler would retry a Pod five minutes after its last attempt.
    async with asyncio.timeout(2 * PATIENCE):
        while (await api.send("GET", f"{_THEIRS},spec.nodeName=&limit=1&resourceVersion=0"))["items"]:
            await asyncio.sleep(0.25)
    seconds = time.monotonic() - began
    assert set(Counter(each["spec"]["nodeName"] for each in await all_pods(api)).values()) == {10}
    return seconds


def message(found: JSON) -> str:
    """Return the messages of a Pod's conditions."""
    return "".join(each.get("message", "") for each in found["status"].get("conditions", ()))


async def all_pods(api: Api) -> list[JSON]:
    """Return kube-scheduler's Pods."""
    return (await api.send("GET", _THEIRS))["items"]


async def until_pods(api: Api, holds: Callable[[list[JSON]], bool]) -> list[JSON]:
    """List kube-scheduler's Pods until the condition holds for them, and return them."""
    async with asyncio.timeout(2 * PATIENCE):
        while not holds(pods := await all_pods(api)):
            await asyncio.sleep(0.25)
    return pods

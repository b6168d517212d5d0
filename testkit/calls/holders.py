"""A caller that holds one Pod, and one that holds a gang, with the same steps."""

import asyncio

import pytest

from berth_server.api.errors import PlacementError
from berth_server.api.requests import (
    BindGroupRequest,
    BindRequest,
    GroupRef,
    ReleaseGroupRequest,
    ReleaseRequest,
    Renewal,
    RenewBatchRequest,
    RenewRequest,
    ReserveGroupRequest,
    ReserveRequest,
    WaitRequest,
    WaitScope,
)
from berth_server.api.results import Failure
from berth_server.objects.item import PLACED_BY
from testkit.groups.group_objects import member_pod, pod_group
from testkit.pods import named, node_json, node_of, pod_json
from testkit.victims.preempting import Preempting

ME = "user:me/token"
MINE = {"labels": {PLACED_BY: "loader", "app": "mine"}, "priority": 10}


class OnePod:
    """Holds 2 of the 4 cpu of n1."""

    def objects(self, **spec):
        return [pod_json("mine", cpu="2", **MINE, **spec)]

    async def reserve(self, h):
        self.id = (await hold_on(h, "mine")).id

    async def renew(self, h, hold=30, owner=ME):
        return await h.service.renew(RenewRequest(self.id, owner, hold))

    async def renew_in_batch(self, h, *others):
        failures = await h.service.renew_batch(RenewBatchRequest([Renewal([self.id, *others], ME, 30)]))
        raise_first(failures.values())

    async def bind(self, h):
        await h.service.bind(BindRequest(self.id, ME))

    async def release(self, h):
        await h.service.release(ReleaseRequest(self.id, ME))

    async def give_up(self, h, owner=ME):
        return await give_up(h, "mine", owner)


class Gang(OnePod):
    def objects(self, **spec):
        return [pod_group("g", 2, priority=10), *(member_pod(name, **MINE, **spec) for name in ("mine", "peer"))]

    async def reserve(self, h):
        self.group = GroupRef("PodGroup", "ns", "g", h.get("g", "PodGroup")["metadata"]["uid"])
        self.id = (await h.service.reserve_group(ReserveGroupRequest(self.group, ME))).reservation_id

    async def bind(self, h):
        bound = await h.service.bind_group(BindGroupRequest(self.group, ME))
        raise_first(member.result for member in bound.members)

    async def release(self, h):
        await h.service.release_group(ReleaseGroupRequest(self.group, ME))

    async def give_up(self, h, owner=ME):
        return await h.service.release_group(ReleaseGroupRequest(named("mine"), owner))


def raise_first(results):
    for result in results:
        if isinstance(result, Failure):
            raise PlacementError(result.reason, result.message, metadata=result.metadata)


async def hold_on(h, name, node="n1", owner=ME, hold=30):
    """Reserve a Node for a Pod, and return the reservation."""
    candidate = next(each.ref for each in h.service.state.candidates.values() if each.name == node)
    return (await h.service.reserve(ReserveRequest(named(name), candidate, owner, hold))).reservation


async def error_of(call):
    with pytest.raises(PlacementError) as raised:
        await call
    return raised.value


async def holding(caller, *more, spec=None, **settings):
    node = node_json(cpu="4", labels={"zone": "a"})
    h = await Preempting(node, *caller.objects(**spec or {}), *more, **settings).start()
    await h.drive()
    await caller.reserve(h)
    return h


async def assert_binds(caller, h):
    await caller.renew(h)
    await caller.bind(h)
    assert node_of(h, "mine") == "n1"


async def full(caller, *more, priority=10):
    """Start with one Node, which a running Pod fills."""
    h = await Preempting(node_json(), running(priority), *caller.objects(), *more).start()
    await h.drive()
    return h


async def waiting(h, name="mine", owner=ME, seconds=600, scope=WaitScope.ANY):
    """Begin a wait in line, let a second pass, and return the call."""
    call = asyncio.create_task(h.service.wait_for_reservation(WaitRequest(named(name), owner, seconds, scope=scope)))
    await h.rest()
    await h.run_for(1)
    return call


async def give_up(h, name, owner=ME):
    return await h.service.release(ReleaseRequest("", owner, item=named(name)))


async def assert_served(h, caller, call):
    await h.run_for(2)
    held = call.result().reservations
    assert {(one.owner, one.candidate.name) for one in held} == {(ME, "n1")}
    assert (node_of(h, "mine"), h.condition("mine")["reason"]) == ("", "Reserved")
    assert not h.service.state.kept_places
    await caller.reserve(h)
    assert caller.id == held[0].id
    await assert_binds(caller, h)
    await h.run_for(2)
    assert [row.entry.uid for row in h.service.queue.rows() if row.entry.priority == 10] == []


async def cause_of(call):
    return (await error_of(call)).metadata.get("cause")


async def add(h, *things):
    for thing in things:
        h.put(thing)


def running(priority):
    return pod_json("running", cpu="2", on="n1", priority=priority)


async def successor(h):
    h = await Preempting(after=h).start()
    await h.run_for(2)
    return h


def avoiding(app):
    """Return the part of a spec that keeps the Pods of an app out of the zone."""
    term = {"topologyKey": "zone", "labelSelector": {"matchLabels": {"app": app}}}
    return {"affinity": {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}}}

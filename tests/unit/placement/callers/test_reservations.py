"""A caller's reservation binds unless a listed cause ends it, and then every call names that cause."""

import pytest

from berth_server.api.errors import PlacementError, Reason
from berth_server.api.requests import (
    BindGroupRequest,
    BindRequest,
    GroupRef,
    ReleaseGroupRequest,
    ReleaseRequest,
    RenewRequest,
    ReserveGroupRequest,
    ReserveRequest,
)
from berth_server.objects.item import PLACED_BY
from berth_server.placement.callers.losses import LOSSES
from berth_server.state.reservations import End
from testkit.group_objects import member_pod, pod_group
from testkit.pods import budget_json, named, node_json, node_of, pod_json
from testkit.preempting import Preempting

ME = "user:me/token"
MINE = {"labels": {PLACED_BY: "loader", "app": "mine"}, "priority": 10}


class OnePod:
    """Holds 2 of the 4 cpu of n1."""

    def objects(self, **spec):
        return [pod_json("mine", cpu="2", **MINE, **spec)]

    async def reserve(self, h):
        node = next(node.ref for node in h.service.state.candidates.values() if node.name == "n1")
        self.id = (await h.service.reserve(ReserveRequest(named("mine"), node, ME))).reservation.id

    async def renew(self, h, hold=30, owner=ME):
        return await h.service.renew(RenewRequest(self.id, owner, hold))

    async def bind(self, h):
        await h.service.bind(BindRequest(self.id, ME))

    async def release(self, h):
        await h.service.release(ReleaseRequest(self.id, ME))


class Gang(OnePod):
    def objects(self, **spec):
        return [pod_group("g", 2, priority=10), *(member_pod(name, **MINE, **spec) for name in ("mine", "peer"))]

    async def reserve(self, h):
        self.group = GroupRef("PodGroup", "ns", "g", h.get("g", "PodGroup")["metadata"]["uid"])
        self.id = (await h.service.reserve_group(ReserveGroupRequest(self.group, ME))).reservation_id

    async def bind(self, h):
        await h.service.bind_group(BindGroupRequest(self.group, ME))

    async def release(self, h):
        await h.service.release_group(ReleaseGroupRequest(self.group, ME))


@pytest.fixture(params=[OnePod, Gang])
def caller(request):
    return request.param()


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


async def cause_of(call):
    with pytest.raises(PlacementError) as raised:
        await call
    return raised.value.metadata.get("cause")


async def add(h, *things):
    for thing in things:
        h.put(thing)


ENDS = {
    "not renewed": ("Expired", lambda h, _: h.advance(30)),
    "released": ("Released", lambda h, caller: caller.release(h)),
    "preempted": ("Revoked", lambda h, _: add(h, pod_json("urgent", cpu="4", priority=11))),
    "Node deleted": ("CandidateGone", lambda h, _: h.delete("Node", "n1", "")),
    "place taken": ("Taken", lambda h, _: add(h, pod_json("theirs", cpu="3", on="n1", scheduler="other"))),
    "Pod taken": ("Taken", lambda h, _: h.change("Pod", "mine", {"spec": {"nodeName": "n2"}})),
    "cordoned": ("NoLongerFits", lambda h, _: h.change("Node", "n1", {"spec": {"unschedulable": True}}, "")),
    "shrunk": ("NoLongerFits", lambda h, _: h.set_status("Node", "n1", "", allocatable={"cpu": "1"})),
    "Pod failed": ("ItemChanged", lambda h, _: h.set_status("Pod", "mine", phase="Failed")),
}


@pytest.mark.parametrize("first", ["renew", "bind"])
@pytest.mark.parametrize(("cause", "happen"), ENDS.values(), ids=ENDS)
async def test_every_call_tells_the_cause(caller, cause, happen, first):
    h = await holding(caller)
    await h.run_for(1)
    await happen(h, caller)
    await h.run_for(1)
    assert [await cause_of(getattr(caller, call)(h)) for call in (first, "renew", "bind")] == [cause] * 3
    assert await cause_of(caller.renew(h, owner="user:other")) is None
    await h.run_for(1)
    assert not h.service.reservations.of_callers()
    assert not h.service.state.holds.nominees()
    assert not h.evicted


def test_every_end_has_a_cause():
    assert LOSSES.keys() == set(End)


async def test_a_renewal_extends_and_a_read_does_not(caller):
    h = await holding(caller)
    for _ in range(10):
        await h.advance(29)
        await caller.renew(h)
    await h.advance(29)
    assert (await caller.renew(h, hold=0)).id == caller.id
    with pytest.raises(PlacementError) as raised:
        await caller.renew(h, owner="user:me")
    assert raised.value.reason is Reason.RESERVED_BY_OTHER
    await h.advance(1)
    assert await cause_of(caller.renew(h)) == "Expired"


def running(priority):
    return pod_json("running", cpu="2", on="n1", priority=priority)


@pytest.mark.parametrize(
    ("others", "urgent", "settings", "evicted", "is_revoked"),
    [
        pytest.param([running(0)], {}, {}, ["running"], False, id="a lower priority goes first"),
        pytest.param([running(20)], {}, {}, [], True, id="a higher priority stays"),
        pytest.param([running(0)], {"cpu": "4"}, {}, ["running"], True, id="both must go"),
        pytest.param([running(200)], {"cpu": "4"}, {}, [], False, id="it would not help"),
        pytest.param([running(20)], {"priority": 10}, {}, [], False, id="equal priority"),
        pytest.param([running(20)], {"preemptionPolicy": "Never"}, {}, [], False, id="policy Never"),
        pytest.param([running(20)], {}, {"enabled": False}, [], False, id="preemption off"),
        pytest.param([running(20), budget_json(app="mine")], {}, {}, ["running"], False, id="its budget counts"),
        pytest.param([running(200), budget_json(app="mine")], {}, {"hard_budgets": True}, [], False, id="hard budget"),
        pytest.param([running(200)], {}, {"min_run_time": 30}, [], False, id="too young"),
    ],
)
async def test_it_is_as_safe_as_its_running_pod(caller, others, urgent, settings, evicted, is_revoked):
    h = await holding(caller, *others, **settings)
    h.put(pod_json("urgent", **{"cpu": "2", "priority": 100} | urgent))
    await h.run_for(3)
    assert h.evicted == evicted
    if is_revoked:
        assert await cause_of(caller.renew(h)) == "Revoked"
    else:
        await caller.reserve(h)
        await assert_binds(caller, h)
    await h.terminate(*evicted)
    await h.run_for(2)
    assert bool(node_of(h, "urgent")) == bool(evicted or is_revoked)


async def test_a_later_skew_does_not_end_it(caller):
    spread = {"maxSkew": 1, "topologyKey": "zone", "whenUnsatisfiable": "DoNotSchedule"}
    h = await holding(
        caller, spec={"topologySpreadConstraints": [spread | {"labelSelector": {"matchLabels": {"app": "mine"}}}]}
    )
    await add(h, node_json("n2", labels={"zone": "b"}), pod_json("alike", on="n1", labels={"app": "mine"}))
    await h.drive()
    await assert_binds(caller, h)


@pytest.mark.parametrize(("field", "node"), [("annotations", "n1"), ("labels", "")])
async def test_only_a_relevant_update_before_the_bind_ends_it(field, node):
    h = await holding(caller := OnePod())
    await h.change("Pod", "mine", {"metadata": {field: {"model": "loaded"}}})
    if node:
        await caller.bind(h)
    else:
        assert await cause_of(caller.bind(h)) == "BindFailed"
    assert node_of(h, "mine") == node


async def test_a_later_match_of_its_affinity_does_not_end_it(caller):
    term = {"topologyKey": "zone", "labelSelector": {"matchLabels": {"app": "mine"}}}
    h = await holding(
        caller, spec={"affinity": {"podAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}}}
    )
    await add(h, node_json("n2", labels={"zone": "b"}), pod_json("alike", on="n2", labels={"app": "mine"}))
    await h.run_for(1)
    await assert_binds(caller, await successor(h))


async def test_it_is_not_revoked_once_it_is_out_of_the_way(caller):
    h = await holding(caller, running(200))
    h.put(pod_json("urgent", cpu="2", priority=100))
    h.pump()
    h.store.held = True
    await h.driver.step(wait=0)
    await h.rest()
    await h.delete("Pod", "running")
    h.pump()
    h.store.held = False
    await h.store.answer(h.store.writes[0])
    await h.run_for(3)
    assert node_of(h, "urgent")
    await assert_binds(caller, h)


async def test_one_protected_member_protects_the_hold():
    h = await holding(caller := Gang(), running(200), budget_json(allowed=1, app="mine"), hard_budgets=True)
    h.put(pod_json("urgent", priority=100))
    await h.run_for(3)
    await assert_binds(caller, h)


async def test_a_running_gang_does_not_hide_the_loss_of_further_members():
    h = await holding(caller := Gang(), *(member_pod(name, on="n1", priority=10) for name in "xy"))
    await h.advance(30)
    assert await cause_of(caller.bind(h)) == "Expired"


async def test_a_quick_bind_costs_no_status_write(caller):
    h = await holding(caller)
    await h.advance(0.9)
    assert not h.condition("mine")


async def successor(h):
    h = await Preempting(after=h).start()
    await h.run_for(2)
    return h


@pytest.mark.parametrize(
    "stop",
    [lambda h: h.service.callers.records.hand_over(), lambda h: h.run_for(1)],
    ids=["orderly, at once", "a crash"],
)
@pytest.mark.parametrize("priority", [10, 100], ids=["a rival waits", "a preemption is under way"])
async def test_it_passes_from_leader_to_leader(caller, stop, priority):
    h = await holding(caller, running(0 if priority > 10 else 10))
    h.put(pod_json("rival", cpu="2", priority=priority))
    await h.drive()
    await stop(h)
    h = await successor(await successor(h))
    assert (h.nominated("mine"), node_of(h, "rival")) == ("n1", "")
    await assert_binds(caller, h)


def garbled(h):
    return h.set_status(
        "Pod", "mine", conditions=[h.condition("mine") | {"message": h.condition("mine")["message"][:-9]}]
    )


@pytest.mark.parametrize(
    ("meanwhile", "cause"),
    [
        pytest.param(lambda h: add(h, pod_json("theirs", cpu="3", on="n1")), "Taken", id="taken"),
        pytest.param(lambda h: h.delete("Node", "n1", ""), "CandidateGone", id="Node deleted"),
        pytest.param(garbled, "NewLeader", id="garbled"),
    ],
)
async def test_the_next_leader_frees_what_it_cannot_restore(caller, meanwhile, cause):
    h = await holding(caller)
    await h.run_for(1)
    await meanwhile(h)
    h = await successor(h)
    assert await cause_of(caller.renew(h)) == cause
    assert not h.nominated("mine")
    assert not h.service.state.holds


async def test_an_ended_one_does_not_return(caller):
    h = await holding(caller)
    await h.run_for(1)
    for _ in range(2):
        await caller.release(h)
        await caller.reserve(h)
    await caller.release(h)
    await h.service.callers.records.hand_over()
    assert not (await successor(h)).service.state.reserved


async def test_an_inherited_one_expires(caller):
    h = await holding(caller)
    await h.run_for(1)
    h = await successor(h)
    await h.run_for(120, step=60)
    assert await cause_of(caller.renew(h)) == "Expired"
    assert not h.nominated("mine")

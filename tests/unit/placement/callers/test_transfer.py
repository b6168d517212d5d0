"""A reservation passes to another item, or to the next leader, with its place and its devices."""

import asyncio

import pytest

from berth_server.api.errors import Reason
from berth_server.api.ports import ThrottledError
from berth_server.api.requests import (
    BindRequest,
    ReleaseRequest,
    TransferRequest,
)
from testkit.calls.holders import (
    ME,
    MINE,
    OnePod,
    add,
    assert_binds,
    cause_of,
    error_of,
    hold_on,
    holding,
    running,
    successor,
)
from testkit.groups.group_objects import member_pod, pod_group
from testkit.objects.devices import device_claim, device_class, device_slice, results_of, taint_rule, uses
from testkit.pods import named, node_json, node_of, pod_json
from testkit.victims.preempting import Preempting


def transfer(h, reservation_id, name="real", owner=ME):
    return h.service.transfer(TransferRequest(reservation_id, named(name), owner))


async def test_a_slow_record_does_not_use_up_the_term():
    h = await holding(caller := OnePod(), pod_json("real", cpu="2", **MINE))
    h.store.held = True
    async with asyncio.timeout(30):
        held = await h.service.transfer(TransferRequest(caller.id, named("real"), ME, hold=0.01))
    assert [one.id for one in h.reservations] == [held.id]


@pytest.mark.parametrize("crash", [False, True], ids=["same leader", "next leader"])
@pytest.mark.parametrize("priority", [10, 100], ids=["a rival waits", "a preemption is under way"])
async def test_nobody_gets_in_between(priority, crash):
    h = await holding(caller := OnePod(), running(0 if priority > 10 else 10), pod_json("real", cpu="2", **MINE))
    h.put(pod_json("rival", cpu="2", priority=priority))
    await h.run_for(2)
    held = await transfer(h, caller.id)
    assert await cause_of(caller.renew(h)) == "Transferred"
    h = await successor(h) if crash else h
    await h.run_for(2)
    assert (await transfer(h, caller.id)).id == held.id
    await h.service.bind(BindRequest(held.id, ME))
    assert (node_of(h, "real"), node_of(h, "rival"), h.nominated("mine")) == ("n1", "", "")


@pytest.mark.parametrize("lost_write", ["mine", "real"], ids=["of the stand-in", "of the real Pod"])
async def test_a_crash_between_the_two_writes_keeps_the_place_or_names_the_new_leader(lost_write):
    h = await holding(caller := OnePod(), pod_json("real", cpu="2", **MINE))
    await h.run_for(2)
    patch_status = h.store.patch_status

    async def lose_one(ref, *rest, **options):
        if ref.name == lost_write:
            raise ThrottledError("busy", retry_after=1)
        return await patch_status(ref, *rest, **options)

    h.store.patch_status = lose_one
    held = await transfer(h, caller.id)
    h.kill()
    h.store.patch_status = patch_status
    h = await successor(h)

    if lost_write == "mine":
        assert (await transfer(h, caller.id)).id == held.id
    else:
        assert [await cause_of(call) for call in (transfer(h, caller.id), caller.renew(h))] == ["NewLeader"] * 2


@pytest.mark.parametrize(
    ("things", "owner", "want"),
    [
        pytest.param([pod_json("real", cpu="5", **MINE)], ME, "RESERVATION_CONFLICT", id="too large"),
        pytest.param([pod_json("real", nodeSelector={"zone": "b"})], ME, "RESERVATION_CONFLICT", id="elsewhere"),
        pytest.param([pod_json("real", **MINE)], "user:other", "RESERVED_BY_OTHER", id="another owner"),
        pytest.param([pod_json("real", on="n1")], ME, "NOT_ELIGIBLE", id="running"),
        pytest.param([pod_json("real", scheduler="other")], ME, "NOT_ELIGIBLE", id="another scheduler"),
        pytest.param([pod_group(), member_pod("real")], ME, "MEMBER_OF_GROUP", id="a member"),
        pytest.param([], ME, "UNKNOWN_ITEM", id="missing"),
    ],
)
async def test_a_refusal_changes_nothing(things, owner, want):
    h = await holding(caller := OnePod(), *things)
    assert (await error_of(transfer(h, caller.id, owner=owner))).reason.value == want
    await assert_binds(caller, h)


async def test_a_larger_item_takes_nothing_from_a_preemptor():
    h = await holding(caller := OnePod(), pod_json("low", on="n1"), pod_json("real", cpu="3", **MINE))
    h.put(pod_json("urgent", cpu="2", priority=100))
    await h.run_for(2)
    assert (await error_of(transfer(h, caller.id))).reason is Reason.RESERVATION_CONFLICT


@pytest.mark.parametrize("step", ["transfer", "crash", "429"])
async def test_it_keeps_the_devices_that_it_names(step):
    names = ("first", "mine", "real")
    pods = [pod_json(name, resourceClaims=uses(name), **MINE) for name in names]
    h = await Preempting(node_json(), device_class(), device_slice("n1", 2), *map(device_claim, names), *pods).start()
    first, held = await hold_on(h, "first", owner="local"), await hold_on(h, "mine")
    assert [(device.claim, device.pool, device.name) for device in held.devices] == [("mine", "n1", "d1")]
    await h.service.release(ReleaseRequest(first.id, "local"))
    await h.run_for(2)
    if step == "transfer":
        held = await transfer(h, held.id)
    elif step == "crash":
        h = await successor(h)
    else:
        h.store.failures.append(ThrottledError("busy", retry_after=1))
    binding = asyncio.create_task(h.service.bind(BindRequest(held.id, ME)))
    await h.run_for(15)
    assert binding.result().candidate.name == "n1"
    assert [each["device"] for each in results_of(h.get(held.name, "ResourceClaim"))] == ["d1"]


DEVICE_LOSSES = {
    "claim deleted": lambda h: h.delete("ResourceClaim", "gpu"),
    "slice deleted": lambda h: h.delete("ResourceSlice", "n1", ""),
    "device tainted": lambda h: add(h, taint_rule(pool="n1")),
}


@pytest.mark.parametrize("happen", DEVICE_LOSSES.values(), ids=DEVICE_LOSSES)
async def test_the_next_batch_reports_a_lost_device(happen):
    """The other hold has gone unchecked for longer, so it is not this one's turn."""
    things = device_class(), device_slice("n1"), device_claim("gpu"), node_json("n2", cpu="16"), pod_json("b", **MINE)
    h = await holding(caller := OnePod(), *things, spec={"resourceClaims": uses("gpu")})
    other = await hold_on(h, "b", "n2")
    await h.run_for(2)
    await caller.renew(h)
    await happen(h)
    h.pump()
    assert await cause_of(caller.renew_in_batch(h, other.id)) == "NoLongerFits"

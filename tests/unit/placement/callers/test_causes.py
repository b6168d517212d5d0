"""The error of a lost reservation names the real cause, for every ID that has ended, also after a failover."""

import pytest

from berth_server.api.requests import Renewal, RenewBatchRequest
from testkit.calls.holders import ME, MINE, Gang, OnePod, add, avoiding, cause_of, error_of, hold_on, holding, successor
from testkit.objects.devices import device_claim, device_class, device_slice, taint_rule, uses
from testkit.pods import node_json, pod_json


def grows(h, cpu="3"):
    return h.change("Pod", "web", {"spec": {"containers": pod_json(cpu=cpu)["spec"]["containers"]}})


def intrudes(h, cpu="2"):
    return add(h, pod_json("intruder", cpu=cpu, on="n1", scheduler="other"))


def shrinks(h, cpu="2"):
    return h.set_status("Node", "n1", "", allocatable=node_json(cpu=cpu)["status"]["allocatable"])


def is_relabelled(h):
    return h.label("Pod", "web", app="noisy")


def loses_slice(h):
    return h.delete("ResourceSlice", "n1", "")


def taints_device(h):
    return add(h, taint_rule(pool="n1"))


def harmless_intruder(h):
    return intrudes(h, cpu="0")


CPU_LOSSES = [
    pytest.param([intrudes], "Taken", "another scheduler", id="another scheduler"),
    pytest.param([grows], "Taken", "resized", id="a resize"),
    pytest.param([shrinks], "NoLongerFits", "offers less", id="a smaller Node"),
    pytest.param([is_relabelled], "Taken", "other items", id="a new label"),
    pytest.param([harmless_intruder, grows], "Taken", "resized", id="a resize after a harmless intruder"),
    pytest.param([harmless_intruder, shrinks], "NoLongerFits", "offers less", id="smaller after a harmless intruder"),
    pytest.param([lambda h: grows(h, "2"), intrudes], "Taken", "another scheduler", id="after a harmless resize"),
    pytest.param([lambda h: shrinks(h, "3"), intrudes], "Taken", "another scheduler", id="after a harmless shrink"),
]


@pytest.mark.parametrize(("events", "want_cause", "want_words"), CPU_LOSSES)
async def test_a_crowded_place_names_who_has_crowded_it(caller, events, want_cause, want_words):
    h = await holding(caller, pod_json("web", on="n1"), spec=avoiding("noisy"))
    for happen in events:
        await happen(h)
        h.pump()
    error = await error_of(caller.renew_in_batch(h))
    assert error.metadata["cause"] == want_cause
    assert want_words in error.message


@pytest.mark.parametrize("is_new_leader", [False, True], ids=["same leader", "between two leaders"])
@pytest.mark.parametrize(("happen", "want_words"), [(loses_slice, "ResourceSlice"), (taints_device, "a filter")])
async def test_a_lost_device_is_not_blamed_on_a_scheduler(happen, want_words, is_new_leader):
    things = device_class(), device_slice("n1"), device_claim("gpu")
    h = await holding(caller := OnePod(), *things, spec={"resourceClaims": uses("gpu")})
    await h.run_for(2)
    await harmless_intruder(h)
    await happen(h)
    h.pump()
    error = await error_of(caller.renew(await successor(h) if is_new_leader else h))
    assert error.metadata["cause"] == "NoLongerFits"
    assert want_words in error.message


async def released(h, caller):
    await caller.release(h)


async def expired(h, _):
    await h.run_for(31)


async def resized(h, caller):
    await grows(h)
    h.pump()
    await error_of(caller.renew(h))


async def revoked(h, _):
    h.put(pod_json("urgent", cpu="3", priority=100))


@pytest.mark.parametrize(
    ("end", "want"), [(released, "Released"), (expired, "Expired"), (resized, "Taken"), (revoked, "Revoked")]
)
async def test_a_new_leader_gives_the_cause_that_the_status_shows(caller, end, want):
    h = await holding(caller, pod_json("web", on="n1", priority=200))
    await h.run_for(2)
    await end(h, caller)
    await h.run_for(2)
    before = await error_of(caller.renew(h))
    after = await error_of(caller.renew(await successor(h)))
    assert (after.metadata["cause"], after.message) == (want, before.message)


async def test_the_status_of_an_earlier_reservation_is_not_the_cause_of_a_later_one(caller):
    h = await holding(caller)
    await h.run_for(2)
    await caller.release(h)
    await h.run_for(2)
    await caller.reserve(h)
    assert await cause_of(caller.renew(await successor(h))) == "NewLeader"


async def test_a_batch_names_every_member_of_a_gang_that_has_ended():
    h = await holding(Gang())
    ids = [held.id for held in h.reservations]
    await intrudes(h, cpu="4")
    h.pump()
    failures = await h.service.renew_batch(RenewBatchRequest([Renewal(ids, ME, 30)]))
    assert {key: failure.metadata["cause"] for key, failure in failures.items()} == dict.fromkeys(ids, "Taken")


@pytest.mark.parametrize("order", [1, -1], ids=["the stronger first", "the weaker first"])
async def test_a_batch_names_a_hold_that_the_check_of_another_has_ended(order):
    h = await holding(caller := OnePod(), pod_json("weak", cpu="2", **MINE | {"priority": 0}))
    weak = await hold_on(h, "weak", owner="local")
    await intrudes(h)
    h.pump()
    renewals = [Renewal([caller.id], ME, 30), Renewal([weak.id], "local", 30)]
    assert list(await h.service.renew_batch(RenewBatchRequest(renewals[::order]))) == [weak.id]

"""A batch of renewals reports a loss at once, although it checks only the holds that a change has marked.

With one hold, the check in turn would find the loss without any mark. So here that check always goes to another hold.
"""

import pytest

from berth_server.api.requests import Renewal, RenewBatchRequest, RenewRequest
from berth_server.state.reservation_records import UNCHECKED
from testkit.calls.holders import ME, MINE, Gang, OnePod, add, avoiding, hold_on, holding
from testkit.groups.group_objects import pod_group
from testkit.objects.devices import device_claim, device_class, device_slice, taint_rule, uses
from testkit.objects.volumes import free_volume, mounts, waiting_claim
from testkit.pods import class_json, node_json, pod_json


async def beside_other_holds(caller, *things, spec=None):
    """Return a service, and the renewals of the caller's hold and of three that were last checked before it."""
    names = "xyz"
    far = node_json("far", cpu="8", labels={"zone": "b"})
    h = await holding(caller, pod_json("web", on="n1"), *things, spec=spec)
    await add(h, far, *(pod_json(name, **MINE) for name in names))
    h.pump()
    others = [(await hold_on(h, name, "far", "local")).id for name in names]
    renewals = RenewBatchRequest([Renewal(others, "local", 30), Renewal([caller.id], ME, 30)])
    assert not await h.service.renew_batch(renewals)
    h.put(pod_json("unrelated", scheduler="other"))
    h.pump()
    await caller.renew(h)
    return h, renewals


async def causes(h, renewals):
    h.pump()
    failures = await h.service.renew_batch(renewals)
    return {key: failure.metadata["cause"] for key, failure in failures.items()}


def resize(name, cpu):
    return lambda h: h.change("Pod", name, {"spec": {"containers": pod_json(cpu=cpu)["spec"]["containers"]}})


def arrival(**fields):
    return lambda h: add(h, pod_json("theirs", scheduler="other", **fields))


CHANGES = {
    "a neighbour is resized": (resize("web", "3"), "Taken"),
    "its own Pod is resized": (resize("mine", "4"), "ItemChanged"),
    "another scheduler fills the Node": (arrival(cpu="2", on="n1"), "Taken"),
    "a Pod that it avoids enters the zone": (arrival(on="near", labels={"app": "noisy"}), "Taken"),
    "a Pod that avoids it enters the zone": (arrival(on="near", **avoiding("mine")), "Taken"),
    "a neighbour gets a label that it avoids": (lambda h: h.label("Pod", "web", app="noisy"), "Taken"),
    "the Node shrinks": (lambda h: h.set_status("Node", "n1", "", allocatable={"cpu": "2"}), "NoLongerFits"),
}


@pytest.mark.parametrize(("happen", "want"), CHANGES.values(), ids=CHANGES)
async def test_a_change_marks_the_hold_that_it_ends(caller, happen, want):
    near = node_json("near", cpu="1", labels={"zone": "a"}, taints=[{"key": "theirs", "effect": "NoSchedule"}])
    h, renewals = await beside_other_holds(caller, near, spec=avoiding("noisy"))
    await happen(h)
    assert await causes(h, renewals) == {caller.id: want}


DEVICE = (device_class(), device_slice("n1"), device_claim("gpu")), {"resourceClaims": uses("gpu")}
VOLUME = (class_json(provisioner="none"), free_volume("disk"), waiting_claim("data")), {"volumes": mounts("data")}


@pytest.mark.parametrize(
    ("claim", "happen"),
    [
        pytest.param(DEVICE, lambda h: h.delete("ResourceSlice", "n1", ""), id="ResourceSlice"),
        pytest.param(DEVICE, lambda h: h.delete("DeviceClass", "gpu", ""), id="DeviceClass"),
        pytest.param(DEVICE, lambda h: add(h, taint_rule(pool="n1")), id="DeviceTaintRule"),
        pytest.param(DEVICE, lambda h: h.delete("ResourceClaim", "gpu"), id="ResourceClaim"),
        pytest.param(VOLUME, lambda h: h.delete("PersistentVolume", "disk", ""), id="PersistentVolume"),
        pytest.param(VOLUME, lambda h: h.delete("PersistentVolumeClaim", "data"), id="PersistentVolumeClaim"),
    ],
)
async def test_an_object_behind_a_claim_marks_only_the_hold_that_uses_it(claim, happen):
    things, spec = claim
    h, _ = await beside_other_holds(OnePod(), *things, spec=spec)
    await happen(h)
    h.pump()
    assert [held.item.name for held in h.reservations if held.checked_generation == UNCHECKED] == ["mine"]


@pytest.mark.parametrize(
    "happen",
    [
        pytest.param(lambda h: h.delete("PodGroup", "g"), id="the group is deleted"),
        pytest.param(lambda h: h.delete("Pod", "peer"), id="a member is deleted"),
        pytest.param(
            lambda h: h.change("PodGroup", "g", {"spec": {"schedulingPolicy": {"gang": {"minCount": 3}}}}),
            id="the minimum grows",
        ),
    ],
)
async def test_a_change_of_its_group_marks_the_hold_of_a_gang(happen):
    h, renewals = await beside_other_holds(caller := Gang())
    await happen(h)
    assert await causes(h, renewals) == {caller.id: "ItemChanged"}
    assert sorted(held.item.name for held in h.reservations) == ["x", "y", "z"]


async def test_a_harmless_change_is_checked_once(caller):
    h, renewals = await beside_other_holds(caller)
    await resize("web", "2")(h)
    assert not await causes(h, renewals)
    assert UNCHECKED not in {held.checked_generation for held in h.reservations}


async def test_a_batch_extends_each_hold_by_its_own_term_and_goes_on_after_a_failure(caller):
    h, renewals = await beside_other_holds(caller)
    x, y, z = renewals.renewals[0].reservation_ids
    batch = [Renewal(["gone", x], "local", 50), Renewal([y, caller.id], ME, 40)]
    failures = await h.service.renew_batch(RenewBatchRequest(batch))
    assert {key: failure.reason.value for key, failure in failures.items()} == {
        "gone": "UNKNOWN_RESERVATION",
        y: "RESERVED_BY_OTHER",
    }
    await h.service.renew(RenewRequest(z, "local", 60))
    left = {held.item.name: held.held_until - h.clock.monotonic() for held in h.reservations}
    assert left == {"x": 50, "y": 30, "z": 60, "mine": 40} | ({"peer": 40} if isinstance(caller, Gang) else {})


async def test_a_change_of_another_group_marks_no_hold():
    h, _ = await beside_other_holds(Gang())
    h.put(pod_group("other"))
    h.pump()
    assert UNCHECKED not in {held.checked_generation for held in h.reservations}

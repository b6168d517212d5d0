"""A transfer counts against the caller's limits, and the new reservation continues the old one."""

import pytest

from berth_server.api.errors import Reason
from berth_server.api.requests import BindRequest, TransferRequest
from berth_server.config.file import ReservationsConfig
from testkit.calls.holders import ME, MINE, OnePod, error_of, hold_on, holding
from testkit.objects.devices import device_claim, device_class, device_slice, uses
from testkit.pods import named, node_json, pod_json
from testkit.victims.preempting import Preempting


def transfer(h, reservation_id, name="real", **more):
    return h.service.transfer(TransferRequest(reservation_id, named(name), ME, **more))


def held_names(h):
    return sorted(held.item.name for held in h.reservations)


@pytest.mark.parametrize(
    ("cpu", "want_held"),
    [
        pytest.param("3", ["other", "real"], id="up to the limit"),
        pytest.param("4", ["other", "small"], id="beyond the limit"),
    ],
)
async def test_a_small_stand_in_is_no_way_around_the_share_of_a_pool(cpu, want_held):
    limits = ReservationsConfig(max_per_caller=2, max_percent_of_pool=50)
    pods = pod_json("other"), pod_json("small"), pod_json("real", cpu=cpu)
    h = await Preempting(node_json(cpu="8"), *pods, reservations=limits).start()
    await hold_on(h, "other")
    small = await hold_on(h, "small")
    if "real" in want_held:
        await transfer(h, small.id)
    else:
        assert (await error_of(transfer(h, small.id))).reason is Reason.TOO_MANY_HELD
    assert held_names(h) == want_held


async def test_the_new_reservation_has_the_new_term_and_the_history_of_the_old_one():
    h = await holding(caller := OnePod(), pod_json("real", **MINE))
    [old] = h.reservations
    old.decision_id = "decision"
    await h.advance(5)
    await transfer(h, caller.id, hold=12)
    [new] = h.reservations
    assert (new.owner, new.attempt_id, new.profile, new.decision_id) == (ME, "", old.profile, "decision")
    assert (new.ttl, new.held_until, new.created_at) == (12, h.clock.monotonic() + 12, h.clock.wall())


@pytest.mark.parametrize(
    ("target", "want_held"),
    [pytest.param("real", ["real"], id="a Pod beside it"), pytest.param("mine", ["mine", "real"], id="its own Pod")],
)
async def test_a_transfer_to_an_item_that_has_the_place_already_leaves_one_reservation(target, want_held):
    h = await holding(caller := OnePod(), pod_json("real", **MINE), reservations=ReservationsConfig(64, 100))
    ids = {"mine": caller.id, "real": (await hold_on(h, "real")).id}
    assert (await transfer(h, caller.id, target)).id == ids[target]
    assert held_names(h) == want_held


@pytest.mark.parametrize(
    ("node", "owner", "want"),
    [
        pytest.param("n2", ME, Reason.RESERVATION_CONFLICT, id="elsewhere"),
        pytest.param("n1", "local", Reason.RESERVED_BY_OTHER, id="by another owner"),
    ],
)
async def test_an_item_that_is_reserved_otherwise_takes_no_place(node, owner, want):
    things = node_json("n2"), pod_json("real", **MINE)
    h = await holding(caller := OnePod(), *things, reservations=ReservationsConfig(64, 100))
    await hold_on(h, "real", node, owner)
    error = await error_of(transfer(h, caller.id))
    assert (error.reason, held_names(h)) == (want, ["mine", "real"])
    if node == "n2":
        assert error.message == "Pod ns/real is reserved on n2: release that first."
        assert error.metadata == {"candidate": "n2"}


async def test_a_reservation_that_is_bound_does_not_pass_on():
    h = await holding(caller := OnePod(), pod_json("real", **MINE))
    await h.service.bind(BindRequest(caller.id, ME))
    assert "ns/mine" in (await error_of(transfer(h, caller.id))).message
    assert held_names(h) == ["mine"]


async def test_a_refusal_names_the_item_the_place_and_the_obstacle():
    h = await holding(caller := OnePod(), pod_json("real", cpu="5", **MINE))
    error = await error_of(transfer(h, caller.id))
    assert (error.metadata["candidate"], error.metadata["plugin"], error.passing) == ("n1", "NodeResourcesFit", False)
    assert "Pod ns/real" in error.message


async def test_a_priority_that_is_too_low_is_told_which_would_do():
    h = await holding(caller := OnePod(), pod_json("real", **MINE | {"priority": 3}))
    h.reservations[0].evicted_priority = 4
    error = await error_of(transfer(h, caller.id))
    assert error.message == (
        "Pod ns/real has priority 3, and could not have won the place on n1: priority 4 was evicted for it."
        " Give it the priority of Pod ns/mine, which is 10."
    )
    assert error.reason is Reason.RESERVATION_CONFLICT
    assert error.metadata == {"why": "PriorityTooLow", "candidate": "n1"}


@pytest.mark.parametrize(
    "spec", [{"unschedulable": True}, {"taints": [{"key": "new", "effect": "NoSchedule"}]}], ids=["cordon", "taint"]
)
async def test_a_filter_that_would_also_reject_the_stand_in_still_rejects_its_successor(spec):
    h = await holding(caller := OnePod(), pod_json("real", **MINE))
    await h.change("Node", "n1", {"spec": spec}, "")
    h.pump()
    assert (await error_of(transfer(h, caller.id))).reason is Reason.RESERVATION_CONFLICT
    assert held_names(h) == ["mine"]


async def test_a_lower_priority_does_not_get_the_device_that_a_higher_one_has_waited_for():
    def with_gpu(name, priority, **fields):
        return device_claim(name), pod_json(name, cpu="0", priority=priority, resourceClaims=uses(name), **fields)

    mine = with_gpu("mine", 10, labels=MINE["labels"])
    real = with_gpu("real", 0, labels=MINE["labels"])
    rival = with_gpu("rival", 5, preemptionPolicy="Never")
    h = await Preempting(node_json(), device_class(), device_slice("n1"), *mine, *real, *rival).start()
    held = await hold_on(h, "mine")
    await h.drive()
    assert "priority 5 was waiting for it" in (await error_of(transfer(h, held.id))).message

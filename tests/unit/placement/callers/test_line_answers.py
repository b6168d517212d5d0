"""What WaitForReservation answers, word for word, and what a call that ends unserved leaves behind."""

import asyncio

import pytest

from berth_server.api.errors import PlacementError, Reason
from berth_server.api.requests import ReadOptions, ReleaseGroupRequest, ReserveGroupRequest, WaitRequest
from berth_server.config.file import ReservationsConfig
from berth_server.placement.context.reader import ANSWER_SECONDS
from testkit.calls.holders import ME, MINE, Gang, OnePod, error_of, full, running, waiting
from testkit.fakes.clock import rest
from testkit.groups.group_objects import composite, member_pod, pod_group
from testkit.pods import named, node_json, node_of, pod_json
from testkit.victims.preempting import Preempting


async def started(*things):
    h = await Preempting(node_json(), *things).start()
    await h.drive()
    return h


async def refusal_of(call):
    """Unlike awaiting the call, this fails at once if the call goes on waiting."""
    await rest()
    return call.exception()


def described(error):
    return error.reason, error.message, error.metadata


@pytest.mark.parametrize(
    ("things", "want_message", "want_why"),
    [
        pytest.param(Gang().objects(on="n1"), "PodGroup ns/g is already placed.", "AlreadyAssigned", id="placed"),
        pytest.param(
            [pod_group(parent="c"), composite(parent="c"), member_pod("mine", **MINE)],
            "its tree has more than 5 levels, or a cycle of parents.",
            "PodGroupError",
            id="an invalid tree",
        ),
    ],
)
async def test_a_wait_that_could_never_be_served_is_refused(things, want_message, want_why):
    error = await refusal_of(await waiting(await started(*things)))
    assert described(error) == (Reason.NOT_ELIGIBLE, want_message, {"why": want_why})


async def test_a_server_without_a_driver_says_what_to_do_instead():
    h = await Preempting(node_json(), *OnePod().objects()).start()
    error = await error_of(h.service.wait_for_reservation(WaitRequest(named("mine"), ME, 5)))
    want = "no driver takes work from this server's queue: start one, or repeat Plan or ReserveGroup."
    assert described(error) == (Reason.NOT_ELIGIBLE, want, {"why": "NoDriver"})


@pytest.mark.parametrize(("holder", "kind", "name"), [(OnePod, "Pod", "mine"), (Gang, "PodGroup", "g")])
async def test_the_errors_of_a_wait_name_what_it_is_for(holder, kind, name):
    h = await full(holder())
    call = await waiting(h)
    error = await refusal_of(await waiting(h, owner="user:other"))
    assert described(error) == (Reason.RESERVED_BY_OTHER, f"another call waits for {kind} ns/{name}.", {})
    await h.delete(kind, name)
    await h.run_for(1)
    metadata = {"kind": kind, "namespace": "ns", "name": name}
    assert described(await refusal_of(call)) == (Reason.UNKNOWN_ITEM, f"{kind} ns/{name} was deleted.", metadata)
    assert not h.service.reader.waiters


async def test_a_wait_answers_before_the_deadline_of_its_call():
    h = await started(pod_json("mine", **MINE))
    read = ReadOptions(deadline=h.clock.monotonic() + 5 + ANSWER_SECONDS)
    call = asyncio.create_task(h.service.wait_for_reservation(WaitRequest(named("mine"), ME, 600, read=read)))
    await h.rest()
    await h.advance(4.9)
    assert not call.done()
    await h.advance(0.2)
    assert call.result().reason == "Queued"
    assert call.result().message == "Pod ns/mine still waits for its next attempt"


async def test_each_answer_starts_the_term_that_its_call_asks_for(caller):
    h = await started(*caller.objects())
    for term in (7, 12):
        call = asyncio.create_task(h.service.wait_for_reservation(WaitRequest(named("mine"), ME, 5, hold=term)))
        await h.rest()
        await h.drive()
        await h.rest()
        assert [held.id for held in call.result().reservations] == [held.id for held in h.reservations]
        assert {(held.ttl, held.held_until - h.clock.monotonic()) for held in h.reservations} == {(term, term)}


@pytest.mark.parametrize("is_labelled", [True, False], ids=["left to its caller", "the driver may place it"])
@pytest.mark.parametrize("end", ["cancelled", "failed"])
async def test_what_was_reserved_just_as_the_call_ended_is_released(is_labelled, end):
    """The caller has never learnt the ID, so nobody would renew or release that reservation."""
    mine = pod_json("mine", cpu="2", **MINE if is_labelled else {})
    h = await started(mine, pod_json("running", cpu="2", on="n1", priority=10))
    call = await waiting(h)
    waiter = h.service.reader.waiters.with_open_call["ns/mine"]
    wake = waiter.changed.set

    def end_once_reserved():
        if waiter.reserved and end == "cancelled":
            call.cancel()
        elif waiter.reserved:
            waiter.error = PlacementError(Reason.TOO_MANY_HELD, "too many.")
        wake()

    waiter.changed.set = end_once_reserved
    await h.delete("Pod", "running")
    await h.run_for(3)
    [result] = await asyncio.gather(call, return_exceptions=True)
    assert isinstance(result, asyncio.CancelledError | PlacementError)
    assert (len(waiter.reserved), h.reservations) == (1, [])
    assert node_of(h, "mine") == ("" if is_labelled else "n1")


async def test_a_wait_for_an_item_that_runs_is_refused():
    error = await refusal_of(await waiting(await started(pod_json("mine", on="n1", **MINE))))
    assert (error.reason, error.metadata["why"]) == (Reason.NOT_ELIGIBLE, "AlreadyAssigned")
    assert "Pod ns/mine" in error.message


async def test_a_wait_that_runs_out_behind_a_gate_names_the_item():
    h = await started(pod_json("mine", gates=["kueue"], **MINE))
    assert (await waiting(h, seconds=1)).result().message.startswith("Pod ns/mine waits: ")


async def test_giving_up_what_is_gone_releases_nothing(caller):
    h = await started(member_pod("mine", **MINE)) if isinstance(caller, Gang) else await started()
    assert not await caller.give_up(h)


async def test_a_wait_counts_the_members_that_join_its_gang():
    h = await full(Gang())
    await waiting(h)
    await h.rest()  # the call has nothing else to wake up for
    h.put(member_pod("third", **MINE))
    h.pump()
    await h.rest()
    [waiter] = h.service.reader.waiters.with_open_call.values()
    assert sorted(item.name for item in waiter.items) == ["mine", "peer", "third"]


async def test_a_gang_that_was_scaled_below_its_minimum_counts_as_placed():
    members = [member_pod(name, on="n1", **MINE) for name in ("mine", "peer")]
    for member in members:
        member["metadata"]["ownerReferences"] = [{"kind": "RayCluster", "name": "r", "uid": "r", "controller": True}]
    error = await refusal_of(await waiting(await started(pod_group("g", 4, priority=10), *members)))
    assert error.metadata == {"why": "AlreadyAssigned"}


async def test_a_repeated_call_does_not_count_the_call_that_it_replaces(caller):
    limits = ReservationsConfig(max_per_caller=1)
    h = await Preempting(node_json(), running(10), *caller.objects(), reservations=limits).start()
    await h.drive()
    first = await waiting(h)
    second = await waiting(h)
    assert ((await refusal_of(first)).reason, second.done()) == (Reason.RESERVED_BY_OTHER, False)


async def test_a_hold_is_still_found_by_the_running_member_that_named_it_and_was_deleted():
    h = await Preempting(node_json(cpu="4"), *Gang().objects(), member_pod("old", on="n1", **MINE)).start()
    await h.service.reserve_group(ReserveGroupRequest(named("old"), ME))
    await h.delete("Pod", "old")
    h.pump()
    assert (await h.service.release_group(ReleaseGroupRequest(named("old"), ME)), h.reservations) == (2, [])

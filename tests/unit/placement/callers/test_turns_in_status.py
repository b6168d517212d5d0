"""The status of a rejected item tells the next leader whether to expect a caller, also if 0.2.0 has written it."""

import asyncio

import pytest

from berth_server.api.requests import BindGroupRequest, WaitRequest
from berth_server.kinds.run.messages import WAITING_SUFFIX
from berth_server.kinds.run.writes import RunWrites
from berth_server.objects.item import PLACED_BY
from berth_server.objects.stored_texts import NO_CALLER
from berth_server.placement.callers.restore import RETURN_SECONDS
from testkit.builders import item, run, runtime_pod
from testkit.calls.holders import ME, MINE, Gang, assert_served, full, running, successor, waiting
from testkit.groups.group_objects import composite, member_pod, pod_group
from testkit.harness import Harness
from testkit.pods import named, node_json, node_of, pod_json
from testkit.victims.preempting import Preempting

LABEL = {PLACED_BY: "loader"}
REJECTION = "0/1 nodes are available: 1 Insufficient cpu."


def rejected(pod, message=REJECTION):
    """Give a Pod the status that 0.2.0 writes, whether or not a caller waits for it."""
    condition = {"type": "PodScheduled", "status": "False", "reason": "Unschedulable", "message": message}
    if generation := pod["metadata"].get("generation"):
        condition["observedGeneration"] = generation
    pod.setdefault("status", {})["conditions"] = [condition]
    return pod


def labelled(thing):
    thing["metadata"]["labels"] = LABEL
    return thing


def member(name, **more):
    return rejected(member_pod(name, priority=10, **more))


def gang(**more):
    return pod_group("g", 2, priority=10, **more)


SHAPES = {
    "a Pod": lambda: [rejected(pod_json("mine", cpu="2", **MINE))],
    "all members": lambda: [gang(), member("mine", labels=LABEL), member("peer", labels=LABEL)],
    "one member": lambda: [gang(), member("mine"), member("peer", labels=LABEL)],
    "the PodGroup": lambda: [labelled(gang()), member("mine"), member("peer")],
    "a composite": lambda: [
        labelled(composite("top", 1, priority=10)),
        gang(parent="top"),
        member("mine"),
        member("peer"),
    ],
}
each_shape = pytest.mark.parametrize("shape", SHAPES.values(), ids=SHAPES)


@each_shape
async def test_a_caller_keeps_its_turn_in_an_upgrade(shape):
    h = await Preempting(node_json(), *shape(), pod_json("rival")).start()
    await h.run_for(3)
    assert not node_of(h, "rival")
    call = await waiting(h)
    assert call.result().reservations


@each_shape
async def test_a_caller_that_left_before_the_upgrade_is_expected_only_once(shape):
    h = await Preempting(node_json(), running(10), *shape(), pod_json("rival")).start()
    await h.run_for(RETURN_SECONDS + 2)
    await h.delete("Pod", "running")
    assert node_of(await successor(h), "rival")


@each_shape
async def test_a_new_wait_is_shown_before_its_first_attempt(shape):
    h = await Preempting(node_json(), running(10), *shape()).start()
    await h.run_for(RETURN_SECONDS + 3)
    call = asyncio.create_task(h.service.wait_for_reservation(WaitRequest(named("mine"), ME, 600)))
    await h.rest()
    assert (await successor(h)).service.reader.waiters
    call.cancel()


async def test_a_gang_whose_members_disagree_keeps_its_turn():
    members = [rejected(member_pod("mine", **MINE), REJECTION + NO_CALLER), member("peer", labels=LABEL)]
    h = await Preempting(node_json(), gang(), *members, pod_json("rival")).start()
    await h.run_for(3)
    assert NO_CALLER not in h.condition("mine")["message"]
    await assert_served(h, Gang(), await waiting(h))


async def test_a_wait_that_begins_while_its_absence_is_written_is_shown(caller):
    h = await full(caller)
    first = await waiting(h)
    await h.run_for(2)
    h.store.held = True
    await caller.give_up(h)
    await h.rest()
    assert h.store.writes
    second = asyncio.create_task(h.service.wait_for_reservation(WaitRequest(named("mine"), ME, 600)))
    await h.rest()
    h.store.held = False
    for write in list(h.store.writes):
        await h.store.answer(write)
    await h.run_for(3)
    assert (first.done(), second.done()) == (True, False)
    assert NO_CALLER not in h.condition("mine")["message"]


async def test_a_member_that_its_served_caller_has_left_over_shows_no_turn():
    members = [member(name, labels=LABEL) for name in ("mine", "peer", "spare")]
    h = await Preempting(node_json(), gang(), *members).start()
    await h.drive()
    assert len((await waiting(h)).result().reservations) == 2
    await h.service.bind_group(BindGroupRequest(named("mine"), ME))
    await h.run_for(3)
    assert not (await successor(h)).service.reader.waiters


async def test_the_pod_of_another_scheduler_is_left_alone():
    pod = rejected(pod_json("mine", cpu="2", **MINE))
    pod["spec"]["schedulerName"] = "another"
    h = await Preempting(node_json(), pod).start()
    await h.run_for(RETURN_SECONDS + 2)
    assert h.condition("mine")["message"] == REJECTION


@pytest.mark.parametrize("details", ["1 full", "x" * 1006], ids=["short", "at the limit"])
async def test_a_run_is_expected_only_once(details):
    thing = labelled(run("mine"))
    thing["status"] = {"phase": "Pending", "message": f"0/1 runtime pods: {details}"}
    first = await Harness(runtime_pod(), thing).start()
    assert first.service.reader.waiters
    await first.advance(RETURN_SECONDS + 2)
    await first.rest()
    first.kill()
    second = await Harness(clock=first.clock, store=first.store).start()
    assert not second.service.reader.waiters


def test_a_long_message_of_a_run_is_cut_before_its_ending():
    patch = RunWrites().waiting(item(), "0/1 runtime pods: " + "\u00e9" * 2000 + NO_CALLER)
    message = patch.status["message"]
    assert message.endswith(NO_CALLER + WAITING_SUFFIX)
    assert len(message.encode()) <= 1024

"""Filter and Reserve with an `attempt_id` do their part of Plan."""

import pytest

from berth_server.api.errors import PlacementError, Reason
from berth_server.api.requests import FilterRequest, ReserveRequest
from berth_server.config.file import QueueConfig
from berth_server.driver.four_calls import FourCallDriver
from berth_server.driver.loop import OWNER
from berth_server.objects.candidate import CandidateRef
from berth_server.objects.item import PLACED_BY
from testkit.builders import run, runtime_pod
from testkit.calls.replays import check_replay
from testkit.harness import Harness
from testkit.queueing.shares import priority_class, team_run
from testkit.victims.builders import full, high
from testkit.victims.preempting import Preempting

P1 = runtime_pod("p1", capacity={"runs": 1})
P2 = runtime_pod("p2", capacity={"runs": 1})
URGENT = priority_class("urgent", 10)


async def pop(harness):
    return await harness.service.pop(max_items=9, wait=0)


async def filter_(harness, key, attempt_id=None):
    return await harness.service.filter(FilterRequest(key.item, attempt_id=attempt_id or key.attempt_id))


async def reserve(harness, key, attempt_id=None, pod="p1"):
    request = ReserveRequest(key.item, CandidateRef(pod, f"ns/{pod}"), OWNER, attempt_id=attempt_id or key.attempt_id)
    return await harness.service.reserve(request)


async def refusal(call):
    with pytest.raises(PlacementError) as raised:
        await call
    return raised.value


BOTH_CALLS = pytest.mark.parametrize("call", [filter_, reserve], ids=["filter", "reserve"])


async def test_filter_records_why_a_run_waits_and_what_wakes_it():
    harness = await Harness(P1, run("old", on=P1), run(), driver=FourCallDriver).start()
    await harness.drive()
    assert harness.service.queue_counts()["unschedulable"] == 1
    await harness.delete("Run", "old")
    await harness.drive()
    assert harness.status("a")["assignedPod"] == "p1"


async def test_filter_preempts():
    harness = await Preempting(*full(1), high()).start()
    harness.driver = FourCallDriver(harness.service, harness.log)
    await harness.run_for(2)
    await harness.terminate("v0")
    assert harness.get("high")["spec"]["nodeName"] == "n0"


@BOTH_CALLS
@pytest.mark.parametrize(
    ("spec", "want_phase"),
    [
        pytest.param({"cancelRequested": True}, "Cancelled", id="cancelled"),
        pytest.param({"resources": {"requests": {"gpu": "-1"}}}, "Failed", id="invalid"),
    ],
)
async def test_a_run_that_cannot_be_placed_is_settled(call, spec, want_phase):
    harness = await Harness(P1, run()).start()
    (key,) = await pop(harness)
    await harness.change("Run", "a", {"spec": spec})
    harness.pump()
    if call is filter_:
        assert (await call(harness, key)).feasible == 0
    else:
        assert (await refusal(call(harness, key))).reason is Reason.NOT_ELIGIBLE
    await harness.service.done(key.attempt_id)
    assert harness.status("a")["phase"] == want_phase


@BOTH_CALLS
@pytest.mark.parametrize("owner", ["", "caller", OWNER], ids=["labelled", "reserved", "with the driver's credentials"])
async def test_a_callers_run_stays_the_callers(call, owner):
    harness = await Harness(P1, run(labels={} if owner else {PLACED_BY: "me"})).start()
    (key,) = await pop(harness)
    want = [(await harness.reserve("a", owner=owner)).id] if owner else []
    assert (await refusal(call(harness, key))).reason is Reason.RESERVED_BY_OTHER
    await harness.service.done(key.attempt_id)
    assert [held.id for held in harness.reservations] == want


@BOTH_CALLS
@pytest.mark.parametrize("which", ["made up", "of another Run", "ended"])
async def test_a_wrong_attempt_changes_nothing(call, which):
    harness = await Harness(P1, run("a"), run("b")).start()
    key, other = await pop(harness)
    if which == "ended":
        await harness.service.done(key.attempt_id)
    attempt_id = {"made up": "x", "of another Run": other.attempt_id, "ended": key.attempt_id}[which]
    assert (await refusal(call(harness, key, attempt_id))).reason is Reason.ATTEMPT_OVER
    assert not harness.reservations


@BOTH_CALLS
async def test_only_the_leader_answers(call):
    harness = await Harness(P1, run()).start()
    (key,) = await pop(harness)
    harness.service.reader.replica.leader = False
    assert (await refusal(call(harness, key))).reason in (Reason.NOT_LEADER, Reason.NO_LEADER)


async def test_repeated_calls_keep_one_reservation_that_ends_with_the_attempt():
    harness = await Harness(P1, run()).start()
    (key,) = await pop(harness)
    first = await reserve(harness, key)
    assert (await filter_(harness, key)).feasible == 1
    assert (await reserve(harness, key)).reservation_id == first.reservation_id
    await harness.service.done(key.attempt_id)
    assert not harness.reservations


@BOTH_CALLS
async def test_room_is_kept_for_an_urgent_session(call):
    pod = runtime_pod("p1", capacity={"runs": 4})
    runs = run("old", on=pod), team_run("session", priority="urgent", mode={"session": {}}, age=1)
    harness = await Harness(URGENT, pod, *runs, queue=QueueConfig(), driver=FourCallDriver).start()
    await harness.drive()
    harness.put(team_run("task", age=0))
    harness.pump()
    (key,) = await pop(harness)
    assert not harness.service.state.kept_places.standings
    assert (await refusal(call(harness, key))).reason is Reason.RESERVATION_CONFLICT
    assert [standing.name for standing in harness.service.state.kept_places.standings] == ["session"]
    await harness.service.done(key.attempt_id)
    await harness.drive()
    assert harness.status("task")["phase"] == "Pending"


@pytest.mark.parametrize("spare", [[], [P2]], ids=["Filter found nothing", "Filter found another Pod"])
async def test_reserve_leaves_a_freed_place_to_an_earlier_run(spare):
    pod = runtime_pod("p1", capacity={"runs": 1, "gpu": 1})
    urgent = team_run("urgent", priority="urgent", requests={"gpu": 1})
    harness = await Harness(URGENT, pod, *spare, run("old", on=pod), urgent).start()
    await harness.drive()
    harness.put(run())
    harness.pump()
    (key,) = await pop(harness)
    await filter_(harness, key)
    await harness.delete("Run", "old")
    harness.pump()
    assert (await refusal(reserve(harness, key))).metadata["why"] == "Postponed"


@pytest.mark.parametrize("loss", ["filled", "deleted", "recreated"])
async def test_after_a_conflict_the_run_keeps_its_position(loss):
    harness = await Harness(P1, P2, team_run("first", age=9), team_run("second", age=1)).start()
    first, second = await pop(harness)
    await filter_(harness, first)
    if loss == "filled":
        harness.put(run("other", on=P1))
    else:
        await harness.delete("Pod", "p1")
    if loss == "recreated":
        harness.put(runtime_pod("p1", uid="new"))
    harness.pump()
    await refusal(reserve(harness, first))
    await harness.service.done(first.attempt_id)
    assert (await refusal(reserve(harness, second, pod="p2"))).metadata["why"] == "Postponed"
    await harness.service.done(second.attempt_id)
    assert (await pop(harness))[0].item == first.item


@pytest.mark.parametrize(
    ("event", "want_state"),
    [("the last Pod fills up", "active"), ("the driver declines", "backoff"), ("it names a full Pod", "backoff")],
)
async def test_only_the_drivers_own_doing_has_a_backoff(event, want_state):
    harness = await Harness(P1, P2, run("old", on=P2), run()).start()
    (key,) = await pop(harness)
    await filter_(harness, key)
    if event == "the last Pod fills up":
        harness.put(run("other", on=P1))
        harness.pump()
    elif event == "it names a full Pod":
        await refusal(reserve(harness, key, pod="p2"))
    await harness.service.done(key.attempt_id)
    assert harness.service.queue_counts()[want_state] == 1


@pytest.mark.parametrize("pod", ["p1", "missing"], ids=["a full Pod", "an unknown Pod"])
@pytest.mark.parametrize("calls_filter", [False, True], ids=["without Filter", "after a Filter that found nothing"])
async def test_a_blind_reserve_does_not_block_the_head_of_the_queue(calls_filter, pod):
    harness = await Harness(P1, run("old", on=P1), run()).start()
    (key,) = await pop(harness)
    if calls_filter:
        await filter_(harness, key)
    await refusal(reserve(harness, key, pod=pod))
    await harness.service.done(key.attempt_id)
    assert harness.service.queue_counts()["backoff"] == 1


async def test_a_conflict_keeps_the_position_without_filter_too():
    harness = await Harness(P1, P2, run()).start()
    (key,) = await pop(harness)
    harness.put(run("other", on=P1))
    harness.pump()
    await refusal(reserve(harness, key))
    await harness.service.done(key.attempt_id)
    assert harness.service.queue_counts()["active"] == 1


@pytest.mark.parametrize(
    ("pod", "want"),
    [pytest.param("p1", "identical", id="Berth's choice"), pytest.param("p2", "feasible", id="its own")],
)
async def test_a_replay_scores_again_unless_the_driver_has_chosen_otherwise(pod, want, tmp_path):
    harness = await Harness(P1, P2, run()).start()
    (key,) = await pop(harness)
    await filter_(harness, key)
    await reserve(harness, key, pod=pod)
    assert await check_replay(harness, tmp_path) == {want: 1}

"""An entry's state after an attempt: every outcome, with and without events while it is in flight."""

from math import inf

import pytest

from berth_server.objects.changes import ChangeKind
from berth_server.placement.context.attempts import CONFLICT, RESERVED_FOR_OTHER
from berth_server.queue.entry import EntryState
from berth_server.queue.events import ClusterEvent
from berth_server.queue.wait import Wait
from testkit.queueing.queue_entries import (
    FOREIGN,
    FULL,
    LONELY,
    NOW,
    RELEASED,
    attempt,
    entry,
    event,
    fail,
    queue_in,
    queue_of,
)
from testkit.queueing.waits import delayed, failed, not_eligible, rejected

ACTIVE, BACKOFF, UNSCHEDULABLE = EntryState.ACTIVE, EntryState.BACKOFF, EntryState.UNSCHEDULABLE
RETRY_DELAY = EntryState.RETRY_DELAY
HELD = not_eligible("MemberOfGroup", "waits for its group")


@pytest.mark.parametrize(
    ("outcome", "want_state", "want_attempts", "want_errors", "want_not_before", "want_words"),
    [
        pytest.param(None, None, 0, 0, None, None, id="forgotten"),
        pytest.param(FULL, UNSCHEDULABLE, 1, 0, None, (("Full",), FULL.message), id="unschedulable"),
        pytest.param(HELD, UNSCHEDULABLE, 0, 0, None, (("MemberOfGroup",), "waits for its group"), id="held"),
        pytest.param(RESERVED_FOR_OTHER, UNSCHEDULABLE, 0, 0, None, (("ReservedForOther",), ""), id="reserved"),
        pytest.param(CONFLICT, ACTIVE, 0, 0, None, ((), ""), id="conflict"),
        pytest.param(delayed(NOW + 7), RETRY_DELAY, 0, 0, NOW + 7, ((), ""), id="retry delay"),
        pytest.param(failed("down"), BACKOFF, 0, 1, NOW + 1, ((), "down"), id="error"),
        pytest.param(failed("429", NOW + 60), BACKOFF, 0, 1, NOW + 60, ((), "429"), id="error, told when"),
        pytest.param(failed("429", NOW + 0.1), BACKOFF, 0, 1, NOW + 1, ((), "429"), id="error, told too soon"),
    ],
)
def test_first_outcome(
    outcome: Wait | None,
    want_state: EntryState | None,
    want_attempts: int,
    want_errors: int,
    want_not_before: float | None,
    want_words: tuple[tuple[str, ...], str] | None,
) -> None:
    """Nothing happened in flight: the outcome alone decides."""
    queue, number = queue_in(EntryState.IN_FLIGHT)
    assert queue.done(number, outcome, NOW)
    assert queue.state_of("a") is want_state
    assert queue.inflight_events == 0
    rows = list(queue.rows())
    if want_state is None:
        assert rows == []
        return
    (row,) = rows
    assert (row.attempts, row.errors, row.not_before) == (want_attempts, want_errors, want_not_before)
    assert (row.reasons, row.message) == want_words


@pytest.mark.parametrize("disturbance", ["cure", "activation", "spec change", "stranger"])
@pytest.mark.parametrize(
    ("outcome", "want"),
    [
        pytest.param(None, (None, None, None, None), id="forgotten"),
        pytest.param(FULL, (BACKOFF, BACKOFF, ACTIVE, UNSCHEDULABLE), id="unschedulable"),
        pytest.param(HELD, (UNSCHEDULABLE, ACTIVE, ACTIVE, UNSCHEDULABLE), id="held"),
        pytest.param(RESERVED_FOR_OTHER, (UNSCHEDULABLE, ACTIVE, ACTIVE, UNSCHEDULABLE), id="reserved"),
        pytest.param(CONFLICT, (ACTIVE, ACTIVE, ACTIVE, ACTIVE), id="conflict"),
        pytest.param(delayed(NOW + 7), (RETRY_DELAY, ACTIVE, ACTIVE, RETRY_DELAY), id="retry delay"),
        pytest.param(failed(), (BACKOFF, BACKOFF, ACTIVE, BACKOFF), id="error"),
    ],
)
def test_what_happens_in_flight_takes_effect_at_the_end(
    outcome: Wait | None, want: tuple[EntryState | None, ...], disturbance: str
) -> None:
    """An activation or a matching event counts as if it came right after the outcome. Other events are ignored."""
    queue, number = queue_in(EntryState.IN_FLIGHT)
    queue.mark_snapshot(number, NOW)
    match disturbance:
        case "cure":
            assert queue.on_cluster_event(RELEASED, NOW) == 0
        case "stranger":
            queue.on_cluster_event(FOREIGN, NOW)
        case _:
            assert queue.activate("a", NOW, reset=disturbance == "spec change")
    assert queue.state_of("a") is EntryState.IN_FLIGHT
    queue.done(number, outcome, NOW)
    wants = dict(zip(["cure", "activation", "spec change", "stranger"], want, strict=True))
    assert queue.state_of("a") is wants[disturbance]
    assert queue.inflight_events == 0


def test_a_remembered_activation_is_spent_once() -> None:
    """The next attempt does not inherit what happened during the one before."""
    queue, number = queue_in(EntryState.IN_FLIGHT)
    queue.activate("a", NOW, reset=True)
    queue.done(number, FULL, NOW)
    fail(queue, NOW)
    assert queue.state_of("a") is UNSCHEDULABLE
    assert next(queue.rows()).attempts == 1


@pytest.mark.parametrize(
    ("outcome", "event", "want"),
    [
        pytest.param(FULL, RELEASED, BACKOFF, id="pool"),
        pytest.param(FULL, FOREIGN, UNSCHEDULABLE, id="another pool"),
        pytest.param(FULL, event(ChangeKind.CAPACITY_RELEASED, "ns/"), BACKOFF, id="whole namespace"),
        pytest.param(FULL, event(ChangeKind.CAPACITY_RELEASED, "other/py"), UNSCHEDULABLE, id="namespace"),
        pytest.param(FULL, event(ChangeKind.CANDIDATE_CAPACITY, "ns/py"), UNSCHEDULABLE, id="another kind"),
        pytest.param(LONELY, event(ChangeKind.TARGET_ADDED, "ns/js"), BACKOFF, id="namespace-wide cure"),
        pytest.param(LONELY, event(ChangeKind.TARGET_ADDED, "ns/"), BACKOFF, id="namespace-wide, no runtime"),
        pytest.param(LONELY, event(ChangeKind.TARGET_ADDED, "other/py"), UNSCHEDULABLE, id="far away"),
    ],
)
@pytest.mark.parametrize("waits", [True, False], ids=["waiting", "in flight"])
def test_an_event_cures_alike_in_flight_and_after(
    outcome: Wait, event: ClusterEvent, want: EntryState, *, waits: bool
) -> None:
    """It makes no difference whether the event comes just before or just after the attempt ends."""
    queue, number = queue_in(EntryState.IN_FLIGHT)
    if waits:
        queue.done(number, outcome, NOW)
        assert queue.on_cluster_event(event, NOW) == (want is BACKOFF)
    else:
        queue.on_cluster_event(event, NOW)
        queue.done(number, outcome, NOW)
    assert queue.state_of("a") is want


def test_only_the_last_look_counts() -> None:
    """Events from before the attempt's latest snapshot do not requeue the entry."""
    queue, number = queue_in(EntryState.IN_FLIGHT)
    queue.on_cluster_event(RELEASED, NOW)
    assert queue.mark_snapshot(number, NOW)
    assert queue.inflight_events == 0
    queue.done(number, FULL, NOW)
    assert queue.state_of("a") is UNSCHEDULABLE


def test_several_reasons_are_cured_by_any() -> None:
    """Resolving any one reason may be enough to make the item fit."""
    queue, number = queue_in(EntryState.IN_FLIGHT)
    queue.done(number, rejected(("Hopeless", "Lonely", "Full"), ""), NOW)
    assert queue.on_cluster_event(event(ChangeKind.TARGET_ADDED, "ns/js"), NOW + 5) == 1
    assert queue.state_of("a") is ACTIVE


@pytest.mark.parametrize(
    "outcome", [FULL, None, failed(), CONFLICT, delayed(inf)], ids=lambda o: o.reason.value if o else "done"
)
def test_the_end_of_an_attempt_that_is_over(outcome: Wait | None) -> None:
    """Done for an old attempt neither restores a removed entry nor affects a new entry with the same UID."""
    queue, old = queue_in(EntryState.IN_FLIGHT)
    queue.on_cluster_event(RELEASED, NOW)
    queue.remove("a", NOW)
    assert queue.inflight_events == 0
    assert not queue.mark_snapshot(old, NOW)
    assert not queue.done(old, outcome, NOW)
    assert len(queue) == 0
    queue.add(entry("a"), NOW)
    new = attempt(queue, NOW)
    assert not queue.done(old, outcome, NOW)
    assert queue.state_of("a") is EntryState.IN_FLIGHT
    assert queue.done(new, FULL, NOW)
    assert not queue.done(new, outcome, NOW)
    assert queue.state_of("a") is UNSCHEDULABLE


def test_an_unknown_reason_changes_nothing() -> None:
    """It raises KeyError, and the attempt can still be ended with an error."""
    queue, number = queue_in(EntryState.IN_FLIGHT)
    with pytest.raises(KeyError):
        queue.done(number, rejected(("Full", "Typo"), ""), NOW)
    assert queue.state_of("a") is EntryState.IN_FLIGHT
    assert queue.done(number, failed("bug"), NOW)


def test_a_verdict_needs_a_reason() -> None:
    """Without a reason, no event could ever wake the entry."""
    with pytest.raises(ValueError, match="reason"):
        rejected((), "")


def test_a_conflict_keeps_its_turn() -> None:
    """The loser of a race is tried before those that came later."""
    queue = queue_of(entry("a", arrival=1), entry("b", arrival=2))
    queue.done(attempt(queue, NOW), CONFLICT, NOW)
    attempt(queue, NOW, "a")

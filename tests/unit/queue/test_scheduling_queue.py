"""The queue's public interface: merging, activation from every state, timers, removal and listing."""

from math import inf

import pytest

from berth_server.placement.context.attempts import CONFLICT
from berth_server.queue.entry import EntryState
from testkit.queueing.queue_entries import (
    FULL,
    LONELY,
    LONG,
    NOW,
    RELEASED,
    attempt,
    drain,
    entry,
    fail,
    queue_in,
    queue_of,
)
from testkit.queueing.waits import delayed, failed

ACTIVE, BACKOFF, UNSCHEDULABLE = EntryState.ACTIVE, EntryState.BACKOFF, EntryState.UNSCHEDULABLE
IN_FLIGHT, RETRY_DELAY = EntryState.IN_FLIGHT, EntryState.RETRY_DELAY


@pytest.mark.parametrize("by_add", [True, False], ids=["add", "activate"])
@pytest.mark.parametrize(
    ("state", "after", "reset", "want"),
    [
        pytest.param(ACTIVE, 0.0, False, ACTIVE, id="active"),
        pytest.param(ACTIVE, 0.0, True, ACTIVE, id="active, spec changed"),
        pytest.param(BACKOFF, 0.0, False, BACKOFF, id="backoff"),
        pytest.param(BACKOFF, 1.0, False, ACTIVE, id="backoff that is over"),
        pytest.param(BACKOFF, 0.0, True, ACTIVE, id="backoff, spec changed"),
        pytest.param(UNSCHEDULABLE, 0.0, False, BACKOFF, id="unschedulable"),
        pytest.param(UNSCHEDULABLE, 1.0, False, ACTIVE, id="unschedulable, backoff over"),
        pytest.param(UNSCHEDULABLE, 0.0, True, ACTIVE, id="unschedulable, spec changed"),
        pytest.param(RETRY_DELAY, 0.0, False, ACTIVE, id="retry delay"),
        pytest.param(RETRY_DELAY, 0.0, True, ACTIVE, id="retry delay, spec changed"),
        pytest.param(IN_FLIGHT, 0.0, False, IN_FLIGHT, id="in flight"),
        pytest.param(IN_FLIGHT, 0.0, True, IN_FLIGHT, id="in flight, spec changed"),
    ],
)
def test_activation(state: EntryState, after: float, want: EntryState, *, reset: bool, by_add: bool) -> None:
    """Activation ends a wait, but ends a backoff only if the spec changed. The entry is never duplicated."""
    queue, _ = queue_in(state)
    if by_add:
        queue.add(entry("a"), NOW + after, reset=reset)
    else:
        assert queue.activate("a", NOW + after, reset=reset)
    assert queue.state_of("a") is want
    assert sum(queue.counts().values()) == len(queue) == 1
    assert drain(queue, NOW + after) == ([] if state is IN_FLIGHT else ["a"])


@pytest.mark.parametrize("state", EntryState)
def test_counts_and_rows_say_where_an_entry_is(state: EntryState) -> None:
    queue, _ = queue_in(state)
    assert queue.counts() == {one: int(one is state) for one in EntryState}
    assert [row.state for row in queue.rows()] == [state]


@pytest.mark.parametrize("state", EntryState)
def test_a_removed_entry_leaves_nothing(state: EntryState) -> None:
    """Whatever its state, nothing brings it back."""
    queue, number = queue_in(state)
    if state is IN_FLIGHT:
        queue.on_cluster_event(RELEASED, NOW)
    queue.remove("a", NOW)
    assert "a" not in queue
    assert sum(queue.counts().values()) == len(queue) == queue.inflight_events == 0
    assert not queue.activate("a", NOW)
    assert queue.on_cluster_event(RELEASED, NOW + LONG) == 0
    assert not queue.done(number, FULL, NOW)
    assert drain(queue, NOW + LONG) == []
    assert queue.next_deadline() == inf
    queue.remove("a", NOW)


@pytest.mark.parametrize("state", EntryState)
def test_a_known_entry_takes_on_its_new_values(state: EntryState) -> None:
    """Priority, pool and arrival can change in any state."""
    queue, number = queue_in(state)
    moved = entry("a", pool="ns/js", priority=5, arrival=9)
    queue.add(moved, NOW)
    if state is IN_FLIGHT:
        queue.done(number, CONFLICT, NOW)
    queue.add(entry("b", priority=4), NOW)
    if queue.state_of("a") is ACTIVE:
        assert drain(queue) == ["a", "b"]
    else:
        assert drain(queue) == ["b", "a"]
    assert [row.entry for row in queue.rows()] == [moved, entry("b", priority=4)]


def test_an_entry_in_flight_waits_in_its_new_pool() -> None:
    """Events in its old pool no longer wake it."""
    queue, number = queue_in(IN_FLIGHT)
    queue.add(entry("a", pool="ns/js"), NOW)
    queue.done(number, FULL, NOW)
    fail(queue, NOW)
    assert queue.on_cluster_event(RELEASED, NOW) == 0
    assert queue.state_of("a") is UNSCHEDULABLE


def test_pops_at_most_as_many_as_asked_and_none_twice() -> None:
    """Entries in flight cannot be popped."""
    queue = queue_of(*(entry(f"a{n}", arrival=n) for n in range(5)))
    assert [one.entry.uid for one in queue.pop(NOW, limit=3)] == ["a0", "a1", "a2"]
    assert [one.entry.uid for one in queue.pop(NOW, limit=3)] == ["a3", "a4"]
    assert queue.pop(NOW, limit=3) == []
    assert not queue.ready(NOW)


def test_attempts_have_numbers_of_their_own() -> None:
    """Attempt numbers are unique across all entries and retries."""
    queue = queue_of(entry("a"), entry("b"))
    first = queue.pop(NOW, limit=2)
    for one in first:
        queue.done(one.attempt, CONFLICT, NOW)
    numbers = [one.attempt for one in first + queue.pop(NOW, limit=2)]
    assert len(set(numbers)) == 4


def test_retry_delay_ends_at_its_time_and_never_early() -> None:
    """Unlike a backoff, the retry delay belongs to the item, so an idle queue does not shorten it."""
    queue, _ = queue_in(RETRY_DELAY)
    assert queue.next_deadline() == NOW + LONG
    assert not queue.ready(NOW + LONG - 0.001)
    assert queue.pop(NOW + LONG - 0.001) == []
    assert queue.ready(NOW + LONG)
    attempt(queue, NOW + LONG)


def test_due_timers_fall_in_line_by_priority() -> None:
    """An entry whose backoff ended goes before a less important one that was active all along."""
    queue = queue_of(entry("urgent", priority=1))
    fail(queue, NOW, failed())
    queue.add(entry("plain"), NOW)
    assert drain(queue, NOW + 1.0) == ["urgent", "plain"]


def test_next_due_is_the_earliest_timer_of_all() -> None:
    """One timer is enough to drive the queue."""
    queue = queue_of(entry("a", priority=3), entry("b", priority=2), entry("c", priority=1))
    assert queue.next_deadline() == inf
    queue.done(attempt(queue, NOW, "a"), delayed(NOW + 5), NOW)
    assert queue.next_deadline() == NOW + 5
    fail(queue, NOW, failed(until=NOW + 3))
    assert queue.next_deadline() == NOW + 3
    fail(queue, NOW)
    assert queue.next_deadline() == NOW + 3
    queue.activate("c", NOW)
    assert queue.next_deadline() == NOW + 1


def test_rows_are_in_the_order_of_what_comes_next() -> None:
    """The order is active, in flight, backoff (by time), retry delay, unschedulable. Positions start at 1 per state."""
    queue = queue_of()
    outcomes = {"e": failed(until=NOW + 2), "v": FULL, "u2": LONELY, "u1": FULL}
    for uid, outcome in outcomes.items():
        queue.add(entry(uid, arrival=int(uid[1:] or 0)), NOW)
        fail(queue, NOW, outcome)
    queue.activate("v", NOW)
    queue.add(entry("r"), NOW)
    queue.done(attempt(queue, NOW, "r"), delayed(NOW + 1), NOW)
    queue.add(entry("f"), NOW)
    attempt(queue, NOW, "f")
    queue.add(entry("a1", arrival=1), NOW)
    queue.add(entry("a9", arrival=9, priority=9), NOW)
    got = [(row.entry.uid, row.state, row.position, row.not_before) for row in queue.rows()]
    assert got == [
        ("a9", ACTIVE, 1, None),
        ("a1", ACTIVE, 2, None),
        ("f", IN_FLIGHT, 1, None),
        ("v", BACKOFF, 1, NOW + 1),
        ("e", BACKOFF, 2, NOW + 2),
        ("r", RETRY_DELAY, 1, NOW + 1),
        ("u1", UNSCHEDULABLE, 1, None),
        ("u2", UNSCHEDULABLE, 2, None),
    ]

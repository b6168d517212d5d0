"""The entries of a class wait together. One is tried for all, in queue order; one that cannot be tried is skipped."""

from collections.abc import Callable

import pytest
from hypothesis import given
from hypothesis import strategies as st

from berth_server.placement.context.attempts import CONFLICT, RESERVED_FOR_OTHER
from berth_server.queue.backoff import LIMIT
from berth_server.queue.entry import EntryState
from berth_server.queue.scheduling_queue import SchedulingQueue
from berth_server.queue.wait import Wait
from testkit.queueing.queue_entries import FULL, HINTS, LONELY, NOW, RELEASED, entry
from testkit.queueing.waits import delayed, failed, not_eligible, rejected

LATER = NOW + 60.0
HELD = not_eligible("MemberOfGroup", "waits for its group")


def alike(*uids: str, unlike: tuple[str, ...] = ()) -> SchedulingQueue:
    """Build a queue with `uids` in one class, in that order, followed by the `unlike` entries, which are not in it."""
    queue = SchedulingQueue(HINTS, lambda: 0.0, signature=lambda uid: None if uid in unlike else ("runs", 1))
    for arrival, uid in enumerate((*uids, *unlike)):
        queue.add(entry(uid, arrival=arrival), NOW)
    return queue


def full(*uids: str, unlike: tuple[str, ...] = ()) -> SchedulingQueue:
    """Build the same queue with every entry waiting for capacity. Only the first entry of the class was tried."""
    queue = alike(*uids, unlike=unlike)
    assert attempt(queue, NOW, FULL) == uids[0]
    while queue.ready(NOW):
        assert attempt(queue, NOW, FULL) in {None, *unlike}
    return queue


def attempt(queue: SchedulingQueue, now: float, outcome: Wait | None) -> str | None:
    """Try the next entry and return its UID, or None if there is none. For `Forget`, capacity is reserved first."""
    popped = queue.pop(now)
    if not popped:
        return None
    number = popped[0].attempt
    assert queue.mark_snapshot(number, now)
    if outcome is None:
        queue.reserved(number, now)
    queue.done(number, outcome, now)
    return popped[0].entry.uid


def told(queue: SchedulingQueue) -> list[str]:
    """Take the UIDs of all entries whose result has not been reported yet."""
    found = []
    while queue.has_unreported:
        one = queue.take_unreported()
        assert one is not None
        found.append(one[0])
    return found


def test_one_verdict_is_that_of_all() -> None:
    """The other entries are not tried. They get the same reasons, and their results are queued for reporting."""
    queue = full("a", "b", "c")
    assert [(row.entry.uid, row.state, row.reasons, row.attempts) for row in queue.rows()] == [
        ("a", EntryState.UNSCHEDULABLE, ("Full",), 1),
        ("b", EntryState.UNSCHEDULABLE, ("Full",), 0),
        ("c", EntryState.UNSCHEDULABLE, ("Full",), 0),
    ]
    assert [queue.take_unreported(), queue.take_unreported()] == [("b", FULL.message), ("c", FULL.message)]
    assert not queue.has_unreported


def test_a_cure_lets_them_be_tried_one_after_the_other_until_a_verdict() -> None:
    """Entries are tried in queue order, and the result of the first one that does not fit applies to the rest."""
    queue = full("a", "b", "c", "d", "e")
    assert queue.on_cluster_event(RELEASED, LATER) == 1
    assert attempt(queue, LATER, None) == "a"
    assert attempt(queue, LATER, None) == "b"
    assert attempt(queue, LATER, FULL) == "c"
    assert attempt(queue, LATER, FULL) is None
    assert queue.unschedulable() == ["d", "e", "c"]


def test_the_next_one_waits_for_no_bind() -> None:
    """The next entry is popped as soon as the previous one is reserved. Only the decisions are serialized."""
    queue = full("a", "b", "c")
    queue.on_cluster_event(RELEASED, LATER)
    (first,) = queue.pop(LATER, limit=3)
    assert queue.pop(LATER, limit=3) == []
    queue.reserved(first.attempt, LATER)
    assert [one.entry.uid for one in queue.pop(LATER, limit=3)] == ["b"]


@pytest.mark.parametrize(
    "outcome",
    [
        pytest.param(failed("422"), id="refused by the API server"),
        pytest.param(RESERVED_FOR_OTHER, id="reserved by a client"),
        pytest.param(delayed(LATER + 60), id="in its retry delay"),
        pytest.param(HELD, id="a member of a group"),
        pytest.param(rejected(("Full",), "not judged", applies_to_class=False), id="judged by something else"),
        pytest.param(None, id="gone"),
    ],
)
def test_whoever_cannot_be_tried_steps_aside(outcome: Wait | None) -> None:
    """Only a filter result applies to the rest of the class."""
    queue = full("a", "b", "c")
    queue.on_cluster_event(RELEASED, LATER)
    assert attempt(queue, LATER, outcome) == "a"
    assert attempt(queue, LATER, None) == "b"


def test_the_head_is_tried_while_any_member_is_out_of_backoff() -> None:
    """The head takes over another member's turn. The class backs off once it has had one attempt for each member."""
    queue = full("a", "b", "c")
    for _ in "bc":
        queue.on_cluster_event(RELEASED, NOW + 0.5)
        assert queue.state_of("a") is EntryState.ACTIVE
        assert attempt(queue, NOW + 0.5, FULL) == "a"
    queue.on_cluster_event(RELEASED, NOW + 0.5)
    assert queue.state_of("a") is EntryState.BACKOFF


def test_a_conflict_keeps_its_turn() -> None:
    """After a conflict, the same entry is retried at once."""
    queue = full("a", "b")
    queue.on_cluster_event(RELEASED, LATER)
    assert attempt(queue, LATER, CONFLICT) == "a"
    assert attempt(queue, LATER, None) == "a"
    assert attempt(queue, LATER, None) == "b"


def _deleted(queue: SchedulingQueue) -> None:
    queue.remove("a", LATER)


def _moved(queue: SchedulingQueue) -> None:
    queue.add(entry("a", pool="ns/js"), LATER)


@pytest.mark.parametrize("change", [_deleted, _moved])
@pytest.mark.parametrize("in_flight", [False, True], ids=["active", "in flight"])
def test_a_turn_is_not_lost_with_its_entry(change: Callable[[SchedulingQueue], None], *, in_flight: bool) -> None:
    """If the head is deleted or changes pool before it reserves capacity, the next entry is tried."""
    queue = full("a", "b")
    queue.on_cluster_event(RELEASED, LATER)
    if in_flight:
        queue.pop(LATER)
    change(queue)
    assert "b" in {one.entry.uid for one in queue.pop(LATER, limit=2)}


def test_newcomers_fall_in_line() -> None:
    """A new entry waits for its turn while its class is being tried, and joins the class while it is unschedulable."""
    queue = full("a", "b")
    queue.add(entry("later", arrival=9), LATER)
    assert queue.pop(LATER) == []
    assert [queue.take_unreported(), queue.take_unreported()] == [("b", FULL.message), ("later", FULL.message)]
    queue.on_cluster_event(RELEASED, LATER)
    (first,) = queue.pop(LATER)
    queue.add(entry("last", arrival=10), LATER)
    assert queue.pop(LATER) == []
    queue.reserved(first.attempt, LATER)
    assert attempt(queue, LATER, FULL) == "b"
    assert queue.take_unreported() == ("last", FULL.message)


def test_others_are_told_when_the_reasons_change() -> None:
    """They are not reported again if the result is unchanged."""
    queue = full("a", "b", "c")
    assert told(queue) == ["b", "c"]
    for now, outcome, want in ((LATER, FULL, []), (LATER + 60, LONELY, ["b", "c"])):
        queue.on_cluster_event(RELEASED, now)
        assert attempt(queue, now, outcome) == "a"
        assert sorted(told(queue)) == want


def test_an_entry_that_changed_is_tried_itself() -> None:
    """The class's result does not apply, because the change may affect the filters."""
    queue = full("a", "b")
    queue.activate("b", LATER)
    assert attempt(queue, LATER, FULL) == "b"


def test_likeness_is_that_of_the_moment() -> None:
    """An entry whose signature has changed is evaluated alone, and the next entry of its old class is still tried."""
    signature = dict.fromkeys("abc", ("plain",))
    queue = SchedulingQueue(HINTS, lambda: 0.0, signature=lambda uid: signature[uid])
    for arrival, uid in enumerate("abc"):
        queue.add(entry(uid, arrival=arrival), NOW)
    attempt(queue, NOW, FULL)
    assert queue.pop(NOW) == []
    signature["a"] = ("repelled",)
    queue.on_cluster_event(RELEASED, NOW + 0.5)
    assert attempt(queue, NOW + 0.5, LONELY) == "a"
    assert attempt(queue, NOW + 0.5, None) == "b"


def test_an_event_in_flight_opens_the_class_again() -> None:
    """The result was computed before the capacity was released, so it is stale."""
    queue = full("a", "b", "c")
    queue.on_cluster_event(RELEASED, LATER)
    (first,) = queue.pop(LATER)
    queue.mark_snapshot(first.attempt, LATER)
    queue.on_cluster_event(RELEASED, LATER)
    queue.done(first.attempt, FULL, LATER)
    assert [attempt(queue, LATER, None) for _ in "ab"] == ["a", "b"]


@pytest.mark.costly
@given(
    rooms=st.lists(st.integers(1, 4), min_size=1, max_size=6),
    asides=st.lists(st.sampled_from([None, None, failed(), CONFLICT, RESERVED_FOR_OTHER, HELD]), max_size=12),
    in_flight=st.booleans(),
)
def test_every_slot_is_used_in_queue_order(rooms: list[int], asides: list[Wait | None], *, in_flight: bool) -> None:
    """Entries are tried while slots are free, however many an event frees and whatever happens to the head."""
    is_undisturbed = not any(asides)
    uids = [f"u{number:02}" for number in range(40)]
    queue, now, free = full(*uids), LATER, 0
    placed: list[str] = []
    for room in rooms:
        queue.on_cluster_event(RELEASED, now)
        popped = queue.pop(now) if in_flight else []
        for _ in range(room):
            queue.on_cluster_event(RELEASED, now)
        free += room
        while popped := popped or queue.pop(now):
            (one,) = popped
            popped = []
            aside = asides.pop() if asides else None
            queue.mark_snapshot(one.attempt, now)
            if aside is not None:
                queue.done(one.attempt, aside, now)
            elif not free:
                queue.done(one.attempt, FULL, now)
            else:
                queue.reserved(one.attempt, now)
                queue.done(one.attempt, None, now)
                placed.append(one.entry.uid)
                free -= 1
        assert free == 0
        now += 60.0
    assert len(placed) == sum(rooms)
    if is_undisturbed:
        assert placed == uids[: len(placed)]


def test_important_entries_that_never_fit_delay_nobody_for_long() -> None:
    """200 high-priority entries of distinct classes are woken ten times a second, and each decision takes 10 ms."""
    never = [f"never{number}" for number in range(200)]
    queue = SchedulingQueue(HINTS, lambda: 0.0)
    for uid in never:
        queue.add(entry(uid, priority=9), NOW)
    now, fits_since, tick = NOW, NOW + 20.0, 0
    while now - fits_since <= LIMIT:
        now, tick = now + 0.01, tick + 1
        if tick % 10 == 0:
            queue.on_cluster_event(RELEASED, now)
        if "fits" not in queue and now >= fits_since:
            queue.add(entry("fits"), now)
        for one in queue.pop(now):
            if one.entry.uid == "fits":
                return
            queue.done(one.attempt, FULL, now + 0.01)
    pytest.fail("the entry that fits was not tried within the longest backoff")

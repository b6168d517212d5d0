"""Backoff: how long it lasts, what ends it and what does not."""

from collections.abc import Callable
from math import inf

import pytest

from berth_server.placement.context.attempts import CONFLICT, RESERVED_FOR_OTHER
from berth_server.queue.backoff import backoff
from berth_server.queue.entry import EntryState, PendingRow
from berth_server.queue.scheduling_queue import SchedulingQueue
from berth_server.queue.wait import Wait
from testkit.queueing.queue_entries import FULL, LONG, NOW, RELEASED, attempt, entry, fail, queue_in, queue_of
from testkit.queueing.waits import delayed, failed, not_eligible

FIGURES = [1.0, 2.0, 4.0, 8.0, 10.0, 10.0, 10.0, 10.0, 10.0, 10.0]


def only_row(queue: SchedulingQueue) -> PendingRow:
    """Return the row of a queue with one entry."""
    (row,) = queue.rows()
    return row


@pytest.mark.parametrize(
    ("jitter", "want_share"), [pytest.param(0.0, 1.0, id="none"), pytest.param(0.999, 0.9001, id="most")]
)
def test_figures(jitter: float, want_share: float) -> None:
    """The backoff doubles up to the limit, and jitter subtracts up to a tenth."""
    got = [backoff(n, lambda: jitter) for n in range(1, 11)]
    assert got == pytest.approx([full * want_share for full in FIGURES])


def test_the_count_has_no_limit() -> None:
    """An item that waits for a day fails thousands of times, and 2 to that power would overflow a float."""
    assert backoff(100_000, lambda: 0.0) == 10.0


@pytest.mark.parametrize("jitter", [0.0, 0.999])
@pytest.mark.parametrize("outcome", [FULL, failed()], ids=["unschedulable", "error"])
def test_backoff_grows_across_jumps_of_the_clock(outcome: Wait | None, jitter: float) -> None:
    """The failure count survives long gaps between attempts, and the backoff starts when the attempt ends."""
    queue = queue_of(entry("a"), jitter=lambda: jitter)
    now = NOW
    got = []
    for _ in FIGURES:
        number = attempt(queue, now)
        ended = now + 3.0
        queue.done(number, outcome, ended)
        queue.activate("a", ended)
        assert queue.state_of("a") is EntryState.BACKOFF
        got.append(queue.next_deadline() - ended)
        now = ended + 2 * FIGURES[-1]
    assert got == pytest.approx([full * (1 - jitter / 10) for full in FIGURES])


def test_a_stream_of_wakeups_ends_no_backoff() -> None:
    """An event moves an entry from unschedulable to backoff, but does not shorten the backoff."""
    queue, _ = queue_in(EntryState.UNSCHEDULABLE)
    due = NOW + 1.0
    assert queue.on_cluster_event(RELEASED, NOW) == 1
    for tick in range(100):
        queue.on_cluster_event(RELEASED, NOW + tick / 1000)
        queue.activate("a", NOW + tick / 1000)
    assert queue.state_of("a") is EntryState.BACKOFF
    assert queue.next_deadline() == due
    assert only_row(queue).attempts == 1


def test_backoff_ends_inclusively_at_its_time() -> None:
    """A timer that is set for that very moment finds the entry active."""
    queue = queue_of(entry("a"))
    fail(queue, NOW, failed())
    assert queue.pop(NOW + 0.999) == []
    assert not queue.ready(NOW + 0.999)
    assert queue.ready(NOW + 1.0)
    attempt(queue, NOW + 1.0)


def test_goes_early_when_nothing_else_is_active() -> None:
    """An idle scheduler pops an entry during its backoff. The count is kept, so the next backoff is longer."""
    queue, _ = queue_in(EntryState.BACKOFF)
    assert queue.ready(NOW)
    number = attempt(queue, NOW)
    queue.done(number, FULL, NOW)
    queue.activate("a", NOW)
    assert (only_row(queue).attempts, queue.next_deadline()) == (2, NOW + 2.0)


def test_the_earliest_goes_early_and_only_after_the_active() -> None:
    """The entries are in different pools, so none takes another's capacity. One pop gives the order of single pops."""
    queue = queue_of(entry("long", pool="ns/js"))
    fail(queue, NOW)
    queue.activate("long", NOW)
    fail(queue, NOW)
    queue.activate("long", NOW)
    queue.add(entry("short", pool="ns/go"), NOW)
    fail(queue, NOW)
    queue.activate("short", NOW)
    queue.add(entry("error", priority=9), NOW)
    fail(queue, NOW, failed())
    queue.add(entry("active"), NOW)
    assert [popped.entry.uid for popped in queue.pop(NOW, limit=9)] == ["active", "short", "long"]
    assert queue.state_of("error") is EntryState.BACKOFF


def test_a_failing_server_is_not_hurried() -> None:
    """Only entries that may now fit are popped early, not those whose last attempt had an error."""
    queue = queue_of(entry("a"))
    fail(queue, NOW, failed())
    queue.activate("a", NOW)
    queue.on_cluster_event(RELEASED, NOW)
    assert queue.pop(NOW) == []
    assert queue.next_deadline() == NOW + 1.0


def test_errors_and_verdicts_count_apart() -> None:
    """Errors and unschedulable results have separate backoff counts."""
    queue = queue_of(entry("a"))
    now = NOW
    got = []
    outcomes: list[Wait | None] = [FULL, FULL, failed(), failed(), failed(), FULL, failed()]
    for outcome in outcomes:
        fail(queue, now, outcome)
        queue.activate("a", now)
        row = only_row(queue)
        assert row.not_before is not None
        got.append((row.attempts, row.errors, row.not_before - now))
        now += LONG
    assert got == [(1, 0, 1), (2, 0, 2), (2, 1, 1), (2, 2, 2), (2, 3, 4), (3, 0, 4), (3, 1, 1)]


@pytest.mark.parametrize(
    "outcome", [not_eligible("x", ""), RESERVED_FOR_OTHER, CONFLICT, delayed(NOW)], ids=lambda o: o.reason.value
)
def test_other_outcomes_end_a_row_of_errors_only(outcome: Wait | None) -> None:
    """These outcomes show that the servers respond, but not that the item fits."""
    queue = queue_of(entry("a"))
    fail(queue, NOW)
    queue.activate("a", NOW)
    fail(queue, NOW, failed())
    assert (only_row(queue).attempts, only_row(queue).errors) == (1, 1)
    queue.done(attempt(queue, NOW + LONG), outcome, NOW + LONG)
    assert (only_row(queue).attempts, only_row(queue).errors) == (1, 0)


@pytest.mark.parametrize("outcome", [not_eligible("x", ""), RESERVED_FOR_OTHER], ids=lambda o: o.reason.value)
def test_an_earlier_backoff_still_counts(outcome: Wait | None) -> None:
    """An entry that was popped early and then held or reserved for another caller keeps its original backoff."""
    queue, _ = queue_in(EntryState.BACKOFF)
    queue.done(attempt(queue, NOW), outcome, NOW)
    queue.activate("a", NOW)
    assert only_row(queue).not_before == NOW + 1.0


@pytest.mark.parametrize("outcome", [CONFLICT, delayed(NOW + LONG)], ids=lambda o: o.reason.value)
def test_an_earlier_backoff_holds_back_no_other_wait(outcome: Wait | None) -> None:
    """A conflict is retried at once, and a retry delay has its own timing."""
    queue, _ = queue_in(EntryState.BACKOFF)
    queue.done(attempt(queue, NOW), outcome, NOW)
    queue.activate("a", NOW)
    assert queue.state_of("a") is EntryState.ACTIVE


def _by_add(queue: SchedulingQueue) -> None:
    queue.add(entry("a"), NOW, reset=True)


def _by_activate(queue: SchedulingQueue) -> None:
    queue.activate("a", NOW, reset=True)


@pytest.mark.parametrize("change", [_by_add, _by_activate])
@pytest.mark.parametrize("outcome", [FULL, failed()], ids=["unschedulable", "error"])
def test_a_new_spec_starts_anew(outcome: Wait | None, change: Callable[[SchedulingQueue], None]) -> None:
    """The counters and the backoff belonged to the old spec, so they are reset."""
    queue = queue_of(entry("a"))
    fail(queue, NOW, outcome)
    change(queue)
    row = only_row(queue)
    assert (row.state, row.attempts, row.errors) == (EntryState.ACTIVE, 0, 0)
    assert queue.next_deadline() == inf


def test_success_starts_anew() -> None:
    """A Run that is bound, fails and is queued again does not inherit its earlier backoff."""
    queue, _ = queue_in(EntryState.BACKOFF)
    queue.done(attempt(queue, NOW), None, NOW)
    queue.add(entry("a"), NOW)
    assert only_row(queue).attempts == 0
    fail(queue, NOW)
    queue.activate("a", NOW)
    assert queue.next_deadline() == NOW + 1.0

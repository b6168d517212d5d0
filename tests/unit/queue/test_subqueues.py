"""The log of events that in-flight attempts have not seen must be complete and stay small."""

from berth_server.objects.changes import ChangeKind
from berth_server.placement.context.attempts import CONFLICT
from berth_server.queue.in_flight import InFlightEvents
from testkit.queueing.queue_entries import FOREIGN, FULL, HINTS, NOW, RELEASED, entry, event, fail, queue_of

ADDED = event(ChangeKind.TARGET_ADDED, "ns/js")
FULL_CURES = HINTS["Full"]


def test_keeps_nothing_while_nothing_is_in_flight() -> None:
    """No attempt could need the event."""
    log = InFlightEvents()
    log.append(RELEASED)
    assert len(log) == 0
    log.mark_snapshot(1)
    assert not log.has_missed_event(1, entry("a"), FULL_CURES)


def test_keeps_what_the_oldest_attempt_has_not_seen() -> None:
    """The log is trimmed when the oldest attempt takes a new snapshot or ends, regardless of newer attempts."""
    log = InFlightEvents()
    log.mark_snapshot(1)
    log.append(RELEASED)
    log.mark_snapshot(2)
    log.append(ADDED)
    assert (
        len(log),
        log.has_missed_event(1, entry("a"), FULL_CURES),
        log.has_missed_event(2, entry("a"), FULL_CURES),
    ) == (
        2,
        True,
        False,
    )
    log.mark_snapshot(1)
    assert len(log) == 1
    assert log.has_missed_event(2, entry("a"), HINTS["Lonely"])
    log.end(2)
    assert len(log) == 0
    log.append(ADDED)
    log.end(1)
    assert len(log) == 0
    assert (log._newest, log._events) == ({}, {})


def test_a_repeated_event_counts_at_its_newest_place() -> None:
    """Otherwise an attempt that took its snapshot between the two would miss the second."""
    log = InFlightEvents()
    log.mark_snapshot(1)
    log.append(RELEASED)
    log.append(FOREIGN)
    log.mark_snapshot(2)
    log.append(RELEASED)
    assert len(log) == 2
    assert log.has_missed_event(2, entry("a"), FULL_CURES)
    assert not log.has_missed_event(2, entry("a", pool="ns/js"), FULL_CURES)
    log.end(1)
    assert len(log) == 1


def test_newest_of_a_kind_survives_the_trimming_of_older_ones() -> None:
    """A namespace-wide hint uses the newest event of its kind, from any runtime."""
    log = InFlightEvents()
    log.mark_snapshot(1)
    log.append(event(ChangeKind.TARGET_ADDED, "ns/py"))
    log.mark_snapshot(2)
    log.append(ADDED)
    log.end(1)
    assert len(log) == 1
    assert log.has_missed_event(2, entry("a"), HINTS["Lonely"])


def test_a_storm_beside_stuck_attempts_is_bounded() -> None:
    """100,000 events of four kinds are logged as four, while an entry is removed, eight attempts end and one stays."""
    queue = queue_of(*(entry(f"a{number}") for number in range(10)))
    attempts = {popped.entry.uid: popped.attempt for popped in queue.pop(NOW, limit=10)}
    storm = [RELEASED, FOREIGN, ADDED, event(ChangeKind.CANDIDATE_AVAILABLE, "ns/py")]
    for number in range(100_000):
        queue.on_cluster_event(storm[number % len(storm)], NOW)
    assert queue.inflight_events == len(storm)
    queue.remove("a1", NOW)
    queue.done(attempts["a1"], None, NOW)
    for uid in sorted(attempts.keys() - {"a1", "a9"}):
        queue.done(attempts[uid], CONFLICT, NOW)
    assert queue.inflight_events == len(storm)
    queue.done(attempts["a9"], None, NOW)
    assert queue.inflight_events == 0
    fail(queue, NOW, FULL)
    assert queue.inflight_events == 0

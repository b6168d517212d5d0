"""Compares the queue with a list-based model under random calls: no entry is lost, duplicated or out of order."""

from collections import Counter
from dataclasses import replace
from math import inf

import pytest
from hypothesis import HealthCheck, settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, invariant, precondition, rule

from berth_server.objects.candidate import PoolKey
from berth_server.objects.changes import ChangeKind
from berth_server.placement.context.attempts import CONFLICT, RESERVED_FOR_OTHER
from berth_server.queue.entry import EntryState, QueueEntry
from berth_server.queue.events import ClusterEvent, QueueingHint, Scope
from berth_server.queue.scheduling_queue import SchedulingQueue
from berth_server.queue.wait import Wait
from testkit.property.queue_model import JITTER, Model, Record
from testkit.queueing.waits import delayed, failed, not_eligible, rejected

HINTS = {
    "Full": frozenset(
        {QueueingHint(ChangeKind.CAPACITY_RELEASED, Scope.POOL), QueueingHint(ChangeKind.CANDIDATE_ADDED, Scope.POOL)}
    ),
    "Lonely": frozenset(
        {QueueingHint(ChangeKind.TARGET_ADDED, Scope.NAMESPACE), QueueingHint(ChangeKind.CANDIDATE_ADDED, Scope.POOL)}
    ),
    "Lost": frozenset({QueueingHint(ChangeKind.CAPACITY_RELEASED, Scope.NAMESPACE)}),
    "Hopeless": frozenset[QueueingHint](),
}
UIDS = st.sampled_from("abcdef")
ENTRIES = st.builds(
    QueueEntry,
    UIDS,
    pool=st.builds(PoolKey, st.just("Run"), st.sampled_from(["n", "m"]), st.sampled_from(["py", "js"])),
    priority=st.sampled_from([0, 0, 0, 5]),
    arrival=st.integers(0, 2),
)
EVENTS = st.builds(
    ClusterEvent,
    st.sampled_from([ChangeKind.CAPACITY_RELEASED, ChangeKind.CANDIDATE_ADDED, ChangeKind.TARGET_ADDED]),
    pool=st.builds(PoolKey, st.just("Run"), st.sampled_from(["n", "n", "m"]), st.sampled_from(["py", "js", ""])),
)
REASONS = st.lists(st.sampled_from(sorted(HINTS)), min_size=1, max_size=3, unique=True).map(tuple)
SOON = st.sampled_from([0.0, 0.4, 3.0, 40.0])
ATTEMPTS = st.integers(0, 5)


class Queue(RuleBasedStateMachine):
    """Applies each operation to both the queue and the model, and compares them after each step."""

    def __init__(self) -> None:
        super().__init__()
        self.now = 1000.0
        self.queue = SchedulingQueue(HINTS, lambda: JITTER)
        self.model = Model(HINTS)
        self.over: list[int] = []
        """Attempts that ended."""

    @rule(entry=ENTRIES, reset=st.booleans())
    def add(self, entry: QueueEntry, *, reset: bool) -> None:
        """A Run appears, or changes."""
        self.queue.add(entry, self.now, reset=reset)
        self.model.add(entry, self.now, reset=reset)

    @rule(uid=UIDS)
    def remove(self, uid: str) -> None:
        """A Run is deleted, possibly during an attempt."""
        self.queue.remove(uid, self.now)
        record = self.model.records.pop(uid, None)
        if record is not None and record.state is EntryState.IN_FLIGHT:
            self.over.append(record.attempt)

    @initialize(entries=st.lists(ENTRIES, min_size=3, max_size=6))
    def begin(self, entries: list[QueueEntry]) -> None:
        """Start with a few entries in the queue."""
        for entry in entries:
            self.add(entry, reset=False)

    @rule(uid=UIDS, reset=st.booleans())
    def activate(self, uid: str, *, reset: bool) -> None:
        """A change to the Run itself activates it."""
        known = uid in self.model.records
        assert self.queue.activate(uid, self.now, reset=reset) is known
        if known:
            self.model.records[uid].activate(self.now, reset=reset)

    @rule(event=EVENTS)
    def on_cluster_event(self, event: ClusterEvent) -> None:
        """The cluster changes."""
        assert self.queue.on_cluster_event(event, self.now) == self.model.on_cluster_event(event, self.now)

    @rule(limit=st.integers(1, 3))
    def pop(self, limit: int) -> None:
        """A driver takes entries."""
        popped = self.queue.pop(self.now, limit)
        for one in popped:
            record = self.model.pop(self.now)
            assert record is not None
            assert one.entry == record.entry
            record.attempt = one.attempt
            self.model.settle()
        if len(popped) < limit:
            assert self.model.pop(self.now) is None

    @rule(reasons=REASONS, event=st.none() | EVENTS)
    def fail_next(self, reasons: tuple[str, ...], event: ClusterEvent | None) -> None:
        """Run a whole failed attempt, optionally with an event during it. This is the usual case in a full cluster."""
        self.pop(1)
        if self.model.among(EntryState.IN_FLIGHT):
            self.planned(0)
            if event is not None:
                self.on_cluster_event(event)
            self.done(0, rejected(reasons, ""))

    def flying(self, pick: int) -> Record:
        """Return one of the attempts in flight."""
        records = self.model.among(EntryState.IN_FLIGHT)
        return records[pick % len(records)]

    @precondition(lambda self: self.model.among(EntryState.IN_FLIGHT))
    @rule(pick=ATTEMPTS)
    def planned(self, pick: int) -> None:
        """An attempt takes its snapshot."""
        record = self.flying(pick)
        assert self.queue.mark_snapshot(record.attempt, self.now)
        record.view, record.is_unplanned = len(self.model.history), False

    @precondition(lambda self: self.model.among(EntryState.IN_FLIGHT))
    @rule(
        pick=ATTEMPTS,
        outcome=st.one_of(
            st.builds(rejected, REASONS, st.just("")),
            st.sampled_from([None, not_eligible("x", ""), RESERVED_FOR_OTHER, CONFLICT, failed()]),
            st.builds(delayed, SOON) | st.builds(failed, st.just(""), SOON),
        ),
    )
    def done(self, pick: int, outcome: Wait | None) -> None:
        """An attempt ends; times of outcomes are drawn relative to now."""
        if outcome is not None and outcome.until is not None:
            outcome = replace(outcome, until=self.now + outcome.until)
        record = self.flying(pick)
        assert self.queue.done(record.attempt, outcome, self.now)
        self.over.append(record.attempt)
        self.model.done(record, outcome, self.now)

    @precondition(lambda self: self.over)
    @rule(pick=st.integers(0, 1000))
    def late(self, pick: int) -> None:
        """The queue rejects calls for an attempt that has ended."""
        attempt = self.over[pick % len(self.over)]
        assert not self.queue.mark_snapshot(attempt, self.now)
        assert not self.queue.done(attempt, CONFLICT, self.now)

    @rule(seconds=SOON)
    def wait(self, seconds: float) -> None:
        """Time goes by."""
        self.now += seconds

    @invariant()
    def has_every_entry_once_where_it_belongs(self) -> None:
        """States, counters and timers are those of the model."""
        self.model.settle()
        got = {row.entry.uid: (row.entry, row.state, row.attempts, row.errors) for row in self.queue.rows()}
        want = {
            uid: (record.entry, record.state, record.attempts, record.errors)
            for uid, record in self.model.records.items()
        }
        assert got == want
        assert len(list(self.queue.rows())) == len(self.queue) == len(want)
        states = Counter(record.state for record in self.model.records.values())
        assert self.queue.counts() == {state: states[state] for state in EntryState}

    @invariant()
    def tells_when_it_has_something(self) -> None:
        """`next_deadline` and `ready` are those of the model."""
        timers = [record.until for record in self.model.among(EntryState.BACKOFF)]
        timers += [record.retry_at for record in self.model.among(EntryState.RETRY_DELAY)]
        assert self.queue.next_deadline() == min(timers, default=inf)
        ready = (
            self.model.among(EntryState.ACTIVE) or self.model.earliest_backoff() or min(timers, default=inf) <= self.now
        )
        assert self.queue.ready(self.now) is bool(ready)

    @invariant()
    def lists_the_active_in_the_order_of_popping(self) -> None:
        """`rows` lists the active entries in the order in which a driver would pop them."""
        rows = [row.entry.uid for row in self.queue.rows() if row.state is EntryState.ACTIVE]
        rounds = {priority: list(pools) for priority, pools in self.model.rounds.items()}
        popped: list[Record] = []
        while record := self.model.next_active():
            record.state = EntryState.IN_FLIGHT
            popped.append(record)
            self.model.settle()
        for record in popped:
            record.state = EntryState.ACTIVE
        self.model.rounds = rounds
        assert rows == [record.entry.uid for record in popped]

    @invariant()
    def keeps_no_event_that_nobody_needs(self) -> None:
        """The event log holds the distinct events since the oldest in-flight snapshot, and is otherwise empty."""
        views = [record.view for record in self.model.among(EntryState.IN_FLIGHT)]
        unseen = self.model.history[min(views) :] if views else []
        assert self.queue.inflight_events == len(set(unseen))


TestQueue = pytest.mark.slow(Queue.TestCase)
TestQueue.settings = settings(
    max_examples=200, stateful_step_count=60, deadline=None, suppress_health_check=[HealthCheck.too_slow]
)

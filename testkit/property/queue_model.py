"""A reference model of the queue. It uses linear searches instead of indexes, and never discards an event."""

from dataclasses import dataclass
from math import inf

from berth_server.objects.candidate import PoolKey
from berth_server.queue.entry import EntryState, QueueEntry
from berth_server.queue.events import ClusterEvent, QueueingHints, Scope
from berth_server.queue.wait import Wait, WaitReason
from berth_server.queue.woken_entries import BURST_WORK, REJECTED_WORK, WastedWorkLimiter

JITTER = 0.5
ACTIVE, BACKOFF, UNSCHEDULABLE = EntryState.ACTIVE, EntryState.BACKOFF, EntryState.UNSCHEDULABLE
IN_FLIGHT, RETRY_DELAY = EntryState.IN_FLIGHT, EntryState.RETRY_DELAY


@dataclass
class Record:
    """The state of one entry. `view` is the number of events that had happened when its attempt began."""

    entry: QueueEntry
    state: EntryState = ACTIVE
    attempts: int = 0
    errors: int = 0
    until: float = -inf
    retry_at: float = -inf
    reasons: tuple[str, ...] = ()
    attempt: int = 0
    view: int = 0
    activations: tuple[bool, ...] = ()
    was_ever_unschedulable: bool = False
    is_unplanned: bool = False
    """Whether it was woken before its attempt, and that attempt has not taken its snapshot yet."""
    has_cut_backoff: bool = False
    started: float = 0.0

    @property
    def is_woken(self) -> bool:
        if self.state is IN_FLIGHT:
            return self.is_unplanned
        return self.was_ever_unschedulable and not self.errors and self.state in {ACTIVE, BACKOFF}

    @property
    def pool(self) -> PoolKey:
        return self.entry.pool

    def activate(self, now: float, *, reset: bool) -> None:
        """Stop waiting for an event. If the entry is in flight, this takes effect when its attempt ends."""
        if self.state is IN_FLIGHT:
            self.activations = (*self.activations, reset)
            return
        if reset:
            self.attempts, self.errors, self.until = 0, 0, -inf
        if self.state in {RETRY_DELAY, ACTIVE} or self.until <= now:
            self.state = ACTIVE
        else:
            self.state = BACKOFF


class Model:
    """The expected behavior of SchedulingQueue."""

    def __init__(self, hints: QueueingHints) -> None:
        self.hints = hints
        self.records: dict[str, Record] = {}
        self.history: list[ClusterEvent] = []
        self.rounds: dict[int, list[PoolKey]] = {}
        self.allowance = WastedWorkLimiter()
        """The real one, which `test_precedence.py` tests."""

    def among(self, *states: EntryState) -> list[Record]:
        """Return the records in these states."""
        return [record for record in self.records.values() if record.state in states]

    def add(self, entry: QueueEntry, now: float, *, reset: bool) -> None:
        """See SchedulingQueue."""
        if entry.uid not in self.records:
            self.records[entry.uid] = Record(entry)
            return
        record = self.records[entry.uid]
        if record.state is ACTIVE and record.entry != entry:
            del self.records[entry.uid]
            self.settle()
            self.records[entry.uid] = record
        record.is_unplanned &= record.entry == entry
        record.entry = entry
        record.activate(now, reset=reset)

    def on_cluster_event(self, event: ClusterEvent, now: float) -> int:
        """See SchedulingQueue."""
        self.history.append(event)
        cured = [record for record in self.among(UNSCHEDULABLE) if self.cured(record, [event])]
        for record in cured:
            record.activate(now, reset=False)
        return len(cured)

    def cured(self, record: Record, events: list[ClusterEvent]) -> bool:
        """Whether one of `events` matches a queueing hint for one of the record's rejection reasons."""
        return any(
            cure.change is event.change
            and event.pool[:2] == record.pool[:2]
            and (cure.scope is Scope.NAMESPACE or event.pool.name in {"", record.pool.name})
            for event in events
            for reason in record.reasons
            for cure in self.hints.get(reason, ())
        )

    def pop(self, now: float) -> Record | None:
        """See SchedulingQueue. Pops a single entry."""
        self.end_timers(now)
        record = self.next_active() or self.earliest_backoff()
        if record is None:
            return None
        record = self.or_earlier(record, now)
        record.is_unplanned = record.is_woken
        record.state, record.started = IN_FLIGHT, now
        record.view = len(self.history)
        record.activations = ()
        return record

    def or_earlier(self, record: Record, now: float) -> Record:
        """Return the first woken record of the pool if it is in backoff and goes before `record`, else `record`."""
        woken = [each for each in self.records.values() if each.is_woken and each.pool == record.pool]
        first = min((record, *woken), key=lambda each: each.entry.order)
        needs = 0 if first.entry.priority > record.entry.priority else BURST_WORK / 2
        record.has_cut_backoff = False
        if first is record or first.state is not BACKOFF or self.allowance.work_left(now) <= needs:
            return record
        if record.state is ACTIVE:
            record.state = IN_FLIGHT
            self.settle()
            record.state = ACTIVE
        first.has_cut_backoff = True
        return first

    def end_timers(self, now: float) -> None:
        """Activate the records whose backoff or retry delay has expired."""
        for record in self.records.values():
            if (record.state is BACKOFF and record.until <= now) or (
                record.state is RETRY_DELAY and record.retry_at <= now
            ):
                record.state = ACTIVE

    def next_active(self) -> Record | None:
        """Return the oldest active record of the highest priority, from the next pool in round-robin order."""
        active = sorted(self.among(ACTIVE), key=lambda record: record.entry.order)
        if not active:
            return None
        priority = active[0].entry.priority
        active = [record for record in active if record.entry.priority == priority]
        pools = {record.pool for record in active}
        rounds = self.rounds.get(priority, [])
        while rounds and rounds[0] not in pools:
            rounds = rounds[1:]
        if not rounds:
            oldest = {record.pool: record.entry.arrival for record in reversed(active)}
            rounds = sorted(pools, key=lambda pool: (oldest[pool], pool))
        self.rounds[priority] = rounds[1:]
        return next(record for record in active if record.pool == rounds[0])

    def earliest_backoff(self) -> Record | None:
        """Return the record to pop early from backoff. Records that are backing off after an error are excluded."""
        ready = [record for record in self.among(BACKOFF) if not record.errors]
        return min(ready, key=lambda record: (record.until, record.entry.order), default=None)

    def done(self, record: Record, outcome: Wait | None, now: float) -> None:
        """See SchedulingQueue."""
        if outcome is None:
            del self.records[record.entry.uid]
            return
        record.errors = record.errors + 1 if outcome.reason is WaitReason.ERROR else 0
        record.reasons = ()
        match outcome:
            case Wait(reason=WaitReason.UNSCHEDULABLE, reasons=reasons):
                record.state, record.reasons = UNSCHEDULABLE, reasons
                record.attempts += 1
                if record.has_cut_backoff:
                    self.allowance.charge(REJECTED_WORK, record.started, now)
                record.until = now + delay(record.attempts)
            case Wait(reason=WaitReason.ERROR, until=until):
                record.state = BACKOFF
                record.until = max(now + delay(record.errors), until or now)
            case Wait(reason=WaitReason.RETRY_DELAY, until=until):
                record.state, record.retry_at = RETRY_DELAY, until
            case Wait(reason=WaitReason.CONFLICT):
                record.state = ACTIVE
            case _:
                record.state = UNSCHEDULABLE
        record.was_ever_unschedulable |= record.state is UNSCHEDULABLE
        if record.state is UNSCHEDULABLE and self.cured(record, self.history[record.view :]):
            record.activate(now, reset=False)
        for reset in record.activations:
            record.activate(now, reset=reset)

    def settle(self) -> None:
        """Drop the round-robin order of each priority that has no active entries."""
        priorities = {record.entry.priority for record in self.among(ACTIVE)}
        self.rounds = {priority: rounds for priority, rounds in self.rounds.items() if priority in priorities}


def delay(failures: int) -> float:
    """Return the backoff after `failures` consecutive failures."""
    return [1.0, 2.0, 4.0, 8.0, 10.0][min(failures, 5) - 1] * (1 - 0.1 * JITTER)

"""The queue of pending items: one entry a key, and one place that moves it after an attempt.

An activation ends the waiting for a cure, never the backoff: else a stream of events would give every item the pace of
a new one. Keys that are alike wait as a class: a cure makes one of them active, the next one follows as soon as that
one has got its room, and only a verdict of the filters ends it. Whoever can't be tried now steps aside for the next.
Nothing here reads a clock; `now` is monotonic seconds, so a step of the wall clock can't hold or free a key.
"""

from collections.abc import Callable, Collection, Container, Iterator
from math import inf
from typing import Final

from berth_server.objects.clock import ScheduleWakeup, ignored
from berth_server.queue.backoff import Jitter
from berth_server.queue.class_probe import ClassProbe, unlike_others
from berth_server.queue.entry import Entry
from berth_server.queue.events import ClusterEvent, QueueingHints
from berth_server.queue.hint_table import HintTable, note
from berth_server.queue.key import PendingRow, PendingState, Popped, QueueKey
from berth_server.queue.outcomes import Forget, Requeue, Unschedulable
from berth_server.queue.subqueues import SubQueues
from berth_server.queue.unschedulable import NO_CURES, Signature

_PASSED_A_CALL: Final = 500
"""Keys that one `pop` sends to wait with their class: a few milliseconds."""


class PendingQueue:
    """Written by the placement service alone, on the event loop. Every change of one key costs O(log n), amortised."""

    __slots__ = ("_hints", "_jitter", "_places", "_turns")

    def __init__(
        self,
        hints: QueueingHints,
        jitter: Jitter,
        schedule_wakeup: ScheduleWakeup = ignored,
        signature: Callable[[str], Signature] = unlike_others,
    ) -> None:
        """Make an empty one. `hints` has every reason that an `Unschedulable` will name.

        `schedule_wakeup` gets the end of each backoff and retry delay. `signature` returns a key's, by UID.
        """
        self._hints = HintTable(hints)
        self._jitter = jitter
        self._places = SubQueues(schedule_wakeup)
        self._turns = ClassProbe(self._places, signature, schedule_wakeup)

    def __len__(self) -> int:
        return len(self._places.entries)

    def __contains__(self, uid: str) -> bool:
        return uid in self._places.entries

    def add(self, key: QueueKey, now: float, *, reset: bool = False) -> None:
        """Put in a key that is active at once. One that is known takes on the new key and is activated."""
        entry = self._places.entries.get(key.uid)
        if entry is None:
            entry = self._places.entries[key.uid] = Entry(key)
            self._places.enter(entry, PendingState.ACTIVE)
            return
        if entry.key != key:
            self._rekey(entry, key, now)
        self._activate(entry, now, reset=reset)

    def hold(self, key: QueueKey, reason: str, message: str, now: float) -> None:
        """Put in a key that waits for its own change, or let one that is in do so. An attempt in flight finds out."""
        entry = self._places.entries.get(key.uid)
        if entry is None:
            entry = self._places.entries[key.uid] = Entry(key)
        elif entry.state is PendingState.IN_FLIGHT:
            self.add(key, now)
            return
        else:
            self._turns.step_aside(entry, now)
            self._places.leave(entry)
        entry.key, entry.alone = key, True
        self._places.enter(entry, entry.said(PendingState.UNSCHEDULABLE, (reason,), message))
        self._turns.settle(entry, NO_CURES)

    def restore(self, row: PendingRow) -> None:
        """Put in a key of a dump, so that it is listed as it was. No event wakes it."""
        if row.key.uid in self:
            return  # it moved while the queue was listed
        entry = self._places.entries[row.key.uid] = Entry(row.key, attempts=row.attempts, errors=row.errors, alone=True)
        if row.not_before is not None:
            entry.backoff_until = entry.retry_at = row.not_before
        self._places.enter(entry, entry.said(row.state, row.reasons, row.message))
        if row.state is PendingState.UNSCHEDULABLE:
            self._turns.settle(entry, NO_CURES)

    def rekey(self, key: QueueKey, now: float) -> None:
        """Let a key that is in flight take on a new one. That is no news to it."""
        entry = self._places.entries.get(key.uid)
        if entry is not None and entry.state is PendingState.IN_FLIGHT:
            self._rekey(entry, key, now)

    def remove(self, uid: str, now: float) -> None:
        """Forget a key, in whatever state. Its attempt, if one is in flight, is over."""
        entry = self._places.entries.pop(uid, None)
        if entry is not None:
            self._places.leave(entry)
            self._turns.forget(entry, now)

    def activate(self, uid: str, now: float, *, reset: bool = False) -> bool:
        """Say that the item itself changed; `reset`: its spec did, so what it failed on before counts no more.

        While in flight this takes effect when the attempt is done. Returns False if the key is unknown.
        """
        entry = self._places.entries.get(uid)
        if entry is None:
            return False
        self._activate(entry, now, reset=reset)
        return True

    def happened(self, event: ClusterEvent, now: float) -> int:
        """Clear the classes that wait for `event`, and return how many keys that activates: one of each.

        Attempts in flight find it when they are done.
        """
        self._places.log.append(event)
        return sum(self._turns.clear(known, now) for known in self._places.waiting.cured_by(event))

    def pop(
        self, now: float, limit: int = 1, besides: Container[str] = (), paused: Collection[str] = ()
    ) -> list[Popped]:
        """Begin attempts of the next keys, at most `limit`; of those `besides` only when there are no others.

        While nothing is active the earliest key in backoff goes early, unless it is there for an error. Keys whose
        class waits for a cure join it instead; after many of those the call may end with fewer keys than `ready` has.
        Keys of the `paused` kinds keep their places.
        """
        self.pass_time(now)
        popped: list[Popped] = []
        passed = 0
        while len(popped) < limit and passed < _PASSED_A_CALL:
            entry = self._places.take_next(besides, paused)
            if entry is None:
                break
            if self._turns.joins_its_class(entry, now):
                passed += 1
                continue
            entry.own_turn = False
            self._places.enter(entry, PendingState.IN_FLIGHT)
            self._turns.begin(entry, now)
            popped.append(Popped(entry.attempt, entry.key))
            if self._turns.has_successor(entry):
                # The successor may rank above what is active now, which would take its room if it were in this batch.
                break
        return popped

    def planned(self, attempt: int, now: float) -> bool:
        """Say that the attempt looks at the state now: only what happens from here on is news to it.

        Returns False if the attempt is over.
        """
        entry = self._places.in_flight.get(attempt)
        if entry is None:
            return False
        self._places.log.look(attempt)
        self._turns.liken(entry, now)
        return True

    def reserved(self, attempt: int, now: float) -> None:
        """Say that the attempt has got room: those like it are tried next."""
        entry = self._places.in_flight.get(attempt)
        if entry is not None:
            self._turns.succeeded(entry, now)

    def done(self, attempt: int, outcome: Requeue, now: float) -> bool:
        """End an attempt, the only place that moves its key. Returns False, with no effect, if it is over already.

        Raises KeyError, with no effect, for a reason that the table of cures lacks.
        """
        entry = self._places.in_flight.get(attempt)
        if entry is None:
            return False
        if isinstance(outcome, Forget):
            self.remove(entry.key.uid, now)
            return True
        hints = self._hints.of(outcome.reasons) if isinstance(outcome, Unschedulable) else NO_CURES
        cured = self._places.log.cured(attempt, entry.key, hints)
        self._places.leave(entry)
        state = note(entry, outcome, now, self._jitter)
        is_news = cured or entry.activated
        is_verdict = isinstance(outcome, Unschedulable) and outcome.shared and not is_news
        if state is not PendingState.ACTIVE:
            self._turns.step_aside(entry, now, is_verdict=is_verdict)
        if is_verdict:
            self._turns.found(entry)
        entry.alone = state is PendingState.UNSCHEDULABLE and not is_verdict
        self._places.enter(entry, state)
        if is_news:
            self._activate(entry, now, reset=entry.reset)
        elif state is PendingState.UNSCHEDULABLE:
            self._turns.settle(entry, hints)
        entry.activated = entry.reset = False
        return True

    def state_of(self, uid: str) -> PendingState | None:
        """Where a key is; None if it is unknown."""
        entry = self._places.entries.get(uid)
        return entry.state if entry else None

    def key_of(self, attempt: int) -> str | None:
        """Return the UID of the key that an attempt will move when it is done; None: that key was removed."""
        entry = self._places.in_flight.get(attempt)
        return entry.key.uid if entry else None

    def ready(self, now: float, paused: Collection[str] = ()) -> bool:
        """Whether `pop` would return something."""
        return self._places.has_next(now, paused)

    def pass_time(self, now: float) -> None:
        """Make active what has waited long enough."""
        self._turns.pass_time(now)
        self._places.end_timers(now)

    def next_due(self) -> float:
        """When the next backoff, retry delay or turn ends, in monotonic seconds; infinity if there is none."""
        return min(self._places.next_due(), self._turns.next_due())

    def counts(self) -> dict[PendingState, int]:
        """Return how many keys are in each state."""
        return self._places.counts()

    @property
    def inflight_events(self) -> int:
        """Events kept for the attempts in flight."""
        return len(self._places.log)

    def unschedulable(self) -> list[str]:
        """Return the UIDs of keys that wait for a cure, in no order; not of those whose class is tried at present."""
        return list(self._places.waiting.without_cure())

    def waits_for_event(self, uid: str) -> bool:
        """Whether nothing but an event, or its own change, lets the key be tried."""
        known = self._places.waiting.class_of(uid)
        return known is not None and not known.is_clear

    @property
    def has_untold(self) -> bool:
        """Whether `take_untold` may find somebody."""
        return self._turns.has_untold

    def take_untold(self) -> tuple[str, str] | None:
        """Return a UID and the message of the verdict that it shares, and was not told of yet; None: looked at one.

        Ask again for as long as `has_untold`.
        """
        return self._turns.take_untold()

    def rows(self) -> Iterator[PendingRow]:
        """Yield every key, next first: active, in flight, in backoff, in retry delay, unschedulable."""
        return (self._places.row(*found) for found in self._places.listed() if found is not None)

    def row(self, entry: Entry, position: int, pool_position: int) -> PendingRow:
        """Return one key for people."""
        return self._places.row(entry, position, pool_position)

    def listed(self) -> Iterator[tuple[Entry, int, int] | None]:
        """Yield the same as entries with their positions, overall and in their pool; their `row` costs more.

        None stands wherever a listing may let others go on; the queue may change then.
        """
        return self._places.listed()

    # --- moves ----------------------------------------------------------------------------------------------------

    def _activate(self, entry: Entry, now: float, *, reset: bool) -> None:
        """Move what waits to where its backoff allows."""
        if entry.state is PendingState.IN_FLIGHT:
            entry.activated = True
            entry.reset |= reset
            return
        if reset:
            entry.attempts = entry.errors = 0
            entry.backoff_until = -inf
        entry.own_turn = True
        if entry.state is PendingState.ACTIVE:
            return
        stays_away = entry.backoff_until > now and entry.state is not PendingState.RETRY_DELAY
        state = PendingState.BACKOFF if stays_away else PendingState.ACTIVE
        if state is not entry.state:
            self._places.leave(entry)
            self._places.enter(entry, state)

    def _rekey(self, entry: Entry, key: QueueKey, now: float) -> None:
        self._turns.step_aside(entry, now)
        if entry.state is PendingState.IN_FLIGHT:
            entry.key = key
            return
        self._places.leave(entry)
        entry.key = key
        self._places.enter(entry, entry.state)

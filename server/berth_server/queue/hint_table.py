"""Looks up the queueing hints of rejection reasons, and records the outcome of a scheduling attempt.

The outcome and the backoff are stored in the queue entry. Only `PendingQueue` moves the entry between sub-queues.
"""

from math import inf

from berth_server.queue.backoff import ALONE_LIMIT, PREEMPTOR_EXTRA, Jitter, backoff, limit_of
from berth_server.queue.entry import Entry
from berth_server.queue.events import QueueingHint, QueueingHints
from berth_server.queue.key import KeyState
from berth_server.queue.outcomes import (
    RESERVED_FOR_OTHER,
    Conflict,
    DidNotFit,
    Error,
    Forget,
    Held,
    Left,
    Postponed,
    Requeue,
    ReservedForOther,
    RetryAt,
)
from berth_server.queue.unschedulable import NO_HINTS


class HintTable:
    """Maps a set of reasons to the union of their hints. There are few distinct sets, so each union is cached."""

    __slots__ = ("_hints", "_of_reasons")

    def __init__(self, hints: QueueingHints) -> None:
        self._hints = hints
        self._of_reasons: dict[frozenset[str], frozenset[QueueingHint]] = {}

    def of(self, reasons: tuple[str, ...]) -> frozenset[QueueingHint]:
        """Return the hints of these reasons. Raises KeyError for a reason that no plugin declared."""
        known = frozenset(reasons)
        hints = self._of_reasons.get(known)
        if hints is None:
            hints = NO_HINTS.union(*(self._hints[reason] for reason in known))
            self._of_reasons[known] = hints
        return hints


def note(entry: Entry, outcome: Requeue, now: float, jitter: Jitter) -> KeyState:
    """Record the outcome of an attempt on its entry, and return the entry's next state.

    `now` is the end of the attempt, in monotonic seconds.
    """
    if not isinstance(outcome, Error):
        entry.errors = 0
    entry.is_preempting = isinstance(outcome, DidNotFit) and outcome.is_preempting and not entry.activated
    match outcome:
        case DidNotFit(reasons=reasons, message=message, size=size):
            entry.attempts += 1
            entry.backoff_until = now + backoff(entry.attempts, jitter, limit_of(size))
            entry.backoff_until += PREEMPTOR_EXTRA * entry.is_preempting
            return entry.set_reasons(KeyState.UNSCHEDULABLE, reasons, message)
        case Held(reason=reason, message=message):
            return entry.set_reasons(KeyState.UNSCHEDULABLE, (reason,), message)
        case ReservedForOther():
            return entry.set_reasons(KeyState.UNSCHEDULABLE, (RESERVED_FOR_OTHER,))
        case RetryAt(until=until):
            entry.retry_at = until
            return entry.set_reasons(KeyState.RETRY_DELAY)
        case Error(message=message, not_before=not_before, alone=alone, size=size):
            entry.errors += 1
            limit = ALONE_LIMIT if alone else limit_of(size)
            entry.backoff_until = max(now + backoff(entry.errors, jitter, limit), not_before)
            return entry.set_reasons(KeyState.BACKOFF, (), message)
        case Left():
            entry.attempts = 0
            entry.backoff_until = -inf
            return entry.set_reasons(KeyState.ACTIVE)
        case Conflict() | Postponed() | Forget():
            # Keep the reasons and the message of the previous attempt.
            return KeyState.ACTIVE

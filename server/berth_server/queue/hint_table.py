"""What an attempt came to, as its entry remembers it: the reasons, what cures them, and how long it waits.

The entry itself is moved by `pending` alone.
"""

from math import inf

from berth_server.queue.backoff import ALONE_LIMIT, Jitter, backoff, limit_of
from berth_server.queue.entry import Entry
from berth_server.queue.events import QueueingHint, QueueingHints
from berth_server.queue.key import PendingState
from berth_server.queue.outcomes import (
    RESERVED_FOR_OTHER,
    Conflict,
    Error,
    Forget,
    Held,
    Left,
    Requeue,
    ReservedForOther,
    RetryAt,
    Unschedulable,
)
from berth_server.queue.unschedulable import NO_CURES


class HintTable:
    """Reasons -> what can cure any of them. Sets of reasons are few, and each is put together once."""

    __slots__ = ("_hints", "_of_reasons")

    def __init__(self, hints: QueueingHints) -> None:
        self._hints = hints
        self._of_reasons: dict[frozenset[str], frozenset[QueueingHint]] = {}

    def of(self, reasons: tuple[str, ...]) -> frozenset[QueueingHint]:
        """Return the cures of those reasons. Raises KeyError for one that the plugins did not declare."""
        known = frozenset(reasons)
        hints = self._of_reasons.get(known)
        if hints is None:
            hints = NO_CURES.union(*(self._hints[reason] for reason in known))
            self._of_reasons[known] = hints
        return hints


def note(entry: Entry, outcome: Requeue, now: float, jitter: Jitter) -> PendingState:
    """Note on the entry what its attempt came to, and return the state that it goes to.

    `now`: monotonic seconds, at the end of the attempt.
    """
    if not isinstance(outcome, Error):
        entry.errors = 0
    match outcome:
        case Unschedulable(reasons=reasons, message=message, size=size):
            entry.attempts += 1
            entry.backoff_until = now + backoff(entry.attempts, jitter, limit_of(size))
            return entry.said(PendingState.UNSCHEDULABLE, reasons, message)
        case Held(reason=reason, message=message):
            return entry.said(PendingState.UNSCHEDULABLE, (reason,), message)
        case ReservedForOther():
            return entry.said(PendingState.UNSCHEDULABLE, (RESERVED_FOR_OTHER,))
        case RetryAt(until=until):
            entry.retry_at = until
            return entry.said(PendingState.RETRY_DELAY)
        case Error(message=message, not_before=not_before, alone=alone, size=size):
            entry.errors += 1
            limit = ALONE_LIMIT if alone else limit_of(size)
            entry.backoff_until = max(now + backoff(entry.errors, jitter, limit), not_before)
            return entry.said(PendingState.BACKOFF, (), message)
        case Left():
            entry.attempts = 0
            entry.backoff_until = -inf
            return entry.said(PendingState.ACTIVE)
        case Conflict() | Forget():
            # The verdict that it had before is still the last one.
            return PendingState.ACTIVE

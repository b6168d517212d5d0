"""Looks up the queueing hints of rejection reasons: the events after which a rejected entry may fit.

An item is often rejected for several reasons, such as a taint on some Nodes and too little CPU on the others. The end
of any one reason may be enough, so `PendingQueue` lets the entry wait for the hints of all of them.
"""

from berth_server.queue.events import QueueingHint, QueueingHints
from berth_server.queue.unschedulable import NO_HINTS
from berth_server.queue.wait import REJECTED, Wait


class HintTable:
    """Maps a set of reasons to the union of their hints. There are few distinct sets, so each union is cached."""

    __slots__ = ("_hints", "_of_reasons")

    def __init__(self, hints: QueueingHints) -> None:
        self._hints = hints
        self._of_reasons: dict[frozenset[str], frozenset[QueueingHint]] = {}

    def of_wait(self, wait: Wait) -> frozenset[QueueingHint]:
        """Return the hints of the events that end a wait. Only the wait after a rejection has any."""
        return self.of(wait.reasons) if wait.reason in REJECTED else NO_HINTS

    def of(self, reasons: tuple[str, ...]) -> frozenset[QueueingHint]:
        """Return the hints of these reasons. Raises KeyError for a reason that no plugin declared."""
        distinct = frozenset(reasons)
        hints = self._of_reasons.get(distinct)
        if hints is None:
            hints = NO_HINTS.union(*(self._hints[reason] for reason in distinct))
            self._of_reasons[distinct] = hints
        return hints

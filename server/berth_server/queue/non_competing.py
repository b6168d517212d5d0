"""Finds the new items that need not wait for the gangs before them.

The attempt of a gang can take a second, and dozens of gangs may be ahead in the queue. But a new item may be unable to
use any candidate that these could use. For example, the gangs need GPU Nodes, whose taint a web server does not
tolerate. The order between them then changes no result, so the web server goes first.
"""

from collections.abc import Callable, Iterator
from itertools import islice
from typing import Final

from berth_server.queue.entry import EntryState, QueueEntry
from berth_server.queue.entry_info import QueuedEntryInfo
from berth_server.queue.fit_search import FitSearch
from berth_server.queue.pre_check import ALL_CANDIDATES, UsableCandidates
from berth_server.queue.subqueues import SubQueues

_MOST_COMPARED: Final = 1024
"""With more entries to plan than this, every item is taken to compete."""


class NonCompetingItems:
    """Compares the candidates that entries could use. It moves no entry."""

    def __init__(self, queues: SubQueues, fit_search: FitSearch) -> None:
        self._queues = queues
        self._fit_search = fit_search

    def among_active(self, must_pause: Callable[[], bool]) -> Iterator[QueuedEntryInfo]:
        """Yield the active non-competing items in queue order. Start each attempt before taking the next."""
        active = map(self._queues.info_by_uid.__getitem__, islice(self._queues.unordered_active(), _MOST_COMPARED))
        for info in sorted(filter(_is_new_item, active), key=lambda each: self._queues.shares.order_of(each.entry)):
            if self.includes(info, must_pause):
                yield info
            if must_pause():
                return

    def includes(self, info: QueuedEntryInfo, must_pause: Callable[[], bool]) -> bool:
        """Whether the entry competes with no earlier one. If time runs out, a later call goes on from there."""
        if not _is_new_item(info):
            return False
        for number, uid in enumerate(self._unplanned(info.entry)):
            other = self._queues.info_by_uid[uid]
            if not self._goes_before(other, info):
                continue
            if number > _MOST_COMPARED or (other.usable_candidates is None and must_pause()):
                return False
            if not self._usable_by(other).is_unaffected_by(self._usable_by(info)):
                info.competes_with_earlier = True
                return False
        return True

    def _unplanned(self, entry: QueueEntry) -> Iterator[str]:
        """Yield the UIDs of the entries that may be planned without a further event."""
        queues = self._queues
        yield from (
            each.entry.uid for each in queues.in_flight.values() if not each.has_reserved and not each.is_non_competing
        )
        yield from queues.unordered_active()
        yield from (uid for uid in queues.woken_entries.uids() if queues.info_by_uid[uid].state is EntryState.BACKOFF)
        yield from self._fit_search.may_fit_in(entry.pool)

    def _goes_before(self, other: QueuedEntryInfo, info: QueuedEntryInfo) -> bool:
        order_of = self._queues.shares.order_of
        return info.entry.pool in other.entry.all_pools and order_of(other.entry) < order_of(info.entry)

    def _usable_by(self, info: QueuedEntryInfo) -> UsableCandidates:
        if info.usable_candidates is None:
            info.usable_candidates = (
                ALL_CANDIDATES
                if self._fit_search.pre_check is None
                else self._fit_search.pre_check.usable_candidates(info.entry)
            )
        return info.usable_candidates


def _is_new_item(info: QueuedEntryInfo) -> bool:
    return not (info.entry.is_group or info.was_ever_unschedulable or info.competes_with_earlier)

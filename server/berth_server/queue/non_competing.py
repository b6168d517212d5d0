"""Finds the new items that need not wait for the gangs before them.

The attempt of a gang can take a second, and dozens may be due. A *bystander* is an item that could use no candidate of
any earlier entry that has yet to be planned. For example, the gangs need GPU Nodes, whose taint a web server does not
tolerate. The order between them changes no result, so the web server goes first.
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
"""With more entries to plan than this, nobody is a bystander."""


class Bystanders:
    """Compares entries by their reach. It moves no entry."""

    def __init__(self, queues: SubQueues, fit_search: FitSearch) -> None:
        self._queues = queues
        self._fit_search = fit_search

    def among_active(self, must_pause: Callable[[], bool]) -> Iterator[QueuedEntryInfo]:
        """Yield active bystanders in queue order. The caller must start each attempt before it takes the next."""
        active = map(self._queues.records.__getitem__, islice(self._queues.unordered_active(), _MOST_COMPARED))
        for record in sorted(filter(_is_new_item, active), key=lambda each: self._queues.shares.order_of(each.entry)):
            if self.includes(record, must_pause):
                yield record
            if must_pause():
                return

    def includes(self, record: QueuedEntryInfo, must_pause: Callable[[], bool]) -> bool:
        """Whether the entry is a bystander. If time runs out, a later call goes on with the reaches found so far."""
        if not _is_new_item(record):
            return False
        for number, uid in enumerate(self._unplanned(record.entry)):
            other = self._queues.records[uid]
            if not self._goes_before(other, record):
                continue
            if number > _MOST_COMPARED or (other.reach is None and must_pause()):
                return False
            if not self._reach_of(other).is_unaffected_by(self._reach_of(record)):
                record.competes_with_earlier = True
                return False
        return True

    def _unplanned(self, entry: QueueEntry) -> Iterator[str]:
        """Yield the UIDs of the entries that may be planned without a further event."""
        queues = self._queues
        yield from (
            each.entry.uid for each in queues.in_flight.values() if not each.has_reserved and not each.is_non_competing
        )
        yield from queues.unordered_active()
        yield from (uid for uid in queues.precedence.uids() if queues.records[uid].state is EntryState.BACKOFF)
        yield from self._fit_search.may_fit_in(entry.pool)

    def _goes_before(self, other: QueuedEntryInfo, record: QueuedEntryInfo) -> bool:
        order_of = self._queues.shares.order_of
        return record.entry.pool in other.entry.all_pools and order_of(other.entry) < order_of(record.entry)

    def _reach_of(self, record: QueuedEntryInfo) -> UsableCandidates:
        if record.reach is None:
            record.reach = (
                ALL_CANDIDATES if self._fit_search.pre_check is None else self._fit_search.pre_check.reach(record.entry)
            )
        return record.reach


def _is_new_item(record: QueuedEntryInfo) -> bool:
    return not (record.entry.is_group or record.was_ever_unschedulable or record.competes_with_earlier)

"""Lists the entries of the queue with their positions, for `berth get pending`, explanations and dumps.

The queue can hold 100,000 entries, and listing them in one go would block the event loop. So a listing pauses whenever
its caller says that time is up. It also sorts lazily, so that a caller who stops early does not pay for a full sort.
"""

from collections import Counter
from collections.abc import Callable, Iterator
from heapq import heapify, heappop
from typing import TYPE_CHECKING, Any, Final

from berth_server.queue.entry import EntryState, PendingRow
from berth_server.queue.entry_info import QueuedEntryInfo
from berth_server.queue.heap import EntryHeap
from berth_server.queue.order import FairShareOrder
from berth_server.queue.subqueues import SubQueues

if TYPE_CHECKING:
    from berth_server.objects.candidate import PoolKey

ListedEntry = tuple[QueuedEntryInfo, int, int]
"""A record, its position among the entries of its state, and its position among those of its state and pool, from 1."""
_PAUSE: Final = None
"""Yielded in place of an entry, so that the caller can yield to the event loop."""
_STATES_AFTER_ACTIVE: Final = (EntryState.IN_FLIGHT, EntryState.BACKOFF, EntryState.RETRY_DELAY)
_RecordHeap = list[tuple[Any, int, QueuedEntryInfo]]
"""A heap of (`QueuedEntryInfo.order`, a serial number that breaks ties, record)."""


def list_entries(queues: SubQueues, must_pause: Callable[[], bool]) -> Iterator[ListedEntry | None]:
    """Yield every entry with its positions, starting with the next to pop. Yield None whenever `must_pause()`.

    An entry that changes during a pause may appear in its old or its new state. A full listing costs O(n log n).
    """
    inactive_records = [record for record in queues.records.values() if record.state is not EntryState.ACTIVE]
    yield from _list_active(queues, must_pause)

    heaps: dict[EntryState, _RecordHeap] = {state: [] for state in _STATES_AFTER_ACTIVE}
    unschedulable: dict[str, QueuedEntryInfo] = {}
    for serial, record in enumerate(inactive_records):
        if record.state is EntryState.UNSCHEDULABLE:
            unschedulable[record.entry.uid] = record
        elif record.state in heaps:  # the entry may have become active during a pause
            heaps[record.state].append((record.order, serial, record))
        if must_pause():
            yield _PAUSE

    for heap in heaps.values():
        yield from _list_in_order(heap, must_pause)
    yield from _list_unschedulable(unschedulable, queues.shares.copy(), must_pause)


def _list_active(queues: SubQueues, must_pause: Callable[[], bool]) -> Iterator[ListedEntry | None]:
    pool_positions: Counter[PoolKey] = Counter()
    for position, uid in enumerate(queues.active_uids(), start=1):
        record = queues.records.get(uid)
        if record is not None:  # the entry may have been removed during a pause
            pool_positions[record.entry.pool] += 1
            yield record, position, pool_positions[record.entry.pool]
        if must_pause():
            yield _PAUSE


def _list_in_order(heap: _RecordHeap, must_pause: Callable[[], bool]) -> Iterator[ListedEntry | None]:
    heapify(heap)
    pool_positions: Counter[PoolKey] = Counter()
    for position in range(1, len(heap) + 1):
        _order, _serial, record = heappop(heap)
        pool_positions[record.entry.pool] += 1
        yield record, position, pool_positions[record.entry.pool]
        if must_pause():
            yield _PAUSE


def _list_unschedulable(
    records: dict[str, QueuedEntryInfo], shares: FairShareOrder, must_pause: Callable[[], bool]
) -> Iterator[ListedEntry | None]:
    """Yield the entries in the order in which they would get new capacity, if nothing ended meanwhile."""
    heap = EntryHeap(shares)
    for record in records.values():
        heap.push(record.entry)
        if must_pause():
            yield _PAUSE

    pool_positions: Counter[PoolKey] = Counter()
    for position in range(1, len(heap) + 1):
        entry = heap.pop()
        shares.play(entry)
        pool_positions[entry.pool] += 1
        yield records[entry.uid], position, pool_positions[entry.pool]
        if must_pause():
            yield _PAUSE


def pending_row(queues: SubQueues, record: QueuedEntryInfo, position: int, pool_position: int) -> PendingRow:
    """Return the listing row of an entry. An entry that waits with a class shows the class's reasons and message."""
    current_wait = queues.wait_of(record)
    latest_wait = current_wait or record.wait
    wait_reason = None
    wait_until = None
    if current_wait is not None:
        wait_reason = current_wait.reason
        wait_until = record.not_before or current_wait.until

    return PendingRow(
        entry=record.entry,
        state=record.state,
        position=position,
        pool_position=pool_position,
        attempts=record.attempts,
        errors=record.errors,
        reasons=latest_wait.reasons,
        message=latest_wait.message,
        not_before=record.not_before,
        wait_reason=wait_reason,
        wait_until=wait_until,
        is_due=queues.shares.is_due(record.entry.uid),
    )

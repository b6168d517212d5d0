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
"""An entry, its position among the entries of its state, and its position among those of its state and pool, from 1."""
_PAUSE: Final = None
"""Yielded in place of an entry, so that the caller can yield to the event loop."""
_STATES_AFTER_ACTIVE: Final = (EntryState.IN_FLIGHT, EntryState.BACKOFF, EntryState.RETRY_DELAY)
_InfoHeap = list[tuple[Any, int, QueuedEntryInfo]]
"""A heap of (`QueuedEntryInfo.order`, a serial number that breaks ties, info)."""


def list_entries(queues: SubQueues, must_pause: Callable[[], bool]) -> Iterator[ListedEntry | None]:
    """Yield every entry with its positions, starting with the next to pop. Yield None whenever `must_pause()`.

    An entry that changes during a pause may appear in its old or its new state. A full listing costs O(n log n).
    """
    inactive_infos = [info for info in queues.info_by_uid.values() if info.state is not EntryState.ACTIVE]
    yield from _list_active(queues, must_pause)

    heaps: dict[EntryState, _InfoHeap] = {state: [] for state in _STATES_AFTER_ACTIVE}
    unschedulable: dict[str, QueuedEntryInfo] = {}
    for serial, info in enumerate(inactive_infos):
        if info.state is EntryState.UNSCHEDULABLE:
            unschedulable[info.entry.uid] = info
        elif info.state in heaps:  # the entry may have become active during a pause
            heaps[info.state].append((info.order, serial, info))
        if must_pause():
            yield _PAUSE

    for heap in heaps.values():
        yield from _list_in_order(heap, must_pause)
    yield from _list_unschedulable(unschedulable, queues.shares.copy(), must_pause)


def _list_active(queues: SubQueues, must_pause: Callable[[], bool]) -> Iterator[ListedEntry | None]:
    pool_positions: Counter[PoolKey] = Counter()
    for position, uid in enumerate(queues.active_uids(), start=1):
        info = queues.info_by_uid.get(uid)
        if info is not None:  # the entry may have been removed during a pause
            pool_positions[info.entry.pool] += 1
            yield info, position, pool_positions[info.entry.pool]
        if must_pause():
            yield _PAUSE


def _list_in_order(heap: _InfoHeap, must_pause: Callable[[], bool]) -> Iterator[ListedEntry | None]:
    heapify(heap)
    pool_positions: Counter[PoolKey] = Counter()
    for position in range(1, len(heap) + 1):
        _order, _serial, info = heappop(heap)
        pool_positions[info.entry.pool] += 1
        yield info, position, pool_positions[info.entry.pool]
        if must_pause():
            yield _PAUSE


def _list_unschedulable(
    info_by_uid: dict[str, QueuedEntryInfo], shares: FairShareOrder, must_pause: Callable[[], bool]
) -> Iterator[ListedEntry | None]:
    """Yield the entries in the order in which they would get new capacity, if nothing ended meanwhile."""
    heap = EntryHeap(shares)
    for info in info_by_uid.values():
        heap.push(info.entry)
        if must_pause():
            yield _PAUSE

    pool_positions: Counter[PoolKey] = Counter()
    for position in range(1, len(heap) + 1):
        entry = heap.pop()
        shares.simulate_placement(entry)
        pool_positions[entry.pool] += 1
        yield info_by_uid[entry.uid], position, pool_positions[entry.pool]
        if must_pause():
            yield _PAUSE


def pending_row(queues: SubQueues, info: QueuedEntryInfo, position: int, pool_position: int) -> PendingRow:
    """Return the listing row of an entry. An entry that waits with a class shows the class's reasons and message."""
    current_wait = queues.wait_of(info)
    latest_wait = current_wait or info.wait
    wait_reason = None
    wait_until = None
    if current_wait is not None:
        wait_reason = current_wait.reason
        wait_until = info.not_before or current_wait.until

    return PendingRow(
        entry=info.entry,
        state=info.state,
        position=position,
        pool_position=pool_position,
        attempts=info.unschedulable_count,
        errors=info.consecutive_errors,
        reasons=latest_wait.reasons,
        message=latest_wait.message,
        not_before=info.not_before,
        wait_reason=wait_reason,
        wait_until=wait_until,
        is_due=queues.shares.is_due(info.entry.uid),
    )

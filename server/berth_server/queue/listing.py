"""Lists the keys of the queue with their positions, for `berth get pending`, explanations and dumps.

The queue can hold 100,000 keys, and listing them in one go would block the event loop. So a listing pauses whenever its
caller says that time is up. It also sorts lazily, so that a caller who stops early does not pay for a full sort.
"""

from collections import Counter
from collections.abc import Callable, Iterator
from heapq import heapify, heappop
from typing import TYPE_CHECKING, Any, Final

from berth_server.queue.entry import Entry
from berth_server.queue.key import KeyState, PendingRow
from berth_server.queue.subqueues import SubQueues

if TYPE_CHECKING:
    from berth_server.objects.candidate import PoolKey

ListedEntry = tuple[Entry, int, int]
"""An entry, its position among the keys of its state, and its position among those of its state and pool, from 1."""
_PAUSE: Final = None
"""Yielded in place of an entry, so that the caller can yield to the event loop."""
_STATES_AFTER_ACTIVE: Final = (KeyState.IN_FLIGHT, KeyState.BACKOFF, KeyState.RETRY_DELAY, KeyState.UNSCHEDULABLE)
_EntryHeap = list[tuple[Any, int, Entry]]
"""A heap of (`Entry.order`, a serial number that breaks ties, entry)."""


def list_entries(queues: SubQueues, must_pause: Callable[[], bool]) -> Iterator[ListedEntry | None]:
    """Yield every entry with its positions, starting with the next to pop. Yield None whenever `must_pause()`.

    An entry that changes during a pause may appear in its old or its new state. A full listing costs O(n log n).
    """
    inactive_entries = [entry for entry in queues.entries.values() if entry.state is not KeyState.ACTIVE]
    yield from _list_active(queues, must_pause)

    heaps: dict[KeyState, _EntryHeap] = {state: [] for state in _STATES_AFTER_ACTIVE}
    for serial, entry in enumerate(inactive_entries):
        if entry.state in heaps:  # the entry may have become active during a pause
            heaps[entry.state].append((entry.order, serial, entry))
        if must_pause():
            yield _PAUSE

    for heap in heaps.values():
        yield from _list_in_order(heap, must_pause)


def _list_active(queues: SubQueues, must_pause: Callable[[], bool]) -> Iterator[ListedEntry | None]:
    pool_positions: Counter[PoolKey] = Counter()
    for position, uid in enumerate(queues.active_uids(), start=1):
        entry = queues.entries.get(uid)
        if entry is not None:  # the key may have been removed during a pause
            pool_positions[entry.key.pool] += 1
            yield entry, position, pool_positions[entry.key.pool]
        if must_pause():
            yield _PAUSE


def _list_in_order(heap: _EntryHeap, must_pause: Callable[[], bool]) -> Iterator[ListedEntry | None]:
    heapify(heap)
    pool_positions: Counter[PoolKey] = Counter()
    for position in range(1, len(heap) + 1):
        _order, _serial, entry = heappop(heap)
        pool_positions[entry.key.pool] += 1
        yield entry, position, pool_positions[entry.key.pool]
        if must_pause():
            yield _PAUSE


def pending_row(queues: SubQueues, entry: Entry, position: int, pool_position: int) -> PendingRow:
    """Return the listing row of an entry. A key that waits with a class shows the class's reasons and message."""
    current_wait = queues.wait_of(entry)
    latest_wait = current_wait or entry.wait
    wait_reason = None
    wait_until = None
    if current_wait is not None:
        wait_reason = current_wait.reason
        wait_until = entry.not_before or current_wait.until

    return PendingRow(
        key=entry.key,
        state=entry.state,
        position=position,
        pool_position=pool_position,
        attempts=entry.attempts,
        errors=entry.errors,
        reasons=latest_wait.reasons,
        message=latest_wait.message,
        not_before=entry.not_before,
        wait_reason=wait_reason,
        wait_until=wait_until,
    )

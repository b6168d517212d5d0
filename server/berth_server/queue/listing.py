"""Lists the entries of the queue with their positions, for `berth get pending`, explanations and dumps.

The queue can hold 100,000 entries, and listing them in one go would block the event loop. So a listing pauses whenever
its caller says that time is up. It also sorts lazily, so that a caller who stops early does not pay for a full sort.
"""

from collections import Counter, defaultdict
from collections.abc import Callable, Generator, Hashable, Iterable, Iterator
from heapq import heapify, heappop
from typing import TYPE_CHECKING, Final, NamedTuple

from berth_server.queue.entry import EntryState, PendingRow, QueueEntry
from berth_server.queue.entry_info import QueuedEntryInfo
from berth_server.queue.heap import EntryHeap
from berth_server.queue.order import FairShareOrder
from berth_server.queue.subqueues import SubQueues
from berth_server.queue.unschedulable import EntryClass

if TYPE_CHECKING:
    from berth_server.objects.candidate import PoolKey


class ListedEntry(NamedTuple):
    """An entry's positions among the entries of its state, and among those of its state and pool, from 1."""

    uid: str
    position: int
    pool_position: int


class EntryPlace(NamedTuple):
    """A listed entry, with the numbers of entries that its two positions are out of."""

    listed: ListedEntry
    of: int
    pool_of: int


_PAUSE: Final = None
"""Yielded in place of an entry, so that the caller can yield to the event loop."""
_Order = Iterator[QueueEntry | None]
_STATES: Final = (
    EntryState.ACTIVE,
    EntryState.IN_FLIGHT,
    EntryState.BACKOFF,
    EntryState.RETRY_DELAY,
    EntryState.UNSCHEDULABLE,
)


def list_entries(queues: SubQueues, must_pause: Callable[[], bool]) -> Iterator[ListedEntry | None]:
    """Yield every entry once, starting with the next to pop. Yield None whenever `must_pause()`.

    The order is that of the queue when the iteration starts. A full listing costs O(n log n).
    """
    for order in [_order_of(queues, state, must_pause) for state in _STATES]:
        yield from _with_positions(order, must_pause)


class Positions:
    """Finds the positions of entries for one call. It orders nothing twice, and only as far as it must."""

    def __init__(self, queues: SubQueues, must_pause: Callable[[], bool]) -> None:
        self._queues = queues
        self._must_pause = must_pause
        self._scans: dict[EntryState, tuple[Iterator[ListedEntry | None], dict[str, ListedEntry]]] = {}
        """The rest of each listing that was begun, and the entries that it has yielded."""
        self._is_first = True

    def find(self, uid: str) -> Iterator[EntryPlace | None]:
        """Yield the place of a queued entry, unless it changes its state meanwhile. Yield None for each pause."""
        info = self._queues.info_by_uid[uid]
        state = info.state
        is_first = self._is_first
        self._is_first = False
        listed: ListedEntry | None
        if is_first and state is EntryState.UNSCHEDULABLE:  # most calls ask about one entry
            listed = yield from _find_by_turn(self._queues, info.entry, self._must_pause)
        else:
            listed = yield from self._find_in_listing(state, uid)
        if listed is not None and info.state is state and uid in self._queues.info_by_uid:
            # Entries may have left during a pause.
            of = max(self._queues.counts()[state], listed.position)
            yield EntryPlace(listed, of, max(self._queues.count_of(state, info.entry.pool), listed.pool_position))

    def _find_in_listing(self, state: EntryState, uid: str) -> Generator[None, None, ListedEntry | None]:
        if state in self._scans:
            yield from self._scan(state, uid)
        if state not in self._scans or uid not in self._scans[state][1]:  # it may have come after that listing began
            order = _order_of(self._queues, state, self._must_pause)
            self._scans[state] = _with_positions(order, self._must_pause), {}
            yield from self._scan(state, uid)
        return self._scans[state][1].get(uid)

    def _scan(self, state: EntryState, uid: str) -> Iterator[None]:
        rest, seen = self._scans[state]
        if uid in seen:
            return
        for listed in rest:
            if listed is _PAUSE:
                yield _PAUSE
                continue
            seen[listed.uid] = listed
            if listed.uid == uid:
                return


def _order_of(queues: SubQueues, state: EntryState, must_pause: Callable[[], bool]) -> _Order:
    if state is EntryState.ACTIVE:
        return queues.active_in_order()
    if state is not EntryState.UNSCHEDULABLE:
        return _by_timer(queues.timed(state), must_pause)
    return _by_turn(_entries_of(queues.unschedulable.classes()), queues.shares.copy(), must_pause)


def _entries_of(classes: Iterable[EntryClass]) -> list[QueueEntry]:
    return [entry for each in classes for entry in each.member_heap.entries]


def _find_by_turn(
    queues: SubQueues, own: QueueEntry, must_pause: Callable[[], bool]
) -> Generator[None, None, ListedEntry]:
    """Return the positions of an unschedulable entry, and order as few entries of other pools as possible.

    A key only grows as the turns go by. So an entry whose key is already larger than the final key of `own` stays
    behind. And one with a smaller key is ahead, unless another entry of its share goes first.
    """
    of_pool = _entries_of(queues.unschedulable.classes_of(own.pool))
    of_all_pools = _entries_of(queues.unschedulable.classes())
    shares = queues.shares.copy(pools=[own.pool])
    pool_position = yield from _turn_of(own, of_pool, shares, must_pause)
    own_key = shares.order_of(own)

    rivals_by_share: dict[Hashable, list[QueueEntry]] = defaultdict(list)
    for entry in of_all_pools:
        if entry.pool != own.pool and queues.shares.live_order_of(entry) < own_key:
            rivals_by_share[entry.uid if entry.share is None else (entry.pool, entry.share)].append(entry)
        if must_pause():
            yield _PAUSE

    with_several = [rivals for rivals in rivals_by_share.values() if len(rivals) > 1]
    contested = [entry for rivals in with_several for entry in rivals]
    position = pool_position
    if contested:
        shares = queues.shares.copy(pools={own.pool, *(entry.pool for entry in contested)})
        position = yield from _turn_of(own, of_pool + contested, shares, must_pause)
    position += len(rivals_by_share) - len(with_several)
    return ListedEntry(own.uid, position, pool_position)


def _turn_of(
    own: QueueEntry, entries: list[QueueEntry], shares: FairShareOrder, must_pause: Callable[[], bool]
) -> Generator[None, None, int]:
    """Return the position of one of the entries, and leave `shares` as they are at its turn."""
    position = 1
    for entry in _by_turn(entries, shares, must_pause):
        if entry is not _PAUSE:
            if entry.uid == own.uid:
                break
            position += 1
        if entry is _PAUSE or must_pause():
            yield _PAUSE
    return position


def _with_positions(order: _Order, must_pause: Callable[[], bool]) -> Iterator[ListedEntry | None]:
    position = 0
    pool_positions: Counter[PoolKey] = Counter()
    for entry in order:
        if entry is not _PAUSE:
            position += 1
            pool_positions[entry.pool] += 1
            yield ListedEntry(entry.uid, position, pool_positions[entry.pool])
        if entry is _PAUSE or must_pause():
            yield _PAUSE


def _by_timer(infos: list[QueuedEntryInfo], must_pause: Callable[[], bool]) -> _Order:
    heap = []
    for serial, info in enumerate(infos):
        heap.append((info.order, serial, info.entry))
        if must_pause():
            yield _PAUSE
    heapify(heap)
    while heap:
        yield heappop(heap)[-1]


def _by_turn(entries: list[QueueEntry], shares: FairShareOrder, must_pause: Callable[[], bool]) -> _Order:
    """Yield the entries in the order in which they would get new capacity, if nothing ended meanwhile."""
    heap = EntryHeap(shares)
    for entry in entries:
        heap.push(entry)
        if must_pause():
            yield _PAUSE
    while heap:
        entry = heap.pop()
        yield entry
        shares.simulate_placement(entry)


def pending_row(queues: SubQueues, listed: ListedEntry) -> PendingRow | None:
    """Return the row of an entry, or None if it has left. One that waits with a class shows the class's reasons."""
    info = queues.info_by_uid.get(listed.uid)
    if info is None:
        return None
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
        position=listed.position,
        pool_position=listed.pool_position,
        attempts=info.unschedulable_count,
        errors=info.consecutive_errors,
        reasons=latest_wait.reasons,
        message=latest_wait.message,
        not_before=info.not_before,
        wait_reason=wait_reason,
        wait_until=wait_until,
        is_due=queues.shares.is_due(info.entry.uid),
    )

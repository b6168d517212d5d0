"""The unschedulable keys, grouped into classes and indexed by the events that can wake them.

A key is a queue entry: an item or a tree of groups. Its `pool` of candidates is unrelated to the name
`UnschedulablePool`.

Keys of one class are equal in every field that filters read, so they all get the same result. An event therefore only
marks a class as clear, without touching its members, and one member is tried for all. The event costs the same whether
ten items or a hundred thousand wait for it.

Classes with the same pools and the same hints share a bucket (`_Lot`), and only buckets are indexed. The cost of an
event thus depends only on the classes that it wakes.
"""

from collections import Counter
from collections.abc import Hashable, Iterator
from itertools import chain, count, product
from typing import Final

import msgspec

from berth_server.objects.candidate import PoolKey
from berth_server.objects.frozen import Mutable
from berth_server.objects.heap import LazyHeap
from berth_server.queue.events import ClusterEvent, Near, QueueingHint, Scope, near
from berth_server.queue.key import QueueKey
from berth_server.queue.wait import NOT_TRIED, Wait

NO_HINTS: Final[frozenset[QueueingHint]] = frozenset()
Signature = tuple[Hashable, ...] | None
"""All the fields of an item that filters read, or None if its result cannot be shared with other items."""
ClassId = tuple[PoolKey, str | tuple[Hashable, ...]]
"""(pool, signature). A key in a class of its own has its UID in place of the signature."""
_Pools = tuple[PoolKey, ...]
_LotKey = tuple[_Pools, frozenset[QueueingHint]]


class KeyClass(Mutable, eq=False):
    """Keys that wait together, and the latest rejection of any of them."""

    id: ClassId
    pools: _Pools
    """The pools in which a matching event must happen."""
    is_of_groups: bool
    """Whether the members are trees of groups. An item never shares a class with a tree."""
    hints: frozenset[QueueingHint] = NO_HINTS
    wait: Wait = NOT_TRIED
    is_clear: bool = False
    """Whether a matching event happened since the last rejection. If so, members are tried one by one."""
    newcomers: list[str] = msgspec.field(default_factory=list)
    """The members that joined while the class was clear, and have not had a status update yet."""
    trying: str = ""
    """The UID of the member that is being tried, or empty. It is out of the unschedulable pool meanwhile."""
    line: LazyHeap[str, tuple[int, int, str]] = msgspec.field(default_factory=LazyHeap)
    """The members, in queue order."""
    backoffs: LazyHeap[str, float] = msgspec.field(default_factory=LazyHeap)
    """The members, by the end of their backoff in monotonic seconds."""

    @property
    def signature(self) -> Signature:
        """The members' signature, or None for a class of one key."""
        return None if isinstance(self.id[1], str) else self.id[1]

    @property
    def members(self) -> Iterator[str]:
        """The members' UIDs, unordered."""
        return iter(self.line)


class _Lot(Mutable, eq=False):
    """A bucket of the classes that have the same pools and hints, in insertion order."""

    key: _LotKey
    classes: dict[KeyClass, None] = msgspec.field(default_factory=dict)


class UnschedulablePool:
    """Holds each waiting key once, and each class while it has members. Only `PendingQueue` changes it."""

    __slots__ = ("_class_of", "_classes", "_index", "_lots", "_pools", "_serials", "deadlines")

    def __init__(self) -> None:
        self._classes: dict[ClassId, KeyClass] = {}
        self._class_of: dict[str, KeyClass] = {}
        self._pools: Counter[tuple[PoolKey, bool]] = Counter()
        """The number of waiting classes, by their pool and `is_of_groups`. Zero counts are removed."""
        self.deadlines: LazyHeap[KeyClass, tuple[float, int]] = LazyHeap()
        """When the wait of a class ends without an event. It outlasts the member that was tried."""
        self._serials = count()
        self._lots: dict[_LotKey, _Lot] = {}
        # Keyed by `Near`, then by pool name. The name is None for hints whose scope is the namespace.
        self._index: dict[Near, dict[str | None, dict[_Lot, None]]] = {}

    def __len__(self) -> int:
        return len(self._class_of)

    def add(self, key: QueueKey, class_id: ClassId, not_before: float) -> KeyClass:
        """Add a key that is not yet here to its class. Its backoff ends at `not_before` (monotonic seconds)."""
        known = self._classes.get(class_id)
        if known is None:
            known = self._classes[class_id] = KeyClass(class_id, (key.pool, *key.others), key.is_group)
            self._pools[key.pool, key.is_group] += 1
            self._enlist(known)
        known.line.push(key.uid, key.order)
        known.backoffs.push(key.uid, not_before)
        self._class_of[key.uid] = known
        return known

    def discard(self, uid: str) -> None:
        """Remove a key, which must be present."""
        known = self._class_of.pop(uid)
        known.line.discard(uid)
        known.backoffs.discard(uid)
        if not known.line:
            self._delist(known)
            self.deadlines.discard(known)
            del self._classes[known.id]
            counted_as = known.pools[0], known.is_of_groups
            self._pools[counted_as] -= 1
            if not self._pools[counted_as]:
                del self._pools[counted_as]

    def judge(self, known: KeyClass, hints: frozenset[QueueingHint], wait: Wait) -> None:
        """Record a rejection, and block the class until an event matches `hints` or the wait ends.

        With no hints, each member waits until its own item changes.
        """
        if hints != known.hints:
            self._delist(known)
            known.hints = hints
            self._enlist(known)
        known.wait = wait
        known.is_clear = False
        self.deadlines.discard(known)
        if wait.until is not None:
            self.deadlines.push(known, (wait.until, next(self._serials)))

    def may_have_class_for(self, key: QueueKey) -> bool:
        """Whether a key of the same pool waits that is also an item, or also a tree."""
        return (key.pool, key.is_group) in self._pools

    def find(self, class_id: ClassId) -> KeyClass | None:
        """Return the class with this ID, or None if it has no members."""
        return self._classes.get(class_id)

    def classes(self) -> Iterator[KeyClass]:
        """Yield all classes."""
        return iter(self._classes.values())

    def class_of(self, uid: str) -> KeyClass | None:
        """Return the class that a key waits with."""
        return self._class_of.get(uid)

    def woken_by(self, event: ClusterEvent) -> list[KeyClass]:
        """Return all classes with a hint that matches `event`."""
        places = self._index.get(near(event.kind, event.pool))
        if places is None:
            return []
        names = places if event.pool.name == "" else (event.pool.name, None)
        lots = {lot: None for place in names for lot in places.get(place, ())}
        return [known for lot in lots for known in lot.classes]

    def without_cure(self) -> Iterator[str]:
        """Return the UIDs of the keys that wait for an event, leaving out the members of cleared classes."""
        return chain.from_iterable(known.members for known in self._classes.values() if not known.is_clear)

    def _enlist(self, known: KeyClass) -> None:
        key = known.pools, known.hints
        lot = self._lots.get(key)
        if lot is None:
            lot = self._lots[key] = _Lot(key)
            self._open(lot)
        lot.classes[known] = None

    def _delist(self, known: KeyClass) -> None:
        lot = self._lots[known.pools, known.hints]
        del lot.classes[known]
        if not lot.classes:
            del self._lots[lot.key]
            self._close(lot)

    def _open(self, lot: _Lot) -> None:
        pools, hints = lot.key
        for pool, hint in product(pools, hints):
            places = self._index.setdefault(near(hint.kind, pool), {})
            places.setdefault(_place(hint, pool), {})[lot] = None

    def _close(self, lot: _Lot) -> None:
        pools, hints = lot.key
        for pool, hint in product(pools, hints):
            # Pools of one namespace share the index entry of a namespace-wide hint, so it may be gone already.
            here = near(hint.kind, pool)
            place = _place(hint, pool)
            places = self._index.get(here, {})
            if lot not in places.get(place, {}):
                continue
            del places[place][lot]
            if not places[place]:
                del places[place]
            if not places:
                del self._index[here]


def _place(hint: QueueingHint, pool: PoolKey) -> str | None:
    return pool.name if hint.scope is Scope.POOL else None

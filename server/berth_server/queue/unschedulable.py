"""The unschedulable keys, grouped into classes and indexed by the events that can wake them.

A key is a queue entry: an item or a tree of groups. Its `pool` of candidates is unrelated to the name
`UnschedulablePool`.

Keys of one class, such as the replicas of a Deployment, are equal in every field that filters read, so they all get the
same result. A class is *blocked* after a rejection. An event only marks it as *clear*, without touching its members,
and `queue.class_probe` then tries one member for all. The event costs the same whether ten items or a hundred thousand
wait for it.

Classes with the same pools and queueing hints share a bucket, called a *lot*. Only lots are indexed. The cost of an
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
from berth_server.queue.events import ClusterEvent, EventIndexKey, QueueingHint, Scope, index_key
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
    """The pools in which a matching event must happen. The first is the `pool` of the members' keys."""
    is_of_groups: bool
    """Whether the members are trees of groups. An item never shares a class with a tree."""
    hints: frozenset[QueueingHint] = NO_HINTS
    """The events that clear the class."""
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
        _pool, signature_or_uid = self.id
        return None if isinstance(signature_or_uid, str) else signature_or_uid

    @property
    def members(self) -> Iterator[str]:
        """The members' UIDs, unordered."""
        return iter(self.line)


class _Lot(Mutable, eq=False):
    """A bucket of the classes that have the same pools and hints. `classes` is a set in insertion order."""

    key: _LotKey
    classes: dict[KeyClass, None] = msgspec.field(default_factory=dict)


class UnschedulablePool:
    """Holds each waiting key once, and each class while it has members. Only the queue's own parts change it."""

    __slots__ = ("_class_of", "_classes", "_index", "_lots", "_pools", "_serials", "deadlines")

    def __init__(self) -> None:
        self._classes: dict[ClassId, KeyClass] = {}
        self._class_of: dict[str, KeyClass] = {}
        """The class of each waiting key, by the key's UID."""
        self._pools: Counter[tuple[PoolKey, bool]] = Counter()
        """The number of waiting classes, by their pool and `is_of_groups`. Zero counts are removed."""
        self.deadlines: LazyHeap[KeyClass, tuple[float, int]] = LazyHeap()
        """The classes whose wait has a time limit, by (that time, a serial number).

        The class has the deadline, so it still applies if the member that was tried is deleted.
        """
        self._serials = count()
        """Breaks ties in `deadlines`, because classes cannot be compared."""
        self._lots: dict[_LotKey, _Lot] = {}
        self._index: dict[EventIndexKey, dict[str | None, dict[_Lot, None]]] = {}
        """The lots that an event wakes, by index key and pool name. The name is None for namespace-wide hints."""

    def __len__(self) -> int:
        return len(self._class_of)

    def add(self, key: QueueKey, class_id: ClassId, not_before: float) -> KeyClass:
        """Add a key that is not yet here to its class. Its backoff ends at `not_before` (monotonic seconds)."""
        key_class = self._classes.get(class_id)
        if key_class is None:
            key_class = self._classes[class_id] = KeyClass(class_id, (key.pool, *key.others), key.is_group)
            self._pools[key.pool, key.is_group] += 1
            self._add_to_lot(key_class)
        key_class.line.push(key.uid, key.order)
        key_class.backoffs.push(key.uid, not_before)
        self._class_of[key.uid] = key_class
        return key_class

    def discard(self, uid: str) -> None:
        """Remove a key, which must be present."""
        key_class = self._class_of.pop(uid)
        key_class.line.discard(uid)
        key_class.backoffs.discard(uid)
        if not key_class.line:
            self._remove_from_lot(key_class)
            self.deadlines.discard(key_class)
            del self._classes[key_class.id]
            counted_as = key_class.pools[0], key_class.is_of_groups
            self._pools[counted_as] -= 1
            if not self._pools[counted_as]:
                del self._pools[counted_as]

    def judge(self, key_class: KeyClass, hints: frozenset[QueueingHint], wait: Wait) -> None:
        """Record a rejection, and block the class until an event matches `hints` or the wait ends.

        With no hints, each member waits until its own item changes.
        """
        if hints != key_class.hints:
            self._remove_from_lot(key_class)
            key_class.hints = hints
            self._add_to_lot(key_class)
        key_class.wait = wait
        key_class.is_clear = False
        self.deadlines.discard(key_class)
        if wait.until is not None:
            self.deadlines.push(key_class, (wait.until, next(self._serials)))

    def may_have_class_for(self, key: QueueKey) -> bool:
        """Whether the key's pool has a waiting class of the same sort: of items for an item, of trees for a tree."""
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
        by_pool_name = self._index.get(index_key(event.kind, event.pool))
        if by_pool_name is None:
            return []
        # An event without a pool name affects every pool of the namespace. Any other event wakes the lots of its own
        # pool, and those with a namespace-wide hint, which are under None.
        names = by_pool_name if event.pool.name == "" else (event.pool.name, None)
        lots = {lot: None for pool_name in names for lot in by_pool_name.get(pool_name, ())}
        return [key_class for lot in lots for key_class in lot.classes]

    def without_cure(self) -> Iterator[str]:
        """Return the UIDs of the keys that wait for an event, leaving out the members of cleared classes."""
        return chain.from_iterable(key_class.members for key_class in self._classes.values() if not key_class.is_clear)

    def _add_to_lot(self, key_class: KeyClass) -> None:
        key = key_class.pools, key_class.hints
        lot = self._lots.get(key)
        if lot is None:
            lot = self._lots[key] = _Lot(key)
            self._add_to_index(lot)
        lot.classes[key_class] = None

    def _remove_from_lot(self, key_class: KeyClass) -> None:
        lot = self._lots[key_class.pools, key_class.hints]
        del lot.classes[key_class]
        if not lot.classes:
            del self._lots[lot.key]
            self._remove_from_index(lot)

    def _add_to_index(self, lot: _Lot) -> None:
        pools, hints = lot.key
        for pool, hint in product(pools, hints):
            by_pool_name = self._index.setdefault(index_key(hint.kind, pool), {})
            by_pool_name.setdefault(_pool_name_for(hint, pool), {})[lot] = None

    def _remove_from_index(self, lot: _Lot) -> None:
        pools, hints = lot.key
        for pool, hint in product(pools, hints):
            # Pools of one namespace share the index entry of a namespace-wide hint, so it may be gone already.
            indexed_as = index_key(hint.kind, pool)
            pool_name = _pool_name_for(hint, pool)
            by_pool_name = self._index.get(indexed_as, {})
            if lot not in by_pool_name.get(pool_name, {}):
                continue
            del by_pool_name[pool_name][lot]
            if not by_pool_name[pool_name]:
                del by_pool_name[pool_name]
            if not by_pool_name:
                del self._index[indexed_as]


def _pool_name_for(hint: QueueingHint, pool: PoolKey) -> str | None:
    """Return the name under which a hint is indexed: that of the pool, or None if the hint covers the namespace."""
    return pool.name if hint.scope is Scope.POOL else None

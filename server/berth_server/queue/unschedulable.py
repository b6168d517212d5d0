"""The unschedulable keys, grouped into classes and indexed by the events that can wake them.

A key is a queue entry: an item or a tree of groups. Its `pool` of candidates is unrelated to the name
`UnschedulablePool`.

Keys of one class, such as the replicas of a Deployment, are equal in every field that filters read, so they all get the
same result. An event only marks a blocked class as cleared, without touching its members, and `queue.class_probe` then
tries one member for all. The event costs the same whether ten items or a hundred thousand wait for it.

`_WakeIndex` finds the classes of an event in three steps. For example, capacity is released in one pool:

    (type of change, kind, namespace) -> the pool's name, or any pool -> buckets of classes with equal pools and hints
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
NOBODY: Final = ""
"""The `KeyClass.probing_uid` of a class of which no member is being tried."""
Signature = tuple[Hashable, ...] | None
"""All the fields of an item that filters read, or None if its result cannot be shared with other items."""
ClassId = tuple[PoolKey, str | tuple[Hashable, ...]]
"""(pool, signature). A key in a class of its own has its UID in place of the signature."""
_Pools = tuple[PoolKey, ...]
_ANY_POOL: Final = None
"""Takes the place of a pool's name in the index, for a hint that covers the whole namespace."""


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
    """The wait after the latest rejection of any member. It applies to all of them."""
    is_clear: bool = False
    """Whether a matching event happened since the last rejection. If so, members are tried one by one."""
    newcomers: list[str] = msgspec.field(default_factory=list)
    """The members that joined while the class was clear, and have not had a status update yet."""
    probing_uid: str = NOBODY
    """The UID of the member that is being tried, or NOBODY. It is out of the unschedulable pool meanwhile."""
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


class UnschedulablePool:
    """Holds each waiting key once, and each class while it has members. Only the queue's own parts change it."""

    __slots__ = ("_class_counts", "_class_of", "_classes", "_serials", "_wake_index", "deadlines")

    def __init__(self) -> None:
        self._classes: dict[ClassId, KeyClass] = {}
        self._class_of: dict[str, KeyClass] = {}
        """The class of each waiting key, by the key's UID."""
        self._class_counts: Counter[tuple[PoolKey, bool]] = Counter()
        """The number of waiting classes, by their pool and `is_of_groups`. Zero counts are removed."""
        self.deadlines: LazyHeap[KeyClass, tuple[float, int]] = LazyHeap()
        """The classes whose wait has a time limit, by (that time, a serial number).

        The class has the deadline, so it still applies if the member that was tried is deleted.
        """
        self._serials = count()
        """Breaks ties in `deadlines`, because classes cannot be compared."""
        self._wake_index = _WakeIndex()

    def __len__(self) -> int:
        return len(self._class_of)

    def add(self, key: QueueKey, class_id: ClassId, backoff_until: float) -> KeyClass:
        """Add a key that is not yet here to its class. Its backoff ends at `backoff_until` (monotonic seconds)."""
        key_class = self._classes.get(class_id)
        if key_class is None:
            key_class = self._create_class(key, class_id)
        key_class.line.push(key.uid, key.order)
        key_class.backoffs.push(key.uid, backoff_until)
        self._class_of[key.uid] = key_class
        return key_class

    def _create_class(self, key: QueueKey, class_id: ClassId) -> KeyClass:
        key_class = KeyClass(class_id, pools=(key.pool, *key.others), is_of_groups=key.is_group)
        self._classes[class_id] = key_class
        self._class_counts[key.pool, key.is_group] += 1
        self._wake_index.add(key_class)
        return key_class

    def discard(self, uid: str) -> None:
        """Remove a key, which must be present."""
        key_class = self._class_of.pop(uid)
        key_class.line.discard(uid)
        key_class.backoffs.discard(uid)
        if not key_class.line:
            self._remove_class(key_class)

    def _remove_class(self, key_class: KeyClass) -> None:
        self._wake_index.remove(key_class)
        self.deadlines.discard(key_class)
        del self._classes[key_class.id]

        own_pool = key_class.pools[0]
        counted_as = own_pool, key_class.is_of_groups
        self._class_counts[counted_as] -= 1
        if self._class_counts[counted_as] == 0:
            del self._class_counts[counted_as]

    def block(self, key_class: KeyClass, hints: frozenset[QueueingHint], wait: Wait) -> None:
        """Record a rejection, and block the class until an event matches `hints` or the wait ends.

        With no hints, each member waits until its own item changes.
        """
        if hints != key_class.hints:
            self._wake_index.remove(key_class)
            key_class.hints = hints
            self._wake_index.add(key_class)
        key_class.wait = wait
        key_class.is_clear = False
        self.deadlines.discard(key_class)
        if wait.until is not None:
            self.deadlines.push(key_class, (wait.until, next(self._serials)))

    def may_have_class_for(self, key: QueueKey) -> bool:
        """Whether the key's pool has a waiting class of the same sort: of items for an item, of trees for a tree."""
        return (key.pool, key.is_group) in self._class_counts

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
        return self._wake_index.classes_woken_by(event)

    def blocked_uids(self) -> Iterator[str]:
        """Return the UIDs of the keys that wait for an event, leaving out the members of cleared classes."""
        blocked_classes = (key_class for key_class in self._classes.values() if not key_class.is_clear)
        return chain.from_iterable(key_class.members for key_class in blocked_classes)


class _Bucket(Mutable, eq=False):
    """The classes that have the same pools and hints."""

    pools: _Pools
    hints: frozenset[QueueingHint]
    classes: dict[KeyClass, None] = msgspec.field(default_factory=dict)
    """A set in insertion order."""


class _WakeIndex:
    """Finds the classes that an event wakes, at a cost that does not depend on the other classes.

    Classes with the same pools and queueing hints share a bucket, and only buckets are indexed. No bucket and
    no part of the index is ever empty. A class must be removed before its hints change.
    """

    __slots__ = ("_buckets", "_index")

    def __init__(self) -> None:
        self._buckets: dict[tuple[_Pools, frozenset[QueueingHint]], _Bucket] = {}
        self._index: dict[EventIndexKey, dict[str | None, dict[_Bucket, None]]] = {}
        """The buckets that an event wakes, by index key and then by the name of the pool or `_ANY_POOL`."""

    def classes_woken_by(self, event: ClusterEvent) -> list[KeyClass]:
        buckets_by_pool_name = self._index.get(index_key(event.kind, event.pool))
        if buckets_by_pool_name is None:
            return []
        affects_whole_namespace = event.pool.name == ""
        pool_names = buckets_by_pool_name if affects_whole_namespace else (event.pool.name, _ANY_POOL)

        # A bucket may be indexed under several names, but must be woken only once.
        buckets: dict[_Bucket, None] = {}
        for pool_name in pool_names:
            buckets.update(buckets_by_pool_name.get(pool_name, ()))
        return [key_class for bucket in buckets for key_class in bucket.classes]

    def add(self, key_class: KeyClass) -> None:
        bucket_key = key_class.pools, key_class.hints
        bucket = self._buckets.get(bucket_key)
        if bucket is None:
            bucket = _Bucket(key_class.pools, key_class.hints)
            self._buckets[bucket_key] = bucket
            self._index_bucket(bucket)
        bucket.classes[key_class] = None

    def remove(self, key_class: KeyClass) -> None:
        bucket_key = key_class.pools, key_class.hints
        bucket = self._buckets[bucket_key]
        del bucket.classes[key_class]
        if not bucket.classes:
            del self._buckets[bucket_key]
            self._unindex_bucket(bucket)

    def _index_bucket(self, bucket: _Bucket) -> None:
        for pool, hint in product(bucket.pools, bucket.hints):
            buckets_by_pool_name = self._index.setdefault(index_key(hint.kind, pool), {})
            buckets = buckets_by_pool_name.setdefault(_pool_name_for(hint, pool), {})
            buckets[bucket] = None

    def _unindex_bucket(self, bucket: _Bucket) -> None:
        for pool, hint in product(bucket.pools, bucket.hints):
            indexed_as = index_key(hint.kind, pool)
            pool_name = _pool_name_for(hint, pool)
            buckets_by_pool_name = self._index.get(indexed_as, {})
            buckets = buckets_by_pool_name.get(pool_name, {})
            if bucket not in buckets:
                continue  # the pools of a namespace share the entry of a namespace-wide hint, so it was removed before
            del buckets[bucket]
            if not buckets:
                del buckets_by_pool_name[pool_name]
            if not buckets_by_pool_name:
                del self._index[indexed_as]


def _pool_name_for(hint: QueueingHint, pool: PoolKey) -> str | None:
    """Return the name under which a hint is indexed."""
    return pool.name if hint.scope is Scope.POOL else _ANY_POOL

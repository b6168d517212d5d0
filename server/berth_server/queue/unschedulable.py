"""The keys that wait for a cure, class by class, found by the event that cures them.

Keys of one class are equal in all that a filter looks at: what one of them comes to, all would. So an event clears a
class and never touches its members, and one of them is tried for all: freeing a slot costs the same with ten that wait
for it and with a hundred thousand.

Classes of one pool (groups may have several) with the same cures are in one lot, and only lots are indexed: an event
costs what it cures, however many others wait.
"""

from collections import Counter
from collections.abc import Hashable, Iterator
from dataclasses import dataclass, field
from itertools import chain, product
from typing import Final

from berth_server.objects.candidate import PoolKey
from berth_server.objects.heap import LazyHeap
from berth_server.queue.events import ClusterEvent, Near, QueueingHint, Scope, near
from berth_server.queue.key import QueueKey

NO_CURES: Final[frozenset[QueueingHint]] = frozenset()
Signature = tuple[Hashable, ...] | None
"""All that filters look at in an item; None: it is judged by something else."""
ClassId = tuple[PoolKey, str | tuple[Hashable, ...]]
"""The pool and the likeness, or the UID of a key that is like no other."""
_Pools = tuple[PoolKey, ...]
_LotKey = tuple[_Pools, frozenset[QueueingHint]]


@dataclass(slots=True, eq=False)
class KeyClass:
    """Keys that wait together, and the last verdict on one of them.

    `pools`: where a cure must happen. `is_clear`: a cure happened since, so members are tried again, one after the
    other until the next verdict. `newcomers`: who joined since then, and knows of no verdict. `trying`: the one whose
    turn it is, who does not wait meanwhile. `rested`: members in queue order; `resting`: those whose backoff may not be
    over, by its end (monotonic seconds), then in queue order.
    """

    id: ClassId
    pools: _Pools
    hints: frozenset[QueueingHint] = NO_CURES
    reasons: tuple[str, ...] = ()
    message: str = ""
    is_clear: bool = False
    newcomers: list[str] = field(default_factory=list)
    trying: str = ""
    rested: LazyHeap[str, tuple[int, int, str]] = field(default_factory=LazyHeap)
    resting: LazyHeap[str, tuple[float, tuple[int, int, str]]] = field(default_factory=LazyHeap)

    @property
    def signature(self) -> Signature:
        """What its members have in common."""
        return None if isinstance(self.id[1], str) else self.id[1]

    @property
    def members(self) -> Iterator[str]:
        """Their UIDs, in no order."""
        return chain(self.rested, self.resting)

    def next(self, now: float) -> str | None:
        """Return the member to try next: the first in queue order whose backoff is over, else whose is over first."""
        while (head := self.resting.head()) is not None and head[0][0] <= now:
            (_, order), uid = head
            self.resting.discard(uid)
            self.rested.push(uid, order)
        for line in (self.rested, self.resting):
            first = line.head()
            if first is not None:
                return first[1]
        return None


@dataclass(slots=True, eq=False)
class _Lot:
    """Classes in the order in which they came."""

    key: _LotKey
    classes: dict[KeyClass, None] = field(default_factory=dict)


class UnschedulablePool:
    """Written by `PendingQueue` alone. A key is in it at most once, and a class for as long as it has members."""

    __slots__ = ("_class_of", "_classes", "_index", "_lots", "_pools")

    def __init__(self) -> None:
        self._classes: dict[ClassId, KeyClass] = {}
        self._class_of: dict[str, KeyClass] = {}
        self._pools: Counter[PoolKey] = Counter()
        """How many classes wait in each; no zeros."""
        self._lots: dict[_LotKey, _Lot] = {}
        # By what is near, then by the name of the pool (None: cured from anywhere in the namespace).
        self._index: dict[Near, dict[str | None, dict[_Lot, None]]] = {}

    def __len__(self) -> int:
        return len(self._class_of)

    def add(self, key: QueueKey, class_id: ClassId, not_before: float) -> KeyClass:
        """Let a key that is not in wait with its class; it is not tried before `not_before` (monotonic seconds)."""
        known = self._classes.get(class_id)
        if known is None:
            known = self._classes[class_id] = KeyClass(class_id, (key.pool, *key.others))
            self._pools[class_id[0]] += 1
            self._enlist(known)
        known.resting.push(key.uid, (not_before, key.order))
        self._class_of[key.uid] = known
        return known

    def discard(self, uid: str) -> None:
        """Take out a key that is in."""
        known = self._class_of.pop(uid)
        known.rested.discard(uid)
        known.resting.discard(uid)
        if not known.rested and not known.resting:
            self._delist(known)
            del self._classes[known.id]
            self._pools[known.id[0]] -= 1
            if not self._pools[known.id[0]]:
                del self._pools[known.id[0]]

    def judge(self, known: KeyClass, hints: frozenset[QueueingHint], reasons: tuple[str, ...], message: str) -> None:
        """Let a class wait for any of `hints`; none: until each of its members changes."""
        if hints != known.hints:
            self._delist(known)
            known.hints = hints
            self._enlist(known)
        known.reasons, known.message, known.is_clear = reasons, message, False

    def has_pool(self, pool: PoolKey) -> bool:
        """Whether anybody of that pool waits."""
        return pool in self._pools

    def find(self, class_id: ClassId) -> KeyClass | None:
        """Return a class that has members."""
        return self._classes.get(class_id)

    def class_of(self, uid: str) -> KeyClass | None:
        """Return the class that a key waits with."""
        return self._class_of.get(uid)

    def cured_by(self, event: ClusterEvent) -> list[KeyClass]:
        """Return all classes that `event` can cure."""
        places = self._index.get(near(event.kind, event.pool))
        if places is None:
            return []
        names = places if event.pool.name == "" else (event.pool.name, None)
        lots = {lot: None for place in names for lot in places.get(place, ())}
        return [known for lot in lots for known in lot.classes]

    def without_cure(self) -> Iterator[str]:
        """Return the UIDs of those who wait for an event; not of those whose turn will come."""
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
            # Cures from anywhere in a namespace are one place for all its pools.
            here, place = near(hint.kind, pool), _place(hint, pool)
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

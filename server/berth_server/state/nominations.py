"""Indexes the holds of single items: `Item.nominated`, usually after a preemption, or else a RetryHold.

Both are called nominations here, because they count alike; see `state.holds`. They are keyed by candidate name, so the
candidate need not be known. Only `ClusterState` changes them.
"""

from collections.abc import Iterable, Mapping, Sequence
from collections.abc import Set as AbstractSet
from typing import Final

import numpy as np

from berth_server.objects.candidate import Candidate
from berth_server.objects.item import Item, Stage
from berth_server.objects.quantity import MAX_UNITS
from berth_server.objects.related import Related, RelatedKey
from berth_server.state.groups import Groups
from berth_server.state.holds import Hold, retry_key
from berth_server.state.occupancy import Named
from berth_server.state.pool import Columns, Int64s

Held = tuple[Sequence[Hold], Int64s | None]
"""Nominees, and the sum of their requests if there are any."""
NO_NOMINEES: Final[Held] = (), None
_MOST: Final = MAX_UNITS - 1
"""Caps nominated amounts, so that free capacity minus this still fits an int64."""


class Nominations:
    """The nominated items of each candidate. It must not contain an item that is reserved or assigned."""

    __slots__ = ("_by_name", "_groups", "_known", "_last", "_related")

    def __init__(self, groups: Groups, related: Mapping[RelatedKey, Related]) -> None:
        self._groups = groups
        self._related = related
        self._by_name: dict[Named, dict[str, Item]] = {}
        self._known: dict[str, Named] = {}
        self._last: tuple[Columns, tuple[int, int], dict[str, Hold], Int64s] | None = None

    def follow(self, item: Item) -> Named | None:
        """Update an item's nomination. Return the candidate where this may have freed capacity, or None."""
        before = self._kept(item.uid)
        where = self.forget(item.uid)
        candidate = self._wanted_by(item)
        if not candidate:
            return where
        name = (item.kind, item.pool.namespace, candidate)
        self._by_name.setdefault(name, {})[item.uid] = item
        self._known[item.uid], self._last = name, None
        return None if before is not None and where == name and _held(before) == _held(item) else where

    def forget(self, uid: str) -> Named | None:
        """Remove an item's nomination. Return the candidate that it was nominated to, or None."""
        name = self._known.pop(uid, None)
        if name is not None:
            self._last = None
            del self._by_name[name][uid]
            if not self._by_name[name]:
                del self._by_name[name]
        return name

    def against(self, columns: Columns, item: Item, besides: AbstractSet[str]) -> Held:
        """Return the other nominated items that `item` must leave capacity for, on the rows of `columns`.

        `besides` has the UIDs of items that a what-if `Trial` has placed or removed. Their nominations are ignored.
        """
        every, held = self._from_priority(columns, self._groups.priority_of(item))
        others = dict(every)
        rows = {others.pop(uid)[0] for uid in every if uid in besides or uid == item.uid}
        if not others:
            return NO_NOMINEES
        if rows:
            held, changed = held.copy(), list(rows)
            held[:, changed] = _held_capacity(columns, [hold for hold in others.values() if hold[0] in rows])[
                :, changed
            ]
        held.flags.writeable = False
        return list(others.values()), held

    def _from_priority(self, columns: Columns, priority: int) -> tuple[dict[str, Hold], Int64s]:
        """Return the nominees of at least this priority by UID, and their requests. The last answer is cached."""
        key = (priority, self._groups.version)
        if self._last is None or self._last[0] is not columns or self._last[1] != key:
            by_uid = {
                uid: (row, other)
                for (kind, namespace, name), items in self._by_name.items()
                if (kind, namespace) == columns.key[:2] and (row := columns.row_of_name.get(name)) is not None
                for uid, other in items.items()
                if self._groups.priority_of(other) >= priority
            }
            self._last = columns, key, by_uid, _held_capacity(columns, by_uid.values())
        return self._last[2:]

    def on(self, candidate: Candidate) -> list[Item]:
        """Return the items that are nominated to a candidate."""
        return list(self._by_name.get((candidate.pool.kind, candidate.pool.namespace, candidate.name), {}).values())

    def where(self, uids: AbstractSet[str]) -> list[Named]:
        """Return the candidates that any of these items is nominated to."""
        return sorted({name for uid, name in self._known.items() if uid in uids})

    def _wanted_by(self, item: Item) -> str:
        """Return the name of the candidate that is held for an item, or ""."""
        if item.stage is not Stage.PENDING or item.assigned or item.terminating:
            return ""
        retry = self._related.get(retry_key(item))
        return item.nominated or ("" if retry is None else retry.value.candidate)

    def _kept(self, uid: str) -> Item | None:
        name = self._known.get(uid)
        return None if name is None else self._by_name[name][uid]

    def __contains__(self, uid: str) -> bool:
        return uid in self._known

    def __len__(self) -> int:
        return len(self._known)


def _held_capacity(columns: Columns, nominees: Iterable[Hold]) -> Int64s:
    """Return the sum of the nominees' requests, as int64[resources, candidates]."""
    held = np.zeros(columns.used.shape, np.int64)
    for row, item in nominees:
        for resource, amount in item.requests:
            index = columns.resources.get(resource)
            if index is not None:
                held[index, row] = min(held.item(index, row) + amount, _MOST)
    return held


def _held(item: Item) -> object:
    """Return the fields through which a nominated item affects other items."""
    return item.priority, item.requests, item.labels, item.terms

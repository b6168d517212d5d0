"""Indexes the holds of single items: `Item.nominated`, usually after a preemption, or else a RetryHold.

Both are called nominations here, because they count alike; see `state.holds`. They are keyed by candidate name, so the
candidate need not be known. Only `ClusterState` changes them.
"""

from collections.abc import Collection, Iterable, Mapping, Sequence
from collections.abc import Set as AbstractSet
from dataclasses import dataclass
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


@dataclass(slots=True)
class _Counted:
    """The nominees of at least one priority, on one layout of a pool."""

    columns: Columns
    priority: int
    groups_version: int
    by_uid: dict[str, Hold]
    held: Int64s
    """The sum of their requests. It is replaced and never changed, because views share it."""


class Nominations:
    """The nominated items of each candidate. It must not contain an item that is reserved or assigned."""

    __slots__ = ("_by_name", "_groups", "_known", "_last", "_related")

    def __init__(self, groups: Groups, related: Mapping[RelatedKey, Related]) -> None:
        self._groups = groups
        self._related = related
        self._by_name: dict[Named, dict[str, Item]] = {}
        self._known: dict[str, Named] = {}
        self._last: _Counted | None = None

    def follow(self, item: Item) -> Named | None:
        """Update an item's nomination. Return the candidate where this may have freed capacity, or None."""
        before = self._kept(item.uid)
        where = self.forget(item.uid)
        candidate = self._wanted_by(item)
        if not candidate:
            return where
        name = (item.kind, item.pool.namespace, candidate)
        self._by_name.setdefault(name, {})[item.uid] = item
        self._known[item.uid] = name
        self._recount(item.uid, name)
        return None if before is not None and where == name and _held(before) == _held(item) else where

    def forget(self, uid: str) -> Named | None:
        """Remove an item's nomination. Return the candidate that it was nominated to, or None."""
        name = self._known.pop(uid, None)
        if name is not None:
            del self._by_name[name][uid]
            if not self._by_name[name]:
                del self._by_name[name]
            self._recount(uid, name)
        return name

    def against(self, columns: Columns, item: Item, besides: AbstractSet[str]) -> Held:
        """Return the other nominated items that `item` must leave capacity for, on the rows of `columns`.

        `besides` has the UIDs of items that a what-if `Trial` has placed or removed. Their nominations are ignored.
        """
        counted = self._from_priority(columns, self._groups.priority_of(item))
        others, held = counted.by_uid, counted.held
        left_out = (others.keys() & besides) | (others.keys() & {item.uid})
        if len(left_out) == len(others):
            return NO_NOMINEES
        if left_out:
            others = others.copy()
            for uid in left_out:
                del others[uid]
            held = self._summed_again(counted, others, {self._known[uid] for uid in left_out})
        return list(others.values()), held

    def _from_priority(self, columns: Columns, priority: int) -> _Counted:
        """Return the nominees of at least this priority. The last answer is kept up to date."""
        last, version = self._last, self._groups.version
        if last is None or last.columns is not columns or (last.priority, last.groups_version) != (priority, version):
            by_uid = {
                uid: (row, other)
                for name, items in self._by_name.items()
                if (row := _row_of(columns, name)) is not None
                for uid, other in items.items()
                if self._groups.priority_of(other) >= priority
            }
            held = _with_requests(np.zeros(columns.used.shape, np.int64), columns, by_uid.values())
            last = self._last = _Counted(columns, priority, version, by_uid, held)
        return last

    def _recount(self, uid: str, name: Named) -> None:
        """Update the last answer, after an item was nominated to a candidate or has lost that nomination."""
        last = self._last
        if last is None or (row := _row_of(last.columns, name)) is None:
            return
        last.by_uid.pop(uid, None)
        if (item := self._kept(uid)) is not None and self._groups.priority_of(item) >= last.priority:
            last.by_uid[uid] = row, item
        last.held = self._summed_again(last, last.by_uid, [name])

    def _summed_again(self, counted: _Counted, by_uid: Mapping[str, Hold], names: Collection[Named]) -> Int64s:
        """Return a copy of the sums, in which the named candidates count only the nominees of `by_uid`."""
        held = counted.held.copy()
        for name in names:
            held[:, _row_of(counted.columns, name)] = 0
        nominees = (by_uid[uid] for name in names for uid in self._by_name.get(name, ()) if uid in by_uid)
        return _with_requests(held, counted.columns, nominees)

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


def _row_of(columns: Columns, name: Named) -> int | None:
    return columns.row_of_name.get(name[2]) if name[:2] == columns.key[:2] else None


def _with_requests(held: Int64s, columns: Columns, nominees: Iterable[Hold]) -> Int64s:
    """Add the nominees' requests to `held`, an int64[resources, candidates], and return it read-only."""
    for row, item in nominees:
        for resource, amount in item.requests:
            index = columns.resources.get(resource)
            if index is not None:
                held[index, row] = min(held.item(index, row) + amount, _MOST)
    held.flags.writeable = False
    return held


def _held(item: Item) -> object:
    """Return the fields through which a nominated item affects other items."""
    return item.priority, item.requests, item.labels, item.terms

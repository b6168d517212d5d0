"""The one table of holds: their records, and what they keep on each candidate. See `state.holds`.

A *nominee* is an item with a hold of its own, or with a nomination that another process has written. Nominees are keyed
by candidate name, so the candidate need not be known. Only `ClusterState` changes the table.
"""

from collections.abc import Collection, Container, Iterable, Mapping, Sequence
from collections.abc import Set as AbstractSet
from dataclasses import replace
from math import inf
from operator import attrgetter
from typing import Final

import numpy as np
from numpy.typing import NDArray

from berth_server.objects.candidate import Candidate
from berth_server.objects.frozen import Frozen, Mutable
from berth_server.objects.item import Item, Requests, Stage, is_waiting
from berth_server.objects.quantity import MAX_UNITS
from berth_server.objects.related import Related
from berth_server.state.groups import Groups
from berth_server.state.holds import NOMINATION, RETRY_HOLD, STANDING, HeldRow, Hold, HoldCause, Standing
from berth_server.state.occupancy import Named
from berth_server.state.pool import Columns, Int64s

Nominees = tuple[Sequence[HeldRow], Int64s | None]
"""Nominees, and the sum of their requests if there are any."""
NO_NOMINEES: Final[Nominees] = (), None
_MOST: Final = MAX_UNITS - 1
"""Caps nominated amounts, so that free capacity minus this still fits an int64."""


class _Counted(Mutable):
    """The nominees of at least one priority, on one layout of a pool."""

    columns: Columns
    priority: int
    groups_version: int
    by_uid: dict[str, HeldRow]
    held: Int64s
    """The sum of their requests. It is replaced and never changed, because views share it."""


class Wanted(Frozen):
    """What some standing reservations want of one layout of a pool. The arrays have one column for each of `rows`."""

    columns: Columns
    rows: NDArray[np.intp]
    row_set: AbstractSet[int]
    kept: Int64s
    """The sum of what the owners plan to use."""
    gathered: Int64s
    """The most that one owner could use right now. Two gangs may count the same free Node, so this is no sum."""
    standings: tuple[Standing, ...]
    """The reservations, each with its gathered members among its `assignments`."""
    has_terms: bool
    """Whether a member has terms, such as anti-affinity, which can affect an item that has none."""


class HoldTable:
    """It is false while nothing is held. An item that is reserved or assigned must not be among the nominees."""

    __slots__ = (
        "_by_name",
        "_groups",
        "_items",
        "_known",
        "_last",
        "_records",
        "_wanted",
        "all_standings",
        "standings",
    )

    def __init__(self, groups: Groups, items: Mapping[str, Item]) -> None:
        self._groups = groups
        self._items = items
        self._records: dict[tuple[str, str], Related] = {}
        """By kind and the owner's UID."""
        self.all_standings: tuple[Standing, ...] = ()
        """The standing reservations among them, in queue order. There are only a few."""
        self.standings: tuple[Standing, ...] = ()
        """Those that block other items, that is, all but the soft ones."""
        self._wanted: dict[tuple[object, ...], Wanted] = {}
        """The results of `wanted_by_others`, by the pool and the UIDs of the owners."""
        self._by_name: dict[Named, dict[str, Item]] = {}
        self._known: dict[str, Named] = {}
        self._last: _Counted | None = None

    # --- records --------------------------------------------------------------------------------------------------

    def apply(self, record: Related, *, is_removed: bool = False) -> None:
        """Add, replace or remove a record. The caller must then `follow` its owner, if that is an item."""
        if is_removed:
            del self._records[record.kind, record.uid]
        else:
            self._records[record.kind, record.uid] = record
        if record.kind == STANDING:
            remaining = [standing for standing in self.all_standings if standing.uid != record.uid]
            if not is_removed:
                remaining.append(record.value)
            self.all_standings = tuple(sorted(remaining, key=attrgetter("order")))
            self.standings = tuple(standing for standing in self.all_standings if not standing.is_soft)
            self._wanted = {}

    def records(self) -> Iterable[Related]:
        """Return all records."""
        return self._records.values()

    def records_of(self, uid: str) -> list[Related]:
        """Return the records that end when the item with this UID no longer waits."""
        if not self._records:
            return []
        standing = self.standing_of(uid)
        keys = (NOMINATION, uid), (RETRY_HOLD, uid), (STANDING, standing.uid if standing else uid)
        return [self._records[key] for key in keys if key in self._records]

    def nomination(self, item: Item) -> Hold | None:
        """Return what this process has decided about an item's nomination, if anything."""
        record = self._records.get((NOMINATION, item.uid))
        return None if record is None or 0 < record.version <= item.version else record.value

    def with_nomination(self, item: Item) -> Item:
        """Return an observed item with the nomination of the table, which its status may not show yet."""
        hold = self.nomination(item) if self._records else None
        return item if hold is None or not is_waiting(item) else replace(item, nominated=hold.candidate)

    def is_preempting(self, uid: str) -> bool:
        """Whether an ongoing preemption holds a place for the item."""
        record = self._records.get((NOMINATION, uid))
        return record is not None and record.value.cause is HoldCause.PREEMPTION

    # --- standing reservations ------------------------------------------------------------------------------------

    def standing(self, owner: str) -> Standing | None:
        """Return the standing reservation of the item or root group with this UID. It may be soft."""
        return next((standing for standing in self.all_standings if standing.uid == owner), None)

    def standing_of(self, member: str) -> Standing | None:
        """Return the standing reservation that is kept for the item with this UID. It may be soft."""
        return next((standing for standing in self.all_standings if member in standing.members), None)

    def is_owner(self, member: str) -> bool:
        """Whether a standing reservation blocks other items for the item with this UID."""
        return any(member in standing.members for standing in self.standings)

    def standings_against(self, item: Item) -> tuple[Standing, ...]:
        """Return the standing reservations whose capacity the item may not use. It may if it will leave in time."""
        if item.passes_kept_capacity:
            return ()
        seconds = item.max_run_time or inf
        return tuple(standing for standing in self._ahead_of(item, self.standings) if seconds > standing.window)

    def wanted_by_others(self, item: Item, columns: Columns) -> Wanted | None:
        """Return the capacity that the item should use last, or None if no standing reservation goes before it.

        A short item is no exception, because new Nodes may start a gang long before its expected start.
        """
        ahead = [standing for standing in self._ahead_of(item, self.all_standings) if standing.steers]
        if not ahead:
            return None
        key = (columns.key, *(standing.uid for standing in ahead))
        wanted = self._wanted.get(key)
        if wanted is None or wanted.columns is not columns:
            wanted = self._wanted[key] = self._wanted_of(ahead, columns)
        return wanted if len(wanted.rows) else None

    def _wanted_of(self, standings: Sequence[Standing], columns: Columns) -> Wanted:
        gathered = np.zeros(columns.used.shape, np.int64)
        whole = []
        for standing in standings:
            fitting = self.members_of([replace(standing, assignments=standing.gathered)], columns, ())
            gathered = np.maximum(gathered, summed(columns, ((row, item.requests) for row, item in fitting)))
            both = dict.fromkeys((*standing.assignments, *standing.gathered))
            whole.append(replace(standing, assignments=tuple(both)))
        members = self.members_of(whole, columns, ())
        row_set = {row for row, _ in members}
        rows = np.array(sorted(row_set), np.intp)
        has_terms = any(item.terms for _, item in members)
        kept = kept_by(standings, columns)
        return Wanted(columns, rows, row_set, kept[:, rows], gathered[:, rows], tuple(whole), has_terms)

    def _ahead_of(self, item: Item, standings: Sequence[Standing]) -> tuple[Standing, ...]:
        """Return those of `standings` that go before the item.

        That leaves out its own, those of lower priority, and, if it has one itself, those of later owners.
        """
        own = next((standing for standing in standings if item.uid in standing.members), None)
        priority = self._groups.priority_of(item)
        against = []
        for standing in standings:
            if item.pool not in standing.pools or standing.priority < priority:
                continue
            if own is None or standing.order < own.order:
                against.append(standing)
        return tuple(against)

    def members_of(self, standings: Iterable[Standing], columns: Columns, besides: Container[str]) -> list[HeldRow]:
        """Return the members of standing reservations on the rows of `columns`, except those in `besides`."""
        items = self._items
        row_of = columns.row_of_uid
        members: list[HeldRow] = []
        for standing in standings:
            for uid, candidate in standing.assignments:
                if candidate in row_of and uid in items and uid not in besides:
                    members.append((row_of[candidate], items[uid]))
        return members

    # --- nominees -------------------------------------------------------------------------------------------------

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

    def nominees_against(self, columns: Columns, item: Item, besides: AbstractSet[str]) -> Nominees:
        """Return the other nominated items that `item` must leave capacity for, on the rows of `columns`.

        `besides` has the UIDs of items that a what-if `Trial` has placed or removed. Their nominations are ignored.
        """
        if not self._known:
            return NO_NOMINEES
        counted = self._from_priority(columns, self._groups.priority_of(item))
        others = counted.by_uid
        held = counted.held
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
        last = self._last
        version = self._groups.version
        if last is None or last.columns is not columns or (last.priority, last.groups_version) != (priority, version):
            by_uid: dict[str, HeldRow] = {}
            for name, items in self._by_name.items():
                row = _row_of(columns, name)
                if row is None:
                    continue
                for uid, other in items.items():
                    if self._groups.priority_of(other) >= priority:
                        by_uid[uid] = (row, other)
            held = summed(columns, ((row, item.requests) for row, item in by_uid.values()))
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

    def _summed_again(self, counted: _Counted, by_uid: Mapping[str, HeldRow], names: Collection[Named]) -> Int64s:
        """Return a copy of the sums, in which the named candidates count only the nominees of `by_uid`."""
        held = counted.held.copy()
        for name in names:
            held[:, _row_of(counted.columns, name)] = 0
        uids = (uid for name in names for uid in self._by_name.get(name, ()))
        nominees = (by_uid[uid] for uid in uids if uid in by_uid)
        return summed(counted.columns, ((row, item.requests) for row, item in nominees), held)

    def nominees_on(self, candidate: Candidate) -> list[Item]:
        """Return the items that are nominated to a candidate."""
        return list(self._by_name.get((candidate.pool.kind, candidate.pool.namespace, candidate.name), {}).values())

    def where(self, uids: AbstractSet[str]) -> list[Named]:
        """Return the candidates that any of these items is nominated to."""
        return sorted({name for uid, name in self._known.items() if uid in uids})

    def _wanted_by(self, item: Item) -> str:
        """Return the name of the candidate that is held for an item, or ""."""
        if item.stage is not Stage.PENDING or item.assigned or item.terminating:
            return ""
        retry = self._records.get((RETRY_HOLD, item.uid))
        return item.nominated or ("" if retry is None else retry.value.candidate)

    def _kept(self, uid: str) -> Item | None:
        name = self._known.get(uid)
        return None if name is None else self._by_name[name][uid]

    def nominees(self) -> AbstractSet[str]:
        """Return the UIDs of all nominees. The set is valid until the next change."""
        return self._known.keys()

    def is_nominee(self, uid: str) -> bool:
        """Whether a candidate is held for this item alone."""
        return uid in self._known

    def __bool__(self) -> bool:
        return bool(self._known or self.standings)


def _row_of(columns: Columns, name: Named) -> int | None:
    return columns.row_of_name.get(name[2]) if name[:2] == columns.key[:2] else None


def kept_by(standings: Iterable[Standing], columns: Columns) -> Int64s:
    """Add up `Standing.kept` on each row, as a read-only int64[resources, candidates]."""
    row_of = columns.row_of_uid
    kept = (pair for standing in standings for pair in standing.kept.items())
    return summed(columns, ((row_of[uid], requests) for uid, requests in kept if uid in row_of))


def summed(columns: Columns, kept: Iterable[tuple[int, Requests]], start: Int64s | None = None) -> Int64s:
    """Add up what is kept on each row, as a read-only int64[resources, candidates]. `start` is changed in place."""
    held = np.zeros(columns.used.shape, np.int64) if start is None else start
    for row, requests in kept:
        for resource, amount in requests:
            index = columns.resources.get(resource)
            if index is not None:
                held[index, row] = min(held.item(index, row) + amount, _MOST)
    held.flags.writeable = False
    return held


def _held(item: Item) -> object:
    """Return the fields through which a nominated item affects other items."""
    return item.priority, item.requests, item.labels, item.terms

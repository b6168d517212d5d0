"""The table of holds: their records, and the sum of what they keep on each candidate. See `state.holds`.

Each `View` asks the table what its item must leave free. There are two sorts of answer:

- A *nominee* is a waiting item for which one candidate is held: by a nomination, by a retry hold, or by a
  `nominatedNodeName` that another process has written. Nominees are keyed by candidate name, so the candidate need not
  be known.
- A *standing reservation* keeps capacity on one or more candidates for its *owner*, an item or a tree of groups. A soft
  one blocks no item, and only makes others use that capacity last.

Amounts are int64[resources, candidates] arrays for one *layout* of a pool (`Columns`), in which each candidate is a
row. Only `ClusterState` changes the table.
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
"""The nominees with their rows, and the sum of their requests on each row. The sum is None without nominees."""
NO_NOMINEES: Final[Nominees] = (), None
_MOST: Final = MAX_UNITS - 1
"""Caps nominated amounts, so that free capacity minus this still fits an int64."""


class _NomineeSums(Mutable):
    """The nominees whose priority is `priority` or higher, on one layout of a pool."""

    columns: Columns
    priority: int
    groups_version: int
    """`Groups.version` when this was computed. A member has its group's priority, so any change of a group voids it."""
    by_uid: dict[str, HeldRow]
    held: Int64s
    """The sum of the nominees' requests. The array is replaced and never changed, because views share it."""


class Wanted(Frozen):
    """The capacity that an item should use last, because standing reservations want it. See `framework.steering`.

    `rows` and `row_set` are the candidates that any member wants. `kept` and `gathered` have one column for each of
    them.
    """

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
    """All holds. The table is false while it blocks no item. A reserved or assigned item must not be a nominee."""

    __slots__ = (
        "_by_name",
        "_cached_sums",
        "_candidate_of",
        "_groups",
        "_items",
        "_records",
        "_wanted",
        "all_standings",
        "standings",
    )

    def __init__(self, groups: Groups, items: Mapping[str, Item]) -> None:
        self._groups = groups
        self._items = items
        self._records: dict[tuple[str, str], Related] = {}
        """All records, by (kind of the record, the owner's UID)."""
        self.all_standings: tuple[Standing, ...] = ()
        """All standing reservations, in the queue order of their owners. There are only a few."""
        self.standings: tuple[Standing, ...] = ()
        """The standing reservations that block other items, that is, all but the soft ones."""
        self._wanted: dict[tuple[object, ...], Wanted] = {}
        """Caches `wanted_by_others`, by the pool and the UIDs of the owners."""
        self._by_name: dict[Named, dict[str, Item]] = {}
        """The name of a candidate -> the UID of each of its nominees -> that item."""
        self._candidate_of: dict[str, Named] = {}
        """The UID of a nominee -> the name of its candidate."""
        self._cached_sums: _NomineeSums | None = None
        """The latest result of `_from_priority`. `_recount` keeps it up to date."""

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
        standing_owner = standing.uid if standing else uid  # for a member of a tree, the owner is the root group
        keys = (NOMINATION, uid), (RETRY_HOLD, uid), (STANDING, standing_owner)
        return [self._records[key] for key in keys if key in self._records]

    def nomination(self, item: Item) -> Hold | None:
        """Return this process's own nomination of an item, or None if the item's status is to be believed.

        The watch lags behind Berth's writes, so the record overrides the status. The record of a withdrawn nomination
        gets the resourceVersion of the write that clears the status, and stops applying once the item has reached that
        version.
        """
        record = self._records.get((NOMINATION, item.uid))
        if record is None:
            return None
        has_status_caught_up = 0 < record.version <= item.version  # the version is 0 until the status is cleared
        return None if has_status_caught_up else record.value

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
        """Return the standing reservation of the item or root group with this UID, soft or not."""
        return next((standing for standing in self.all_standings if standing.uid == owner), None)

    def standing_of(self, member: str) -> Standing | None:
        """Return the standing reservation, soft or not, that has the item with this UID among its members."""
        return next((standing for standing in self.all_standings if member in standing.members), None)

    def is_owner(self, member: str) -> bool:
        """Whether a standing reservation blocks other items for the item with this UID."""
        return any(member in standing.members for standing in self.standings)

    def standings_against(self, item: Item) -> tuple[Standing, ...]:
        """Return the standing reservations whose capacity the item may not use.

        A reservation does not count if the item's maximum run time ends before the owner is expected to start
        (backfill).
        """
        if item.passes_kept_capacity:  # such as the Pod of a DaemonSet, or one that Kueue has admitted
            return ()
        seconds = item.max_run_time or inf  # `window` is the longest run time that may backfill
        return tuple(standing for standing in self._ahead_of(item, self.standings) if seconds > standing.window)

    def wanted_by_others(self, item: Item, columns: Columns) -> Wanted | None:
        """Return the capacity that the item should use last, or None if no standing reservation goes before the item.

        There is no backfill for short items here, because new Nodes may start a gang long before its expected start.
        """
        # Only the blocking reservation of a single item does not steer.
        ahead = [standing for standing in self._ahead_of(item, self.all_standings) if standing.steers]
        if not ahead:
            return None
        key = (columns.key, *(standing.uid for standing in ahead))
        wanted = self._wanted.get(key)
        if wanted is None or wanted.columns is not columns:
            wanted = self._wanted[key] = self._wanted_of(ahead, columns)
        return wanted if len(wanted.rows) else None

    def _wanted_of(self, standings: Sequence[Standing], columns: Columns) -> Wanted:
        """Add up what these standing reservations want, on the rows where any member is planned or gathered."""
        gathered = np.zeros(columns.used.shape, np.int64)
        with_gathered = []
        for standing in standings:
            # `standing.gathered` has the places where members would fit right now, and `assignments` the planned
            # places.
            fitting = self.members_of([replace(standing, assignments=standing.gathered)], columns, besides=())
            gathered = np.maximum(gathered, summed(columns, ((row, item.requests) for row, item in fitting)))
            assignments = dict.fromkeys((*standing.assignments, *standing.gathered))
            with_gathered.append(replace(standing, assignments=tuple(assignments)))
        members = self.members_of(with_gathered, columns, besides=())
        row_set = {row for row, _ in members}
        rows = np.array(sorted(row_set), np.intp)
        has_terms = any(item.terms for _, item in members)
        kept = kept_by(standings, columns)
        return Wanted(columns, rows, row_set, kept[:, rows], gathered[:, rows], tuple(with_gathered), has_terms)

    def _ahead_of(self, item: Item, standings: Sequence[Standing]) -> tuple[Standing, ...]:
        """Return the standing reservations, among `standings`, that go before the item in its pool.

        That leaves out the item's own reservation and those of lower priority. If the item has a reservation, it also
        leaves out those whose owners come later in the queue.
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
        """Return the members of these standing reservations with their planned rows, except the UIDs in `besides`."""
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
        """Make the item a nominee of the candidate that is now held for it, if any.

        Return the candidate that was held before, because other items may fit there now. Return None if there was none,
        or if the hold is unchanged.
        """
        before = self._nominee(item.uid)
        old_name = self.forget(item.uid)
        candidate = self._held_candidate(item)
        if not candidate:
            return old_name
        name = (item.kind, item.pool.namespace, candidate)
        self._by_name.setdefault(name, {})[item.uid] = item
        self._candidate_of[item.uid] = name
        self._recount(item.uid, name)
        if before is not None and old_name == name and _effect_on_others(before) == _effect_on_others(item):
            return None
        return old_name

    def forget(self, uid: str) -> Named | None:
        """Remove an item's nomination. Return the candidate that it was nominated to, or None."""
        name = self._candidate_of.pop(uid, None)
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
        if not self._candidate_of:
            return NO_NOMINEES
        counted = self._from_priority(columns, self._groups.priority_of(item))
        others = counted.by_uid
        held = counted.held
        left_out = (others.keys() & besides) | (others.keys() & {item.uid})  # the trial's items, and the item itself
        if len(left_out) == len(others):
            return NO_NOMINEES
        if left_out:
            # The cached sums include these items, so sum up their candidates again without them.
            others = others.copy()
            for uid in left_out:
                del others[uid]
            held = self._resummed(counted, others, {self._candidate_of[uid] for uid in left_out})
        return list(others.values()), held

    def _from_priority(self, columns: Columns, priority: int) -> _NomineeSums:
        """Return the nominees of at least this priority. The result is cached until the arguments or groups change."""
        sums = self._cached_sums
        version = self._groups.version
        if sums is None or sums.columns is not columns or (sums.priority, sums.groups_version) != (priority, version):
            # The cache is empty, or is for another layout, priority or state of the groups.
            by_uid: dict[str, HeldRow] = {}
            for name, items in self._by_name.items():
                row = _row_of(columns, name)
                if row is None:
                    continue
                for uid, nominee in items.items():
                    if self._groups.priority_of(nominee) >= priority:
                        by_uid[uid] = (row, nominee)
            held = summed(columns, ((row, item.requests) for row, item in by_uid.values()))
            sums = self._cached_sums = _NomineeSums(columns, priority, version, by_uid, held)
        return sums

    def _recount(self, uid: str, name: Named) -> None:
        """Update the cached sums, after an item was nominated to the named candidate or has lost that nomination."""
        sums = self._cached_sums
        if sums is None or (row := _row_of(sums.columns, name)) is None:
            return
        sums.by_uid.pop(uid, None)
        if (item := self._nominee(uid)) is not None and self._groups.priority_of(item) >= sums.priority:
            sums.by_uid[uid] = row, item
        sums.held = self._resummed(sums, sums.by_uid, [name])

    def _resummed(self, counted: _NomineeSums, by_uid: Mapping[str, HeldRow], names: Collection[Named]) -> Int64s:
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
        return sorted({name for uid, name in self._candidate_of.items() if uid in uids})

    def _held_candidate(self, item: Item) -> str:
        """Return the name of the candidate that is held for an item, or ""."""
        if item.stage is not Stage.PENDING or item.assigned or item.terminating:
            return ""
        retry = self._records.get((RETRY_HOLD, item.uid))
        # A nomination goes before the hold for the retry of a failed bind.
        return item.nominated or ("" if retry is None else retry.value.candidate)

    def _nominee(self, uid: str) -> Item | None:
        """Return the nominee with this UID as `follow` last stored it, or None."""
        name = self._candidate_of.get(uid)
        return None if name is None else self._by_name[name][uid]

    def nominees(self) -> AbstractSet[str]:
        """Return the UIDs of all nominees. The set is valid until the next change."""
        return self._candidate_of.keys()

    def is_nominee(self, uid: str) -> bool:
        """Whether the item has a nomination or a retry hold. A standing reservation does not count."""
        return uid in self._candidate_of

    def __bool__(self) -> bool:
        return bool(self._candidate_of or self.standings)


def _row_of(columns: Columns, name: Named) -> int | None:
    """Return the row of the named candidate, or None if it is not in this pool."""
    kind, namespace, candidate_name = name
    if kind != columns.key.kind or namespace != columns.key.namespace:
        return None
    return columns.row_of_name.get(candidate_name)


def kept_by(standings: Iterable[Standing], columns: Columns) -> Int64s:
    """Add up the capacity that these reservations keep on each row, as a read-only int64[resources, candidates]."""
    row_of = columns.row_of_uid
    kept = (pair for standing in standings for pair in standing.kept.items())
    return summed(columns, ((row_of[uid], requests) for uid, requests in kept if uid in row_of))


def summed(columns: Columns, kept: Iterable[tuple[int, Requests]], start: Int64s | None = None) -> Int64s:
    """Add up (row, requests) pairs, as a read-only int64[resources, candidates]. `start` is added to in place."""
    held = np.zeros(columns.used.shape, np.int64) if start is None else start
    for row, requests in kept:
        for resource, amount in requests:
            index = columns.resources.get(resource)
            if index is not None:
                held[index, row] = min(held.item(index, row) + amount, _MOST)
    held.flags.writeable = False
    return held


def _effect_on_others(item: Item) -> object:
    """Return the fields through which a nominated item affects other items."""
    return item.priority, item.requests, item.labels, item.terms

"""An index of what each candidate could free by priority, so that a search can rank thousands of candidates at once.

A *row* is a candidate, by its position in the pool's arrays, and a *layout* is one numbering of those rows. The items
of a row are kept in *slots*, in ascending priority, with running totals of their requests. For example:

    slot            0    1    2
    priority        0    0  100
    cpu             2    1    4
    running sum     2    3    7
    running largest 2    2    4

Evicting up to priority 0 frees at most 3 cpu on this row, and no single victim frees more than 2. `Occupants.up_to`
reads that for all rows at once. In the shapes of arrays, N is the number of rows and R that of the resources.

The index is built by the first preemption in a pool, and later updated only for the candidates that changed. It ignores
the size of groups, and the budgets that still allow an eviction, so it gives only bounds: the search reads the real
units of the candidates that it tries.
"""

from collections import Counter
from collections.abc import Awaitable, Callable, Hashable, Iterable, Mapping, Sequence
from collections.abc import Set as AbstractSet
from typing import TYPE_CHECKING, Any, Final, NamedTuple, Self

import numpy as np
from numpy.typing import NDArray

from berth_server.objects.group import POD_GROUP
from berth_server.objects.item import Item
from berth_server.placement.preemption.search.units import ITEM_LEVEL, Units, highest_group_evicted_whole, level_of
from berth_server.state.cluster import ClusterState
from berth_server.state.pool import Columns, Int64s, Pool
from berth_server.state.selecting import BySelector
from berth_server.state.view import Rows

if TYPE_CHECKING:
    from berth_server.objects.budget import Budget
    from berth_server.objects.related import RelatedKey

Floats = NDArray[np.float64]
Pause = Callable[[], Awaitable[object]]
_EMPTY: Final = np.iinfo(np.int64).max
"""The priority of an unused slot. It is above every real one, so `up_to` never counts it."""
_ROWS_PER_PAUSE: Final = 16
"""A row can have a hundred items, and the first refresh reads every row, so it must pause often."""


class SlotTable(NamedTuple):
    """The items on some rows, as arrays indexed by [slot, row]. An unused slot has a priority above all others."""

    priorities: Int64s
    protected: NDArray[np.bool_]
    """Whether a budget that allows no further eviction covers the item."""
    amounts: list[Floats]
    """The items' requests, as one array for each resource that was asked for."""


class _GroupRank(NamedTuple):
    """The properties of a PodGroup that the slots of its members depend on."""

    priority: int
    level: int
    """The `Unit.level` of its members: 0 if they are evicted singly, and higher if a whole group goes."""


class _SpentBudgets:
    """The budgets that allow no further eviction."""

    def __init__(self) -> None:
        self._budgets: dict[RelatedKey, Budget] = {}
        self._by_namespace: dict[str, BySelector[RelatedKey]] = {}

    def update(self, units: Units, kind: str) -> set[str]:
        """Catch up with the state. Return the UIDs of the candidates with items whose protection may have changed."""
        before = self._budgets
        now = units.spent_budgets(kind)
        if before == now:
            return set()
        self._budgets = now
        ended = {key: budget for key, budget in before.items() if now.get(key) != budget}
        begun = {key: budget for key, budget in now.items() if before.get(key) != budget}
        for key, budget in ended.items():
            namespace = budget.target  # a budget's `target` is its namespace
            self._by_namespace[namespace].remove(key)
            if not self._by_namespace[namespace]:
                del self._by_namespace[namespace]
        for key, budget in begun.items():
            namespace = budget.target
            self._by_namespace.setdefault(namespace, BySelector()).add(key, budget.selector)
        candidates: set[str] = set()
        for budget in (*ended.values(), *begun.values()):
            namespace = budget.target
            if placed_in_namespace := units.state.occupancy.targets.get((kind, namespace)):
                candidates.update(*placed_in_namespace.selected(budget.selector))
        return candidates

    def cover(self, item: Item | None) -> bool:
        """Whether one of these budgets covers an item."""
        if item is not None and item.namespace in self._by_namespace:
            for key in self._by_namespace[item.namespace].near(item.labels):
                if self._budgets[key].covers(item):
                    return True
        return False


class Occupants:
    """The index of one layout of a pool: the items on each row, in slots of ascending priority."""

    def __init__(self, columns: Columns) -> None:
        self.columns = columns
        self.count_by_priority: Counter[int] = Counter()
        """The number of items of each priority."""
        self.terminating: dict[int, list[Item]] = {}
        """The terminating items by row. They have no slot."""
        self._evicting: AbstractSet[str] = frozenset()
        """The UIDs of earlier victims that do not terminate yet. They have no slot either."""
        self._position: int | None = None
        """The position in the pool's log of changes up to which the index is current. None before the first refresh."""
        self._stale = set(range(len(columns)))
        """The rows whose items may have changed. `_read` rewrites such a row only if they differ from `_items`."""
        self._items: list[list[Item]] = [[] for _ in columns.uids]
        """All items of each row, as they were last read."""
        self._groups: dict[tuple[str, str], tuple[_GroupRank | None, set[int]]] = {}
        """For each PodGroup with a member here, by (namespace, name): its rank (None if missing) and its rows."""
        self._groups_version = -1
        self._slot_priority = np.full((0, len(columns)), _EMPTY, np.int64)
        """The priority of the item in each slot, indexed by [slot, row]."""
        self._level = np.zeros((0, len(columns)), np.int8)
        """The `Unit.level` of the item in each slot."""
        self._sums: dict[str, Floats] = {}
        """Resource -> float64[slots + 1, N]: the sum of the requests in the first k slots."""
        self._largest: dict[str, Floats] = {}
        """Like `_sums`, with the largest request."""
        self._uids: list[list[str]] = [[] for _ in columns.uids]
        """The items in the slots of each row."""
        self._spent = _SpentBudgets()
        self._protected = np.zeros((0, len(columns)), np.bool_)
        """Whether a budget that allows no further eviction covers the item in each slot."""
        self._protection_stale: set[int] = set()
        """The rows on which `_protected` may be wrong."""

    def inherit(self, old: Self) -> None:
        """Start from the index of an earlier layout, so that a new candidate does not cost a read of all items."""
        row_of = self.columns.row_of_uid
        moved = {row: row_of[uid] for row, uid in enumerate(old.columns.uids) if uid in row_of}
        sources = np.array(list(moved), np.intp)
        targets = np.array(list(moved.values()), np.intp)

        def rearranged(table: NDArray[Any], empty: int = 0) -> NDArray[Any]:
            new = np.full((len(table), len(self.columns)), empty, table.dtype)
            new[:, targets] = table[:, sources]
            return new

        def renumbered(rows: set[int]) -> set[int]:
            return {moved[row] for row in rows if row in moved}

        self._slot_priority = rearranged(old._slot_priority, _EMPTY)
        self._level = rearranged(old._level)
        self._protected = rearranged(old._protected)
        self._sums = {resource: rearranged(table) for resource, table in old._sums.items()}
        self._largest = {resource: rearranged(table) for resource, table in old._largest.items()}
        for source, target in moved.items():
            self._items[target] = old._items[source]
            self._uids[target] = old._uids[source]
        self.count_by_priority = Counter(self._slot_priority[self._slot_priority != _EMPTY].tolist())
        self.terminating = {moved[row]: items for row, items in old.terminating.items() if row in moved}
        self._groups = {key: (rank, renumbered(rows)) for key, (rank, rows) in old._groups.items()}
        self._evicting = old._evicting
        self._spent = old._spent
        self._protection_stale = renumbered(old._protection_stale)

    async def refresh(self, units: Units, pool: Pool, resources: Iterable[str], pause: Pause) -> None:
        """Catch up with the state, and index `resources` from now on. `pool` must have this index's layout."""
        state = units.state
        everything = range(len(self.columns))
        row_of = self.columns.row_of_uid
        # 1. Find the stale rows: by earlier victims, changed items, newly needed resources and changed groups.
        # `^` gives the items that have become victims, or stopped being victims, since the last refresh.
        for uid in self._evicting ^ units.rules.in_flight.evicting:
            self._force_rewrite(row_of[candidate] for candidate in state.occupancy.where(uid) if candidate in row_of)
        self._evicting = units.rules.in_flight.evicting
        changed = None if self._position is None else pool.changed_since(self._position)
        self._position = pool.position()
        self._stale.update(everything if changed is None else changed)
        for resource in set(resources) - self._sums.keys():
            shape = (len(self._slot_priority) + 1, len(self.columns))
            self._sums[resource] = np.zeros(shape)
            self._largest[resource] = np.zeros(shape)
            self._force_rewrite(everything)
        groups_to_check = [] if self._groups_version == state.groups.version else list(self._groups.items())
        self._groups_version = state.groups.version
        for key, (rank, rows) in groups_to_check:
            if _rank_of(state, key) != rank:
                del self._groups[key]
                self._force_rewrite(rows)
        # 2. Find the rows on which only the protection by budgets may have changed.
        self._protection_stale.update(row_of[uid] for uid in self._spent.update(units, pool.key.kind) if uid in row_of)
        # Whether a budget covers an item depends on the item's phase and readiness.
        self._protection_stale.update(self.columns.row_of_name[name] for name in pool.health_changed)
        pool.health_changed.clear()
        # 3. Read both kinds of rows again.
        while self._stale:
            self._read(state, self._stale.pop())
            if not len(self._stale) % _ROWS_PER_PAUSE:
                await pause()
        self._forget_missing_groups()
        while self._protection_stale:
            self._read_protection(state, self._protection_stale.pop())
            if not len(self._protection_stale) % _ROWS_PER_PAUSE:
                await pause()

    def slots(self, rows: Rows, resources: Sequence[str]) -> SlotTable:
        """Return the slots of some rows."""
        # The tables have running sums, so the difference of two slots is the request of one item.
        amounts = [np.diff(self._sums[resource].take(rows, axis=1), axis=0) for resource in resources]
        return SlotTable(self._slot_priority.take(rows, axis=1), self._protected.take(rows, axis=1), amounts)

    def top_level(self) -> int:
        """Return the highest `Unit.level` of any item. It is 0 if all items can be evicted one by one."""
        return int(self._level.max(initial=ITEM_LEVEL))

    def above_level(self, level: int, priority: int | Int64s, resources: Sequence[str]) -> Floats:
        """Return how much of the sums of `up_to` belongs to units whose `Unit.level` exceeds `level`, as float64[R, N].

        For level 0, that is the capacity that only the eviction of whole groups frees.
        """
        slot_numbers, rows = np.nonzero((self._level > level) & (self._slot_priority <= priority))
        totals = np.zeros((len(resources), len(self.columns)))
        for line, resource in enumerate(resources):
            sums = self._sums[resource]
            totals[line] = np.bincount(rows, sums[slot_numbers + 1, rows] - sums[slot_numbers, rows], len(self.columns))
        return totals

    def up_to(self, priority: int | Int64s, resources: Sequence[str]) -> tuple[Floats, Floats]:
        """Return the sum and the largest of the requests of the items up to `priority`, each as float64[R, N].

        `priority` is one for all rows, or one for each.
        """
        size = len(self.columns)
        slot_counts = (self._slot_priority <= priority).sum(axis=0, dtype=np.int32)  # for each row
        cells = slot_counts * size + np.arange(size)  # the flat index of [slot count, row] in the tables
        sums = np.array([self._sums[resource].take(cells) for resource in resources])
        largest = np.array([self._largest[resource].take(cells) for resource in resources])
        return sums.reshape(-1, size), largest.reshape(-1, size)

    def likeness(self, row: int) -> Hashable:
        """Return a value that is equal for rows whose items come from the same templates and groups."""
        return frozenset((item.template, item.group) for item in self._items[row])

    def _force_rewrite(self, rows: Iterable[int]) -> None:
        """Mark rows as stale and forget their items, so that `_read` rewrites them even if the items are unchanged."""
        for row in rows:
            self._items[row] = []
            self._stale.add(row)

    def _forget_missing_groups(self) -> None:
        """Drop each missing PodGroup whose members have gone. `refresh` drops only those whose rank changes."""
        for key, (rank, rows) in list(self._groups.items()):
            if rank is None and all((item.namespace, item.group) != key for row in rows for item in self._items[row]):
                del self._groups[key]

    def _read(self, state: ClusterState, row: int) -> None:
        """Fill the slots of a row from the state, unless its items are unchanged."""
        uids = state.occupancy.ledger.items_on(self.columns.uids[row])
        items = list(filter(None, map(state.items.get, uids)))
        if items and items == self._items[row]:
            return
        self._items[row] = items
        self.terminating.pop(row, None)
        if terminating := [item for item in items if item.terminating]:
            self.terminating[row] = terminating
        levels = {}
        for key in {(item.namespace, item.group) for item in items if item.group}:
            rank = _rank_of(state, key)
            _, rows_of_group = self._groups.setdefault(key, (rank, set()))
            rows_of_group.add(row)
            if rank is not None and rank.level:
                levels[key] = rank.level
        staying = (item for item in items if not item.terminating and item.uid not in self._evicting)
        self._write(row, [(state.groups.priority_of(item), item) for item in staying], levels)
        self._read_protection(state, row)

    def _read_protection(self, state: ClusterState, row: int) -> None:
        """Update which slots of a row a spent budget protects."""
        self._protection_stale.discard(row)
        uids = self._uids[row]
        self._protected[: len(uids), row] = list(map(self._spent.cover, map(state.items.get, uids)))

    def _write(self, row: int, entries: list[tuple[int, Item]], levels: Mapping[Any, int]) -> None:
        """Fill the slots of a row from (priority, item) pairs.

        `levels` has the `Unit.level` of each PodGroup whose members are evicted together, by (namespace, name).
        """
        entries.sort(key=lambda entry: entry[0])  # by priority
        self._uids[row] = [item.uid for _, item in entries]
        # All rows have the same number of slots, so a row with more items than any before grows every table.
        if (more := len(entries) - len(self._slot_priority)) > 0:
            self._slot_priority = np.pad(self._slot_priority, ((0, more), (0, 0)), constant_values=_EMPTY)
            self._level = np.pad(self._level, ((0, more), (0, 0)))
            self._protected = np.pad(self._protected, ((0, more), (0, 0)))
            for table in (self._sums, self._largest):
                table.update({name: np.pad(values, ((0, more), (0, 0))) for name, values in table.items()})
        row_priorities = self._slot_priority[:, row]  # a view, so writing to it changes the table
        new_priorities = [priority for priority, _ in entries]
        # The counts cover the whole pool, so add this row's new items and take out those that it had before.
        self.count_by_priority.update(new_priorities)
        for before in row_priorities[row_priorities != _EMPTY].tolist():
            self.count_by_priority[before] -= 1
            if not self.count_by_priority[before]:
                del self.count_by_priority[before]
        row_priorities[:] = _EMPTY
        row_priorities[: len(entries)] = new_priorities
        self._level[:, row] = ITEM_LEVEL
        if levels:
            self._level[: len(entries), row] = [
                levels.get((item.namespace, item.group), ITEM_LEVEL) for _, item in entries
            ]
        requests = [dict(item.requests) for _, item in entries]
        for resource, sums in self._sums.items():
            amounts = np.array([request.get(resource, 0) for request in requests], np.float64)
            sums[1 : len(entries) + 1, row] = amounts.cumsum()
            self._largest[resource][1 : len(entries) + 1, row] = np.maximum.accumulate(amounts)


async def occupants(units: Units, pool: Pool, resources: Iterable[str], pause: Pause) -> Occupants:
    """Return the up-to-date index of a pool."""
    columns = pool.columns()
    index: Occupants | None = pool.occupants
    if index is None or index.columns is not columns:
        old = index
        index = Occupants(columns)
        if old is not None:
            index.inherit(old)
        pool.occupants = index
    await index.refresh(units, pool, resources, pause)
    return index


def _rank_of(state: ClusterState, key: tuple[str, str]) -> _GroupRank | None:
    group = state.groups.named(POD_GROUP, *key)
    return None if group is None else _GroupRank(group.priority, level_of(highest_group_evicted_whole(state, group)))

"""Arrays that say what each candidate could free by priority, so that a search can rank thousands of them at once.

The items of a row (candidate) are kept in ascending priority, with running totals of their requests:

    position        0    1    2
    priority        0    0  100
    cpu             2    1    4
    running sum     2    3    7
    running largest 2    2    4

Evicting up to priority 0 frees at most 3 cpu on this row, and no single victim frees more than 2. `ItemArrays.up_to`
reads that for all rows at once.
"""

from collections import Counter
from collections.abc import Mapping, Sequence
from operator import itemgetter
from typing import Any, Final, NamedTuple, Self

import numpy as np
from numpy.typing import NDArray

from berth_server.objects.item import Item
from berth_server.placement.preemption.search.units import ITEM_LEVEL
from berth_server.state.pool import Int64s
from berth_server.state.view import Rows

Floats = NDArray[np.float64]
_UNUSED: Final = np.iinfo(np.int64).max
"""The priority of an unused position. It is above every real one, so `up_to` never counts it."""


class ItemTable(NamedTuple):
    """The items on some rows, as arrays indexed by [position, row]. Unused positions have the highest priority."""

    priorities: Int64s
    protected: NDArray[np.bool_]
    """Whether a budget that allows no further eviction covers the item."""
    amounts: list[Floats]
    """The items' requests, as one array for each resource that was asked for."""


class RequestTotals(NamedTuple):
    """The requests of some items of each row, as arrays indexed by [resource, row]."""

    sums: Floats
    largest: Floats


class ItemArrays:
    """The items of all rows of a pool. Every row has the same number of positions, so some are unused."""

    def __init__(self, row_count: int) -> None:
        self._row_count = row_count
        self.count_by_priority: Counter[int] = Counter()
        """The number of items of each priority, in all positions."""
        self.uids: list[list[str]] = [[] for _ in range(row_count)]
        """The items in the positions of each row."""

        # These arrays are indexed by [position, row].
        self._priorities = np.full((0, row_count), _UNUSED, np.int64)
        self._unit_levels = np.zeros((0, row_count), np.int8)
        self._protected = np.zeros((0, row_count), np.bool_)

        # For each resource, the entry [k, row] is the total of the first k positions. So line 0 is all zeros.
        self._running_sums: dict[str, Floats] = {}
        self._running_largest: dict[str, Floats] = {}

    def up_to(self, max_priority: int | Int64s, resources: Sequence[str]) -> RequestTotals:
        """Return the totals of the items up to a priority, which is one for all rows or one for each."""
        row_count = self._row_count
        positions_by_row = (self._priorities <= max_priority).sum(axis=0, dtype=np.int32)
        cells = positions_by_row * row_count + np.arange(row_count)  # the flat index of each [number of positions, row]
        sums = np.array([self._running_sums[resource].take(cells) for resource in resources])
        largest = np.array([self._running_largest[resource].take(cells) for resource in resources])
        return RequestTotals(sums.reshape(-1, row_count), largest.reshape(-1, row_count))

    def sums_above_level(self, level: int, max_priority: int | Int64s, resources: Sequence[str]) -> Floats:
        """Return the part of the sums of `up_to` that belongs to units whose `Unit.level` exceeds `level`.

        For ITEM_LEVEL, that is the capacity that only the eviction of whole groups frees.
        """
        is_selected = (self._unit_levels > level) & (self._priorities <= max_priority)
        positions, rows = np.nonzero(is_selected)
        totals = np.zeros((len(resources), self._row_count))
        for resource_index, resource in enumerate(resources):
            running_sums = self._running_sums[resource]
            requests = running_sums[positions + 1, rows] - running_sums[positions, rows]
            totals[resource_index] = np.bincount(rows, weights=requests, minlength=self._row_count)
        return totals

    def top_level(self) -> int:
        """Return the highest `Unit.level` of any item. It is ITEM_LEVEL if all items can be evicted one by one."""
        return int(self._unit_levels.max(initial=ITEM_LEVEL))

    def select(self, rows: Rows, resources: Sequence[str]) -> ItemTable:
        """Return the items of some rows."""
        amounts = []
        for resource in resources:
            running_sums = self._running_sums[resource].take(rows, axis=1)
            amounts.append(np.diff(running_sums, axis=0))  # the difference of two sums is the request of one item
        return ItemTable(self._priorities.take(rows, axis=1), self._protected.take(rows, axis=1), amounts)

    def has_resource(self, resource: str) -> bool:
        """Whether the requests of a resource are recorded."""
        return resource in self._running_sums

    def add_resource(self, resource: str) -> None:
        """Record a further resource from now on. Its totals are zero until each row is written again."""
        shape = (len(self._priorities) + 1, self._row_count)
        self._running_sums[resource] = np.zeros(shape)
        self._running_largest[resource] = np.zeros(shape)

    def write_row(self, row: int, entries: list[tuple[int, Item]], group_levels: Mapping[Any, int]) -> None:
        """Fill the positions of a row from (priority, item) pairs. Call `write_protected` afterwards.

        `group_levels` has the `Unit.level` of each PodGroup whose members are evicted together, by (namespace, name).
        """
        ascending = sorted(entries, key=itemgetter(0))
        items = [item for _, item in ascending]
        self.uids[row] = [item.uid for item in items]
        self._grow_to(len(items))
        self._write_priorities(row, [priority for priority, _ in ascending])
        self._write_unit_levels(row, items, group_levels)
        self._write_requests(row, items)

    def write_protected(self, row: int, is_protected: list[bool]) -> None:
        """Record for each used position of a row whether a budget that allows no further eviction covers its item."""
        self._protected[: len(is_protected), row] = is_protected

    def _grow_to(self, position_count: int) -> None:
        """Add positions to every array, if a row has more items than any row before."""
        missing = position_count - len(self._priorities)
        if missing <= 0:
            return
        padding = ((0, missing), (0, 0))  # further positions at the end, and no further rows
        self._priorities = np.pad(self._priorities, padding, constant_values=_UNUSED)
        self._unit_levels = np.pad(self._unit_levels, padding)
        self._protected = np.pad(self._protected, padding)
        for resource in self._running_sums:
            self._running_sums[resource] = np.pad(self._running_sums[resource], padding)
            self._running_largest[resource] = np.pad(self._running_largest[resource], padding)

    def _write_priorities(self, row: int, priorities: list[int]) -> None:
        positions = self._priorities[:, row]  # a view, so writing to it changes the array
        self.count_by_priority.update(priorities)
        for old_priority in positions[positions != _UNUSED].tolist():
            self.count_by_priority[old_priority] -= 1
            if not self.count_by_priority[old_priority]:
                del self.count_by_priority[old_priority]
        positions[:] = _UNUSED
        positions[: len(priorities)] = priorities

    def _write_unit_levels(self, row: int, items: list[Item], group_levels: Mapping[Any, int]) -> None:
        self._unit_levels[:, row] = ITEM_LEVEL
        if group_levels:
            levels = [group_levels.get((item.namespace, item.group), ITEM_LEVEL) for item in items]
            self._unit_levels[: len(items), row] = levels

    def _write_requests(self, row: int, items: list[Item]) -> None:
        requests_by_position = [dict(item.requests) for item in items]
        positions = slice(1, len(items) + 1)
        for resource, running_sums in self._running_sums.items():
            amounts = np.array([requests.get(resource, 0) for requests in requests_by_position], np.float64)
            running_sums[positions, row] = amounts.cumsum()
            self._running_largest[resource][positions, row] = np.maximum.accumulate(amounts)

    def copy_from(self, old: Self, new_row_of: Mapping[int, int]) -> None:
        """Take over the arrays of a pool whose rows were numbered differently. Rows not in `new_row_of` are dropped."""
        old_rows = np.array(list(new_row_of.keys()), np.intp)
        new_rows = np.array(list(new_row_of.values()), np.intp)

        def move_rows(array: NDArray[Any], unused: int = 0) -> NDArray[Any]:
            moved = np.full((len(array), self._row_count), unused, array.dtype)
            moved[:, new_rows] = array[:, old_rows]
            return moved

        self._priorities = move_rows(old._priorities, _UNUSED)
        self._unit_levels = move_rows(old._unit_levels)
        self._protected = move_rows(old._protected)
        for resource in old._running_sums:
            self._running_sums[resource] = move_rows(old._running_sums[resource])
            self._running_largest[resource] = move_rows(old._running_largest[resource])
        for old_row, new_row in new_row_of.items():
            self.uids[new_row] = old.uids[old_row]
        is_used = self._priorities != _UNUSED
        self.count_by_priority = Counter(self._priorities[is_used].tolist())

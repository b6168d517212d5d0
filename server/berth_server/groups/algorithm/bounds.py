"""Rules out topology domains by counting, before any member is placed.

The count is an upper bound on the members that fit, in any order. It uses free capacity, the filters, and exclusions:
sets of members of which a Node or a domain takes only one, because of a host port or anti-affinity.
"""

from collections.abc import Hashable, Sequence
from typing import Final

import msgspec
import numpy as np
from numpy.typing import NDArray

from berth_server.framework.cycle import Cycle
from berth_server.framework.cycle_state import guarded
from berth_server.framework.fast_paths import Excluding
from berth_server.groups.algorithm.context import PlacementContext
from berth_server.groups.model.outcome import Region
from berth_server.groups.model.tree import Leaf, Tree, leaves
from berth_server.objects.frozen import Frozen, Mutable
from berth_server.objects.item import Item
from berth_server.state.pool import Int64s
from berth_server.state.view import Rows, View

Mask = NDArray[np.bool_]
_Layout = tuple[Hashable, int]
"""Identifies the rows of a view. Arrays from two views can be combined only if their layouts are equal."""
_COMPARED: Final = 8
"""A member is compared with this many earlier classes, so that members that all differ take linear time."""


def classify(members: Sequence[Item], *, by_labels: bool) -> list[list[Item]]:
    """Split members into classes of interchangeable ones."""
    by_key: dict[Hashable, list[list[Item]]] = {}
    for item in members:
        labels = frozenset(item.labels.items()) if by_labels else None
        # Specs are slow to compare, so a cheap key sorts the members first. Missing an equal class only costs time.
        known = by_key.setdefault((item.pool, item.requests, item.nominated, labels), [])
        for others in known[-_COMPARED:]:
            if others[0].spec is item.spec or others[0].spec == item.spec:
                others.append(item)
                break
        else:
            known.append([item])
    return [items for known in by_key.values() for items in known]


def copies(cycle: Cycle, most: int) -> Int64s:
    """Return for each row an upper bound on the copies of the item that its free capacity takes, up to `most`."""
    view = cycle.view
    capacity = view.columns.capacity
    counts = np.full(len(view.columns), most, np.int64)
    for resource, amount in cycle.profile.checked_requests(cycle.item):
        if amount and (index := view.columns.resources.get(resource)) is not None:
            fitting = np.maximum(capacity[index] - view.used[index], 0) // amount
            # Devices can provide a resource that the candidate does not list. If none do, a filter rejects the row.
            np.minimum(counts, fitting, out=counts, where=capacity[index] > 0)
    return counts


def passing(cycle: Cycle, *, is_monotone: bool) -> Mask:
    """Return the rows that the cycle's item may pass after other members are placed.

    `is_monotone` says that members only take rows away from each other. If not, only row-local rejections are final.
    """
    mask = np.ones(len(cycle.view.columns), np.bool_)
    for plugin, _, prepared in cycle.cycle_state.filters:
        if is_monotone or plugin.ROW_LOCAL:
            rows = np.flatnonzero(mask)
            # If filters were left out, a custom filter may see rows that they reject.
            custom = None if is_monotone else cycle.profile.custom_filters.get(plugin.NAME)
            call = plugin.filter if custom is None else custom.filter_tentatively
            mask[rows] = guarded(plugin.NAME, call, prepared, cycle.view, rows) == 0
    return mask


async def possible(context: PlacementContext, group: Tree, places: Sequence[Region]) -> list[Region]:
    """Return the places in which counting does not rule out the group's minimum. Raises PluginError."""
    members = [item for leaf in leaves(group) for item in leaf.pending]
    # Capacity that is held for a member is free for that member alone, so a count for its class would be too low.
    if any(map(context.has_own_place, members)):
        return list(places)
    is_monotone = all(context.is_independent(item) for item in members)
    mask = await _Counter(context, places, is_monotone).possible(group)
    return [place for place, is_possible in zip(places, mask, strict=True) if is_possible]


class _Exclusion(Mutable):
    """Members of which each domain of a label takes at most one."""

    item: Item
    """One of the members."""
    rows: Mask
    """The rows on which any of them fits."""
    fitting: list[Int64s] = msgspec.field(default_factory=list)
    """For each class of them, its bound in each place."""


class _Counter(Frozen):
    """Counts how many members a domain can take at most. It may count too many, but never too few."""

    _context: PlacementContext
    _places: Sequence[Region]
    _is_monotone: bool

    async def possible(self, group: Tree) -> Mask:
        """Return whether the group may reach its minimum, for each place."""
        if isinstance(group, Leaf):
            return await self._most(group) >= group.needed
        # Each child is counted as if it were alone. Siblings can only lower the true number, so this stays a bound.
        children = [await self.possible(child) for child in group.children]
        enough: Mask = sum(children, np.zeros(len(self._places), np.int64)) >= group.minimum
        return enough

    async def _most(self, leaf: Leaf) -> Int64s:
        total = np.zeros(len(self._places), np.int64)
        exclusions: dict[tuple[_Layout, Hashable, str], _Exclusion] = {}
        lines: dict[_Layout, Rows] = {}
        for members in classify(leaf.pending, by_labels=True):
            await self._context.pause()
            cycle = self._context.cycle(members[0])
            layout = _layout(cycle.view)
            if layout not in lines:
                lines[layout] = self._lines(cycle.view)
            room = copies(cycle, len(members)) * passing(cycle, is_monotone=self._is_monotone)
            fitting = np.minimum(self._sums(lines[layout], room), len(members))
            total += fitting
            for rule, key in _exclusions(cycle):
                known = exclusions.setdefault((layout, rule, key), _Exclusion(cycle.item, room > 0))
                known.rows |= room > 0
                known.fitting.append(fitting)
        # Each exclusion gives a bound of its own: its members count once for each domain, and all others in full.
        # Exclusions may share members, so their reductions do not add up. The smallest bound holds.
        most = total
        for (layout, _, key), exclusion in exclusions.items():
            view = self._context.trial.view(exclusion.item)
            if layout == _layout(view):  # otherwise candidates came or went during a pause
                seats = self._seats(view, lines[layout], exclusion, key, len(leaf.pending))
                most = np.minimum(most, total - sum(exclusion.fitting) + seats)
        return most

    def _seats(self, view: View, lines: Rows, exclusion: _Exclusion, key: str, unlimited: int) -> Int64s:
        """Count the members of an exclusion that each place can take. A row without the label takes any number."""
        if not key:
            return self._sums(lines, exclusion.rows.astype(np.int64))
        domains = view.domains(key)
        labelled = np.flatnonzero(exclusion.rows & domains.present)
        # Only the first row of each pair of place and domain gets a seat, so the sum over a place counts its domains.
        _, first = np.unique(lines[labelled] * len(domains.values) + domains.codes[labelled], return_index=True)
        seats = (exclusion.rows & ~domains.present) * unlimited
        seats[labelled[first]] = 1
        return self._sums(lines, seats)

    def _lines(self, view: View) -> Rows:
        """Return each row's index in `places`. A row outside all places gets the index after the last."""
        lines = np.full(len(view.columns), len(self._places), np.intp)
        for line, place in enumerate(self._places):
            lines[self._context.rows(view, place)] = line
        return lines

    def _sums(self, lines: Rows, amounts: Int64s) -> Int64s:
        return np.bincount(lines, amounts, len(self._places) + 1)[:-1].astype(np.int64)


def _layout(view: View) -> _Layout:
    return view.pool.key, view.columns.epoch


def _exclusions(cycle: Cycle) -> set[tuple[Hashable, str]]:
    excluding = (plugin for plugin, _, _ in cycle.cycle_state.filters if isinstance(plugin, Excluding))
    return {
        exclusion
        for plugin in excluding
        for exclusion in guarded(plugin.NAME, plugin.exclusions, cycle.item, cycle.view)
    }

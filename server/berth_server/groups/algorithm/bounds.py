"""Rules out topology domains by counting, before any member is placed.

Members with affinity or host ports must be placed one at a time, which is slow. So `greedy` and `search` first ask
`regions_worth_trying`. For example, a gang needs 8 members that use one host port. A rack of 6 Nodes takes at most 6,
however large the Nodes are.

The count is an upper bound on the members that fit, in any order. It uses free capacity, the filters, and *exclusions*:
sets of members of which a Node or a domain takes only one, because of a host port or anti-affinity.
"""

from collections.abc import Hashable, Sequence
from typing import NamedTuple

import msgspec
import numpy as np
from numpy.typing import NDArray

from berth_server.framework.cycle import Cycle
from berth_server.framework.cycle_state import guarded
from berth_server.framework.fast_paths import Excluding
from berth_server.groups.algorithm.context import PlacementContext
from berth_server.groups.algorithm.likeness import Likeness
from berth_server.groups.model.outcome import Region
from berth_server.groups.model.tree import Leaf, Tree, leaves
from berth_server.objects.frozen import Frozen, Mutable
from berth_server.objects.item import Item
from berth_server.state.pool import Int64s
from berth_server.state.view import Rows, View

Mask = NDArray[np.bool_]
_RowOrder = tuple[Hashable, int]
"""Identifies which candidate is in which row. Arrays from two views can be combined only if this value is equal."""


def count_copies_by_capacity(cycle: Cycle, most: int) -> Int64s:
    """Return for each row how many copies of the cycle's item its free capacity could take, up to `most`."""
    view = cycle.view
    capacity = view.columns.capacity
    counts = np.full(len(view.columns), most, np.int64)
    for resource, amount in cycle.profile.checked_requests(cycle.item):
        index = view.columns.resources.get(resource)
        if not amount or index is None:
            continue
        free = np.maximum(capacity[index] - view.used[index], 0)
        # Devices can provide a resource that the candidate does not list. If none do, a filter rejects the row.
        is_listed = capacity[index] > 0
        np.minimum(counts, free // amount, out=counts, where=is_listed)
    return counts


def rows_that_may_pass(cycle: Cycle, *, is_monotone: bool) -> Mask:
    """Return a mask of the rows that may pass the filters for the cycle's item, now or after other members are placed.

    `is_monotone` says that placing a member can only take rows away from the others, so every rejection is final.
    Otherwise a later member may satisfy an affinity, and only the rejections of row-local filters are final. A filter
    is row-local if its result for a row depends on that row alone.
    """
    mask = np.ones(len(cycle.view.columns), np.bool_)
    for plugin, _offset, prepared in cycle.cycle_state.filters:
        is_rejection_final = is_monotone or plugin.ROW_LOCAL
        if not is_rejection_final:
            continue
        # A custom filter expects only rows that passed all earlier filters. If some of those filters are skipped, ask
        # it tentatively: a row on which it raises an error then counts as passing.
        custom = None if is_monotone else cycle.profile.custom_filters.get(plugin.NAME)
        run_filter = plugin.filter if custom is None else custom.filter_tentatively

        rows = np.flatnonzero(mask)
        codes = guarded(plugin.NAME, run_filter, prepared, cycle.view, rows)
        mask[rows] = codes == 0
    return mask


async def regions_worth_trying(context: PlacementContext, group: Tree, regions: Sequence[Region]) -> list[Region]:
    """Return the regions in which counting does not rule out the group's minimum. Raises PluginError."""
    members = [item for leaf in leaves(group) for item in leaf.pending]
    # Capacity that is kept for a member is free for that member alone, so a count for its class would be too low.
    if any(map(context.has_own_preferences, members)):
        return list(regions)
    # If no member depends on where the others go, placing a member can only take rows away from the others.
    is_monotone = all(context.is_independent(item) for item in members)
    mask = await _Counter(context, regions, Likeness(context, members), is_monotone).may_reach_minimum(group)
    return [region for region, is_possible in zip(regions, mask, strict=True) if is_possible]


class _ExclusionKey(NamedTuple):
    """Identifies an exclusion."""

    row_order: _RowOrder
    rule: Hashable
    """What the members have in common, such as a host port."""
    label: str
    """The label of which each domain takes one member. If it is empty, each candidate takes one."""


class _Exclusion(Mutable):
    """A set of members of which each domain of a label, or each candidate, takes at most one."""

    item: Item
    """One of the members."""
    rows: Mask
    """The rows on which any of these members fits."""
    region_of_row: Rows
    fitting: list[Int64s] = msgspec.field(default_factory=list)
    """For each class of these members, the upper bound in each region without the exclusion."""


class _Counter(Frozen):
    """Counts how many members a domain can take at most. It may count too many, but never too few."""

    _context: PlacementContext
    _regions: Sequence[Region]
    _likeness: Likeness
    _is_monotone: bool
    """Whether placing a member can only take rows away from the others."""

    async def may_reach_minimum(self, group: Tree) -> Mask:
        """Return whether the group may reach its minimum, for each region."""
        if isinstance(group, Leaf):
            return await self._upper_bound(group) >= group.needed  # the pending members that its minimum takes

        # Each child is counted as if it were alone. Siblings can only lower the true number, so this stays a bound.
        possible_children = np.zeros(len(self._regions), np.int64)
        for child in group.children:
            is_possible = await self.may_reach_minimum(child)
            possible_children[is_possible] += 1
        return possible_children >= group.minimum

    async def _upper_bound(self, leaf: Leaf) -> Int64s:
        """Return for each region an upper bound on the pending members of a PodGroup that fit there."""
        total, exclusions = await self._count_without_exclusions(leaf)

        # Each exclusion gives a bound of its own: its members count once for each domain, and all others in full.
        # Exclusions may share members, so their reductions do not add up. The smallest bound holds.
        bound = total
        for key, exclusion in exclusions.items():
            view = self._context.trial.view(exclusion.item)
            if key.row_order != _row_order(view):
                continue  # candidates came or went during a pause
            inside_exclusion = self._exclusion_limit(view, exclusion, key.label, unlimited=len(leaf.pending))
            outside_exclusion = total - sum(exclusion.fitting)
            bound = np.minimum(bound, inside_exclusion + outside_exclusion)
        return bound

    async def _count_without_exclusions(self, leaf: Leaf) -> tuple[Int64s, dict[_ExclusionKey, _Exclusion]]:
        """Return for each region the bound by capacity and filters alone. Also return the exclusions of the members."""
        total = np.zeros(len(self._regions), np.int64)
        exclusions: dict[_ExclusionKey, _Exclusion] = {}
        regions_by_row_order: dict[_RowOrder, Rows] = {}
        for members in self._likeness.classify(leaf.pending):
            await self._context.pause()
            cycle = self._context.cycle(members[0])
            row_order = _row_order(cycle.view)
            if row_order not in regions_by_row_order:
                regions_by_row_order[row_order] = self._region_of_rows(cycle.view)
            region_of_row = regions_by_row_order[row_order]

            copies_per_row = self._copies_on_passing_rows(cycle, len(members))
            fitting = np.minimum(self._sum_by_region(region_of_row, copies_per_row), len(members))
            total += fitting

            for rule, label in _exclusion_rules(cycle):
                key = _ExclusionKey(row_order, rule, label)
                usable_rows = copies_per_row > 0
                exclusion = exclusions.setdefault(key, _Exclusion(cycle.item, usable_rows, region_of_row))
                exclusion.rows |= usable_rows
                exclusion.fitting.append(fitting)
        return total, exclusions

    def _copies_on_passing_rows(self, cycle: Cycle, most: int) -> Int64s:
        """Return how many copies of the cycle's item each row could take, with 0 where a filter rules that out."""
        by_capacity = count_copies_by_capacity(cycle, most)
        may_pass = rows_that_may_pass(cycle, is_monotone=self._is_monotone)
        return np.where(may_pass, by_capacity, 0)

    def _exclusion_limit(self, view: View, exclusion: _Exclusion, label: str, *, unlimited: int) -> Int64s:
        """Return for each region how many members of an exclusion it can take: one for each domain of `label`.

        An empty `label` means one for each candidate. A row without the label takes `unlimited` members.
        """
        if not label:
            return self._sum_by_region(exclusion.region_of_row, exclusion.rows.astype(np.int64))
        domains = view.domains(label)
        has_label = domains.present
        lacks_label = exclusion.rows & ~has_label
        limit_per_row = np.where(lacks_label, unlimited, 0)

        # Only the first row of each pair of region and domain counts 1, so the sum over a region counts its domains.
        labelled_rows = np.flatnonzero(exclusion.rows & has_label)
        pair_numbers = exclusion.region_of_row[labelled_rows] * len(domains.values) + domains.codes[labelled_rows]
        _, first_of_each_pair = np.unique(pair_numbers, return_index=True)
        limit_per_row[labelled_rows[first_of_each_pair]] = 1
        return self._sum_by_region(exclusion.region_of_row, limit_per_row)

    def _region_of_rows(self, view: View) -> Rows:
        """Return each row's index in `regions`. A row outside all regions gets the index after the last."""
        region_of_row = np.full(len(view.columns), len(self._regions), np.intp)
        for region_index, region in enumerate(self._regions):
            region_of_row[self._context.rows(view, region)] = region_index
        return region_of_row

    def _sum_by_region(self, region_of_row: Rows, amounts: Int64s) -> Int64s:
        """Add up an amount for each row to an amount for each region."""
        sums = np.bincount(region_of_row, weights=amounts, minlength=len(self._regions) + 1)
        return sums[:-1].astype(np.int64)  # the last entry is for the rows outside all regions


def _row_order(view: View) -> _RowOrder:
    return view.pool.key, view.columns.epoch  # the epoch changes when candidates come or go


def _exclusion_rules(cycle: Cycle) -> set[tuple[Hashable, str]]:
    """Return the item's (rule, label key) pairs. Items with an equal pair never share a domain of that key."""
    rules: set[tuple[Hashable, str]] = set()
    for plugin, _offset, _prepared in cycle.cycle_state.filters:
        if isinstance(plugin, Excluding):
            rules.update(guarded(plugin.NAME, plugin.exclusions, cycle.item, cycle.view))
    return rules

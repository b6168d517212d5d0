"""Finds the rows that one member may use, and how many copies of it fit there."""

from collections.abc import Container, Hashable, Mapping
from typing import TYPE_CHECKING, Final

import numpy as np
from numpy.typing import NDArray

from berth_server.framework.cycle import Cycle
from berth_server.framework.cycle_state import guarded
from berth_server.framework.extension_points import FEASIBLE
from berth_server.groups.algorithm.needs import OnePer, Resource
from berth_server.state.pool import Int64s

if TYPE_CHECKING:
    from berth_server.framework.profile import Profile

Mask = NDArray[np.bool_]
_MAX_CACHED_MASKS: Final = 512


def usable_rows(cycle: Cycle, amounts: Mapping[Resource, int]) -> Mask:
    """Return the rows on which the cycle's item, which takes `amounts`, might fit if they were empty."""
    columns = cycle.view.columns
    counter = cycle.profile.device_counter
    by_devices = device_types_of_resources(cycle)
    usable = rows_passing_fixed_filters(cycle).copy()
    for resource, amount in amounts.items():
        if isinstance(resource, OnePer):
            continue
        index = columns.resources.get(resource) if isinstance(resource, str) else None
        has_enough = index is not None and columns.capacity[index] >= amount
        if resource in by_devices or not isinstance(resource, str):
            device_type = by_devices[resource] if isinstance(resource, str) else resource
            has_enough |= counter is None or counter.count_installed(device_type, cycle.view) >= amount
        usable &= has_enough
    return usable


def rows_passing_fixed_filters(cycle: Cycle) -> Mask:
    """Return the rows whose labels, taints and the like suit the cycle's item. The mask is cached: do not change it."""
    view = cycle.view
    if cycle.item.pool.is_of_runs and cycle.profile.capacity_filters:  # that filter also checks the availability
        is_available: Mask = view.columns.availability == FEASIBLE
        return is_available

    masks: dict[Hashable, tuple[Profile, Mask]] = view.facet("fixed filters", lambda _candidates: {})
    key = _fixed_inputs(cycle)
    if cached := masks.get(key):
        return cached[1]
    mask = rows_passing_filters(cycle.profile.fixed, cycle)
    if len(masks) == _MAX_CACHED_MASKS:
        masks.clear()
    masks[key] = cycle.profile, mask  # the profile must outlive its `id` in the key
    return mask


def rows_passing_filters(names: Container[str], cycle: Cycle) -> Mask:
    """Prepare and run only the named filters. A row on which a custom filter fails passes."""
    mask = np.ones(len(cycle.view.columns), np.bool_)
    for name, plugin in cycle.profile.filter_named.items():
        prepared = guarded(name, plugin.prepare, cycle.item, cycle.view) if name in names else None
        if prepared is not None:
            custom = cycle.profile.custom_filters.get(name)
            run_filter = plugin.filter if custom is None else custom.filter_tentatively
            mask[mask] = guarded(name, run_filter, prepared, cycle.view, np.flatnonzero(mask)) == FEASIBLE
    return mask


def access_of(cycle: Cycle) -> Hashable:
    """Return what decides on an item's free capacity and on its fixed filters, apart from its run time."""
    item = cycle.item
    view = cycle.view
    rights = view.is_recipient, view.passes_standings
    return (
        _fixed_inputs(cycle),
        view.rank_among_kept_places(item),
        any(rights) and (rights, item.namespace, item.group or item.uid),
        item.passes_kept_capacity,
        item.pool.is_of_runs and bool(item.effects),
        tuple(device_types_of_resources(cycle)),
    )


def device_types_of_resources(cycle: Cycle) -> Mapping[str, Hashable]:
    """Return the item's extended resources that devices provide on the Nodes that do not list them."""
    if counter := cycle.profile.device_counter:
        return counter.provided_resources(cycle.item, cycle.view)
    # If a profile for Pods turns the filter of devices off, nothing may check an extended resource.
    return {} if cycle.item.pool.is_of_runs else {name: None for name, _amount in cycle.item.requests if "/" in name}


def _fixed_inputs(cycle: Cycle) -> Hashable:
    profile = cycle.profile
    return id(profile), *(profile.plugins[name].class_key(cycle.item) for name in profile.fixed)


def count_copies_within(cycle: Cycle, free: Int64s, most: int) -> Int64s:
    """Return for each row how many copies of the cycle's item the `free` capacity could take, up to `most`."""
    columns = cycle.view.columns
    # Devices can provide a resource that the candidate does not list. If none do, a filter rejects the row.
    is_listed = columns.capacity > 0
    counts = np.full(len(columns), most, np.int64)
    for resource, amount in cycle.profile.checked_requests(cycle.item):
        index = columns.resources.get(resource)
        if amount and index is not None:
            np.minimum(counts, free[index] // amount, out=counts, where=is_listed[index])
    return np.maximum(counts, 0)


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

"""Finds the *reach* of a waiting item: the candidates that it could use once the items on them have ended.

For example, a Pod that selects one type of GPU reaches the Nodes of that type. A reach may have too many candidates,
but never too few.
"""

from collections.abc import Iterable
from itertools import compress

import numpy as np
from numpy.typing import NDArray

from berth_server.framework.contracts import FEASIBLE, PluginError
from berth_server.framework.cycle import ALL, Cycle
from berth_server.framework.cycle_state import guarded
from berth_server.kinds.pod.devices.extended import delegated_resources
from berth_server.objects.item import Item
from berth_server.placement.context.reader import Reader


def reached_candidates(reader: Reader, items: Iterable[Item]) -> frozenset[str]:
    """Return the UIDs of the candidates that any of the items reaches."""
    uids: set[str] = set()
    for item in items:
        cycle = reader.new_cycle(item)
        uids.update(compress(cycle.view.columns.uids, reached_rows(cycle).tolist()))
    return frozenset(uids)


def reached_rows(cycle: Cycle) -> NDArray[np.bool_]:
    """Return for each row whether its labels, taints and size suit the cycle's item."""
    item = cycle.item
    view = cycle.view
    is_reached = np.ones(len(view.columns), np.bool_)
    by_devices = () if item.pool.is_of_runs else delegated_resources(item, view)
    for resource, amount in cycle.profile.checked_requests(item):
        if resource not in by_devices:
            index = view.columns.resources.get(resource)
            is_reached &= index is not None and view.columns.capacity[index] >= amount
    try:
        for plugin in cycle.profile.filters:
            is_fixed = plugin.NAME in cycle.profile.fixed
            prepared = guarded(plugin.NAME, plugin.prepare, item, view) if is_fixed else None
            if prepared is not None:
                is_reached &= guarded(plugin.NAME, plugin.filter, prepared, view, ALL) == FEASIBLE
    except PluginError:
        pass  # the item's own attempt reports that
    return is_reached

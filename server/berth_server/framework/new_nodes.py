"""Finds the new Nodes on which the members of waiting gangs could run once those Nodes are complete.

A Node often takes small Pods before it takes a member. For example, it is Ready some seconds before it reports its
GPUs. So this module ignores start-up taints, and assumes that an extended resource which a new Node lacks will come.
It reads no usage, so its result holds until a Node or a gang changes. `state.wanted` adds the usage.
"""

from collections.abc import Hashable, Mapping, Sequence

import numpy as np
from numpy.typing import NDArray

from berth_server.framework.contracts import FEASIBLE
from berth_server.framework.cycle import ALL, Cycle
from berth_server.framework.cycle_state import guarded
from berth_server.objects.item import Item
from berth_server.state.kept_places import WaitingGang
from berth_server.state.pool import Columns, Int64s
from berth_server.state.view import View
from berth_server.state.wanted import NewRows


def creation_times(view: View) -> Int64s:
    """Return `Candidate.created` for each row."""
    return view.facet("created", lambda candidates: np.array([each.created for each in candidates], np.int64))


def find_new_rows(cycle: Cycle, gangs: Sequence[WaitingGang], items: Mapping[str, Item]) -> list[NewRows]:
    """Return the new Nodes of each gang, in queue order. `cycle` is that of the item which is being steered."""
    created = creation_times(cycle.view)
    newest = int(created.max(initial=0))
    gangs_with_new_nodes = [gang for gang in gangs if gang.new_after < newest]

    found = []
    suitable_by_needs: dict[Hashable, NDArray[np.bool_]] = {}
    for gang in sorted(gangs_with_new_nodes, key=lambda gang: gang.standing.order):
        for uid, count in gang.examples:
            member = items.get(uid)
            if member is None or member.pool != cycle.item.pool:
                continue
            needs = id(member.spec), member.requests  # gangs from one template share their spec
            if needs not in suitable_by_needs:
                suitable_by_needs[needs] = _is_large_enough(cycle.view.columns, member) & _accepts(cycle, member)
            rows = np.flatnonzero(suitable_by_needs[needs] & (created > gang.new_after))
            if len(rows):
                found.append(NewRows(gang.standing, member, count, rows))
    return found


def _is_large_enough(columns: Columns, member: Item) -> NDArray[np.bool_]:
    is_large_enough = np.ones(len(columns), np.bool_)
    for resource, amount in member.requests:
        index = columns.resources.get(resource)
        capacity = np.zeros(len(columns), np.int64) if index is None else columns.capacity[index]
        is_extended = "/" in resource
        may_come = (capacity <= 0) & is_extended
        is_large_enough &= (capacity >= amount) | may_come
    return is_large_enough


def _accepts(cycle: Cycle, member: Item) -> NDArray[np.bool_]:
    """Return for each row whether the built-in filters that read only the Node will let the member pass."""
    profile = cycle.profile
    accepts = np.ones(len(cycle.view.columns), np.bool_)
    for plugin in profile.filters:
        name = plugin.NAME
        if name in profile.start_up_filters:
            accepts &= guarded(name, profile.start_up_filters[name].passes_after_start_up, member, cycle.view)
        elif name in profile.fixed and name not in profile.custom:
            prepared = guarded(name, plugin.prepare, member, cycle.view)
            if prepared is not None:
                accepts &= guarded(name, plugin.filter, prepared, cycle.view, ALL) == FEASIBLE
    return accepts

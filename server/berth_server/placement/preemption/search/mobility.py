"""Finds out whether victims could run elsewhere. Of two equal victims, evicting the one that can move does less harm.

After an eviction, a controller creates a replacement for the victim. This module runs the filters for that replacement.
"""

from collections.abc import Hashable, Iterable
from dataclasses import replace
from typing import NamedTuple

import numpy as np

from berth_server.framework.cycle import Cycle
from berth_server.framework.cycle_state import assemble, prepare_some
from berth_server.groups.algorithm.context import PlacementContext
from berth_server.objects.item import Item
from berth_server.placement.preemption.search.filter_summaries import FILTER_PASSED, Mask, possible_rows
from berth_server.placement.preemption.search.units import Unit
from berth_server.state.cluster import ClusterState


class ImmobileVictims(NamedTuple):
    """How many victims could not move elsewhere."""

    pinned: int
    """The victims that can run on no other candidate at all, even after evictions there."""
    stranded: int
    """The victims that fit no other candidate now."""


class _ReplacementPlaces(NamedTuple):
    """The UIDs of candidates that could take a victim's replacement.

    Each set has at most two. That is enough to tell whether there is a candidate besides the victim's own.
    """

    after_evictions: set[str]
    right_now: set[str]


class Mobility:
    """Counts the victims that could not move. It runs the filters only once for each template and namespace."""

    def __init__(self, context: PlacementContext, state: ClusterState) -> None:
        self._context = context
        self._state = state
        self._places_by_template: dict[Hashable, _ReplacementPlaces] = {}

    @property
    def filter_runs(self) -> int:
        """How often the filters have run so far."""
        return len(self._places_by_template)

    def count_immobile(self, victims: Iterable[Unit]) -> ImmobileVictims:
        """Count the victims' items that have no candidate but their own."""
        pinned = 0
        stranded = 0
        for unit in victims:
            for item, own_candidate in zip(unit.items, unit.candidates, strict=True):
                places = self._places_for(item)
                if places.after_evictions.issubset({own_candidate}) or item.is_daemon:
                    pinned += 1
                if places.right_now.issubset({own_candidate}):
                    stranded += 1
        return ImmobileVictims(pinned, stranded)

    def _places_for(self, victim: Item) -> _ReplacementPlaces:
        key = (victim.template, victim.namespace)
        if key not in self._places_by_template:
            cycle = self._cycle_of_replacement(victim)
            is_possible = possible_rows(cycle)
            is_feasible = cycle.filter() == FILTER_PASSED
            self._places_by_template[key] = _ReplacementPlaces(
                after_evictions=_first_two_uids(cycle, is_possible),
                right_now=_first_two_uids(cycle, is_feasible),
            )
        return self._places_by_template[key]

    def _cycle_of_replacement(self, victim: Item) -> Cycle:
        """Return a scheduling cycle for the item that a controller would create in place of the victim."""
        replacement = replace(victim, uid="", assigned_name="", assigned_uid="", nominated="")
        cycle = Cycle(self._context.profile_of(victim), replacement, self._state.view(replacement))
        # Prepare only the filters. No score is needed, and the scores of a new template are not cached.
        filter_names = [plugin.NAME for plugin in cycle.profile.filters]
        prepared = prepare_some(cycle.profile, replacement, cycle.view, filter_names)
        cycle.cycle_state = assemble(cycle.profile, prepared)
        return cycle


def _first_two_uids(cycle: Cycle, is_selected: Mask) -> set[str]:
    rows = np.flatnonzero(is_selected)[:2]
    return {cycle.view.columns.uids[row] for row in rows.tolist()}

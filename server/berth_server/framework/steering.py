"""Steering, the soft form of a standing reservation: an item uses what a waiting gang wants only as a last resort.

An autoscaler adds four Nodes for a gang, and they become ready one by one. Each is then the emptiest Node, so the
scores would send the next small Pod there, and the gang would never start. Blocking that Pod is no answer: the
autoscaler would see room for it, and add no Node. So the Pod goes elsewhere if it can.

Steering rejects no candidate and changes no score. It gives each row (candidate) a *cost* of 0, DELAYS or DISPLACES,
and the scores decide only among the feasible rows with the lowest cost.

The waiting gang is the *owner* of the reservation. It wants the capacity of its planned placement (`Wanted.kept`), and
the places in which some of its members would fit right now (`Wanted.gathered`).
"""

from dataclasses import replace
from typing import Final

import numpy as np
from numpy.typing import NDArray

from berth_server.framework.contracts import FEASIBLE
from berth_server.framework.cycle import Cycle, Ranked
from berth_server.framework.cycle_state import assemble, prepare_some
from berth_server.state.holds import Standing
from berth_server.state.pool import Int64s
from berth_server.state.view import Rows
from berth_server.state.wanted import Wanted

DELAYS: Final = 1
"""The cost of taking capacity that an owner waits for, while other items still use a part of it."""
DISPLACES: Final = 2
"""The cost of taking a place in which a member of a waiting gang would fit right now."""
_RULED_OUT: Final = -1
"""The total of a row that must not be chosen. No real total is negative."""


class Steering:
    """The costs of the rows for one item. Create it with `steering_of`."""

    __slots__ = ("_conflicts", "_cycle", "_wanted")

    def __init__(self, cycle: Cycle, wanted: Wanted) -> None:
        self._cycle = cycle
        self._wanted = wanted
        self._conflicts: NDArray[np.bool_] | None = None

    def concerns(self, row: int) -> bool:
        """Whether the row can have a cost. This is much cheaper than `costs`."""
        return row in self._wanted.row_set

    def costs(self, *, capacity_only: bool = False) -> Int64s:
        """Return the cost of each row, by the usage that the cycle's view shows now.

        With `capacity_only`, ignore conflicts such as a host port. That is quicker, and can only make a cost lower.
        """
        free = self._free_capacity()
        is_in_the_way = self._takes_needed_capacity(free)
        if not capacity_only:
            is_in_the_way |= self.conflicts()

        # Once a Pod has taken a member's place, that row only DELAYS. So the next Pod goes there, and spares the rest.
        cost_if_in_the_way = np.where(self._members_still_fit(free), DISPLACES, DELAYS)

        costs = np.zeros(len(self._cycle.view.columns), np.int64)
        costs[self._wanted.rows] = np.where(is_in_the_way, cost_if_in_the_way, 0)
        return costs

    def _free_capacity(self) -> Int64s:
        """Return the capacity that is neither used nor held for nominated items, as [resources, wanted rows]."""
        view = self._cycle.view
        rows = self._wanted.rows
        capacity = view.columns.capacity.take(rows, axis=1)
        used = view.used.take(rows, axis=1)
        free: Int64s = np.maximum(capacity - used, 0)
        if view.nominated is not None:
            free = np.maximum(free - view.nominated.take(rows, axis=1), 0)
        return free

    def _takes_needed_capacity(self, free: Int64s) -> NDArray[np.bool_]:
        """Return for each wanted row whether the item would leave too little of a resource that a gang needs there."""
        index_of_resource = self._cycle.view.columns.resources
        requested = np.zeros((len(index_of_resource), 1), np.int64)
        for resource, amount in self._cycle.item.requests:
            if resource in index_of_resource:
                requested[index_of_resource[resource]] = amount

        needed = np.maximum(self._wanted.kept, self._wanted.gathered)
        is_contested = (needed > 0) & (requested > 0)
        leaves_too_little = free - requested < needed
        return np.asarray((is_contested & leaves_too_little).any(axis=0))

    def _members_still_fit(self, free: Int64s) -> NDArray[np.bool_]:
        """Return for each wanted row whether members were found to fit there, and still do."""
        gathered = self._wanted.gathered
        has_members = gathered.any(axis=0)
        has_capacity_for_them = (free >= gathered).all(axis=0)
        return np.asarray(has_members & has_capacity_for_them)

    def conflicts(self) -> NDArray[np.bool_]:
        """Return for each wanted row whether the item would conflict with a member there, other than by capacity.

        The item conflicts if it would take the member's host port, volume or device, or if anti-affinity keeps them
        apart.
        """
        if self._conflicts is None:
            self._conflicts = np.zeros(len(self._wanted.rows), np.bool_)
            blocked_cycle = self._cycle_as_if_blocked()
            if blocked_cycle is not None:
                self._conflicts = blocked_cycle.filter(self._wanted.rows) != FEASIBLE
        return self._conflicts

    def _cycle_as_if_blocked(self) -> Cycle | None:
        """Return a cycle in which the gangs' reservations do block the item, or None if no conflict is possible.

        The cycle runs only the filters that can see a conflict other than by capacity.
        """
        cycle = self._cycle
        # A conflict needs a term, such as a host port, on either side, or a filter that looks beyond one row.
        may_conflict = self._wanted.has_terms or cycle.item.terms or not cycle.cycle_state.row_local
        if not may_conflict:
            return None

        blocked_view = cycle.view.blocked_by(self._wanted.standings)
        prepared = prepare_some(cycle.profile, cycle.item, blocked_view, cycle.profile.hold_readers)
        if all(value is None for value in prepared.values()):
            return None  # none of those filters applies to the item

        blocked_cycle = Cycle(cycle.profile, cycle.item, blocked_view)
        blocked_cycle.cycle_state = assemble(cycle.profile, prepared)
        return blocked_cycle

    def detail(self, row: int) -> str:
        """Say who wants a row that has a cost. An owner in another namespace is not named."""
        candidate_uid = self._cycle.view.columns.uids[row]
        standings_on_row = (standing for standing in self._wanted.standings if _plans_to_use(standing, candidate_uid))
        owner = next(standings_on_row).title_for(self._cycle.item.namespace)
        return f"{owner} waits for this capacity"


def _plans_to_use(standing: Standing, candidate_uid: str) -> bool:
    return any(uid == candidate_uid for _member, uid in standing.assignments)


def steering_of(cycle: Cycle) -> Steering | None:
    """Return the steering of a cycle's item, or None if all rows are free of cost."""
    wanted = cycle.view.wanted_by_others(cycle.item)
    return None if wanted is None else Steering(cycle, wanted)


def ranking(cycle: Cycle, rows: Rows) -> Ranked:
    """Score the feasible `rows`, and put those with a cost last. Raises PluginError."""
    ranked = cycle.score(rows)
    steering = steering_of(cycle)
    if steering is None:
        return ranked
    return replace(ranked, costs=steering.costs()[rows])


def best_of_totals(cycle: Cycle, best: int, totals: Int64s) -> int:
    """Return the row to choose in place of the top-scoring row `best`, for a caller that has all scores already.

    `totals` has the total score of each row, which is negative if the row is infeasible.
    """
    steering = steering_of(cycle)
    if steering is None or not steering.concerns(best):
        return best

    # Try without the conflicts first. They take a second PreFilter, and matter only if the choice is a wanted row.
    row = _best_row_of_lowest_cost(steering.costs(capacity_only=True), best, totals)
    if not steering.concerns(row):
        return row
    return _best_row_of_lowest_cost(steering.costs(), best, totals)


def _best_row_of_lowest_cost(costs: Int64s, best: int, totals: Int64s) -> int:
    """Return the top-scoring feasible row of the lowest cost. That is `best` if no feasible row is cheaper."""
    lower_costs = range(costs.item(best))
    for cost in lower_costs:
        totals_at_cost = np.where(costs == cost, totals, _RULED_OUT)
        row = int(totals_at_cost.argmax())
        if totals_at_cost.item(row) > _RULED_OUT:
            return row
    return best

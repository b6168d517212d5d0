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

from berth_server.framework.cycle import Cycle, Ranked
from berth_server.framework.cycle_state import assemble, prepare_some
from berth_server.state.pool import Int64s
from berth_server.state.view import Rows
from berth_server.state.wanted import Wanted

DELAYS: Final = 1
"""The cost of taking capacity that an owner waits for, while other items still use a part of it."""
DISPLACES: Final = 2
"""The cost of taking a place in which a member of a waiting gang would fit right now."""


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

    def costs(self, *, by_requests: bool = False) -> Int64s:
        """Return the cost of each row, by the usage that the cycle's view shows now.

        With `by_requests`, leave out `conflicts`. That is quicker, and can only make a cost lower.
        """
        view = self._cycle.view
        wanted = self._wanted
        rows = wanted.rows  # the arrays below are [resources, wanted rows]
        asked = np.zeros((len(view.columns.resources), 1), np.int64)
        for name, amount in self._cycle.item.requests:
            if name in view.columns.resources:
                asked[view.columns.resources[name]] = amount
        free = np.maximum(view.columns.capacity.take(rows, axis=1) - view.used.take(rows, axis=1), 0)
        if view.nominated is not None:  # the capacity that is held for nominated items
            free = np.maximum(free - view.nominated.take(rows, axis=1), 0)

        # 1. The item is in the way if it leaves too little of a resource that both need, or has another conflict.
        needed = np.maximum(wanted.kept, wanted.gathered)
        is_in_the_way = ((needed > 0) & (asked > 0) & (free - asked < needed)).any(axis=0)
        if not by_requests:
            is_in_the_way |= self.conflicts()

        # 2. A place is intact if the gathered members still fit there. A place that one Pod has already spoilt is
        #    cheaper, so that the next Pod does not spoil a second one.
        is_intact = wanted.gathered.any(axis=0) & (free >= wanted.gathered).all(axis=0)

        costs = np.zeros(len(view.columns), np.int64)
        costs[rows] = np.where(is_intact, DISPLACES, DELAYS) * is_in_the_way
        return costs

    def conflicts(self) -> NDArray[np.bool_]:
        """Return for each wanted row whether the item would conflict with a member there, other than by capacity.

        The item conflicts if it would take the member's host port, volume or device, or if anti-affinity keeps them
        apart.
        """
        if self._conflicts is None:
            cycle = self._cycle
            wanted = self._wanted
            self._conflicts = np.zeros(len(wanted.rows), np.bool_)
            # A conflict needs a term, such as a host port, on either side, or a filter that looks beyond one row.
            if wanted.has_terms or cycle.item.terms or not cycle.cycle_state.row_local:
                # Ask the filters what they would say if the reservations did block. `hold_readers` names the filters
                # that can see such a conflict, and one whose prepared value is None does not apply to the item.
                blocked_cycle = Cycle(cycle.profile, cycle.item, cycle.view.blocked_by(wanted.standings))
                prepared = prepare_some(cycle.profile, cycle.item, blocked_cycle.view, cycle.profile.hold_readers)
                if any(value is not None for value in prepared.values()):
                    blocked_cycle.cycle_state = assemble(cycle.profile, prepared)
                    self._conflicts = blocked_cycle.filter(wanted.rows) != 0
        return self._conflicts

    def detail(self, row: int) -> str:
        """Say who wants a row that has a cost. An owner in another namespace is not named."""
        uid = self._cycle.view.columns.uids[row]
        first = next(
            standing
            for standing in self._wanted.standings
            if any(candidate == uid for _, candidate in standing.assignments)
        )
        return f"{first.title_for(self._cycle.item.namespace)} waits for this capacity"


def steering_of(cycle: Cycle) -> Steering | None:
    """Return the steering of a cycle's item, or None if all rows are free of cost."""
    wanted = cycle.view.wanted_by_others(cycle.item)
    return None if wanted is None else Steering(cycle, wanted)


def ranking(cycle: Cycle, rows: Rows) -> Ranked:
    """Score the feasible `rows`, and put those with a cost last. Raises PluginError."""
    ranked = cycle.score(rows)
    steering = steering_of(cycle)
    return ranked if steering is None else replace(ranked, costs=steering.costs()[rows])


def best_of_totals(cycle: Cycle, best: int, totals: Int64s) -> int:
    """Return the row to choose in place of the top-scoring row `best`, for a caller that has all scores already.

    `totals` has the total score of each row, which is negative if the row is infeasible.
    """
    steering = steering_of(cycle)
    if steering is None or not steering.concerns(best):
        return best
    # The conflicts take a second PreFilter, and matter only if the choice by requests falls on a wanted row.
    row = _cheapest(steering.costs(by_requests=True), best, totals)
    return _cheapest(steering.costs(), best, totals) if steering.concerns(row) else row


def _cheapest(costs: Int64s, best: int, totals: Int64s) -> int:
    """Return the top-scoring feasible row of the lowest cost. That is `best` if no feasible row is cheaper."""
    for cost in range(costs.item(best)):  # each cost below that of `best`, the lowest first
        allowed = np.where(costs == cost, totals, -1)  # a negative total rules a row out
        row = int(allowed.argmax())
        if allowed.item(row) >= 0:
            return row
    return best

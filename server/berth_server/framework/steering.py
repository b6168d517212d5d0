"""Steering, the soft form of a standing reservation: an item uses what a waiting gang wants only as a last resort.

An autoscaler adds four Nodes for a gang, and they become ready one by one. Each is then the emptiest Node, so the
scores would send the next small Pod there, and the gang would never start. Blocking that Pod is no answer: the
autoscaler would see room for it, and add no Node. So the Pod goes elsewhere if it can.

Steering rejects no candidate and changes no score. `state.wanted` says what it costs the waiting gangs if the item
takes a row (candidate). The item leaves its top-scoring row for the cheapest feasible one that meets the preferences of
its own spec at least as well. So three replicas that prefer to be apart still get three Nodes.

There is one exception, or else every Pod with a soft spread would take a Node that was added for the gang. An item that
does not outrank the gang must avoid the gang's new Nodes, whatever it prefers, if it fits on a row without a cost.
"""

from collections.abc import Hashable, Mapping, Sequence
from dataclasses import replace
from functools import partial
from typing import Final

import numpy as np
from numpy.typing import NDArray

from berth_server.framework.contracts import FEASIBLE
from berth_server.framework.cycle import ALL, Cycle, Ranked
from berth_server.framework.cycle_state import assemble, guarded, prepare_some
from berth_server.objects.item import Item
from berth_server.state.kept_places import Standing, WaitingGang
from berth_server.state.pool import Columns, Int64s
from berth_server.state.view import Rows, View
from berth_server.state.wanted import DISPLACES, NewRows, Wanted, requested_amounts

_RULED_OUT: Final = -1
"""The total of a row that must not be chosen. No real total is negative."""


def ranking(cycle: Cycle, rows: Rows) -> Ranked:
    """Score the feasible `rows`, and put those with a cost last. Raises PluginError."""
    ranked = cycle.score(rows)
    steering = steering_of(cycle)
    if steering is None:
        return ranked
    return replace(ranked, costs=steering.costs_with_preferences(rows, ranked.total))


def best_of_totals(cycle: Cycle, best: int, totals: Int64s) -> int:
    """Return the row to choose in place of the top-scoring row `best`, for a caller that has all scores already.

    `totals` has the total score of each row, which is negative if the row is infeasible.
    """
    steering = steering_of(cycle)
    if steering is None or not steering.concerns(best):
        return best

    # Try without the conflicts first. They take a second PreFilter, and matter only if the choice is a wanted row.
    row = _best_steered_row(steering, best, totals, capacity_only=True)
    if not steering.concerns(row):
        return row
    return _best_steered_row(steering, best, totals, capacity_only=False)


def _best_steered_row(steering: "Steering", best: int, totals: Int64s, *, capacity_only: bool) -> int:
    if not steering.has_preferences:
        return _best_row_of_lowest_cost(steering.costs(capacity_only=capacity_only), best, totals)
    rows = np.flatnonzero(totals > _RULED_OUT)
    costs = steering.costs_with_preferences(rows, totals[rows], capacity_only=capacity_only)
    return Ranked(rows, (), totals[rows], costs).best()


def _best_row_of_lowest_cost(costs: Int64s, best: int, totals: Int64s) -> int:
    """Return the top-scoring feasible row of the lowest cost. That is `best` if no feasible row is cheaper."""
    lower_costs = range(costs.item(best))
    for cost in lower_costs:
        totals_at_cost = np.where(costs == cost, totals, _RULED_OUT)
        row = int(totals_at_cost.argmax())
        if totals_at_cost.item(row) > _RULED_OUT:
            return row
    return best


def steering_of(cycle: Cycle) -> "Steering | None":
    """Return the steering of a cycle's item, or None if all rows are free of cost."""
    wanted = cycle.view.wanted_by_others(cycle.item, cycle.profile.name, partial(find_new_rows, cycle))
    return None if wanted is None else Steering(cycle, wanted)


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
        view = self._cycle.view
        rows = self._wanted.rows
        taken = view.used.take(rows, axis=1)
        if view.nominated is not None:
            taken += view.nominated.take(rows, axis=1)
        limits = self._wanted.limits(taken)

        is_in_the_way = (requested_amounts(view.columns, self._cycle.item.requests) > limits.spare).any(axis=0)
        if not capacity_only:
            is_in_the_way |= self.conflicts()
        costs = np.zeros(len(view.columns), np.int64)
        costs[rows] = limits.costs * is_in_the_way
        return costs

    @property
    def has_preferences(self) -> bool:
        """Whether the item's own spec prefers some candidates."""
        return any(score.has_preference(self._cycle.item) for score in self._cycle.profile.preference_scores.values())

    def must_avoid(self) -> NDArray[np.bool_]:
        """Return for each row whether it is a new Node of a gang that the item does not outrank."""
        view = self._cycle.view
        priority, _own_nomination = view.rank_among_kept_places(self._cycle.item)
        must_avoid = np.zeros(len(view.columns), np.bool_)
        must_avoid[self._wanted.rows] = self._wanted.priority_for_new >= priority
        return must_avoid

    def costs_with_preferences(self, rows: Rows, totals: Int64s, *, capacity_only: bool = False) -> Int64s:
        """Return the costs of the feasible `rows`, raised so that no row wins against the item's preferences."""
        costs = self.costs(capacity_only=capacity_only)[rows]
        if not self.has_preferences or not costs.any():
            return costs
        # The exception to the item's preferences: it avoids a gang's new Nodes if it fits on a row without a cost.
        has_cost = costs > 0
        fits_without_cost = not has_cost.all()
        is_avoided = self.must_avoid()[rows] & has_cost & fits_without_cost

        # The favourite is the top-scoring one of the other rows. A row that the item prefers less must not be cheaper.
        # At the same cost, the favourite wins by its total.
        favourite = int(np.where(is_avoided, _RULED_OUT, totals).argmax())
        if has_cost[favourite]:
            is_less_preferred = self._is_less_preferred(rows, favourite)
            costs = np.where(is_less_preferred, np.maximum(costs, costs[favourite]), costs)

        # DISPLACES is the highest cost, so adding it puts the avoided rows after all others.
        return np.where(is_avoided, costs + DISPLACES, costs)

    def _is_less_preferred(self, rows: Rows, position: int) -> NDArray[np.bool_]:
        """Return for each of `rows` whether it meets one of the item's preferences less than the row at `position`."""
        cycle = self._cycle
        is_less_preferred = np.zeros(len(rows), np.bool_)
        for name, score in cycle.profile.preference_scores.items():
            if score.has_preference(cycle.item):
                prepared = cycle.cycle_state.prepared[name]
                preference = guarded(name, score.preference, prepared, cycle.item, cycle.view, rows)
                is_less_preferred |= preference < preference[position]
        return is_less_preferred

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
        # A conflict needs an effect, such as a host port, on either side, or a filter that looks beyond one row.
        may_conflict = self._wanted.has_effects or cycle.item.effects or not cycle.cycle_state.row_local
        if not may_conflict:
            return None

        blocked_view = cycle.view.blocked_by(self._wanted.standings)
        prepared = prepare_some(cycle.profile, cycle.item, blocked_view, cycle.profile.kept_place_readers)
        if all(value is None for value in prepared.values()):
            return None  # none of those filters applies to the item

        blocked_cycle = Cycle(cycle.profile, cycle.item, blocked_view)
        blocked_cycle.cycle_state = assemble(cycle.profile, prepared)
        return blocked_cycle

    def detail(self, row: int) -> str:
        """Say who wants a row, or return "" if it has no cost. A recipient in another namespace is not named."""
        if not self.concerns(row) or not self.costs()[row]:
            return ""
        candidate_uid = self._cycle.view.columns.uids[row]
        standings_on_row = (standing for standing in self._wanted.standings if _plans_to_use(standing, candidate_uid))
        recipient = next(standings_on_row).title_for(self._cycle.item.namespace)
        return f"{recipient} waits for this capacity"


def _plans_to_use(standing: Standing, candidate_uid: str) -> bool:
    return any(uid == candidate_uid for _member, uid in standing.assignments)


# --- the new Nodes that a gang waits for --------------------------------------------------------------------------


def find_new_rows(cycle: Cycle, gangs: Sequence[WaitingGang], items: Mapping[str, Item]) -> list[NewRows]:
    """Return the new Nodes of each gang, in queue order. `cycle` is that of the item which is being steered.

    These are the Nodes on which its members could run once the Nodes are complete. A Node often takes small Pods before
    it takes a member. For example, it is Ready some seconds before it reports its GPUs. So this function ignores
    start-up taints, and assumes that an extended resource which a new Node lacks will come. It reads no usage, so its
    result holds until a Node or a gang changes. `state.wanted` adds the usage.
    """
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


def creation_times(view: View) -> Int64s:
    """Return `Candidate.created` for each row."""
    return view.facet("created", lambda candidates: np.array([each.created for each in candidates], np.int64))

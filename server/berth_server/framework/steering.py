"""Steering: an item uses the capacity that a waiting gang wants only as a last resort.

An autoscaler adds four Nodes for a gang, and they become ready one by one. Each is then the emptiest Node, so the
scores would send the next small Pod there, and the gang would never start. Blocking that Pod is no answer: the
autoscaler would see free capacity for it, and add no Node. So the Pod goes elsewhere if it can.

Steering rejects no candidate and changes no score. `state.wanted` says what it costs the waiting gangs if the item
takes a row (candidate). The item leaves its top-scoring row for the cheapest feasible one that meets its preferences
equally well. All scores but those of load count as preferences. So three replicas that a Service spreads still get
three zones.

An item whose priority is not above the gang's gives up more, or else every replica would take one of the gang's Nodes:

- It must avoid the gang's new Nodes if it fits on a row without a cost. Such a row does not count if its
  PreferNoSchedule taints make it worse for the item than the top-scoring row.
- On the gang's other Nodes, only the preferences that it states itself count. One that it gets by default, such as that
  spreading, gives way.

`find_new_rows` finds those new Nodes.
"""

from collections.abc import Hashable, Iterable, Mapping, Sequence
from dataclasses import replace
from functools import partial
from typing import Final

import numpy as np
from numpy.typing import NDArray

from berth_server.framework.cycle import ALL, Cycle, Ranked
from berth_server.framework.cycle_state import assemble, guarded, prepare_some
from berth_server.framework.extension_points import FEASIBLE
from berth_server.objects.item import Item
from berth_server.state.kept_places import StandingReservation, WaitingGang
from berth_server.state.pool import Int64s
from berth_server.state.view import Rows, View
from berth_server.state.wanted import DISPLACES, NewRows, Wanted, requested_amounts

LOAD_SCORES: Final = frozenset({"NodeResourcesFit", "NodeResourcesBalancedAllocation", "LeastLoaded"})
_TAINT_SCORE: Final = "TaintToleration"
_LAST: Final = DISPLACES + 1
"""Added to the cost of a row, this puts the row after all others."""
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
    rows = np.flatnonzero(totals > _RULED_OUT)
    row = steering.best_row(rows, totals[rows], capacity_only=True)
    may_conflict = steering.concerns(row) and steering.conflicts().any()
    return steering.best_row(rows, totals[rows], capacity_only=False) if may_conflict else row


def count_avoided_taints(cycle: Cycle, row: int) -> int:
    """Return how many taints of a row lower the item's score there."""
    for score, _weight, prepared in cycle.cycle_state.scores:
        if score.NAME == _TAINT_SCORE and prepared is not None:
            return score.raw(prepared, cycle.view, row)
    return 0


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

    def has_preferences(self, row: int | None = None) -> bool:
        """Whether a preference of the item tells its feasible rows apart, or may do so once other items are placed.

        A preference counts only if it can keep the item on `row` or, without `row`, on any row that a gang wants.
        """
        rows = np.flatnonzero(self._cycle.filter(ALL) == FEASIBLE)
        preferences = self._score_preferences(rows) if len(rows) else {}
        wanted_rows = self._wanted.rows if row is None else [row]
        if preferences and self._overrides_defaults()[wanted_rows].all():
            preferences = self._stated_among(preferences)
        fixed = {score.NAME for score in self._cycle.profile.incremental if score and score.FIXED}
        return any(name not in fixed or np.ptp(scores) for name, scores in preferences.items())

    def must_avoid(self) -> NDArray[np.bool_]:
        """Return for each row whether it is a new Node of a gang that the item does not outrank."""
        view = self._cycle.view
        priority, _own_nomination = view.rank_among_kept_places(self._cycle.item)
        must_avoid = np.zeros(len(view.columns), np.bool_)
        must_avoid[self._wanted.rows] = self._wanted.priority_for_new >= priority
        return must_avoid

    def best_row(self, rows: Rows, totals: Int64s, *, capacity_only: bool) -> int:
        """Return the one of the feasible `rows` that the item goes to."""
        return Ranked(rows, (), totals, self.costs_with_preferences(rows, totals, capacity_only=capacity_only)).best()

    def costs_with_preferences(self, rows: Rows, totals: Int64s, *, capacity_only: bool = False) -> Int64s:
        """Return the costs of the feasible `rows`, raised so that no row wins against a preference of the item."""
        costs = self.costs(capacity_only=capacity_only)[rows]
        if not costs.any() or not costs[totals.argmax()]:
            return costs
        preferences = self._score_preferences(rows)

        # A gang's new Nodes go last, as long as a row without a cost has no worse taints than the top-scoring one.
        goes_last = self.must_avoid()[rows] & (costs > 0)
        if _TAINT_SCORE in preferences:
            goes_last |= preferences[_TAINT_SCORE] < preferences[_TAINT_SCORE][totals.argmax()]
        if not costs[~goes_last].all():
            costs[goes_last] += _LAST
            totals = np.where(goes_last, _RULED_OUT, totals)

        # The gang's other Nodes go last as far as the preferences that the item states allow. Its default preferences
        # then choose among the remaining rows.
        stated = self._stated_among(preferences)
        if len(stated) < len(preferences):
            counts = self._overrides_defaults()[rows] | (totals == _RULED_OUT)
            binding_costs = _raise_costs(costs * counts, totals, stated.values())
            goes_last = binding_costs > binding_costs.min()
            costs[goes_last] += _LAST
            totals = np.where(goes_last, _RULED_OUT, totals)

        return _raise_costs(costs, totals, preferences.values())

    def _overrides_defaults(self) -> NDArray[np.bool_]:
        """Return for each row whether a gang of at least the item's priority wants it."""
        view = self._cycle.view
        priority, _own_nomination = view.rank_among_kept_places(self._cycle.item)
        standings = self._wanted.standings
        gangs = [each for each in standings if each.priority >= priority and len(each.members) > 1]

        overrides = np.zeros(len(view.columns), np.bool_)
        if len(gangs) == len(standings):  # the usual case needs no look at each member
            overrides[self._wanted.rows] = True
        else:
            row_of_uid = view.columns.row_of_uid
            uids = {uid for gang in gangs for _member, uid in gang.assignments}
            overrides[[row_of_uid[uid] for uid in uids if uid in row_of_uid]] = True
        return overrides

    def _stated_among(self, preferences: Mapping[str, Int64s]) -> dict[str, Int64s]:
        cycle = self._cycle
        defaults = [
            name for name, score in cycle.profile.default_preferences.items() if score.is_default_for(cycle.item)
        ]
        return {name: scores for name, scores in preferences.items() if name not in defaults}

    def _score_preferences(self, rows: Rows) -> dict[str, Int64s]:
        return {
            score.NAME: self._cycle.scores_of(score, prepared, rows)
            for score, _weight, prepared in self._cycle.cycle_state.scores
            if prepared is not None and score.NAME not in LOAD_SCORES
        }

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


def _raise_costs(costs: Int64s, totals: Int64s, preferences: Iterable[Int64s]) -> Int64s:
    """Make no row cheaper than the top-scoring one if it meets a preference less. In a tie, the top score wins."""
    favourite = totals.argmax()
    for scores in preferences:
        np.maximum(costs, costs[favourite], out=costs, where=scores < scores[favourite])
    return costs


def _plans_to_use(standing: StandingReservation, candidate_uid: str) -> bool:
    return any(uid == candidate_uid for _member, uid in standing.assignments)


# --- the new Nodes that a gang waits for --------------------------------------------------------------------------


def find_new_rows(cycle: Cycle, gangs: Sequence[WaitingGang], items: Mapping[str, Item]) -> list[NewRows]:
    """Return the new Nodes of each gang, in queue order. `cycle` is that of the item which is being steered.

    These are the Nodes on which its members could run once the Nodes are complete. A Node often takes small Pods before
    it takes a member. For example, it is Ready some seconds before it reports its GPUs. So each `StartUpFilter`
    judges the Node as it will be, without its start-up taints and with the GPUs that its labels promise. None reads the
    usage, so the result holds until a Node or a gang changes. `state.wanted` adds the usage.
    """
    created = creation_times(cycle.view)
    newest = int(created.max(initial=0))
    gangs_with_new_nodes = [gang for gang in gangs if gang.new_after < newest]

    found = []
    suitable_by_needs: dict[Hashable, NDArray[np.bool_]] = {}
    for gang in sorted(gangs_with_new_nodes, key=lambda gang: gang.standing.order):
        is_new = created > gang.new_after
        for uid, count in gang.examples:
            member = items.get(uid)
            if member is None or member.pool != cycle.item.pool:
                continue
            # Gangs from one template share their spec. Gangs with equally many new Nodes have the same ones.
            needs = id(member.spec), member.requests, np.count_nonzero(is_new)
            if needs not in suitable_by_needs:
                suitable_by_needs[needs] = _accepts(cycle, member, gang.new_after)
            rows = np.flatnonzero(suitable_by_needs[needs] & is_new)
            if len(rows):
                found.append(NewRows(gang.standing, member, count, rows))
    return found


def _accepts(cycle: Cycle, member: Item, new_after: int) -> NDArray[np.bool_]:
    """Return for each row whether the built-in filters that read only the Node will let the member pass."""
    profile = cycle.profile
    accepts = np.ones(len(cycle.view.columns), np.bool_)
    for plugin in profile.filters:
        name = plugin.NAME
        if name in profile.start_up_filters:
            passes = profile.start_up_filters[name].passes_after_start_up
            accepts &= guarded(name, passes, member, cycle.view, new_after)
        elif name in profile.fixed and name not in profile.custom:
            prepared = guarded(name, plugin.prepare, member, cycle.view)
            if prepared is not None:
                accepts &= guarded(name, plugin.filter, prepared, cycle.view, ALL) == FEASIBLE
    return accepts


def creation_times(view: View) -> Int64s:
    """Return `Candidate.created` for each row."""
    return view.facet("created", lambda candidates: np.array([each.created for each in candidates], np.int64))

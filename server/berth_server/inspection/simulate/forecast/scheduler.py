"""Stands in for all schedulers of the cluster in a rehearsal: it chooses a Node for a Pod, or victims.

Berth's own filters and scores decide, also for the Pods of other schedulers. But kube-scheduler picks at random among
equally good Nodes, and a rollout may complete after one pick and get stuck after another. So `Chance` breaks the ties.
A row is the index of a Node in the pool.
"""

from collections import Counter
from collections.abc import Sequence
from dataclasses import replace
from typing import Final, NamedTuple

import numpy as np
from numpy.typing import NDArray

from berth_server.api.simulation import StepResult
from berth_server.framework.extension_points import NO_ROW
from berth_server.framework.score_overrides import choose_final_row
from berth_server.framework.steering import ranking
from berth_server.groups.model.outcome import Placed
from berth_server.inspection.controllers.chance import Chance
from berth_server.inspection.simulate.forecast.participant import UNKNOWN_ROW
from berth_server.inspection.simulate.forecast.survey import Survey
from berth_server.kinds.pod.model.node_selectors import compile_node_selector
from berth_server.kinds.pod.model.spec import DEFAULT_SCHEDULER, needs_of
from berth_server.objects.candidate import POD
from berth_server.objects.faults import Faults
from berth_server.objects.item import Item
from berth_server.placement.cycle.evaluation import Evaluation
from berth_server.placement.preemption.search.result import Preemption
from berth_server.state.fork import Fork

_FEASIBLE_NODES_TO_FIND: Final = 100
"""In a larger cluster, kube-scheduler may stop its search at this many feasible Nodes."""


class PlaceByPreemption(NamedTuple):
    """Where a preemptor goes, and what has left the fork for it."""

    placed: Placed
    removed_items: list[Item]
    """The victims, and the terminating Pods whose end the preemption counts on."""


class RehearsedScheduler:
    """Schedules the Pods of one rehearsal. Its methods raise LimitReachedError and CustomPluginError.

    The argument `daemon_row` is the only Node that a DaemonSet's Pod may use. For other Pods it is None.
    """

    def __init__(self, survey: Survey, chance: Chance) -> None:
        self._survey = survey
        self._chance = chance
        self.may_preempt = not survey.never_preempts
        """False while only the request's `preempt` lets a Pod evict."""

    def place(self, item: Item, daemon_row: int | None) -> Placed | None:
        """Return where the item goes, or None if it does not fit."""
        evaluation = self._survey.placer.evaluation(item)
        cycle = evaluation.cycle
        # Only Berth steers Pods away from the Nodes that a waiting gang needs.
        cycle.view.steers &= self._is_scheduled_by_berth(item)

        row = self._best_row(evaluation) if daemon_row is None else _row_if_feasible(evaluation, daemon_row)
        if row == NO_ROW:
            return None
        return Placed(item, cycle.view.columns.uids[row], cycle.reserve(row))

    def _best_row(self, evaluation: Evaluation) -> int:
        """Return the row of a feasible Node with the highest score, or NO_ROW if the item fits nowhere."""
        if not self._chance.varies_ties:
            return evaluation.row
        feasible_rows = np.flatnonzero(evaluation.codes == 0)
        if len(feasible_rows) == 0:
            return NO_ROW
        if len(feasible_rows) == 1:
            return int(feasible_rows[0])

        scored_rows = self._rows_to_score(evaluation.item, feasible_rows)
        scores = ranking(evaluation.cycle, scored_rows).steered_total()
        tied_rows = scored_rows[scores == scores.max()]
        best_row = self._chance.one_of(tied_rows.tolist())
        return choose_final_row(evaluation.cycle, best_row)  # applies what overrides the scores, such as a nomination

    def _rows_to_score(self, item: Item, feasible_rows: NDArray[np.intp]) -> NDArray[np.intp]:
        """Berth scores all feasible Nodes. kube-scheduler may score only 100 consecutive ones, from any start."""
        if len(feasible_rows) <= _FEASIBLE_NODES_TO_FIND or self._is_scheduled_by_berth(item):
            return feasible_rows
        offset = self._chance.one_of(range(len(feasible_rows)))
        rotated_rows = np.roll(feasible_rows, offset)
        return np.sort(rotated_rows[:_FEASIBLE_NODES_TO_FIND])

    def preempts(self, item: Item) -> bool:
        """Whether the item's scheduler would look for victims."""
        survey = self._survey
        if survey.always_preempts:  # the request asks for preemption
            return True
        if not self.may_preempt:
            return False
        if item.kind != POD or not survey.fork.view(item).has_lower_priority(item.priority):
            return False
        if self._is_scheduled_by_berth(item):
            return survey.preemptor.is_enabled
        # kube-scheduler preempts. Berth cannot know whether a third scheduler does, so each rehearsal guesses.
        return item.scheduler == DEFAULT_SCHEDULER or self._chance.assumes("whether its scheduler preempts")

    async def preempt(self, result: StepResult, item: Item, daemon_row: int | None) -> PlaceByPreemption | None:
        """Remove victims from the fork, and report them under `result`. Return None if nothing was removed."""
        survey = self._survey
        preemptor = item if daemon_row is None else self._tied_to_row(item, daemon_row)
        # Berth's own settings for preemption do not apply to a Pod that another scheduler places.
        uses_berth_settings = survey.always_preempts or self._is_scheduled_by_berth(preemptor)
        with_default_config = not uses_berth_settings

        plan = await survey.preemptor.plan(preemptor, with_default_config=with_default_config)
        if not isinstance(plan, Preemption):
            if survey.always_preempts:
                await survey.preemptor.carry_out(result, preemptor, plan)  # only records why there is no plan
            return None
        if not plan.victims:
            return None  # it waits for Pods that terminate already

        chosen_plan = await self._equally_good_plan(preemptor, plan, with_default_config=with_default_config)
        placed = await survey.preemptor.carry_out(result, preemptor, chosen_plan)
        if placed is None:
            return None
        return PlaceByPreemption(placed, [*chosen_plan.items, *chosen_plan.awaited])

    def _tied_to_row(self, pod: Item, daemon_row: int) -> Item:
        node_names = self._survey.fork.view(pod).columns.names
        allowed_nodes = [] if daemon_row == UNKNOWN_ROW else node_names[daemon_row : daemon_row + 1]
        return _tied_to_nodes(pod, allowed_nodes)

    async def _equally_good_plan(self, item: Item, plan: Preemption, *, with_default_config: bool) -> Preemption:
        """Break the tie between sets of victims: spare a random victim, and plan again while the cost is the same."""
        spared: set[str] = set()
        while self._tries_other_victims():
            spared.add(self._chance.one_of(plan.items).uid)
            alternative = await self._survey.preemptor.plan(item, spared, with_default_config=with_default_config)
            if not isinstance(alternative, Preemption) or alternative.cost != plan.cost:
                break
            plan = alternative
        return plan

    def _tries_other_victims(self) -> bool:
        """True with a chance of two in three if ties vary, and otherwise never."""
        return self._chance.one_of((False, True, True))

    def _is_scheduled_by_berth(self, item: Item) -> bool:
        return self._survey.reader.kind(item).eligibility.is_ours(item)


def could_use_node(fork: Fork, item: Item, node: str) -> bool:
    """Whether a Node has the resources for the item once all lower priorities are gone. Cheaper than a cycle."""
    candidate = fork.candidate_named(item.pool, node)
    if candidate is None or candidate.capacity is None:
        return False

    # The item's requests, plus those of the Pods that it cannot evict.
    needed = Counter(dict(item.requests))
    for uid in fork.occupancy.ledger.items_on(candidate.uid):
        occupant = fork.occupancy.where(uid)[candidate.uid]
        if occupant.priority >= item.priority:
            for resource, amount in occupant.requests:
                needed[resource] += amount

    # A resource that the Node does not list passes here, and is left to the filters.
    listed_resources = [resource for resource, _ in item.requests if resource in candidate.capacity]
    return all(needed[resource] <= candidate.capacity[resource] for resource in listed_resources)


def depends_on_others(item: Item) -> bool:
    """Whether an item may come to fit although no capacity is freed, as when the target of its affinity is bound."""
    if item.kind != POD:
        return True
    needs = needs_of(item)
    return bool(needs.spreads or needs.affinities.required)


def _row_if_feasible(evaluation: Evaluation, daemon_row: int) -> int:
    """Return the row of a DaemonSet's Node, or NO_ROW if that is not known or a filter rejects it."""
    if daemon_row == UNKNOWN_ROW:
        return NO_ROW
    is_rejected = evaluation.cycle.filter_one(daemon_row)
    return NO_ROW if is_rejected else daemon_row


def _tied_to_nodes(pod: Item, nodes: Sequence[str]) -> Item:
    """Return the Pod with a node affinity for only these Nodes, as the DaemonSet controller would write it."""
    terms = [{"matchFields": [{"key": "metadata.name", "operator": "In", "values": [node]}]} for node in nodes]
    affinity = compile_node_selector({"nodeSelectorTerms": terms}, "", Faults())
    return replace(pod, spec=replace(needs_of(pod), nodes=affinity))

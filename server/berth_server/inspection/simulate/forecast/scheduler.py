"""Stands in for all schedulers of the cluster in a rehearsal: it chooses a Node for a Pod, or victims.

Berth's own filters and scores decide, also for the Pods of other schedulers. But kube-scheduler picks at random among
equally good Nodes, and a rollout may complete after one pick and get stuck after another. So `Chance` breaks the ties.
A row is the index of a Node in the pool.
"""

from collections import Counter
from collections.abc import Sequence
from dataclasses import replace
from typing import Final

import numpy as np

from berth_server.api.simulation import StepResult
from berth_server.framework.choice import chosen
from berth_server.framework.steering import ranking
from berth_server.groups.model.outcome import Placed
from berth_server.inspection.simulate.forecast.survey import Survey
from berth_server.kinds.pod.controllers.chance import Chance
from berth_server.kinds.pod.model.node_selectors import compile_node_selector
from berth_server.kinds.pod.model.objects import POD
from berth_server.kinds.pod.model.spec import DEFAULT_SCHEDULER, needs_of
from berth_server.objects.faults import Faults
from berth_server.objects.item import Item
from berth_server.placement.cycle.evaluation import Evaluation
from berth_server.placement.preemption.search.result import Preemption

_NO_ROW: Final = -1
_LEAST_SCORED: Final = 100
"""In a larger cluster, kube-scheduler may stop its search at this many feasible Nodes."""


class RehearsedScheduler:
    """Schedules the Pods of one rehearsal. Its methods raise LimitReachedError and CustomPluginError.

    The argument `row` is the only Node that a DaemonSet's Pod may use, or _NO_ROW if there is none. For other Pods
    it is None.
    """

    def __init__(self, survey: Survey, chance: Chance) -> None:
        self._survey = survey
        self._chance = chance

    def place(self, item: Item, row: int | None) -> Placed | None:
        """Return where the item goes, or None if it does not fit."""
        evaluation = self._survey.placer.evaluation(item)
        cycle = evaluation.cycle
        # Only Berth steers Pods away from the Nodes that a waiting gang needs.
        cycle.view.steers &= self._is_ours(item)
        if row is None:
            row = self._best(evaluation)
        elif row != _NO_ROW and cycle.filter_one(row):
            return None  # a filter rejects the DaemonSet's Node
        return None if row == _NO_ROW else Placed(item, cycle.view.columns.uids[row], cycle.reserve(row))

    def _best(self, evaluation: Evaluation) -> int:
        """Return the row of a feasible Node with the highest score, or _NO_ROW if the item fits nowhere."""
        if not self._chance.varies_ties:
            return evaluation.row
        rows = np.flatnonzero(evaluation.codes == 0)  # the Nodes that no filter rejects
        if len(rows) <= 1:
            return next(map(int, rows), _NO_ROW)
        if len(rows) > _LEAST_SCORED and not self._is_ours(evaluation.item):
            # Score only 100 consecutive feasible Nodes, from a random start, as kube-scheduler may.
            rows = np.sort(np.roll(rows, self._chance.one_of(range(len(rows))))[:_LEAST_SCORED])
        totals = ranking(evaluation.cycle, rows).merit()  # one number for each row; higher is better
        best = self._chance.one_of(rows[totals == totals.max()].tolist())
        return chosen(evaluation.cycle, best)  # applies what overrides the scores, such as a nomination

    def preempts(self, item: Item) -> bool:
        """Whether the item's scheduler would look for victims."""
        survey = self._survey
        if survey.always_preempts:  # the request asks for preemption
            return True
        if survey.never_preempts:  # a remedy is being proven
            return False
        if item.kind != POD or not survey.fork.view(item).has_lower_priority(item.priority):
            return False
        if self._is_ours(item):
            return survey.preemptor.is_enabled
        return item.scheduler == DEFAULT_SCHEDULER or self._chance.assumes("whether its scheduler preempts")

    async def preempt(self, result: StepResult, item: Item, row: int | None) -> tuple[Placed, list[Item]] | None:
        """Remove victims from the fork. Return the item's place and the removed items, or None if none were."""
        survey = self._survey
        if row is not None:
            # The slice has the name of the DaemonSet's Node, and is empty for _NO_ROW.
            item = _tied_to(item, survey.fork.view(item).columns.names[row : row + 1])
        # Berth's own settings for preemption do not apply to a Pod that another scheduler places.
        by_defaults = not (survey.always_preempts or self._is_ours(item))
        plan = await survey.preemptor.plan(item, by_defaults=by_defaults)
        if not isinstance(plan, Preemption):
            if survey.always_preempts:
                await survey.preemptor.carry_out(result, item, plan)  # to report why
            return None
        if not plan.victims:
            return None  # it waits for Pods that terminate already
        plan = await self._equally_good_plan(item, plan, by_defaults=by_defaults)
        placed = await survey.preemptor.carry_out(result, item, plan)
        # The victims, and the terminating Pods whose end the plan counts on.
        return None if placed is None else (placed, [*plan.items, *plan.awaited])

    async def _equally_good_plan(self, item: Item, plan: Preemption, *, by_defaults: bool) -> Preemption:
        """Break the tie between sets of victims: spare a random victim, and plan again while the cost is the same."""
        spared: set[str] = set()
        # If ties vary, the loop goes on with a chance of two in three. Otherwise `one_of` gives the first option.
        while self._chance.one_of((False, True, True)):
            spared.add(self._chance.one_of(plan.items).uid)
            alternative = await self._survey.preemptor.plan(item, spared, by_defaults=by_defaults)
            if not isinstance(alternative, Preemption) or alternative.cost != plan.cost:
                break
            plan = alternative
        return plan

    def could_use(self, item: Item, node: str) -> bool:
        """Whether a Node has the resources for the item once all lower priorities are gone. Cheaper than a cycle."""
        fork = self._survey.fork
        candidate = fork.candidate_named(item.pool, node)
        if candidate is None or candidate.capacity is None:
            return False
        # The item's requests, plus those of the Pods that it cannot evict.
        needed = Counter(dict(item.requests))
        for uid in fork.occupancy.ledger.items_on(candidate.uid):
            presence = fork.occupancy.where(uid)[candidate.uid]
            if presence.priority >= item.priority:
                for resource, amount in presence.requests:
                    needed[resource] += amount
        # A resource that the Node does not list passes here, and is left to the filters.
        return all(needed[name] <= candidate.capacity.get(name, needed[name]) for name, _ in item.requests)

    def _is_ours(self, item: Item) -> bool:
        """Whether Berth is the item's scheduler."""
        return self._survey.reader.kind(item).eligibility.is_ours(item)


def depends_on_others(item: Item) -> bool:
    """Whether an item may come to fit although no capacity is freed, as when the target of its affinity is bound."""
    return item.kind != POD or bool(needs_of(item).spreads or needs_of(item).affinities.required)


def _tied_to(pod: Item, nodes: Sequence[str]) -> Item:
    """Return the Pod with a node affinity for only these Nodes, as the DaemonSet controller would write it."""
    terms = [{"matchFields": [{"key": "metadata.name", "operator": "In", "values": [node]}]} for node in nodes]
    affinity = compile_node_selector({"nodeSelectorTerms": terms}, "", Faults())
    return replace(pod, spec=replace(needs_of(pod), nodes=affinity))

"""Plays `kubectl drain` in a rehearsal. `forecaster` calls `prepare`, `play` and `results`, in that order.

The drained Nodes are cordoned already. Their Pods are evicted as the PodDisruptionBudgets allow, and the controllers
create replacements. A drain completes if its Nodes are empty, and each of their workloads has as many bound and ready
Pods as before.

For example, the drained Node has both Pods of a Deployment whose budget has minAvailable 1. The first Pod is evicted at
once, and the second when the first one's replacement is ready. If that replacement fits nowhere, the drain is stuck.
"""

from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from typing import Final

from berth_server.api.simulation import StepForecast, StepName, StepResult
from berth_server.api.verdict import Verdict
from berth_server.inspection.controllers.base import OwnedPod
from berth_server.inspection.controllers.census import OwnerKey
from berth_server.inspection.controllers.eviction import BudgetModel, may_evict
from berth_server.inspection.simulate.forecast import blockers
from berth_server.inspection.simulate.forecast.participant import Participant
from berth_server.inspection.simulate.forecast.rehearsal import Rehearsal
from berth_server.objects.budget import BUDGET
from berth_server.objects.candidate import POD
from berth_server.objects.gang_owners import JOB
from berth_server.objects.item import Item
from berth_server.objects.related import RelatedKey
from berth_server.objects.template import TEMPLATES
from berth_server.objects.workload import controller_name, job_of
from berth_server.placement.preemption.summary import NO_BUDGETS

_UNKNOWN_JOB: Final = "whether its Job survives an eviction; Berth cannot see that Job"


@dataclass
class _DrainedWorkload:
    """A workload with Pods on the drained Nodes, and what it had before the drain."""

    owner: Participant
    leaving_pods: list[OwnedPod]
    """Its Pods on the drained Nodes."""
    bound_before: set[OwnedPod]
    """Its bound Pods in the whole cluster, except those on dead Nodes that are not drained."""
    available_before: int
    """How many of `bound_before` were available."""
    fails_job: bool
    """Whether the workload is a Job that the evictions make fail."""
    forecast: StepForecast | None = None
    """How the drain ends, before any Pod is deleted by force. None if `play` has not got that far."""


class DrainRehearsal:
    """The drain in one rehearsal. `nodes` are the names of the drained candidates."""

    def __init__(self, rehearsal: Rehearsal, nodes: frozenset[str]) -> None:
        self._rehearsal = rehearsal
        self._survey = rehearsal.survey
        self._nodes = nodes
        self._workloads: list[_DrainedWorkload] = []
        self._budgets: dict[RelatedKey, BudgetModel] = {}
        self._budgets_of: dict[OwnedPod, list[BudgetModel]] = {}
        """Every Pod to evict, with the budgets that select it."""

    # --- before the drain -----------------------------------------------------------------------------------------

    async def prepare(self, items: Sequence[Item]) -> None:
        """Find the workloads and the budgets of the items on the drained candidates."""
        leaving_items = [item for item in items if not self._leaves_by_itself(item)]
        leaving_items.sort(key=_queue_order)
        leaving_uids = {item.uid for item in leaving_items}
        owner_keys = dict.fromkeys(OwnerKey.of_item(item) for item in leaving_items)  # each once, in order

        for key in owner_keys:
            workload = await self._join_workload(key, leaving_uids)
            self._workloads.append(workload)
            async for pod in self._survey.limits.pause.each(workload.leaving_pods):
                self._budgets_of[pod] = await self._budgets_selecting(pod.item)

    def _leaves_by_itself(self, item: Item) -> bool:
        """Whether the item is cancelled or terminates, and is not stuck: its Node is alive, and it is not overdue."""
        is_stuck = item.assigned_name in self._rehearsal.dead_nodes or item.uid in self._survey.stuck_terminating
        return (item.cancelled or item.terminating) and not is_stuck

    async def _join_workload(self, key: OwnerKey, leaving_uids: set[str]) -> _DrainedWorkload:
        """Let a workload join the rehearsal, and record what it has before the drain."""
        owner = await self._rehearsal.join(key)
        leaving_pods = [pod for pod in owner.model.pods if pod.item.uid in leaving_uids]
        example = leaving_pods[0].item
        kind, _, name = controller_name(example).partition("/")
        owner.result = replace(owner.result, name=StepName(kind, key.namespace, name), pools=[example.pool])
        owner.is_asked_about = True  # as opposed to a workload that only competes for capacity
        owner.evicted = [pod.item for pod in leaving_pods]

        bound_before = self._bound_pods_to_preserve(owner, leaving_pods)
        available_before = _count_available(bound_before)
        fails_job = self._fails_job(example, evictions=len(leaving_pods))
        return _DrainedWorkload(owner, leaving_pods, bound_before, available_before, fails_job)

    def _bound_pods_to_preserve(self, owner: Participant, leaving_pods: Sequence[OwnedPod]) -> set[OwnedPod]:
        """Return the bound Pods that the drain must keep or replace: all but those on dead, undrained Nodes."""
        preserved = set()
        for pod in owner.model.active:
            if not pod.node:
                continue
            is_node_alive = pod.node not in self._rehearsal.dead_nodes
            if is_node_alive or pod in leaving_pods:
                preserved.add(pod)
        return preserved

    def _fails_job(self, item: Item, evictions: int) -> bool:
        """Whether the item belongs to a Job that has too few retries left for this many evictions."""
        job = job_of(item, self._survey.fork.related)
        if job is None or job.evictions_left is None:
            return False  # no known Job, or one that survives any number of evictions
        if evictions <= job.evictions_left:
            return False
        if controller_name(item).startswith("JobSet/"):
            # Berth cannot know that, so each rehearsal guesses.
            is_restarted = self._rehearsal.chance.assumes("whether its JobSet restarts a failed Job")
            return not is_restarted
        return True

    async def _budgets_selecting(self, item: Item) -> list[BudgetModel]:
        fork = self._survey.fork
        keys_in_namespace = sorted(fork.references.keys_to(item.kind, BUDGET, item.namespace))
        budgets = []
        for key in keys_in_namespace:
            if not fork.related[key].value.selector.matches(item.labels):
                continue
            if key not in self._budgets:
                self._budgets[key] = await self._model_budget(key)
            budgets.append(self._budgets[key])
        return budgets

    async def _model_budget(self, key: RelatedKey) -> BudgetModel:
        """Make the model of a budget. Every workload that the budget selects joins, because its Pods count too."""
        item_kind, *_ = key
        budget = self._survey.fork.related[key]
        selector = budget.value.selector
        controllers = []
        async for census in self._survey.limits.pause.each(self._survey.workloads_by_namespace[budget.namespace]):
            if any(item.kind == item_kind and selector.matches(item.labels) for item in census.live):
                owner = await self._rehearsal.join(census.key)
                controllers.append(owner.model)
        return BudgetModel(budget.name, budget.value, controllers)

    # --- the drain ------------------------------------------------------------------------------------------------

    async def play(self) -> None:
        """Evict the Pods, and record how the drain ends for each workload."""
        if not self._workloads:
            return
        rehearsal = self._rehearsal
        leaving_pods = self._budgets_of.keys()
        rehearsal.queue_evictions(leaving_pods, lambda pod: may_evict(pod, self._budgets_of[pod]))
        await rehearsal.run_until_idle()
        async for workload in self._survey.limits.pause.each(self._workloads):
            workload.forecast = self._forecast(workload)
            self._unblock_stateful_set(workload)

        # Delete the remaining Pods by force, to find out whether they would fit elsewhere. That tells a drain which
        # only a budget blocks from one that also lacks capacity.
        await rehearsal.force_delete(leaving_pods)
        await rehearsal.run_until_idle()

    def _unblock_stateful_set(self, workload: _DrainedWorkload) -> None:
        """Let a stuck StatefulSet create all Pods at once. Otherwise one stuck Pod would hide whether the rest fit."""
        owner = workload.owner
        if workload.forecast is not blockers.COMPLETES and owner.census.key.kind == "StatefulSet":
            owner.model.lift_limits()
            self._rehearsal.queue_sync(owner)

    def _forecast(self, workload: _DrainedWorkload) -> StepForecast:
        """Return what blocks the drain for one workload, or COMPLETES. The rehearsal must have come to rest."""
        owner = workload.owner
        for pod in workload.leaving_pods:
            if pod.item.kind == POD and not pod.item.owners:
                return blockers.of_bare_pod(pod)
            if not pod.is_terminating:  # its eviction was refused
                return blockers.of_eviction(self._rehearsal, pod, self._budgets_of[pod])
            if not pod.is_gone:  # it was evicted, and does not stop
                return blockers.of_pod(self._rehearsal, pod)
        if workload.fails_job:
            return blockers.of_failing_job(owner.census.key.name)
        for pod in owner.model.active:
            is_back_on_drained_node = pod.node in self._nodes  # a replacement that tolerates or bypasses the cordon
            if is_back_on_drained_node:
                return blockers.of_return(pod)

        must_be_available = min(workload.available_before, owner.model.wanted)
        if self._unplaced_count(workload) > 0 or _count_available(owner.model.pods) < must_be_available:
            return blockers.explain_stuck_controller(self._rehearsal, owner)
        return blockers.COMPLETES

    def _unplaced_count(self, workload: _DrainedWorkload) -> int:
        """Return how many fewer Pods have a usable Node than before the drain, as far as the controller wants them."""
        must_be_bound = min(len(workload.bound_before), workload.owner.model.wanted)
        return max(must_be_bound - len(self._pods_on_usable_nodes(workload)), 0)

    def _pods_on_usable_nodes(self, workload: _DrainedWorkload) -> list[OwnedPod]:
        unusable_nodes = self._nodes | self._rehearsal.dead_nodes
        return [pod for pod in workload.owner.model.active if pod.node and pod.node not in unusable_nodes]

    # --- after the drain ------------------------------------------------------------------------------------------

    async def results(self, failure: Verdict | None) -> list[StepResult]:
        """Return one result for each top owner, such as a JobSet. `failure` is why `play` was broken off, if it was."""
        by_owner: dict[StepName, StepResult] = {}
        for workload in self._workloads:
            result = await self._result(workload, failure)
            earlier = by_owner.get(result.name)
            by_owner[result.name] = result if earlier is None else _merge_results(earlier, result)
        return list(by_owner.values())

    async def _result(self, workload: _DrainedWorkload, failure: Verdict | None) -> StepResult:
        """Report how many of a workload's evicted Pods have a new place and, if not all do, why."""
        evicted = workload.leaving_pods[0].item
        replacement = self._survey.reader.kind(evicted).simulation.recreated(evicted)
        result = await self._count_placements(workload, replacement)

        # A result's `last` is the verdict on the last Pod that was tried, and so says why Pods are left without a Node.
        if failure is not None:
            return replace(result, last=failure)
        if result.placed == result.items:
            return replace(result, last=self._survey.placer.verdict_if_placed(replacement))
        return self._with_why_unplaced(result, workload)

    def _with_why_unplaced(self, result: StepResult, workload: _DrainedWorkload) -> StepResult:
        """Add to the result why Pods have no new place, even after the old ones were deleted by force."""
        pending_pods = [pod for pod in workload.owner.model.active if not pod.node]
        if pending_pods:
            return blockers.with_why_pending(self._rehearsal, result, [pending_pods[-1]])
        # `workload.forecast` may name a budget, which the forced deletion has since overcome.
        remaining_blocker = self._forecast(workload)
        return replace(result, last=remaining_blocker.verdict)

    async def _count_placements(self, workload: _DrainedWorkload, replacement: Item) -> StepResult:
        """Return a result with the counts and caveats. `replacement` is a pending copy of an evicted Pod."""
        owner = workload.owner
        evicted_count = len(workload.leaving_pods)
        placed_count = 0 if workload.fails_job else max(evicted_count - self._unplaced_count(workload), 0)
        new_nodes = [pod.node for pod in self._pods_on_usable_nodes(workload) if pod not in workload.bound_before]
        return replace(
            await self._survey.placer.with_scheduling_caveats(owner.result, replacement),
            step=replace(owner.result.step, count=evicted_count),
            items=evicted_count,
            placed=placed_count,
            items_placed=placed_count,
            placements=Counter(new_nodes[:placed_count]),
            caveats=[*self._caveats(workload), *owner.factory.caveats],
            forecast=workload.forecast,
        )

    def _caveats(self, workload: _DrainedWorkload) -> Iterator[str]:
        """Yield what the rehearsal could not take into account for a workload."""
        item = workload.leaving_pods[0].item
        owner_kind = workload.owner.census.key.kind
        is_pod = not item.pool.namespace  # only the pool of Nodes has no namespace
        if is_pod:
            if owner_kind == JOB and job_of(item, self._survey.fork.related) is None:
                yield _UNKNOWN_JOB
            elif item.owners and owner_kind not in TEMPLATES:  # not a built-in workload
                yield f"what the operator of a {owner_kind} does; Berth places a copy of each Pod"
            if self._survey.fork.view(item).is_forbidden(BUDGET):  # Berth may not list PodDisruptionBudgets
                yield NO_BUDGETS
        if item.group:
            yield f"its PodGroup {item.group}: the members are placed one by one"


def _queue_order(item: Item) -> tuple[int, int, str, str]:
    """Sort as a scheduler's queue does: the highest priority first, and then the oldest."""
    return -item.priority, item.arrival, item.namespace, item.name


def _count_available(pods: Iterable[OwnedPod]) -> int:
    return sum(1 for pod in pods if pod.is_available)


def _merge_results(first: StepResult, second: StepResult) -> StepResult:
    """Add up the results of two workloads with one top owner. The explanation is that of the first that fails."""
    items = first.items + second.items
    placed = first.placed + second.placed
    return replace(
        second if first.fits else first,
        step=replace(first.step, count=items),
        items=items,
        placed=placed,
        items_placed=placed,
        placements=Counter(first.placements) + Counter(second.placements),
        caveats=list(dict.fromkeys([*first.caveats, *second.caveats])),
        forecast=second.forecast if first.forecast is blockers.COMPLETES else first.forecast,
    )

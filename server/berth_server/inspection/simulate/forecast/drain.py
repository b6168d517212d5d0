"""Plays `kubectl drain` in a rehearsal. `forecaster` calls `prepare`, `play` and `results`, in that order.

The drained Nodes are cordoned already. Their Pods are evicted as the PodDisruptionBudgets allow, and the controllers
create replacements. A drain completes if its Nodes are empty, and each of their workloads has as many bound and ready
Pods as before.

For example, the drained Node has both Pods of a Deployment whose budget has minAvailable 1. The first Pod is evicted at
once, and the second when the first one's replacement is ready. If that replacement fits nowhere, the drain is stuck.
"""

from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field, replace
from typing import Final

from berth_server.api.simulation import StepForecast, StepName, StepResult
from berth_server.api.verdict import Verdict
from berth_server.inspection.simulate.forecast import blockers
from berth_server.inspection.simulate.forecast.rehearsal import Participant, Rehearsal
from berth_server.kinds.pod.controllers.base import OwnedPod
from berth_server.kinds.pod.controllers.census import OwnerKey
from berth_server.kinds.pod.controllers.eviction import BudgetModel, may_evict
from berth_server.kinds.pod.model.objects import POD
from berth_server.objects.budget import BUDGET
from berth_server.objects.gang_owners import JOB, JobProgress, progress_of
from berth_server.objects.item import Item
from berth_server.objects.related import RelatedKey
from berth_server.objects.template import TEMPLATES
from berth_server.objects.workload import controller_name, owner_of
from berth_server.placement.preemption.summary import NO_BUDGETS

_UNKNOWN_JOB: Final = "whether its Job survives an eviction; Berth cannot see that Job"


@dataclass
class _Move:
    """The Pods that one workload has on the drained Nodes, and what it had before the drain."""

    owner: Participant
    pods: list[OwnedPod] = field(default_factory=list)
    bound: set[OwnedPod] = field(default_factory=set)
    """The workload's bound Pods in the whole cluster, except those on dead Nodes that are not drained."""
    ready: int = 0
    """How many of `bound` were available."""
    fails_job: bool = False
    """Whether the workload is a Job that the evictions make fail."""
    forecast: StepForecast | None = None
    """None until the drain has been played to its end."""


class DrainRehearsal:
    """The drain in one rehearsal. `nodes` are the names of the drained candidates."""

    def __init__(self, rehearsal: Rehearsal, nodes: frozenset[str]) -> None:
        self._rehearsal = rehearsal
        self._survey = rehearsal.survey
        self._nodes = nodes
        self._moves: list[_Move] = []
        self._budgets: dict[RelatedKey, BudgetModel] = {}
        self._budgets_of: dict[OwnedPod, list[BudgetModel]] = {}
        """Every Pod to evict, with the budgets that select it."""

    async def prepare(self, items: Sequence[Item]) -> None:
        """Find the workloads and the budgets of the items on the drained candidates."""
        dead = self._rehearsal.dead  # the Nodes on which no Pod starts or stops
        overdue = self._survey.stuck_terminating
        # A terminating Pod goes by itself, unless its Node is dead or it should have gone long ago.
        leaving = [item for item in items if not item.terminating or item.assigned_name in dead or item.uid in overdue]
        # In the order of a scheduler's queue: the highest priority first, and then the oldest.
        leaving.sort(key=lambda item: (-item.priority, item.arrival, item.namespace, item.name))
        uids = {item.uid for item in leaving}
        for key in dict.fromkeys(map(OwnerKey.of_item, leaving)):
            move = await self._begin_move(key, uids)
            self._moves.append(move)
            async for pod in self._survey.limits.pause.each(move.pods):
                self._budgets_of[pod] = [await self._budget(budget) for budget in self._budgets_selecting(pod.item)]

    async def _begin_move(self, key: OwnerKey, leaving_uids: set[str]) -> _Move:
        """Let a workload join the rehearsal, and record what it has before the drain."""
        dead = self._rehearsal.dead
        owner = await self._rehearsal.join(key)
        pods = [pod for pod in owner.model.pods if pod.item.uid in leaving_uids]
        kind, _, name = controller_name(pods[0].item).partition("/")
        owner.result = replace(owner.result, name=StepName(kind, key.namespace, name), pools=[pods[0].item.pool])
        owner.is_asked_about = True  # as opposed to a workload that only competes for capacity
        owner.evicted = [pod.item for pod in pods]
        bound = {pod for pod in owner.model.active if pod.node and (pod.node not in dead or pod in pods)}
        ready = sum(pod.is_available for pod in bound)
        return _Move(owner, pods, bound, ready, fails_job=self._fails_job(pods))

    async def play(self) -> None:
        """Evict the Pods, and record how the drain ends for each workload.

        Pods that are left are then deleted by force, to find out whether they would fit elsewhere. That tells a drain
        which only a budget blocks from one that also lacks capacity.
        """
        rehearsal = self._rehearsal
        if not self._moves:
            return
        rehearsal.evict(self._budgets_of, lambda pod: may_evict(pod, self._budgets_of[pod]))
        await rehearsal.settle()
        async for move in self._survey.limits.pause.each(self._moves):
            move.forecast = self._forecast(move)
            # A StatefulSet creates its Pods one at a time, so one stuck Pod would hide whether the others fit.
            if move.forecast is not blockers.COMPLETES and move.owner.census.key.kind == "StatefulSet":
                move.owner.model.lift_limits()
                rehearsal.wake(move.owner)
        await rehearsal.remove(self._budgets_of)
        await rehearsal.settle()

    async def results(self, failure: Verdict | None) -> list[StepResult]:
        """Return one result for each top owner, such as a JobSet. `failure` is why `play` was broken off, if it was."""
        merged: dict[StepName, StepResult] = {}
        for move in self._moves:
            result = await self._result(move, failure)
            merged[result.name] = _merged(merged[result.name], result) if result.name in merged else result
        return list(merged.values())

    def _job_of(self, item: Item) -> JobProgress | None:
        """Return the progress of the Job that owns the item, or None if the state has no such Job."""
        job_key = item.kind, JOB, item.namespace, OwnerKey.of_item(item).name
        return progress_of(self._survey.fork.related.get(job_key))

    def _fails_job(self, pods: Sequence[OwnedPod]) -> bool:
        """Whether evicting these Pods of one workload fails their Job, because it has too few retries left."""
        item = pods[0].item
        job = self._job_of(item) if owner_of(item).is_job else None
        if job is None or job.evictions_left is None:
            return False  # no known Job, or one that survives any number of evictions
        if len(pods) <= job.evictions_left:
            return False
        is_of_job_set = controller_name(item).startswith("JobSet/")
        # Berth cannot know that. `assumes` is True in the rehearsals in which the JobSet does restart the Job.
        return not (is_of_job_set and self._rehearsal.chance.assumes("whether its JobSet restarts a failed Job"))

    def _budgets_selecting(self, item: Item) -> list[RelatedKey]:
        fork = self._survey.fork
        keys = sorted(fork.references.keys_to(item.kind, BUDGET, item.namespace))
        return [key for key in keys if fork.related[key].value.selector.matches(item.labels)]

    async def _budget(self, key: RelatedKey) -> BudgetModel:
        """Return the model of a budget. Every workload that the budget selects joins, because its Pods count too."""
        if key not in self._budgets:
            item_kind, *_ = key
            budget = self._survey.fork.related[key]
            models = []
            async for census in self._survey.limits.pause.each(self._survey.by_namespace[budget.namespace]):
                if any(item.kind == item_kind and budget.value.selector.matches(item.labels) for item in census.live):
                    owner = await self._rehearsal.join(census.key)
                    models.append(owner.model)
            self._budgets[key] = BudgetModel(budget.name, budget.value, models)
        return self._budgets[key]

    def _forecast(self, move: _Move) -> StepForecast:
        """Return what blocks the drain for one workload, or COMPLETES. The rehearsal must have come to rest."""
        rehearsal = self._rehearsal
        model = move.owner.model
        for pod in move.pods:
            if pod.item.kind == POD and not pod.item.owners:
                return blockers.of_bare_pod(pod)
            if not pod.is_terminating:  # its eviction was refused
                return blockers.of_eviction(rehearsal, pod, self._budgets_of[pod])
            if not pod.is_gone:  # it was evicted, and does not stop
                return blockers.of_pod(rehearsal, pod)
        if move.fails_job:
            return blockers.of_failing_job(move.owner.census.key.name)
        if returned := self._pod_on_drained_node(move):
            return blockers.of_return(returned)
        available = sum(pod.is_available for pod in model.pods)
        must_be_available = min(move.ready, model.wanted)
        if self._unplaced_count(move) or available < must_be_available:
            return blockers.of_controller(rehearsal, move.owner)
        return blockers.COMPLETES

    def _pod_on_drained_node(self, move: _Move) -> OwnedPod | None:
        return next((pod for pod in move.owner.model.active if pod.node in self._nodes), None)

    def _pods_elsewhere(self, move: _Move) -> list[OwnedPod]:
        """Return the workload's Pods that are bound to a Node which is neither drained nor dead."""
        useless = {"", *self._nodes, *self._rehearsal.dead}  # "" is the Node of a Pending Pod
        return [pod for pod in move.owner.model.active if pod.node not in useless]

    def _unplaced_count(self, move: _Move) -> int:
        """Return how many fewer Pods have a usable Node than before the drain, as far as the controller wants them."""
        must_be_bound = min(len(move.bound), move.owner.model.wanted)
        return max(must_be_bound - len(self._pods_elsewhere(move)), 0)

    async def _result(self, move: _Move, failure: Verdict | None) -> StepResult:
        """Report how many of a workload's evicted Pods have a new place and, if not all do, why."""
        owner = move.owner
        count = len(move.pods)
        old = move.pods[0].item
        new = self._survey.reader.kind(old).simulation.recreated(old)  # a pending copy, like its replacement
        placed = 0 if move.fails_job else max(count - self._unplaced_count(move), 0)
        nodes = [pod.node for pod in self._pods_elsewhere(move) if pod not in move.bound]
        result = replace(
            await self._survey.placer.with_scheduling_caveats(owner.result, new),
            step=replace(owner.result.step, count=count),
            items=count,
            placed=placed,
            items_placed=placed,
            placements=Counter(nodes[:placed]),
            caveats=[*self._caveats(owner, old), *owner.factory.caveats],
            forecast=move.forecast,
        )
        # A result's `last` is the verdict on the last Pod that was tried, and so says why Pods are left without a Node.
        was_broken_off = failure is not None or move.forecast is None
        if was_broken_off or placed == count:
            return replace(result, last=failure or self._survey.placer.verdict_if_placed(new))
        if pending := [pod for pod in owner.model.active if not pod.node]:
            return blockers.with_why_pending(self._rehearsal, result, pending[-1:])
        return replace(result, last=self._forecast(move).verdict)

    def _caveats(self, owner: Participant, item: Item) -> Iterator[str]:
        """Yield what the rehearsal could not take into account for a workload. `item` is one of its evicted items."""
        is_pod = not item.pool.namespace  # only the pool of Nodes has no namespace
        if is_pod:
            if owner.census.key.kind == JOB and self._job_of(item) is None:
                yield _UNKNOWN_JOB
            elif item.owners and owner.census.key.kind not in TEMPLATES:  # not a built-in workload
                yield f"what the operator of a {owner.census.key.kind} does; Berth places a copy of each Pod"
            if self._survey.fork.view(item).is_forbidden(BUDGET):  # Berth may not list PodDisruptionBudgets
                yield NO_BUDGETS
        if item.group:
            yield f"its PodGroup {item.group}: the members are placed one by one"


def _merged(first: StepResult, second: StepResult) -> StepResult:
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

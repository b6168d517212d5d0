"""Rehearses `kubectl drain`.

A drain completes if its Nodes are empty, and each of their workloads has as many bound and ready Pods as before.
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
    ready: int = 0
    fails_job: bool = False
    forecast: StepForecast | None = None


class DrainRehearsal:
    """`nodes` are the names of the drained candidates."""

    def __init__(self, rehearsal: Rehearsal, nodes: frozenset[str]) -> None:
        self._rehearsal = rehearsal
        self._survey = rehearsal.survey
        self._nodes = nodes
        self._moves: list[_Move] = []
        self._budgets: dict[RelatedKey, BudgetModel] = {}
        self._budgets_of: dict[OwnedPod, list[BudgetModel]] = {}

    async def prepare(self, items: Sequence[Item]) -> None:
        """Find the workloads and the budgets of the items on the drained candidates."""
        dead = self._rehearsal.dead
        overdue = self._survey.overdue
        leaving = [item for item in items if not item.terminating or item.assigned_name in dead or item.uid in overdue]
        leaving.sort(key=lambda item: (-item.priority, item.arrival, item.namespace, item.name))
        uids = {item.uid for item in leaving}
        for key in dict.fromkeys(map(OwnerKey.of_item, leaving)):
            owner = await self._rehearsal.join(key)
            pods = [pod for pod in owner.model.pods if pod.item.uid in uids]
            kind, _, name = controller_name(pods[0].item).partition("/")
            owner.result = replace(owner.result, name=StepName(kind, key.namespace, name), pools=[pods[0].item.pool])
            owner.is_asked_about = True
            owner.evicted = [pod.item for pod in pods]
            bound = {pod for pod in owner.model.active if pod.node and (pod.node not in dead or pod in pods)}
            move = _Move(owner, pods, bound, sum(pod.is_available for pod in bound), self._fails_job(pods))
            self._moves.append(move)
            async for pod in self._survey.limits.pause.each(pods):
                self._budgets_of[pod] = [await self._budget(found) for found in self._selecting(pod.item)]

    async def play(self) -> None:
        """Drain. What is left is then deleted by force, to find out whether it would fit elsewhere."""
        rehearsal = self._rehearsal
        if not self._moves:
            return
        rehearsal.evict(self._budgets_of, lambda pod: may_evict(pod, self._budgets_of[pod]))
        await rehearsal.settle()
        async for move in self._survey.limits.pause.each(self._moves):
            move.forecast = self._forecast(move)
            if move.forecast is not blockers.COMPLETES and move.owner.census.key.kind == "StatefulSet":
                move.owner.model.lift_limits()
                rehearsal.wake(move.owner)
        await rehearsal.remove(self._budgets_of)
        await rehearsal.settle()

    async def results(self, failure: Verdict | None) -> list[StepResult]:
        """Return one result for each top owner. `failure` is why `play` was broken off."""
        merged: dict[StepName, StepResult] = {}
        for move in self._moves:
            result = await self._result(move, failure)
            merged[result.name] = _merged(merged[result.name], result) if result.name in merged else result
        return list(merged.values())

    def _job_of(self, item: Item) -> JobProgress | None:
        return progress_of(self._survey.fork.related.get((item.kind, JOB, item.namespace, OwnerKey.of_item(item).name)))

    def _fails_job(self, pods: Sequence[OwnedPod]) -> bool:
        item = pods[0].item
        job = self._job_of(item) if owner_of(item).is_job else None
        if job is None or job.evictions_left is None or len(pods) <= job.evictions_left:
            return False
        is_of_job_set = controller_name(item).startswith("JobSet/")
        return not (is_of_job_set and self._rehearsal.chance.assumes("whether its JobSet restarts a failed Job"))

    def _selecting(self, item: Item) -> list[RelatedKey]:
        fork = self._survey.fork
        keys = sorted(fork.references.keys_to(item.kind, BUDGET, item.namespace))
        return [key for key in keys if fork.related[key].value.selector.matches(item.labels)]

    async def _budget(self, key: RelatedKey) -> BudgetModel:
        if key not in self._budgets:
            budget = self._survey.fork.related[key]
            models = []
            async for census in self._survey.limits.pause.each(self._survey.by_namespace[budget.namespace]):
                if any(item.kind == key[0] and budget.value.selector.matches(item.labels) for item in census.live):
                    owner = await self._rehearsal.join(census.key)
                    models.append(owner.model)
            self._budgets[key] = BudgetModel(budget.name, budget.value, models)
        return self._budgets[key]

    def _forecast(self, move: _Move) -> StepForecast:
        rehearsal = self._rehearsal
        model = move.owner.model
        for pod in move.pods:
            if pod.item.kind == POD and not pod.item.owners:
                return blockers.of_bare_pod(pod)
            if not pod.is_terminating:
                return blockers.of_eviction(rehearsal, pod, self._budgets_of[pod])
            if not pod.is_gone:
                return blockers.of_pod(rehearsal, pod)
        if move.fails_job:
            return blockers.of_failing_job(move.owner.census.key.name)
        if returned := self._returned(move):
            return blockers.of_return(returned)
        if self._missing(move) or sum(pod.is_available for pod in model.pods) < min(move.ready, model.wanted):
            return blockers.of_controller(rehearsal, move.owner)
        return blockers.COMPLETES

    def _returned(self, move: _Move) -> OwnedPod | None:
        return next((pod for pod in move.owner.model.active if pod.node in self._nodes), None)

    def _elsewhere(self, move: _Move) -> list[OwnedPod]:
        useless = {"", *self._nodes, *self._rehearsal.dead}
        return [pod for pod in move.owner.model.active if pod.node not in useless]

    def _missing(self, move: _Move) -> int:
        return max(min(len(move.bound), move.owner.model.wanted) - len(self._elsewhere(move)), 0)

    async def _result(self, move: _Move, failure: Verdict | None) -> StepResult:
        owner = move.owner
        count = len(move.pods)
        old = move.pods[0].item
        new = self._survey.reader.kind(old).simulation.recreated(old)
        placed = 0 if move.fails_job else max(count - self._missing(move), 0)
        nodes = [pod.node for pod in self._elsewhere(move) if pod not in move.bound]
        result = replace(
            await self._survey.placer.begun(owner.result, new),
            step=replace(owner.result.step, count=count),
            items=count,
            placed=placed,
            items_placed=placed,
            placements=Counter(nodes[:placed]),
            caveats=[*self._caveats(owner, old), *owner.factory.caveats],
            forecast=move.forecast,
        )
        if failure is not None or move.forecast is None or placed == count:
            return replace(result, last=failure or self._survey.placer.certainty(new))
        if pending := [pod for pod in owner.model.active if not pod.node]:
            return blockers.with_rejection(self._rehearsal, result, pending[-1:])
        return replace(result, last=self._forecast(move).verdict)

    def _caveats(self, owner: Participant, item: Item) -> Iterator[str]:
        if not item.pool.namespace:
            if owner.census.key.kind == JOB and self._job_of(item) is None:
                yield _UNKNOWN_JOB
            elif item.owners and owner.census.key.kind not in TEMPLATES:
                yield f"what the operator of a {owner.census.key.kind} does; Berth places a copy of each Pod"
            if self._survey.fork.view(item).is_forbidden(BUDGET):
                yield NO_BUDGETS
        if item.group:
            yield f"its PodGroup {item.group}: the members are placed one by one"


def _merged(one: StepResult, other: StepResult) -> StepResult:
    """Add up two results. The explanation is that of the first failure."""
    items = one.items + other.items
    placed = one.placed + other.placed
    return replace(
        other if one.fits else one,
        step=replace(one.step, count=items),
        items=items,
        placed=placed,
        items_placed=placed,
        placements=Counter(one.placements) + Counter(other.placements),
        caveats=list(dict.fromkeys([*one.caveats, *other.caveats])),
        forecast=other.forecast if one.forecast is blockers.COMPLETES else one.forecast,
    )

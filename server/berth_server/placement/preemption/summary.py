"""Adds up the victims and budgets of one or more planned preemptions, and describes them for a response.

A preview adds one plan. A simulation adds one for each copy of a Pod that has to preempt. The result has the lists of
victims, stopped gangs, failing Jobs and broken budgets, and a message such as "Preemption would evict 2 Pods."
"""

from collections import Counter
from dataclasses import replace
from typing import Final

from berth_server.api.preemption import (
    BrokenBudget,
    Evictions,
    FailingJob,
    PreviewOutcome,
    PreviewResult,
    StoppedGang,
    Victim,
)
from berth_server.objects.item import Item
from berth_server.objects.steps import ShortSteps
from berth_server.objects.workload import controller_name, job_of
from berth_server.placement.preemption.search.result import BudgetUse, NoPreemption, Preemption
from berth_server.placement.preemption.search.units import place_name_of, stoppage_of
from berth_server.state.cluster import ClusterState

NO_BUDGETS: Final = "PodDisruptionBudget (cannot list poddisruptionbudgets)"
"""The caveat of a preemption that was planned without budgets."""


class EvictionSummary:
    """The cost of the preemptions for one preemptor, or for all copies in one step of a simulation."""

    def __init__(self, job_evictions: Counter[tuple[str, str]] | None = None) -> None:
        """The steps of a simulation share `job_evictions`, because a Job counts the evictions of all of them."""
        self.refusal: NoPreemption | None = None
        """Why the last preemption was not possible, if it was not."""
        self._victims: list[Victim] = []
        self._awaited: list[Victim] = []
        """The items that the plans wait for without evicting them."""
        self._awaits_reservation = False
        """Whether an awaited item is not terminating, but would give up its reservation."""
        self._awaits_release = False
        """Whether a plan waits for the devices or volumes of Pods that have ended."""
        self._gangs: list[StoppedGang] = []
        self._job_evictions = Counter() if job_evictions is None else job_evictions
        self._jobs: dict[tuple[str, str], FailingJob] = {}
        """The victims' Jobs that count evictions as failures, by namespace and name. Not all of them fail."""
        self._budgets: dict[str, BudgetUse] = {}
        self._violations = 0

    async def add(self, state: ClusterState, plan: Preemption, steps: ShortSteps) -> None:
        """Add a preemption."""
        async for unit in steps.each(plan.victims):
            group = "" if unit.group is None else f"{unit.group.kind}/{unit.group.name}"
            self._victims += [_victim(state, item, group) for item in unit.items]
            for item in unit.items:
                self._charge_job_of(item, state)
        for gang, members in stoppage_of(plan.victims).stopped_groups():
            self._gangs.append(StoppedGang(gang.namespace, gang.name, gang.kind, members))

        if plan.departed is not None:
            self._awaits_release = True
        if not all(item.assigned for item in plan.awaited):
            self._awaits_reservation = True
        async for item in steps.each(plan.awaited):
            self._awaited.append(_victim(state, item, unit=""))

        self._violations += plan.cost.violations
        for use in plan.budgets:
            self._add_budget_use(use)

    def _charge_job_of(self, victim: Item, state: ClusterState) -> None:
        job = job_of(victim, state.related)
        if job is None or job.evictions_left is None:
            return
        key = (victim.namespace, job.owner.name)
        self._job_evictions[key] += 1
        self._jobs[key] = FailingJob(*key, self._job_evictions[key], job.evictions_left)

    def _add_budget_use(self, use: BudgetUse) -> None:
        """Several plans can charge one budget. Add their evictions up, and keep what the budget allowed at first."""
        earlier = self._budgets.get(use.budget.uid)
        if earlier is None:
            self._budgets[use.budget.uid] = use
        else:
            self._budgets[use.budget.uid] = replace(earlier, evictions=earlier.evictions + use.evictions)

    def describe(self, result: PreviewResult) -> PreviewResult:
        """Fill in the outcome, the message and the evictions. `result.outcome` applies if nothing must go."""
        outcome = result.outcome
        if self._victims:
            outcome = PreviewOutcome.EVICTS
        elif self._awaited or self._awaits_release:
            outcome = PreviewOutcome.WAITS
        reason = "" if self.refusal is None else self.refusal.reason.value
        message = self._message(outcome)
        return replace(result, outcome=outcome, reason=reason, message=message, evictions=self._evictions())

    def _evictions(self) -> Evictions:
        exceeded = [use for use in self._budgets.values() if use.broken]
        broken = [BrokenBudget(use.budget.namespace, use.budget.name, use.allowed, use.evictions) for use in exceeded]
        failing_jobs = [job for job in self._jobs.values() if job.evictions > job.tolerated]
        return Evictions(
            victims=sorted(self._victims, key=_by_name),
            victim_count=len(self._victims),
            awaited=sorted(self._awaited, key=_by_name),
            awaited_count=len(self._awaited),
            budgets=sorted(broken),
            budget_count=len(broken),
            violations=self._violations,
            stopped_gangs=sorted(self._gangs),
            stopped_gang_count=len(self._gangs),
            failing_jobs=sorted(failing_jobs),
            failing_job_count=len(failing_jobs),
        )

    def _message(self, outcome: PreviewOutcome) -> str:
        if self._victims:
            return self._eviction_message()
        if self._awaited:
            return f"Preemption would evict nothing, and wait for {self._describe_awaited()}."
        if self._awaits_release:
            return "Preemption would evict nothing, and wait for the devices or volumes of Pods that have ended."
        if self.refusal is None:
            return "It fits without preemption."
        if outcome is PreviewOutcome.FITS:
            return f"Its minimum fits. Nothing would be evicted for the other members: {self.refusal.message}."
        return f"Nothing would be evicted: {self.refusal.message}."

    def _eviction_message(self) -> str:
        message = f"Preemption would evict {_count_in_words(self._victims)}"
        if self._violations:
            message += f", {self._violations} of them beyond a budget"
        if self._awaited:
            message += f", and wait for {self._describe_awaited()}"
        message += "."
        if self.refusal is not None:
            message += f" That is not enough for all copies: {self.refusal.message}."
        return message

    def _describe_awaited(self) -> str:
        if self._awaits_reservation:
            return f"{_count_in_words(self._awaited)} to go or to lose a reservation"
        return f"{_count_in_words(self._awaited, 'terminating ')} to go"


def _victim(state: ClusterState, item: Item, unit: str) -> Victim:
    """Describe an item. `unit` names the group with which it is evicted, such as "PodGroup/train", or is empty."""
    priority = state.groups.priority_of(item)
    owner = controller_name(item) if item.owners else ""
    return Victim(item.namespace, item.name, item.kind, item.uid, place_name_of(item), priority, unit, owner)


def _by_name(victim: Victim) -> tuple[str, str]:
    return victim.namespace, victim.name


def _count_in_words(items: list[Victim], adjective: str = "") -> str:
    """Return words such as "2 terminating Pods and 1 terminating Run"."""
    count_by_kind = Counter(item.kind for item in items)
    phrases = []
    for kind, count in sorted(count_by_kind.items()):
        noun = kind if count == 1 else f"{kind}s"
        phrases.append(f"{count} {adjective}{noun}")
    return " and ".join(phrases)

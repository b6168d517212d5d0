"""Adds up the victims and budgets of one or more planned preemptions, and describes them for a response.

A preview adds one plan. A simulation adds one for each copy of a Pod that has to preempt. The result has the lists of
victims and broken budgets, and a message such as "Preemption would evict 2 Pods, 1 of them beyond a budget."
"""

from collections import Counter
from dataclasses import replace
from typing import Final

from berth_server.api.preemption import BrokenBudget, Evictions, PreviewOutcome, PreviewResult, Victim
from berth_server.objects.item import Item
from berth_server.objects.steps import ShortSteps
from berth_server.objects.workload import controller_name
from berth_server.placement.preemption.search.result import BudgetUse, NoPreemption, Preemption
from berth_server.state.cluster import ClusterState

NO_BUDGETS: Final = "PodDisruptionBudget (cannot list poddisruptionbudgets)"
"""The caveat of a preemption that was planned without budgets."""


class EvictionSummary:
    """The cost of the preemptions for one preemptor, or for all copies in one step of a simulation."""

    def __init__(self) -> None:
        self.refusal: NoPreemption | None = None
        """Why the last preemption was not possible, if it was not."""
        self._victims: list[Victim] = []
        self._awaited: list[Victim] = []
        """The items that the plans wait for without evicting them."""
        self._only_terminating = True
        """False if an awaited item is one that would give up its reservation."""
        self._awaits_release = False
        """Whether a plan waits for the devices or volumes of Pods that have ended."""
        self._budgets: dict[str, BudgetUse] = {}
        self._violations = 0

    async def add(self, state: ClusterState, plan: Preemption, steps: ShortSteps) -> None:
        """Add a preemption."""
        async for unit in steps.each(plan.victims):
            group = "" if unit.group is None else f"{unit.group.kind}/{unit.group.name}"
            self._victims += [_victim(state, item, group) for item in unit.items]
        self._awaits_release |= plan.departed is not None
        self._only_terminating &= all(item.assigned for item in plan.awaited)
        self._awaited += [_victim(state, item, "") async for item in steps.each(plan.awaited)]
        self._violations += plan.cost.violations
        # Several plans can charge one budget. Add their evictions up, and keep what the budget allowed at first.
        for use in plan.budgets:
            first = self._budgets.get(use.budget.uid)
            total = use if first is None else replace(first, evictions=first.evictions + use.evictions)
            self._budgets[use.budget.uid] = total

    def describe(self, result: PreviewResult) -> PreviewResult:
        """Fill in the outcome, the message and the evictions. `result.outcome` applies if nothing must go."""
        broken = sorted(
            BrokenBudget(use.budget.namespace, use.budget.name, use.allowed, use.evictions)
            for use in self._budgets.values()
            if use.broken
        )
        victims = sorted(self._victims, key=_by_name)
        awaited = sorted(self._awaited, key=_by_name)
        # Each list is followed by its length.
        evictions = Evictions(victims, len(victims), awaited, len(awaited), broken, len(broken), self._violations)
        outcome = result.outcome
        if victims:
            outcome = PreviewOutcome.EVICTS
        elif awaited or self._awaits_release:
            outcome = PreviewOutcome.WAITS
        reason = "" if self.refusal is None else self.refusal.reason.value
        return replace(result, outcome=outcome, reason=reason, message=self._message(outcome), evictions=evictions)

    def _message(self, outcome: PreviewOutcome) -> str:
        waits = f"{_counted(self._awaited, 'terminating ')} to go"
        if not self._only_terminating:
            waits = f"{_counted(self._awaited)} to go or to lose a reservation"
        if self._victims:
            beyond = f", {self._violations} of them beyond a budget" if self._violations else ""
            more = f", and wait for {waits}" if self._awaited else ""
            rest = "" if self.refusal is None else f" That is not enough for all copies: {self.refusal.message}."
            return f"Preemption would evict {_counted(self._victims)}{beyond}{more}.{rest}"
        if self._awaited:
            return f"Preemption would evict nothing, and wait for {waits}."
        if self._awaits_release:
            return "Preemption would evict nothing, and wait for the devices or volumes of Pods that have ended."
        if self.refusal is None:
            return "It fits without preemption."
        if outcome is PreviewOutcome.FITS:
            return f"Its minimum fits. Nothing would be evicted for the other members: {self.refusal.message}."
        return f"Nothing would be evicted: {self.refusal.message}."


def _victim(state: ClusterState, item: Item, unit: str) -> Victim:
    """Describe an item. `unit` names the group with which it is evicted, such as "PodGroup/train", or is empty."""
    priority = state.groups.priority_of(item)
    owner = controller_name(item) if item.owners else ""
    return Victim(item.namespace, item.name, item.kind, item.uid, item.assigned_name, priority, unit, owner)


def _by_name(victim: Victim) -> tuple[str, str]:
    return victim.namespace, victim.name


def _counted(items: list[Victim], adjective: str = "") -> str:
    """Return words such as "2 terminating Pods and 1 terminating Run"."""
    kinds = sorted(Counter(item.kind for item in items).items())
    return " and ".join(f"{count} {adjective}{kind}{'' if count == 1 else 's'}" for kind, count in kinds)

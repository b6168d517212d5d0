"""The result of planning for a preemptor: a `Preemption`, or why there is none."""

from collections.abc import Container
from dataclasses import replace
from enum import Enum
from itertools import compress

from msgspec import structs

from berth_server.groups.model.outcome import Placed
from berth_server.objects.frozen import Frozen
from berth_server.objects.item import Item
from berth_server.objects.related import Related
from berth_server.placement.preemption.search.cost import Cost
from berth_server.placement.preemption.search.units import Unit
from berth_server.state.view_sources import Departed


class BudgetUse(Frozen):
    """The evictions that count against one PodDisruptionBudget."""

    budget: Related
    allowed: int
    evictions: int

    @property
    def broken(self) -> bool:
        """Whether there are more evictions than the budget allows."""
        return self.evictions > self.allowed


class Preemption(Frozen):
    """A plan: once `victims` and `awaited` are gone, the preemptor passes every filter as `placed`.

    Both `victims` and `awaited` may be empty.
    """

    priority: int
    """The preemptor's priority."""
    placed: tuple[Placed, ...]
    victims: tuple[Unit, ...]
    awaited: tuple[Item, ...]
    """The items that are terminating already or give up their reservation, and whose capacity the placement needs."""
    cost: Cost
    budgets: tuple[BudgetUse, ...]
    """Every budget that covers a victim."""
    departed: Departed = None
    """The UIDs of ended items, if the placement needs devices or attachments that they have not released yet."""
    is_cut_short: bool = False
    """Whether the search has ended at its limit, so that there may be cheaper victims."""

    @property
    def items(self) -> list[Item]:
        """The items of all victim units."""
        return [item for unit in self.victims for item in unit.items]

    def sparing_reserved(self, revocable: Container[str]) -> "Preemption":
        """Return the plan with the victims that callers have reserved, whose UIDs are `revocable`, moved to `awaited`.

        The search treats a caller's reserved item as if it ran. But it only loses its reservation, and is not evicted.
        """
        reserved = tuple(item for item in self.items if not item.assigned and item.uid in revocable)
        if not reserved:
            return self
        victims = []
        for unit in self.victims:
            is_evicted = [item.assigned or item.uid not in revocable for item in unit.items]
            if any(is_evicted):
                items = tuple(compress(unit.items, is_evicted))
                candidates = tuple(compress(unit.candidates, is_evicted))
                gangs = tuple(compress(unit.gangs, is_evicted))
                victims.append(structs.replace(unit, items=items, candidates=candidates, gangs=gangs))
        return replace(self, victims=tuple(victims), awaited=(*self.awaited, *reserved))


class Obstacle(Enum):
    """Why there is no preemption."""

    NEVER = "PolicyNever"
    NAMESPACE_TERMINATING = "NamespaceTerminating"
    NO_VICTIMS = "NoLowerPriority"
    NOT_HELPFUL = "NotHelpful"
    BUDGETS_UNKNOWN = "BudgetsUnknown"
    """Budgets are a hard limit, and Berth may not list them."""
    CONTESTED = "OtherScheduler"
    """Another scheduler would take the freed capacity."""
    CLUSTER_CHANGED = "ClusterChanged"
    ERROR = "SchedulerError"


class NoPreemption(Frozen):
    """No set of victims was found with which the preemptor fits."""

    reason: Obstacle
    message: str
    is_paused: bool = False
    """Whether the victims run where preemption is paused, because another scheduler took a freed place there."""
    is_cut_short: bool = False
    """Whether the search has ended at its limit, so that there may be victims after all."""

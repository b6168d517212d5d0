"""The record of one preemption that is being carried out, and the evictions that its plan turns into.

A preemptor that is a single item is its own only member. `Actuator` and its helpers change the record as the preemption
goes through three stages:

1. Writing (`is_writing`): the nominations and `evictions` are sent, in one or more tries.
2. Draining: the writes are over, and `awaited` shrinks as the victims go.
3. Keeping: `awaited` is empty, and `waiting` shrinks as the members are scheduled.
"""

import asyncio
from collections import Counter

import msgspec

from berth_server.groups.model.assembly import ReadyTree
from berth_server.groups.model.outcome import Placed
from berth_server.objects.frozen import Mutable
from berth_server.objects.group import Group
from berth_server.objects.item import Item
from berth_server.objects.related import RelatedKey
from berth_server.placement.context.reader import Reader
from berth_server.placement.preemption.departures import BudgetCharge, ChargedBudget
from berth_server.placement.preemption.eviction import Eviction, EvictionCause
from berth_server.placement.preemption.marks import mark_of
from berth_server.placement.preemption.search.result import Preemption
from berth_server.placement.preemption.search.victim_unit import Unit


def subject_of(preemptor: Item | ReadyTree) -> Item | Group:
    """Return the item, or the root of the tree. Its UID is that of the queue entry."""
    return preemptor if isinstance(preemptor, Item) else preemptor.objects[preemptor.tree.uid]


class Ongoing(Mutable, eq=False):
    """A preemption, from its decision until its members are scheduled or it is given up. The sets hold UIDs."""

    preemptor: Item | ReadyTree
    plan: Preemption
    profile: str
    waiting: set[str]
    """The nominated members that are still pending."""
    awaited: set[str]
    """The victims and other items that are still leaving."""
    had_to_wait: bool
    """Whether `awaited` had any item at the start. Only then does the end of the wait wake the preemptor."""
    tainted: frozenset[str] = frozenset()
    """The candidates that must have a taint before any victim is written to."""
    evictions: list[Eviction] = msgspec.field(default_factory=list)
    """One eviction for each victim unit. The list is emptied when the writes have ended."""
    intruders: dict[str, set[str]] = msgspec.field(default_factory=dict)
    """The items of no higher priority that another scheduler has bound to the plan's candidates, by candidate."""
    is_writing: bool = False
    """Whether the writes are under way, or will be retried."""
    try_ended: asyncio.Event = msgspec.field(default_factory=asyncio.Event)
    """Set whenever a try of the writes has ended, and cleared when a retry starts."""
    failures: int = 0
    """The number of failed tries of the writes."""
    has_victims: bool = False
    """Whether the plan has victims, or continues a plan that had some. The metric counts only such preemptions."""
    has_scheduled_member: bool = False
    """Whether a member was scheduled. That resets the preemptor's count of repeats."""
    is_counted_as_repeat: bool = False
    """Whether this preemption has been counted against `maxRepeats`."""
    label_if_unscheduled: str = "displaced"
    """The metric's label if no member gets scheduled. It can change to "failed", "cancelled" or "timed_out"."""

    @property
    def uid(self) -> str:
        """The UID of the preemptor's queue entry."""
        return subject_of(self.preemptor).uid

    @property
    def has_committed_eviction(self) -> bool:
        """Whether one of `evictions` has removed a victim, or may have."""
        return any(eviction.is_committed for eviction in self.evictions)

    @property
    def has_refused_eviction(self) -> bool:
        """Whether the API server has forbidden one of `evictions`."""
        return any(eviction.is_refused for eviction in self.evictions)

    def waiting_members(self) -> list[Placed]:
        """Return the planned placements of the members that are still pending."""
        return [member for member in self.plan.placed if member.item.uid in self.waiting]


def build_unit_eviction(
    reader: Reader, unit: Unit, preemptor: Item | ReadyTree, plan: Preemption, cause: EvictionCause
) -> Eviction:
    """Return the eviction of one of a plan's victim units, with its writes and its charge to the budgets."""
    kind = reader.kind(unit.items[0])
    is_all_or_nothing = len(unit.items) > 1
    mark = mark_of(unit.items, reader.clock.wall()) if is_all_or_nothing else ""
    charge = _charge_budgets(unit, plan)

    # The victims' kind builds the writes, which name an item of that kind that the capacity is for.
    beneficiary = _find_member_of_kind(plan, kind.name)
    writes = kind.writes.eviction(beneficiary, subject_of(preemptor).kind.lower(), mark)
    victims = {item.uid: item for item in unit.items}
    return Eviction(victims, writes, cause, charge, is_all_or_nothing)


def _charge_budgets(unit: Unit, plan: Preemption) -> BudgetCharge:
    """Count the evictions of a unit against each PodDisruptionBudget that covers one of its items."""
    counts = Counter[RelatedKey]()
    for budgets_of_item in unit.budgets:
        counts.update(budgets_of_item)
    if not counts:
        return BudgetCharge({})
    versions = {use.budget.key: use.budget.version for use in plan.budgets}
    return BudgetCharge({key: ChargedBudget(versions[key], count) for key, count in counts.items()})


def _find_member_of_kind(plan: Preemption, kind: str) -> Item | None:
    for member in plan.placed:
        if member.item.kind == kind:
            return member.item
    return None

"""The record of one preemption that is being carried out, and the evictions that its plan turns into.

`Actuator` creates and changes these records. The *preemptor* is the waiting item or tree of groups, and its *members*
are the items that the plan places. A single item is its own only member.
"""

import asyncio
from collections import Counter

import msgspec

from berth_server.groups.model.assembly import ReadyTree
from berth_server.objects.frozen import Mutable
from berth_server.objects.group import Group
from berth_server.objects.item import Item
from berth_server.placement.context.reader import Reader
from berth_server.placement.preemption.departures import BudgetCharge
from berth_server.placement.preemption.evictor import Eviction, EvictionCause
from berth_server.placement.preemption.marks import mark_of
from berth_server.placement.preemption.search.result import Preemption
from berth_server.placement.preemption.search.units import Unit


def subject_of(preemptor: Item | ReadyTree) -> Item | Group:
    """Return the item, or the root of the tree. Its UID is that of the queue key."""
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
    has_tried: asyncio.Event = msgspec.field(default_factory=asyncio.Event)
    """Set whenever a try of the writes has ended, and cleared when a retry starts."""
    failures: int = 0
    """The number of failed tries of the writes."""
    has_victims: bool = False
    """Whether the plan has victims, or continues a plan that had some. The metric counts only such preemptions."""
    has_progress: bool = False
    """Whether a member was scheduled."""
    is_counted: bool = False
    """Whether this preemption has been counted against `maxRepeats`."""
    result: str = "displaced"
    """The metric's label if the preemption ends with no member scheduled."""

    @property
    def uid(self) -> str:
        """The UID of the preemptor's queue key."""
        return subject_of(self.preemptor).uid


def eviction_of(
    reader: Reader, unit: Unit, preemptor: Item | ReadyTree, plan: Preemption, cause: EvictionCause
) -> Eviction:
    """Return the eviction of one of a plan's victim units, with its writes and its charge to the budgets."""
    kind = reader.kind(unit.items[0])
    is_unit = len(unit.items) > 1
    # The victims' kind builds the writes. It gets a member of that kind, as an item that the capacity is for.
    member = next((member.item for member in plan.placed if member.item.kind == kind.name), None)
    mark = mark_of(unit.items, reader.clock.wall()) if is_unit else ""
    # Count the unit's evictions against each PodDisruptionBudget. `unit.budgets` has the budgets' keys for each item.
    counts = Counter(key for keys in unit.budgets for key in keys)
    versions = {use.budget.key: use.budget.version for use in plan.budgets} if counts else {}
    charge = BudgetCharge({key: (versions[key], count) for key, count in counts.items()})
    writes = kind.writes.eviction(member, subject_of(preemptor).kind.lower(), mark)
    return Eviction({item.uid: item for item in unit.items}, writes, cause, charge, is_unit)

"""Records how far each preemption in progress has got.

A preemptor that is a single item is its own only member. `Actuator` and its helpers change its `Ongoing` as the
preemption goes through three stages:

1. Writing (`is_writing`): the nominations and `evictions` are sent, in one or more tries.
2. Draining: the writes are over, and `awaited` shrinks as the victims go.
3. Keeping: `awaited` is empty, and `waiting` shrinks as the members are scheduled.

A *unit* is a set of victims that can only go together: one Pod, or a gang that is evicted whole. Each has its own
`Eviction`.
"""

import asyncio
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence

import msgspec

from berth_server.api.ports import ObjectRef
from berth_server.groups.model.assembly import ReadyTree
from berth_server.groups.model.outcome import Placed
from berth_server.objects.frozen import Frozen, Mutable
from berth_server.objects.group import Group
from berth_server.objects.item import Item
from berth_server.objects.related import RelatedKey
from berth_server.objects.stored_texts import note_in
from berth_server.objects.writes import EvictionWrites
from berth_server.placement.context.reader import Reader
from berth_server.placement.preemption.departures import BudgetCharge, ChargedBudget
from berth_server.placement.preemption.marks import mark_of
from berth_server.placement.preemption.search.result import Preemption
from berth_server.placement.preemption.search.units import Unit
from berth_server.state.cluster import ClusterState

DryRun = asyncio.Task[str]
"""A dry run of a preemptor's binding. The task returns why the binding would fail, or "" if it would succeed."""


class EvictionCause(Frozen):
    """The content of the victims' Events."""

    note: str
    related: ObjectRef | None = None
    """The root of the preemptor, if that is a tree of groups."""
    decision_id: str = ""


class Eviction(Mutable, eq=False):
    """The record of one victim unit's eviction, which `Evictor` updates with the result of each write.

    Each victim gets two writes: an announcement in its status, which can be withdrawn, and then its removal. A write
    that times out has an unknown outcome, so the record also says what may have been applied.

    The sets hold UIDs.
    """

    remaining: dict[str, Item]
    """The items that have yet to be removed, as they were when they were chosen."""
    writes: EvictionWrites
    """The writes that announce the eviction, remove a victim, and withdraw the announcement."""
    cause: EvictionCause
    charge: BudgetCharge
    """What the eviction costs the PodDisruptionBudgets, whose status shows that only later."""
    is_all_or_nothing: bool
    """Whether the items must all go once one has gone."""
    announced: set[str] = msgspec.field(default_factory=set)
    """The items that need no further announcement."""
    maybe_announced: set[str] = msgspec.field(default_factory=set)
    """The items on which the announcement was written, or may have been. Only these need a withdrawal."""
    maybe_removed: set[str] = msgspec.field(default_factory=set)
    """The items whose removal had an unknown outcome."""
    is_committed: bool = False
    """Whether a removal has been applied, or may have been."""
    is_refused: bool = False
    """Whether the API server has forbidden one of the writes."""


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


class OngoingTable:
    """The preemptions in progress. A queue entry has at most one, and a waiting item is a member of at most one.

    An event names a single item, such as a Pod that was bound or a victim that has gone. So the table also finds a
    preemption by its members, the items that its plan places, and by the leaving items that it awaits.
    """

    def __init__(self) -> None:
        self.by_entry: dict[str, Ongoing] = {}
        """By the UID of the preemptor's queue entry, oldest first."""
        self._by_member: dict[str, Ongoing] = {}
        """By the UID of each nominated member that still waits."""
        self._by_awaited_item: dict[str, list[Ongoing]] = {}
        """By the UID of each leaving item. Several preemptions can wait for the same item."""
        self.dry_runs: set[DryRun] = set()
        """The dry runs that are in flight.

        Their preemptions keep capacity already, but may yet be called off. So no other preemption may evict, or lose
        its place, because of them.
        """

    def add(self, ongoing: Ongoing) -> None:
        """Add a preemption, with its members and the items that it awaits."""
        self.by_entry[ongoing.uid] = ongoing
        for uid in ongoing.waiting:
            self._by_member[uid] = ongoing
        for uid in ongoing.awaited:
            self._by_awaited_item.setdefault(uid, []).append(ongoing)

    def remove(self, ongoing: Ongoing) -> None:
        """Remove a preemption. The caller must also call `remove_member` for each member that still waits."""
        del self.by_entry[ongoing.uid]
        for uid in ongoing.awaited:
            self._by_awaited_item[uid].remove(ongoing)
            if not self._by_awaited_item[uid]:
                del self._by_awaited_item[uid]

    def is_current(self, ongoing: Ongoing) -> bool:
        """Whether a preemption has neither ended nor been replaced. Either can happen at any await."""
        return self.by_entry.get(ongoing.uid) is ongoing

    def find_by_member(self, uid: str) -> Ongoing | None:
        """Return the preemption in which an item is a waiting member, if any."""
        return self._by_member.get(uid)

    def remove_member(self, uid: str) -> None:
        """Forget that an item is a waiting member."""
        del self._by_member[uid]

    def find_awaiting(self, items: Iterable[Item]) -> Iterator[Ongoing]:
        """Yield, for each of the items, the preemptions that wait for it to leave."""
        for item in items:
            yield from self._by_awaited_item.get(item.uid, ())

    def pop_awaiting(self, uid: str) -> Sequence[Ongoing]:
        """Forget that an item is awaited, and return the preemptions that have waited for it."""
        return self._by_awaited_item.pop(uid, ())


def subject_of(preemptor: Item | ReadyTree) -> Item | Group:
    """Return the item, or the root of the tree. Its UID is that of the queue entry."""
    return preemptor if isinstance(preemptor, Item) else preemptor.objects[preemptor.tree.uid]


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


def evicted_priority(state: ClusterState, item: Item, candidate_uid: str, plan: Preemption | None) -> int | None:
    """Return the highest priority that is evicted for the item on this candidate, or None if nothing is.

    `plan` is the item's current preemption. A note in the item's status has the result of earlier preemptions,
    including those of another leader.

    A caller can transfer a reservation to another item. But a place that was won by evicting priority 100 must not pass
    to an item of priority 50, which could not have evicted those victims itself.
    """
    priorities = []
    if plan is not None and any(member.candidate == candidate_uid for member in plan.placed):
        # `items` are the plan's victims, and `awaited` the items that were leaving already and whose capacity it needs.
        removed = map(state.groups.priority_of, (*plan.items, *plan.awaited))
        # An item of the same or a higher priority was leaving anyway.
        priorities = [priority for priority in removed if priority < plan.priority]
    note = note_in(item.message)
    if note is not None and note.candidate == state.candidates[candidate_uid].name:
        priorities.append(note.priority)
    return max(priorities, default=None)

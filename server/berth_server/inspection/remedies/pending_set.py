"""Collects the pending items that a remedy must place together.

A remedy that helps only the Pod that the user asked about would mislead. If 5 replicas are Pending and a new Node takes
2 of them, the remedy is 3 more Nodes, not 1. So remedies are proven on the item's whole *pending set*: the members of
its group, or else the pending replicas of its revision.
"""

from collections import defaultdict
from collections.abc import Hashable, Sequence
from typing import NamedTuple

from berth_server.api.requests import ExistingItem, ItemRef, ReadOptions
from berth_server.groups.model.assembly import ReadyTree
from berth_server.groups.model.tree import Leaf, Tree, leaves, pending_members
from berth_server.inspection.remedies import search
from berth_server.inspection.remedies.rollouts import CurrentRollout
from berth_server.objects.frozen import Frozen
from berth_server.objects.item import Item, Stage
from berth_server.objects.steps import ShortSteps
from berth_server.objects.workload import revision_name
from berth_server.placement.context.reader import Reader
from berth_server.placement.groups.trees import Trees
from berth_server.state.trial import Trial


class Goal(NamedTuple):
    """The item that remedies are wanted for, and `ref`, by which the request names it."""

    item: Item
    ref: ItemRef
    is_surplus: bool = False
    """Whether the item's group fits without it. Then a remedy must place all members, not only the minimum."""
    domain: tuple[str, str] | None = None
    """The label, as (key, value), of the topology domain in which the item's group comes nearest to fitting."""


class PendingSet(Frozen):
    """All that a remedy must place."""

    item: Item
    """The item that the user asked about. It is one of the members."""
    ref: ItemRef
    """How the request names `item`."""
    tree: Tree
    """The item's tree of groups. For an item without a group, a made-up gang of the item and its pending replicas."""
    must_place_all: bool = True
    """Whether every pending member must fit. False for a gang that waits for its minimum."""
    rollout: CurrentRollout | None = None

    @property
    def members(self) -> list[Item]:
        """The pending members of all groups of the tree."""
        return pending_members(self.tree)

    @property
    def missing_count(self) -> int:
        """The most items that have to be placed, with those that a rollout has yet to create."""
        if not self.must_place_all:
            return sum(max(leaf.needed, 0) for leaf in leaves(self.tree))
        if self.rollout is None:
            return len(self.members)
        return max(len(self.members), self.rollout.unplaced_count)

    @property
    def is_uniform(self) -> bool:
        """Whether the members are equal replicas without a group."""
        if self.item.group:
            return False
        return all(member.template == self.item.template for member in self.members)


class TerminatingItems(NamedTuple):
    """The items that use capacity and are being deleted."""

    items: list[Item]
    state_without_them: Trial


class PendingSetFinder:
    """Builds the pending sets of one call. Until `index_items_once` has run, it finds no replicas of an item."""

    def __init__(self, reader: Reader, read: ReadOptions, pause: ShortSteps) -> None:
        self._reader = reader
        self._read = read
        self._pause = pause
        self._terminating: TerminatingItems | None = None
        """None until the items are indexed."""
        self._replicas: defaultdict[Hashable, list[Item]] = defaultdict(list)
        """The pending items that have an owner and no group, by (namespace, `Kind/name` of the direct owner)."""

    async def index_items_once(self) -> TerminatingItems:
        """Index the pending replicas for `find`, and return the terminating items, which the same scan finds."""
        if self._terminating is not None:
            return self._terminating

        all_items = list(self._reader.state.items.values())
        items = await self._pause.filtered(all_items, _is_terminating_or_unassigned)
        terminating = search.terminating_items(items)
        for item in items:
            if item.stage is Stage.PENDING and item.owners and not item.group:
                self._replicas[item.namespace, revision_name(item)].append(item)

        state_without_them = Trial(self._reader.state, [item.uid for item in terminating])
        self._terminating = TerminatingItems(terminating, state_without_them)
        return self._terminating

    async def find(self, goal: Goal, rollout: CurrentRollout | None = None) -> PendingSet | None:
        """Return all that must fit together with the goal's item, or None if its group cannot be evaluated."""
        if goal.item.group:
            return await self._find_for_member(goal)
        gang = self.gang_of_replicas(goal.item, shared_revision(goal.item))
        return PendingSet(goal.item, goal.ref, gang, rollout=rollout)

    async def _find_for_member(self, goal: Goal) -> PendingSet | None:
        if not isinstance(goal.ref, ExistingItem):
            return None
        ready, _ = await Trees(self._reader).find_and_assemble(goal.ref, self._read, self._pause)
        if not isinstance(ready, ReadyTree):
            return None

        is_minimum_enough = not goal.is_surplus and _is_gang_below_minimum(ready)
        pending_set = PendingSet(goal.item, goal.ref, ready.tree, must_place_all=not is_minimum_enough)
        return pending_set if pending_set.members else None

    def gang_of_replicas(self, item: Item, revision: str) -> Leaf:
        """Return the item and the other pending items of a revision as one gang, which is fast to evaluate."""
        eligibility = self._reader.kind(item).eligibility
        members = [item]
        for replica in self._replicas.get((item.namespace, revision), ()):
            # A replica with an early result cannot be scheduled as it is, for example because it is invalid.
            is_held_back = (
                eligibility.lasting_ineligibility(replica)
                or replica.gates
                or replica.uid in self._reader.state.reserved
            )
            if replica.uid != item.uid and not is_held_back:
                members.append(replica)
        return as_gang(members)


def shared_revision(item: Item) -> str:
    """Return the `Kind/name` of the owner whose pending items must fit together with this one, or "" for none."""
    if is_manifest(item) or not item.owners:
        return ""
    if item.is_daemon:
        return ""  # each Pod of a DaemonSet is about its own Node
    return revision_name(item)


def as_gang(items: Sequence[Item]) -> Leaf:
    """Return a made-up gang without a topology key, which fits only if all the items do."""
    return Leaf(name="", minimum=len(items), pending=tuple(items))


def is_manifest(item: Item) -> bool:
    """Whether the item comes from the request, and is not in the cluster."""
    # `admitted` says what the API server would do with a manifest, so an item of the cluster has None.
    return item.admitted is not None


def _is_terminating_or_unassigned(item: Item) -> bool:
    return item.terminating or not item.assigned_name


def _is_gang_below_minimum(ready: ReadyTree) -> bool:
    has_gang = any(group.gang for group in ready.objects.values())
    return has_gang and any(leaf.needed > 0 for leaf in leaves(ready.tree))

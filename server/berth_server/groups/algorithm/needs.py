"""Derives from a tree of groups what the cluster must have free, at the very least, for the tree to start.

Each `TreeNeed` is one such condition, and `bounds` checks it by counting. For example, a gang of four members with 8
GPUs and eight members with 4 GPUs needs all of these:

- 12 places for the smaller member,
- 4 places for the larger member,
- 16 places of 4 GPUs, because a larger member takes two.

So members that differ do not each count the same free Node. A tree whose needs are met may still not fit.
"""

from collections.abc import Hashable, Iterator, Mapping, Sequence
from dataclasses import replace
from typing import Final

from berth_server.framework.cycle import Cycle
from berth_server.framework.cycle_state import guarded
from berth_server.framework.fast_paths import CountsExclusions, implementers_by_name
from berth_server.groups.algorithm.context import PlacementContext
from berth_server.groups.algorithm.likeness import MemberLikeness
from berth_server.groups.model.tree import Composite, Leaf, Tree, leaves, pending_members
from berth_server.objects.frozen import Frozen, Mutable
from berth_server.objects.item import Item

MAX_CLASSES: Final = 8
"""So many classes, or children of a composite, get needs of their own. The others count only together."""
_MAX_WEIGHT: Final = 1024
"""A member takes at most this many places, so that counts stay exact as floats."""


class OnePer(Frozen):
    """A resource of which each domain of a label has one. A host port and anti-affinity count as such."""

    label: str
    """If it is empty, each candidate has one."""
    rule: Hashable = None
    """What the members that compete for it have in common."""


Resource = Hashable
"""The name of a resource, a `OnePer`, or else a type of device."""


class TreeNeed(Frozen):
    """`domains` times, there must be `count` places within one domain of `key`. Each place has the `amounts`."""

    examples: Sequence[Item]
    """A member of each class that the need is about. A place must suit one of them. All have the same pool."""
    amounts: Mapping[Resource, int]
    count: int
    key: str = ""
    """A topology key, or "" for the whole pool."""
    domains: int = 1


class _EqualMembers(Mutable, eq=False):
    """Interchangeable members of one PodGroup."""

    members: Sequence[Item]
    amounts: Mapping[Resource, int]


_Weights = Mapping[_EqualMembers, int]
"""How many places a member of each class takes. A class that is missing takes none."""


class TreeNeeds:
    """The needs of one tree. Raises PluginError."""

    def __init__(self, context: PlacementContext, root: Tree) -> None:
        self._root = root
        self._classes_of_leaf: dict[int, list[_EqualMembers]] = {}
        likeness = MemberLikeness(context, pending_members(root))
        for leaf in leaves(root):
            classes = likeness.classify(leaf.pending)
            self._classes_of_leaf[id(leaf)] = [
                _EqualMembers(each, amounts_of(context.cycle(each[0]))) for each in classes
            ]
        self.classes = self._classes_below(root)

    def of_minimum(self) -> Iterator[TreeNeed]:
        """Yield what the tree needs in order to reach its minimum. The needs of the most members come first."""
        return self._of_group(self._root, key="")

    def of_any_member(self) -> Iterator[TreeNeed]:
        """Yield what the tree needs in order to place one more member, as an elastic job that runs does."""
        if len({each.members[0].pool for each in self.classes}) == 1:
            yield _need(self.classes, _least_amounts(self.classes), count=1, key="")

    def _of_group(self, group: Tree, key: str) -> Iterator[TreeNeed]:
        key = group.key or key
        for amounts, weights in _measures(self._classes_below(group)):
            if count := self._fewest_places(group, weights):
                need = _need(list(weights), amounts, count, key)
                yield need
                if isinstance(group, Composite):
                    yield from self._of_siblings(group, need, weights)
        if isinstance(group, Composite) and group.minimum >= len(group.children):
            for child in group.children[:MAX_CLASSES]:
                yield from self._of_group(child, key)

    def _of_siblings(self, parent: Composite, of_parent: TreeNeed, weights: _Weights) -> Iterator[TreeNeed]:
        """For example, four children each need 4 Nodes of a rack. Three racks with 6 free Nodes take only three."""
        spare_children = len(parent.children) - parent.minimum
        for key in sorted({child.key for child in parent.children} - {""}):
            counts = [self._fewest_places(child, weights) for child in parent.children if child.key == key]
            for count in sorted(set(counts) - {0})[-MAX_CLASSES:]:
                domains = sum(each >= count for each in counts) - spare_children
                if domains > 0:
                    yield replace(of_parent, count=count, key=key, domains=domains)

    def _fewest_places(self, group: Tree, weights: _Weights) -> int:
        """Return how many places the group's minimum takes, if the members and children that take fewest make it up."""
        if not isinstance(group, Leaf):
            return sum(sorted(self._fewest_places(child, weights) for child in group.children)[: group.minimum])
        places = 0
        lacking = max(group.needed - len(group.required), 0)
        for each in sorted(self._classes_of_leaf[id(group)], key=lambda each: weights.get(each, 0)):
            required = sum(item.uid in group.required for item in each.members) if group.required else 0
            further = min(len(each.members) - required, lacking)
            lacking -= further
            places += (required + further) * weights.get(each, 0)
        return places

    def _classes_below(self, group: Tree) -> list[_EqualMembers]:
        return [each for leaf in leaves(group) for each in self._classes_of_leaf[id(leaf)]]


def amounts_of(cycle: Cycle) -> dict[Resource, int]:
    """Return what the cycle's item takes from the candidate that it is placed on."""
    item = cycle.item
    amounts = dict[Resource, int](cycle.profile.checked_requests(item))
    if counter := cycle.profile.device_counter:
        amounts.update(counter.devices_needed(item, cycle.view))
    if item.effects:
        for name, plugin in implementers_by_name(cycle.profile.filters, CountsExclusions).items():
            amounts |= {OnePer(label, rule): 1 for rule, label in guarded(name, plugin.exclusions, item, cycle.view)}
    return {resource: amount for resource, amount in amounts.items() if amount}


def _measures(classes: Sequence[_EqualMembers]) -> Iterator[tuple[Mapping[Resource, int], _Weights]]:
    """Yield sizes of a place, each with the number of such places that a member of each class takes."""
    seen: list[tuple[Mapping[Resource, int], _Weights]] = []
    for pool in sorted({each.members[0].pool for each in classes}):
        for measure in _measures_in_pool([each for each in classes if each.members[0].pool == pool]):
            if measure not in seen:
                seen.append(measure)
                yield measure


def _measures_in_pool(classes: Sequence[_EqualMembers]) -> Iterator[tuple[Mapping[Resource, int], _Weights]]:
    largest = sorted(classes, key=lambda each: len(each.members), reverse=True)[:MAX_CLASSES]
    for own in largest:
        yield own.amounts, {own: 1}
    if len(classes) == 1:
        return
    yield _least_amounts(classes), dict.fromkeys(classes, 1)
    for resource, amount in dict.fromkeys(request for each in largest for request in each.amounts.items()):
        at_least = [each for each in classes if each.amounts.get(resource, 0) >= amount]
        yield _least_amounts(at_least), dict.fromkeys(at_least, 1)
        weights = {each: each.amounts[resource] // amount for each in at_least}
        if 1 < max(weights.values()) <= _MAX_WEIGHT:
            yield {resource: amount}, weights


def _least_amounts(classes: Sequence[_EqualMembers]) -> dict[Resource, int]:
    """Return what every member of these classes takes."""
    least = {resource: min(each.amounts.get(resource, 0) for each in classes) for resource in classes[0].amounts}
    return {resource: amount for resource, amount in least.items() if amount}


def _need(classes: Sequence[_EqualMembers], amounts: Mapping[Resource, int], count: int, key: str) -> TreeNeed:
    # Without the rules, the needs of different gangs are about the same resources.
    common = {OnePer(each.label) if isinstance(each, OnePer) else each: amount for each, amount in amounts.items()}
    return TreeNeed([each.members[0] for each in classes], common, count, key)

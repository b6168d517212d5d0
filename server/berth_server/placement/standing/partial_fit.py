"""Finds the places where a part of a waiting gang fits right now, so that other items use them last."""

from collections.abc import Mapping, Sequence
from dataclasses import replace
from itertools import chain

import numpy as np
from typing_extensions import override

from berth_server.groups.algorithm.bounds import regions_large_enough
from berth_server.groups.algorithm.context import Pause, PlacementContext
from berth_server.groups.algorithm.evaluation import evaluate
from berth_server.groups.model.outcome import Outcome, Placed, Region
from berth_server.groups.model.tree import Composite, Leaf, Tree, groups_in, leaves
from berth_server.objects.item import Item, Requests
from berth_server.placement.context.reader import Reader
from berth_server.placement.groups.rejections import blocking_refusals
from berth_server.placement.groups.trees import Trees
from berth_server.placement.standing.planner import ContextWithExclusions
from berth_server.placement.standing.recipients import Recipient
from berth_server.state.cluster import ClusterState
from berth_server.state.domains import topology_value
from berth_server.state.pool import Columns, Int64s
from berth_server.state.trial import Trial


async def find_partial_fit(
    reader: Reader, recipient: Recipient, promised: frozenset[str], pause: Pause
) -> Sequence[Placed]:
    """Return a placement of as many members of a gang as fit right now, off the candidates `promised` to others.

    For example, a gang needs four whole Nodes, and an autoscaler has added the first. Other items should use that Node
    last. To find such places, the gang is evaluated as if a single further member were enough.
    """
    if not recipient.is_gang:
        return ()
    # With the empty name of a profile, each member gets its own profile.
    if await blocking_refusals(reader, recipient.tree, profile="", pause=pause):
        return ()  # no Node could start this gang, for example because its launcher's claim is missing

    context = _InLargeDomains(reader, recipient, pause, promised)
    tree = _with_lowest_minimums(recipient.tree, _relative_sizes(recipient.members))
    outcome = await _place_greedily(context, tree)

    # The scores prefer a domain with little capacity left, but the gang is closest to its start in the domain that
    # takes most members. If that is another one, raise the minimum so that only such a domain fits.
    count_in_chosen_domain = outcome.found
    count_in_best_domain = max((domain.placed for domain in outcome.tried), default=0)
    if isinstance(tree, Leaf) and count_in_best_domain > count_in_chosen_domain:
        stricter_tree = replace(tree, minimum=_already_counted(tree) + count_in_best_domain)
        outcome = await _place_greedily(context, stricter_tree)
    return outcome.placed


class _InLargeDomains(ContextWithExclusions):
    """Keeps each group out of the domains that can never hold its real minimum, unless no domain can.

    To protect a rack that is too small would send other items to the rack that the gang needs. But a rack
    with a new Node may be growing for the gang.
    """

    def __init__(self, reader: Reader, recipient: Recipient, pause: Pause, excluded: frozenset[str]) -> None:
        super().__init__(reader, Trial(reader.state), pause, excluded)
        self._trees = Trees(reader)
        self._counted: tuple[Columns, Int64s] | None = None
        self._real_groups = {group.uid: group for group in groups_in(recipient.tree)}
        gang = reader.state.kept_places.waiting_gangs.get(recipient.entry.uid)
        self._new_nodes = [each for each in reader.state.candidates.values() if gang and each.created > gang.new_after]

    @override
    def regions_for(self, group: Tree, region: Region) -> list[Region]:
        regions = super().regions_for(group, region)
        if not group.key:
            return regions
        # Excluded candidates count too, because the items that they are promised to will end.
        real_group = self._real_groups[group.uid]
        large = set(regions_large_enough(self._trees.context(""), real_group, region, self._capacity_of))
        growing = {topology_value(node, group.key, self._state.related) for node in self._new_nodes}
        return [each for each in regions if not large or each in large or dict(each)[group.key] in growing]

    def _capacity_of(self, columns: Columns) -> Int64s:
        """This takes a pass over all Pods, so it is repeated only if a Node has come or gone during a pause."""
        if self._counted is None or self._counted[0] is not columns:
            self._counted = columns, _capacity_beside_daemons(self._state, columns)
        return self._counted[1]


def _capacity_beside_daemons(state: ClusterState, columns: Columns) -> Int64s:
    """Return what each Node can ever offer. The Pods of DaemonSets and static Pods never leave it."""
    capacity = columns.capacity.copy()
    for row, uid in enumerate(columns.uids):
        daemons = (item for item in state.items_placed_on(uid) if item.is_daemon and not item.terminating)
        for resource, amount in chain.from_iterable(daemon.requests for daemon in daemons):
            if resource in columns.resources:
                capacity[columns.resources[resource], row] -= amount
    return np.maximum(capacity, 0)


async def _place_greedily(context: PlacementContext, tree: Tree) -> Outcome:
    """Evaluate the tree in one greedy pass, without a search for another placement if that fails.

    The pass skips the domains that cannot win, and does not steer away from the capacity that other gangs wait for.
    """
    return await evaluate(context, tree, search=False, skip=True, steer=False)


def _with_lowest_minimums(tree: Tree, sizes: Mapping[Requests, float]) -> Tree:
    """Return the tree with minimums that one more member meets, and with its large members first.

    In another order, a small launcher could take the one new Node, and a worker would no longer fit there.
    """
    if isinstance(tree, Composite):
        largest_first = sorted(tree.children, key=lambda child: _size_of_largest_member(child, sizes), reverse=True)
        children = tuple(_with_lowest_minimums(child, sizes) for child in largest_first)
        return replace(tree, minimum=1, children=children)
    pending = sorted(tree.pending, key=lambda item: sizes[item.requests], reverse=True)
    # Any member will do, so none stays `required`, as a master among workers otherwise is.
    return replace(tree, minimum=_already_counted(tree) + 1, pending=tuple(pending), required=frozenset())


def _already_counted(leaf: Leaf) -> int:
    """Return how many members count toward the minimum already, because they are placed or have succeeded."""
    return len(leaf.seats) + leaf.succeeded


def _size_of_largest_member(tree: Tree, sizes: Mapping[Requests, float]) -> float:
    members = (item for leaf in leaves(tree) for item in leaf.pending)
    return max((sizes[item.requests] for item in members), default=0.0)


def _relative_sizes(members: Sequence[Item]) -> dict[Requests, float]:
    """Give each distinct request a size: the sum of its amounts, each relative to the largest among the members."""
    distinct_requests = {item.requests for item in members}
    largest: dict[str, int] = {}
    for requests in distinct_requests:
        for resource, amount in requests:
            largest[resource] = max(amount, largest.get(resource, 1))

    sizes: dict[Requests, float] = {}
    for requests in distinct_requests:
        sizes[requests] = sum(amount / largest[resource] for resource, amount in requests)
    return sizes

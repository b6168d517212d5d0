"""Computes how full a topology domain gets with a preemptor. Among equal plans, the one in the fullest domain wins.

The formula is that of `groups.algorithm.scores`, which chooses the domain when nobody is evicted. As in kube-scheduler,
items of lower priority do not count, whether this plan evicts them or not. For a gang of 3 cpu, a rack of 6 cpu with 2
cpu of equal priority is 83 % full, and a rack of 4 cpu that has only lower priorities is 75 % full.
"""

from collections import Counter
from collections.abc import Sequence

import numpy as np

from berth_server.groups.algorithm.context import PlacementContext
from berth_server.groups.algorithm.scores import MAX_SCORE
from berth_server.objects.item import Item
from berth_server.placement.preemption.search.index import Floats, Occupants
from berth_server.state.view import Rows, View


def scored_resources(context: PlacementContext, members: Sequence[Item], view: View) -> dict[str, str]:
    """Return the resources of the pool that count for fullness, each with the name under which its use is recorded."""
    templates = {item.template: item for item in members}.values()
    shares = (share for item in templates for share in context.kinds.of(item).eligibility.shares(item))
    return {share.resource: share.use for share in shares if share.resource in view.columns.resources}


class Fullness:
    """The fullness of the domains of one pool, for one preemptor."""

    def __init__(
        self, context: PlacementContext, members: Sequence[Item], view: View, occupants: Occupants, priority: int
    ) -> None:
        """`occupants` must index the `scored_resources` of the members. `priority` is the preemptor's."""
        self._context = context
        self._capacity: dict[str, Floats] = {}
        self._staying: dict[str, Floats] = {}
        """For each resource, the use on each row (candidate) by the items that the preemptor does not outrank."""
        index_of = view.columns.resources
        for resource, use in scored_resources(context, members, view).items():
            capacity = view.columns.capacity[index_of[resource]]
            used = view.used[index_of[use]] if use in index_of else 0
            # `up_to` returns the sum and the largest request, each with one line for each resource.
            (evictable,), _largest = occupants.up_to(priority - 1, [resource])
            self._capacity[resource] = np.maximum(capacity, 0.0)
            self._staying[resource] = np.where(capacity > 0, np.maximum(used - evictable, 0.0), 0.0)

    def of(self, members: Sequence[Item], rows: Rows, starts: Rows) -> Floats:
        """Return how full each of some domains gets with these members, from 0 to 100, averaged over the resources.

        `rows` has the rows of all those domains, one domain after another, and `starts` says where each begins.
        """
        requested = Counter[str]()
        for item in members:
            for share in self._context.kinds.of(item).eligibility.shares(item):
                requested[share.resource] += share.amount
        percents = np.zeros(len(starts))
        counted = np.zeros(len(starts))
        for resource in self._capacity:
            # `reduceat` adds up the rows of each domain.
            capacity = np.add.reduceat(self._capacity[resource][rows], starts)
            used = np.add.reduceat(self._staying[resource][rows], starts) + requested[resource]
            percents += np.minimum(used, capacity) * MAX_SCORE // np.maximum(capacity, 1.0)
            counted += capacity > 0
        # A resource that a domain does not have is left out of that domain's average.
        return percents // np.maximum(counted, 1.0)

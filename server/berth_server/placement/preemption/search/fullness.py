"""Computes how full a topology domain gets with a preemptor. Among equal plans, the one in the fullest domain wins.

The formula is that of `groups.algorithm.scores`, which chooses the domain when nobody is evicted. As in kube-scheduler,
items of lower priority do not count, whether this plan evicts them or not. For a gang of 3 cpu, a rack of 6 cpu with 2
cpu of equal priority is 83 % full, and a rack of 4 cpu that has only lower priorities is 75 % full.
"""

from collections import Counter
from collections.abc import Sequence
from typing import Final

import numpy as np

from berth_server.groups.algorithm.context import PlacementContext
from berth_server.groups.algorithm.scores import MAX_SCORE
from berth_server.objects.item import Item
from berth_server.placement.preemption.search.item_arrays import Floats, ItemArrays
from berth_server.state.view import Rows, View

ONE_DOMAIN: Final = np.zeros(1, np.intp)
"""The `starts` for rows that all belong to one domain."""


def scored_resources(context: PlacementContext, members: Sequence[Item], view: View) -> dict[str, str]:
    """Return the resources of the pool that count for fullness, each with the name under which its use is recorded."""
    member_by_template = {item.template: item for item in members}
    use_names = {}
    for item in member_by_template.values():
        for share in context.kinds.of(item).eligibility.shares(item):
            if share.resource in view.columns.resources:
                use_names[share.resource] = share.use
    return use_names


class Fullness:
    """The fullness of the domains of one pool, for one preemptor."""

    def __init__(
        self, context: PlacementContext, members: Sequence[Item], view: View, arrays: ItemArrays, priority: int
    ) -> None:
        """`arrays` must record the `scored_resources` of the members. `priority` is the preemptor's."""
        self._context = context
        self._capacity: dict[str, Floats] = {}
        self._staying: dict[str, Floats] = {}
        """For each resource, the use on each row (candidate) by the items that the preemptor does not outrank."""
        index_of = view.columns.resources
        for resource, use_name in scored_resources(context, members, view).items():
            capacity = view.columns.capacity[index_of[resource]]
            used = view.used[index_of[use_name]] if use_name in index_of else 0
            (used_by_lower_priorities,) = arrays.up_to(priority - 1, [resource]).sums
            staying = np.maximum(used - used_by_lower_priorities, 0.0)
            self._capacity[resource] = np.maximum(capacity, 0.0)
            self._staying[resource] = np.where(capacity > 0, staying, 0.0)

    def of_domains(self, members: Sequence[Item], rows: Rows, starts: Rows) -> Floats:
        """Return how full each of some domains gets with these members, from 0 to 100, averaged over the resources.

        `rows` has the rows of all those domains, one domain after another, and `starts` says where each begins.
        """
        requested = self._total_requests(members)
        percent_sums = np.zeros(len(starts))
        resource_counts = np.zeros(len(starts))
        for resource in self._capacity:
            # `reduceat` adds up the rows of each domain.
            capacity = np.add.reduceat(self._capacity[resource][rows], starts)
            staying = np.add.reduceat(self._staying[resource][rows], starts)
            used = np.minimum(staying + requested[resource], capacity)
            percent_sums += used * MAX_SCORE // np.maximum(capacity, 1.0)
            # A resource that a domain does not have is left out of that domain's average.
            resource_counts += capacity > 0
        return percent_sums // np.maximum(resource_counts, 1.0)

    def _total_requests(self, members: Sequence[Item]) -> Counter[str]:
        requested = Counter[str]()
        for item in members:
            for share in self._context.kinds.of(item).eligibility.shares(item):
                requested[share.resource] += share.amount
        return requested

"""The input of a search for victims: the members to place, and what each candidate offers them.

`ItemSearch` and `VictimSearch` decide what to try next. A `Problem` builds the objects that give them the facts.
Several searches can run on one problem, one after another, and then share its caches.
"""

from collections.abc import Container, Sequence
from typing import Final

from berth_server.groups.algorithm.context import PlacementContext
from berth_server.groups.model.tree import Tree
from berth_server.objects.item import Item
from berth_server.placement.preemption.search.capacity import FreeCapacity
from berth_server.placement.preemption.search.constraints import ConstraintChecker
from berth_server.placement.preemption.search.cost import NO_PRIORITY
from berth_server.placement.preemption.search.filter_summaries import (
    FilterSummary,
    LayoutChangedError,
    filter_summaries_of,
)
from berth_server.placement.preemption.search.fullness import Fullness
from berth_server.placement.preemption.search.harm import HarmMeter
from berth_server.placement.preemption.search.index import OccupantIndex
from berth_server.placement.preemption.search.ranking import NeedRanking
from berth_server.placement.preemption.search.row_covers import CoverFinder
from berth_server.placement.preemption.search.scenario import Scenario
from berth_server.placement.preemption.search.steps import MemberStep, SearchScope, SearchStep, steps_of
from berth_server.state.view import View

# A search limits its work instead of its time, so that results are repeatable. Reading one unit is a work of 1.
_ROWS_PER_WORK: Final = 50
"""Ranking is vectorized, so this many rows cost as much as reading one unit in Python."""
_WORK_PER_MEMBER: Final = 500
"""What placing one member may cost: a batch of rows with their covers."""


class Problem:
    """The members of one pool that a search must place. Create it with `prepare`."""

    @classmethod
    async def prepare(
        cls, scenario: Scenario, tree: Tree, wanted: Container[str], occupants: OccupantIndex
    ) -> "Problem":
        """Prepare a search for the members whose UIDs are `wanted`. Raises LayoutChangedError and PluginError."""
        await scenario.switch_trial_to(victims=())
        whole_pool = SearchScope(group=None, parent=None)
        steps = list(steps_of(tree, wanted, whole_pool))
        items = [step.item for step in steps if isinstance(step, MemberStep)]
        filter_summaries = await filter_summaries_of(scenario.context, items, occupants.columns)

        view = scenario.context.trial.view(items[0])
        if view.columns is not occupants.columns:
            raise LayoutChangedError
        return cls(scenario, steps, filter_summaries, view.detach(), occupants)

    def __init__(
        self,
        scenario: Scenario,
        steps: Sequence[SearchStep],
        filter_summaries: dict[str, FilterSummary],
        view: View,
        occupants: OccupantIndex,
    ) -> None:
        context = scenario.context
        preemptor_priority = scenario.units.priority
        self.scenario = scenario
        self.occupants = occupants
        self.steps = steps
        self.members = [step for step in steps if isinstance(step, MemberStep)]
        self.filter_summaries = filter_summaries
        """What the filters say about each member before any eviction, by the member's UID."""
        self.simple = all(filter_summary.simple for filter_summary in filter_summaries.values())
        """Whether only capacity can reject the members, so that the search needs no filters."""
        self.priorities = _priorities_to_try(occupants, preemptor_priority)

        self.ranking_work = len(view.columns) // _ROWS_PER_WORK
        """The work of ranking the rows for one member."""
        self.greedy_work = (_WORK_PER_MEMBER + 2 * self.ranking_work) * len(self.members) + len(view.columns)
        """Enough for a greedy placement, which costs each member its covers and two rankings."""

        items = [member.item for member in self.members]
        resources = resources_of(context, items, view)
        self.capacity = FreeCapacity(context.profile_of(items[0]), view, occupants.arrays, resources)
        """What is free on each row. A search changes it as it places members and evicts victims."""

        items_in_domains = [member.item for member in self.members if member.scope.group is not None]
        fullness = Fullness(context, items_in_domains, view, occupants.arrays, preemptor_priority)
        self.ranking = NeedRanking(context, steps, filter_summaries, view, self.capacity, fullness)
        """Says which rows and domains to try first."""
        self.constraints = ConstraintChecker(scenario, items, filter_summaries)
        self.cover_finder = CoverFinder(scenario, self.capacity, filter_summaries, self.constraints, simple=self.simple)
        """Finds the sets of victims with which a member fits a row."""
        self.harm_meter = HarmMeter(scenario, steps, view, fullness)
        """Decides between solutions of equal cost."""


def _priorities_to_try(occupants: OccupantIndex, preemptor_priority: int) -> list[int]:
    """Return the limits on a victim's priority that a search can try, ascending. The first allows no victim at all."""
    lower = [priority for priority in occupants.arrays.count_by_priority if priority < preemptor_priority]
    return [NO_PRIORITY, *sorted(lower)]


def resources_of(context: PlacementContext, members: Sequence[Item], view: View) -> list[str]:
    """Return the resources that the pool has, and that must fit for the members."""
    member_by_template = {item.template: item for item in members}
    resources = set()
    for item in member_by_template.values():
        for resource, _amount in context.profile_of(item).checked_requests(item):
            if resource in view.columns.resources:
                resources.add(resource)
    return sorted(resources)

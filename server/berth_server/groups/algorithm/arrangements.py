"""Enumerates the ways to lay a tree of groups out over topology domains, for the search.

A `GroupArrangement` selects the children that make up each composite's minimum, and a region, such as a rack, for each
selected group. For example, a composite needs 2 of its children a, b and c, each within a rack. One arrangement is "a
in rack 1 and c in rack 2". The number of arrangements can be huge, so they are produced lazily, and each costs a step.
"""

from collections.abc import Iterator, Sequence
from itertools import combinations

from berth_server.groups.algorithm.context import PinnedError, PlacementContext
from berth_server.groups.algorithm.feasibility import is_finished, is_unresolvable
from berth_server.groups.model.outcome import Region
from berth_server.groups.model.tree import Leaf, Tree
from berth_server.objects.frozen import Frozen


class OutOfStepsError(Exception):
    """The search has used up its steps."""


class SearchSteps:
    """The work that a search may still do. It counts steps, not time, so that a replay reaches the same result."""

    def __init__(self, limit: int) -> None:
        self._left = limit

    def take(self) -> None:
        """Use one step. Raises OutOfStepsError if none is left."""
        self._left -= 1
        if self._left < 0:
            raise OutOfStepsError


class GroupArrangement(Frozen):
    """A group with its chosen region, and the arrangements of the children that are chosen for its minimum."""

    group: Tree
    region: Region
    children: "tuple[GroupArrangement, ...]" = ()

    def leaves(self) -> Iterator[tuple[Leaf, Region]]:
        """Yield each PodGroup of the arrangement with its region."""
        if isinstance(self.group, Leaf):
            yield self.group, self.region
        for child in self.children:
            yield from child.leaves()


class ArrangementEnumerator:
    """Produces the arrangements for one search."""

    def __init__(self, context: PlacementContext, steps: SearchSteps) -> None:
        self._context = context
        self._steps = steps

    def arrangements(self, group: Tree, regions: Sequence[Region]) -> Iterator[GroupArrangement]:
        """Yield the arrangements of a group in the given regions, oldest children and first regions first."""
        for region in regions:
            if isinstance(group, Leaf):
                self._steps.take()
                yield GroupArrangement(group, region)
                continue
            # More children than the minimum can only make it harder. The surplus is added after the search.
            for children in combinations(group.children, group.minimum):
                self._steps.take()
                for child_arrangements in self._combine_arrangements(children, region):
                    yield GroupArrangement(group, region, child_arrangements)

    def _combine_arrangements(self, groups: Sequence[Tree], within: Region) -> Iterator[tuple[GroupArrangement, ...]]:
        """Yield each combination of one arrangement for each group, within a region.

        `itertools.product` would first list all arrangements, and use up the steps before one is tried. Halving keeps
        the recursion shallow for a composite with hundreds of children.
        """
        if len(groups) == 1:
            (group,) = groups
            for arrangement in self.arrangements(group, allowed_regions(self._context, group, within)):
                yield (arrangement,)
            return

        middle = len(groups) // 2
        for first_half in self._combine_arrangements(groups[:middle], within):
            for second_half in self._combine_arrangements(groups[middle:], within):
                yield first_half + second_half


def allowed_regions(context: PlacementContext, group: Tree, within: Region) -> list[Region]:
    """Return the regions inside `within` in which a group may go."""
    if is_unresolvable(group):
        return []  # it has too few members for its minimum
    if is_finished(group):
        return [within]  # all its members have succeeded, so it needs no domain of its own
    try:
        return context.regions_for(group, within)
    except PinnedError:  # its scheduled members already violate its topology constraint
        return []

"""Turns a tree of groups into the steps of a search: choose a domain for a group, or a candidate for a member.

For example, a PodGroup of two Pods that must share a rack has three steps: a `SearchScope` that chooses the rack, and a
`MemberStep` for each Pod that chooses its Node. A PodGroup without a topology key has only the last two.

The module also finds the *shape* of each member, which says on which rows (candidates) evictions could help it.
"""

from collections.abc import Container, Hashable, Iterator, Sequence
from dataclasses import dataclass

import msgspec
import numpy as np
from numpy.typing import NDArray

from berth_server.framework.cycle import Cycle
from berth_server.framework.cycle_state import guarded
from berth_server.groups.algorithm.context import PlacementContext
from berth_server.groups.model.outcome import Region
from berth_server.groups.model.tree import Leaf, Tree
from berth_server.objects.changes import ChangeKind
from berth_server.objects.frozen import Frozen, Mutable
from berth_server.objects.item import Item
from berth_server.state.pool import Columns

Mask = NDArray[np.bool_]


@dataclass(frozen=True, slots=True, eq=False)
class MemberShape:
    """The filters' view of a member before any eviction. Members that no filter can tell apart share one shape."""

    possible: Mask
    """For each row, whether evictions could make the member fit.

    A taint rules a row out, and a lack of CPU does not.
    """
    simple: bool
    """Whether other items can keep the member out only by their requests, so arithmetic can replace the filters."""
    capacity_codes: frozenset[int]
    """The rejection codes of the filters that read only the row itself."""
    verdicts: NDArray[np.uint8]
    """The rejection code of each filter on each row, or 0, as uint8[filters, rows]."""


class SearchScope(Mutable, eq=False):
    """The whole pool, or a group with a topology key, with the members that the search places in it."""

    group: Tree | None
    parent: "SearchScope | None"
    members: list[Item] = msgspec.field(default_factory=list)
    region: Region = ()
    """The domain that is being tried."""

    def outwards(self) -> Iterator["SearchScope"]:
        """Yield this scope and those around it."""
        scope: SearchScope | None = self
        while scope is not None:
            yield scope
            scope = scope.parent


class MemberStep(Frozen):
    """The step that places one member."""

    item: Item
    scope: SearchScope
    """The innermost scope around the member."""
    positions: tuple[int, ...]
    """The member's index in the `members` of each scope of `scope.outwards()`."""


def steps_of(tree: Tree, wanted: Container[str], scope: SearchScope) -> Iterator[SearchScope | MemberStep]:
    """Yield the steps for the members whose UIDs are `wanted`, in the order of an ordinary evaluation."""
    if tree.key:
        inner = SearchScope(tree, scope)
        below = list(_below(tree, wanted, inner))
        if below:  # a group without a wanted member needs no domain
            yield inner
            yield from below
    else:
        yield from _below(tree, wanted, scope)


def _below(tree: Tree, wanted: Container[str], scope: SearchScope) -> Iterator[SearchScope | MemberStep]:
    """Yield the steps of a group's children or members, and add each member to `scope` and the scopes around it."""
    if not isinstance(tree, Leaf):
        for child in tree.children:
            yield from steps_of(child, wanted, scope)
        return
    for item in tree.pending:
        if item.uid in wanted:
            yield MemberStep(item, scope, tuple(len(outer.members) for outer in scope.outwards()))
            for outer in scope.outwards():
                outer.members.append(item)


class LayoutChangedError(Exception):
    """Candidates were added or removed while a search was being prepared."""


async def shapes_of(context: PlacementContext, members: Sequence[Item], columns: Columns) -> dict[str, MemberShape]:
    """Return each member's shape by UID. Raises LayoutChangedError and PluginError."""
    by_template: dict[Hashable, MemberShape] = {}
    by_class: dict[Hashable, MemberShape] = {}
    shapes = {}
    for item in members:
        template = item.template
        if template not in by_template:
            await context.pause()
            cycle = context.cycle(item)
            # The epoch changes whenever the rows are numbered anew.
            if cycle.view.columns.epoch != columns.epoch:
                raise LayoutChangedError
            # Members of different templates share a shape if the active filters read the same from them (`class_key`).
            filters = (plugin for plugin, _, _ in cycle.cycle_state.filters)
            key = (
                cycle.profile.name,
                item.requests,
                item.terms,
                *((active.NAME, guarded(active.NAME, active.class_key, item)) for active in filters),
            )
            if key not in by_class:
                by_class[key] = _shape(cycle, has_siblings=len(members) > 1)
            by_template[template] = by_class[key]
        shapes[item.uid] = by_template[template]
    return shapes


def possible_rows(cycle: Cycle, *, has_siblings: bool = False) -> Mask:
    """Return, for each row, whether every rejection there could end by evictions.

    With `has_siblings`, a rejection also counts that could end once another member is placed, as one by affinity can.
    """
    return _possible(cycle, cycle.verdicts(), has_siblings=has_siblings)


def _possible(cycle: Cycle, verdicts: NDArray[np.uint8], *, has_siblings: bool) -> Mask:
    profile = cycle.profile
    hints = cycle.profile.hints
    can_end = []
    for code, (_, reason) in enumerate(profile.reasons, 1):
        # A queueing hint of the kind TARGET_ADDED says that placing another item can end this rejection.
        sibling_may_help = has_siblings and any(hint.kind is ChangeKind.TARGET_ADDED for hint in hints[reason])
        can_end.append(code in profile.resolvable or sibling_may_help)
    # Look each code up, where 0 means that the filter has passed. A row is possible if that holds for all filters.
    possible: Mask = np.logical_and.reduce(np.array([True, *can_end])[verdicts])
    return possible


def _shape(cycle: Cycle, *, has_siblings: bool) -> MemberShape:
    profile = cycle.profile
    item = cycle.item
    verdicts = cycle.verdicts()
    possible = _possible(cycle, verdicts, has_siblings=has_siblings)
    local = {plugin.NAME for plugin in profile.filters if plugin.ROW_LOCAL}
    codes = frozenset(code for code, (plugin, _) in enumerate(profile.reasons, 1) if plugin in local)
    # `terms` are affinities, host ports and claims, through which items affect each other besides their requests.
    simple = cycle.cycle_state.row_local and not item.terms
    if simple and any(resource not in cycle.view.columns.resources for resource, _ in profile.checked_requests(item)):
        possible[:] = False  # no candidate has that resource at all
    return MemberShape(possible, simple, codes, verdicts)

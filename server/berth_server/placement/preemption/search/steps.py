"""Turns a tree of groups into the steps of a search: choose a domain for a group, or a candidate for a member.

For example, a PodGroup of two Pods that must share a rack has three steps: a `SearchScope` that chooses the rack, and a
`MemberStep` for each Pod that chooses its Node. A PodGroup without a topology key has only the last two.
"""

from collections.abc import Container, Iterator

import msgspec

from berth_server.groups.model.outcome import Region
from berth_server.groups.model.tree import Leaf, Tree
from berth_server.objects.frozen import Frozen, Mutable
from berth_server.objects.item import Item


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

    @property
    def members_left(self) -> int:
        """How many members of its scope are placed from this step on."""
        return len(self.scope.members) - self.positions[0]


SearchStep = SearchScope | MemberStep


def steps_of(tree: Tree, wanted: Container[str], scope: SearchScope) -> Iterator[SearchStep]:
    """Yield the steps for the members whose UIDs are `wanted`, in the order of an ordinary evaluation.

    Each member is also added to `scope` and to the scopes around it.
    """
    if not tree.key:
        yield from _steps_below(tree, wanted, scope)
        return
    group_scope = SearchScope(tree, parent=scope)
    steps_below = list(_steps_below(tree, wanted, group_scope))
    if steps_below:  # a group without a wanted member needs no domain
        yield group_scope
        yield from steps_below


def _steps_below(tree: Tree, wanted: Container[str], scope: SearchScope) -> Iterator[SearchStep]:
    """Yield the steps of a group's members, or those of its child groups."""
    if isinstance(tree, Leaf):
        for item in tree.pending:
            if item.uid in wanted:
                yield _add_member(item, scope)
    else:
        for child in tree.children:
            yield from steps_of(child, wanted, scope)


def _add_member(item: Item, scope: SearchScope) -> MemberStep:
    positions = []
    for enclosing in scope.outwards():
        positions.append(len(enclosing.members))
        enclosing.members.append(item)
    return MemberStep(item, scope, tuple(positions))

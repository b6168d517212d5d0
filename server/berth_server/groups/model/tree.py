"""The input of an evaluation: a snapshot of a group with its members (Pods or Runs) or child groups.

The `assembly` module builds these values, after it has validated the tree and selected the members that can be placed.
"""

from collections.abc import Callable, Iterator
from dataclasses import replace
from itertools import islice

from berth_server.objects.frozen import Frozen
from berth_server.objects.item import Item


class Leaf(Frozen):
    """A PodGroup."""

    name: str
    minimum: int
    """`gang.minCount`, or 1 for a basic group, less the members that nobody will create, as after a scale-down."""
    pending: tuple[Item, ...] = ()
    """The members to place, in the order in which they are tried."""
    seats: tuple[str, ...] = ()
    """For each assigned or reserved member, the UID of its Node or Runtime Pod. Terminating members are left out."""
    key: str = ""
    """The topology key, or "" if the group has no topology constraint."""
    uid: str = ""
    succeeded: int = 0
    """The number of succeeded members that count toward the minimum."""
    required: frozenset[str] = frozenset()
    """The UIDs of the pending members that must be placed, such as the one master among many workers.

    They come first in `pending`, and the group fails if one of them does not fit.
    """

    @property
    def needed(self) -> int:
        """The number of pending members that must be placed. It is negative if the group exceeds its minimum."""
        lacking = self.minimum - len(self.seats) - self.succeeded
        if not self.required:
            return lacking
        return max(lacking, len(self.required))  # required members must be placed even beyond the minimum


class Composite(Frozen):
    """A CompositePodGroup."""

    name: str
    minimum: int
    """`gang.minGroupCount`, or 1 for a basic group."""
    children: "tuple[Tree, ...]" = ()
    """The child groups, in the order in which they are tried."""
    key: str = ""
    """The topology key, or "" if the group has no topology constraint."""
    uid: str = ""


Tree = Leaf | Composite


def groups_in(tree: Tree) -> Iterator[Tree]:
    """Yield the groups of a tree in order, parents first."""
    yield tree
    if isinstance(tree, Composite):
        for child in tree.children:
            yield from groups_in(child)


def leaves(tree: Tree) -> Iterator[Leaf]:
    """Yield the leaves of a tree in order."""
    return (group for group in groups_in(tree) if isinstance(group, Leaf))


def seats(tree: Tree) -> list[str]:
    """Return the candidate UID of every assigned or reserved member of a tree."""
    return [seat for leaf in leaves(tree) for seat in leaf.seats]


def pending_members(tree: Tree) -> list[Item]:
    """Return the members of a tree that are to be placed, in order."""
    return [item for leaf in leaves(tree) for item in leaf.pending]


def map_pending_members(tree: Tree, change: Callable[[Item], Item]) -> Tree:
    """Return the tree with a change applied to each pending member."""
    if isinstance(tree, Leaf):
        return replace(tree, pending=tuple(map(change, tree.pending)))
    return replace(tree, children=tuple(map_pending_members(child, change) for child in tree.children))


def is_partly_placed(tree: Tree) -> bool:
    """Whether the pending members join placed ones. A further Job of a running group lacks its whole minimum."""
    return any(leaf.seats and leaf.needed < leaf.minimum for leaf in leaves(tree))


def replacements_in(tree: Tree, could_fit: Callable[[str], object]) -> frozenset[str]:
    """Return the UIDs of the fewest pending members that complete a partly placed tree. `could_fit` takes a UID."""
    return frozenset(_needed_members(tree, could_fit) if is_partly_placed(tree) else ())


def _needed_members(tree: Tree, could_fit: Callable[[str], object]) -> Iterator[str]:
    if isinstance(tree, Composite):
        for child in sorted(tree.children, key=_fewest_needed)[: tree.minimum]:
            yield from _needed_members(child, could_fit)
        return
    has_choice = len(tree.pending) > tree.needed
    uids = (item.uid for item in tree.pending if not has_choice or could_fit(item.uid))
    yield from islice(uids, _fewest_needed(tree))


def needs_several(tree: Tree) -> bool:
    """Whether the tree, or any group in it, needs more than one further member to reach its minimum."""
    if _fewest_needed(tree) > 1:
        return True
    return isinstance(tree, Composite) and any(needs_several(child) for child in tree.children)


def _fewest_needed(tree: Tree) -> int:
    """Count the members that the tree lacks for its minimum."""
    if isinstance(tree, Leaf):
        return max(tree.needed, 0)
    # A composite's minimum counts children, so take the children that need the fewest members.
    needs_of_children = sorted(_fewest_needed(child) for child in tree.children)
    return sum(needs_of_children[: tree.minimum])

"""Decides whether a group has reached its minimum or still can. The rule is the same at every level of a tree.

For example, a gang with the minimum 3 has 4 members. After one has failed it can still succeed, and after two the
others need not be tried. See KEP-4671 and KEP-6089.
"""

from enum import Enum, auto

from berth_server.groups.model.tree import Leaf, Tree, leaves


class Prospect(Enum):
    """Whether a group can reach its minimum, while its members or children are tried one after another."""

    HOPELESS = auto()
    """Too few remain to reach the minimum."""
    OPEN = auto()
    """The minimum is not reached yet, but enough remain."""
    ENOUGH = auto()
    """The minimum is reached."""


def prospect(minimum: int, scheduled: int, remaining: int) -> Prospect:
    """Return the prospect of a group with `scheduled` members or children placed and `remaining` not yet tried."""
    if scheduled + remaining < minimum:
        return Prospect.HOPELESS
    if scheduled < minimum:
        return Prospect.OPEN
    return Prospect.ENOUGH


def is_finished(group: Tree) -> bool:
    """Whether a group has only succeeded members, and so needs no domain."""
    below = list(leaves(group))
    has_succeeded = any(leaf.succeeded for leaf in below)
    has_live_members = any(leaf.pending or leaf.seats for leaf in below)  # waiting, or assigned or reserved
    return has_succeeded and not has_live_members


def is_all_or_nothing(tree: Tree) -> bool:
    """Whether a group fits only if all its pending members do."""
    if isinstance(tree, Leaf):
        return tree.needed >= len(tree.pending)  # `needed` is what the minimum still lacks
    return tree.minimum >= len(tree.children) and all(map(is_all_or_nothing, tree.children))


def is_unresolvable(tree: Tree) -> bool:
    """Whether a group has too few members or children to reach its minimum, regardless of capacity."""
    if isinstance(tree, Leaf):
        return len(tree.pending) < tree.needed
    viable_children = [child for child in tree.children if not is_unresolvable(child)]
    return len(viable_children) < tree.minimum

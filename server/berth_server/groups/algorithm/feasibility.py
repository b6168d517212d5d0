"""The one rule of all levels: whether enough of a group can still be, or is, scheduled (KEP-4671, KEP-6089). Pure."""

from enum import Enum, auto

from berth_server.groups.model.tree import Leaf, Tree


class Prospect(Enum):
    """What can be said of a group while its members, or its children, are tried one after another."""

    HOPELESS = auto()
    """Too few are left: stop."""
    OPEN = auto()
    """Not enough yet, and enough may follow."""
    ENOUGH = auto()


def prospect(minimum: int, scheduled: int, remaining: int) -> Prospect:
    """Say it of a group of which so many are scheduled and so many not yet tried."""
    if scheduled + remaining < minimum:
        return Prospect.HOPELESS
    return Prospect.OPEN if scheduled < minimum else Prospect.ENOUGH


def is_unresolvable(tree: Tree) -> bool:
    """Whether a group has too few members, or children, whatever the room."""
    if isinstance(tree, Leaf):
        return len(tree.seats) + len(tree.pending) < tree.minimum
    return sum(not is_unresolvable(child) for child in tree.children) < tree.minimum

"""What is evaluated: a group with its members or its children, as one snapshot has them. Plain values.

Whether the objects make a valid tree, and who of the members takes part, is settled before (`assembly`).
"""

from collections.abc import Iterator
from dataclasses import dataclass

from berth_server.objects.item import Item


@dataclass(frozen=True, slots=True)
class Leaf:
    """A PodGroup. `minimum`: gang.minCount, 1 for a basic group. `key`: the label of its topology domains, or empty.

    `pending`: the members to be placed, in the order in which they are tried. `seats`: the UIDs of the candidates of
    members that are assigned or reserved; "" if that candidate is not known. `uid`: of the object.
    """

    name: str
    minimum: int
    pending: tuple[Item, ...] = ()
    seats: tuple[str, ...] = ()
    key: str = ""
    uid: str = ""


@dataclass(frozen=True, slots=True)
class Composite:
    """A CompositePodGroup. `minimum`: gang.minGroupCount, 1 for a basic one.

    `children`: in the order in which they are tried. `key`, `uid`: as of a leaf.
    """

    name: str
    minimum: int
    children: "tuple[Tree, ...]" = ()
    key: str = ""
    uid: str = ""


Tree = Leaf | Composite


def leaves(tree: Tree) -> Iterator[Leaf]:
    """Yield the leaves of a tree in order."""
    if isinstance(tree, Leaf):
        yield tree
        return
    for child in tree.children:
        yield from leaves(child)


def seats(tree: Tree) -> list[str]:
    """Return the candidates of all members of a tree that are scheduled."""
    return [seat for leaf in leaves(tree) for seat in leaf.seats]

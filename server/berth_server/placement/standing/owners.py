"""Finds out what a key of the queue has to place, and whether the key may own a standing reservation.

Keeping capacity helps only a key that would start once the capacity is free. So a key is no owner if, for example, its
tree is incomplete, its binds keep failing, or it has a constraint that Berth cannot evaluate.
"""

from berth_server.groups.algorithm.context import Pause
from berth_server.groups.model.assembly import ReadyTree
from berth_server.groups.model.tree import Composite, Leaf, Tree, leaves
from berth_server.objects.frozen import Frozen
from berth_server.objects.group import Group
from berth_server.objects.item import Item
from berth_server.placement.binding.health import BindHealth
from berth_server.placement.context.reader import Reader
from berth_server.placement.cycle.left_to_callers import why_left_to_caller
from berth_server.placement.groups.trees import Trees
from berth_server.queue.key import QueueKey


class Owner(Frozen):
    """A waiting item or tree of groups that may have a standing reservation. A lone item is a tree with one member."""

    key: QueueKey
    subject: Item | Group
    """The item, or the root group of the tree."""
    tree: Tree
    members: list[Item]
    """The pending items of `tree`."""

    @property
    def is_gang(self) -> bool:
        """Whether the owner needs two or more further members to start together.

        Such an owner may still wait when there is room for some of its members. An elastic job that runs with its
        minimum is no gang in this sense, because each further member starts on its own.
        """
        return _needs_several(self.tree)


class Owners:
    """Reads owners from the current state."""

    def __init__(self, reader: Reader, health: BindHealth) -> None:
        self._reader = reader
        self._state = reader.state
        self._health = health
        self._trees = Trees(reader)

    async def of_key(self, key: QueueKey, pause: Pause) -> Owner | None:
        """Return what a key has to place, or None if it cannot be placed for a reason other than the filters."""
        subject = self._state.groups.get(key.uid) if key.is_group else self._state.items.get(key.uid)
        if isinstance(subject, Group):
            ready = await self._trees.assembled_in_steps(subject, pause)
            return await self.of_tree(key, subject, ready.tree, pause) if isinstance(ready, ReadyTree) else None
        if subject is None or self._reader.ineligibility(subject) is not None:
            return None
        return await self.of_tree(key, subject, Leaf(subject.name, minimum=1, pending=(subject,)), pause)

    async def of_tree(self, key: QueueKey, subject: Item | Group, tree: Tree, pause: Pause) -> Owner | None:
        """Like `of_key`, for a tree that is already assembled."""
        reader = self._reader
        members = [item for leaf in leaves(tree) for item in leaf.pending]
        if any(self._health.failures(item.uid).is_persistent for item in members):
            return None  # its binds keep failing
        # Look for constraints that Berth cannot evaluate. One member stands for all with the same pool and requests.
        for item in {(item.pool, item.requests): item for item in members}.values():
            await pause()
            if reader.kind(item).eligibility.blockers(item, self._state.view(item), reader.profile_of(item)):
                return None
        owner = Owner(key, subject, tree, members)
        return owner if members and self._is_wanted(owner) else None

    def still_waits(self, owner: Owner) -> bool:
        """Whether no member has been placed or deleted during the pauses of an evaluation."""
        state = self._state
        items = (state.items.get(item.uid) for item in owner.members)
        all_wait = all(item is not None and not item.assigned and item.uid not in state.reserved for item in items)
        return all_wait and self._is_wanted(owner)

    def _is_wanted(self, owner: Owner) -> bool:
        """Whether the driver may try the owner: it is not left to a caller, or that caller is waiting in line."""
        groups = self._trees.below(owner.subject) if isinstance(owner.subject, Group) else ()
        return why_left_to_caller(self._reader, [*groups, *owner.members]) is None


def _needs_several(tree: Tree) -> bool:
    """Whether the tree, or any group in it, needs more than one further member to reach its minimum."""
    return _fewest_needed(tree) > 1 or (isinstance(tree, Composite) and any(map(_needs_several, tree.children)))


def _fewest_needed(tree: Tree) -> int:
    """Return the fewest pending members with which the tree reaches its minimum."""
    if isinstance(tree, Leaf):
        return max(tree.needed, 0)
    # A composite's minimum counts children, so take the children that need the fewest members.
    return sum(sorted(map(_fewest_needed, tree.children))[: tree.minimum])

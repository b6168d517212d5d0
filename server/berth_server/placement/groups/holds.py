"""Checks and releases the hold of a group tree: its reservations between ReserveGroup and BindGroup.

A hold is kept or released as a whole. This module must not create reservations or write to the cluster.
"""

from collections.abc import Sequence
from collections.abc import Set as AbstractSet
from dataclasses import dataclass

from berth_server.api.errors import PlacementError, Reason
from berth_server.api.requests import ReleaseGroupRequest
from berth_server.groups.algorithm.context import PinnedError, PlacementContext
from berth_server.groups.model.assembly import IncompleteTree, InvalidTree, ReadyTree, members_below
from berth_server.groups.model.headcount import headcount
from berth_server.groups.model.tree import Leaf, Tree
from berth_server.objects.group import Group
from berth_server.objects.item import Item
from berth_server.objects.steps import ShortSteps
from berth_server.placement.context.reader import Reader
from berth_server.placement.context.telemetry import Telemetry
from berth_server.placement.cycle.reserve import invalidity
from berth_server.placement.groups.trees import Trees
from berth_server.state.reservations import End, Reservation, Reservations, State


class _OutdatedError(Exception):
    """A hold is no longer valid. The message gives the reason."""

    def __init__(self, message: str, end: End = End.REJECTED) -> None:
        super().__init__(message)
        self.end = end


@dataclass(eq=False)
class GroupHolds:
    """Operations on group holds. The holds themselves are stored in `Reservations`."""

    _reader: Reader
    _reservations: Reservations
    _telemetry: Telemetry
    _trees: Trees

    def members(self, root: Group) -> list[Item]:
        """Return all members of a tree."""
        state = self._reader.state
        return [state.items[uid] for group in self._trees.below(root) for uid in state.groups.members(group)]

    def own(self, root: Group, owner: str | None) -> list[Reservation]:
        """Return the tree's reservations, if any. Unless `owner` is None, they must belong to `owner`.

        Raises PlacementError: RESERVED_BY_OTHER if they do not, or BIND_IN_PROGRESS while members are waiting to be
        bound.
        """
        hold = self._reservations.of_group(root.uid)
        some = hold or filter(None, map(self._reservations.of_item, members_below(self._reader.state, root)))
        first = next((reservation for reservation in some if reservation.state.is_unsent), None)
        if first is not None and owner not in (None, first.owner):
            raise reserved_by_other(root)
        if first is not None and (not hold or first.state is State.PRE_BINDING):
            message = f"{root.title} is being bound: call BindGroup to wait for the result."
            raise PlacementError(Reason.BIND_IN_PROGRESS, message, metadata=about(root))
        return hold

    async def release(self, request: ReleaseGroupRequest) -> int:
        """Release the reservations of a group tree, and return how many there were."""
        root = self._trees.root(await self._trees.find(request.what, request.read))
        held = [] if root is None else self.own(root, None if request.of_others else request.owner)
        self._reservations.drop_all(held, End.RELEASED)
        return len(held)

    async def confirm(self, root: Group, held: Sequence[Reservation], stage: str) -> None:
        """Check that a hold is still valid, yielding to the event loop at intervals.

        If this returns, no bind of the hold has been sent. If the hold is not valid, release all of it, count a
        conflict in the metric for `stage`, and raise PlacementError RESERVATION_CONFLICT.
        """
        if held[0].checked_generation == self._reader.state.generation:
            return
        pause = ShortSteps(self._reader.clock)
        try:
            for reservation in held:
                await pause()
                self._check_member(reservation)
            self._check_tree(await self._trees.assembled_in_steps(root, pause), held)
        except _OutdatedError as error:
            self._telemetry.metrics.reservation_conflicts[stage].inc()
            if self._is_whole(held[0]):
                self._reservations.drop_all(held, error.end)
            message = f"the hold of {root.title} is no longer valid: {error}. Reserve the group again."
            raise PlacementError(Reason.RESERVATION_CONFLICT, message, metadata=about(root), retry_after=0.0) from None

    def _check_member(self, held: Reservation) -> None:
        if (invalid := invalidity(self._reader, held)) is not None:
            raise _OutdatedError(_why_invalid(held, *invalid), invalid[0])

    def _check_tree(self, ready: ReadyTree | IncompleteTree | InvalidTree, held: Sequence[Reservation]) -> None:
        if not self._is_whole(held[0]):
            raise _OutdatedError("it ended during the check")
        if not isinstance(ready, ReadyTree):
            raise _OutdatedError(ready.message)
        context = self._trees.context(held[0].profile)
        names = {reservation.item.group or "" for reservation in held}
        if self._check_groups(context, ready, ready.tree, names) < len(names):
            raise _OutdatedError("one of its PodGroups is gone")

    def _check_groups(self, context: PlacementContext, ready: ReadyTree, tree: Tree, names: AbstractSet[str]) -> int:
        """Check that the named PodGroups and their ancestors each reach their minimum within one topology domain.

        Return how many of the named PodGroups are in `tree`.
        """
        if isinstance(tree, Leaf):
            count = int(tree.name in names)
        else:
            count = sum(self._check_groups(context, ready, child, names) for child in tree.children)
        if not count:
            return 0
        group = ready.objects[tree.uid]
        if not headcount(self._reader.state, group).enough_soon:
            raise _OutdatedError(f"{group.title} would stay below its minimum of {group.minimum}")
        try:
            context.placements(tree, ())
        except PinnedError:
            raise _OutdatedError(f"{group.title} is no longer within one domain of {group.key}") from None
        return count

    def _is_whole(self, member: Reservation) -> bool:
        return member in self._reservations.of_group(member.group)


def _why_invalid(held: Reservation, end: End, error: PlacementError) -> str:
    if end is End.CANDIDATE_GONE:
        return f"{held.candidate.name} is gone"
    if error.reason is Reason.RESERVATION_CONFLICT:
        return f"{held.item.title} no longer fits on {held.candidate.name} ({error.metadata['reason']})"
    return f"{held.item.title} can't be placed any more" if end is End.ITEM_CHANGED else error.message.removesuffix(".")


def about(group: Group) -> dict[str, str]:
    """Return the metadata of an error about a group."""
    return {"kind": group.kind, "namespace": group.namespace, "name": group.name}


def reserved_by_other(root: Group) -> PlacementError:
    """Return the error for a tree that another owner has reserved."""
    message = f"{root.title} is reserved by another owner: wait until that hold ends."
    return PlacementError(Reason.RESERVED_BY_OTHER, message, metadata=about(root))

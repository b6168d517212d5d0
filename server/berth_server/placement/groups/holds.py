"""Checks and releases the *hold* of a tree of groups: its reservations between ReserveGroup and BindGroup.

A hold is kept or released as a whole. For example, if the Node of one member is deleted, `confirm` releases the
reservations of all members. This module must not create reservations or write to the cluster.

A tree has at most one hold. If several *runs* overlap in one PodGroup, such as two Jobs of a CronJob, the hold is for
one of them. A caller says which run it means by naming a member.
"""

from collections.abc import Iterable, Sequence
from collections.abc import Set as AbstractSet
from dataclasses import dataclass

from berth_server.api.errors import PlacementError, Reason
from berth_server.groups.algorithm.context import PinnedError, PlacementContext
from berth_server.groups.model.assembly import IncompleteTree, InvalidTree, ReadyTree, members_below
from berth_server.groups.model.headcount import headcount
from berth_server.groups.model.tree import Leaf, Tree
from berth_server.objects.group import Group
from berth_server.objects.item import Item
from berth_server.objects.steps import ShortSteps
from berth_server.placement.context.reader import Reader
from berth_server.placement.context.telemetry import Telemetry
from berth_server.placement.cycle.descriptions import not_eligible
from berth_server.placement.cycle.validity import invalidity
from berth_server.placement.groups.trees import Trees
from berth_server.state.reservations import End, Reservation, Reservations, State


class _OutdatedError(Exception):
    """A hold is no longer valid. The message gives the reason."""

    def __init__(self, message: str, end: End = End.ITEM_CHANGED) -> None:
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

    def unbound(self, root: Group) -> list[Reservation]:
        """Return the members' reservations whose write is not sent, or may have to be sent again.

        Unlike `Reservations.of_group`, this also finds the reservations of a hold that BindGroup has committed.
        """
        reserved = filter(None, map(self._reservations.of_item, members_below(self._reader.state, root)))
        return [held for held in reserved if held.state.is_unsent or _may_be_sent_again(held)]

    def own(self, root: Group, owner: str | None, member: Item | None = None) -> list[Reservation]:
        """Return the tree's hold, or an empty list, after checking that the caller may use it.

        Raises PlacementError:

        - RESERVED_BY_OTHER if the reservations are not those of `owner`, or not for the run of `member`. None accepts
          any owner or run.
        - BIND_IN_PROGRESS if binding has begun, and a member's write has not been sent yet.
        """
        hold = self._reservations.of_group(root.uid)
        unbound = hold or self.unbound(root)
        if unbound and owner not in (None, unbound[0].owner):
            raise reserved_by_other(root)
        if self.is_of_other_run(unbound, member):
            raise taken_by_other_run(root)
        unsent = next((reservation for reservation in unbound if reservation.state.is_unsent), None)
        # Binding has begun if BindGroup has committed the hold, which empties `hold`, or waits for the member's claims.
        if unsent is not None and (not hold or unsent.state is State.PRE_BINDING):
            message = f"{root.title} is being bound: call BindGroup to wait for the result."
            raise PlacementError(Reason.BIND_IN_PROGRESS, message, metadata=about(root))
        return hold

    def is_of_other_run(self, held: Sequence[Reservation], member: Item | None) -> bool:
        """Whether a hold is for another run than the one that `member` belongs to."""
        if member is None or not held:
            return False
        if any(reservation.item.owner_uid == member.owner_uid for reservation in held):
            return False  # a reserved member has the same Job
        return not self._trees.other_runs(member).isdisjoint(reservation.item.uid for reservation in held)

    def release(self, root: Group, owner: str | None, member: Item | None) -> int:
        """Release the reservations of a tree, unless they are another run's. Return how many were released."""
        if self.is_of_other_run(self.unbound(root), member):
            return 0
        held = self.own(root, owner)
        self._reservations.drop_all(held, End.RELEASED)
        return len(held)

    async def confirm(self, root: Group, held: Sequence[Reservation], stage: str) -> None:
        """Check that a hold is still valid, yielding to the event loop at intervals.

        If this returns, no bind of the hold has been sent. If the hold is not valid, release all of it, count a
        conflict in the metric for `stage`, and raise PlacementError RESERVATION_CONFLICT.
        """
        if held[0].checked_generation == self._reader.state.generation:
            return  # nothing has changed since the hold was last known to be valid
        pause = ShortSteps(self._reader.clock)
        try:
            for reservation in held:
                await pause()
                self._check_member(reservation)
            self._check_tree(await self._trees.assembled_in_steps(root, pause), held)
        except _OutdatedError as error:
            self._telemetry.metrics.reservation_conflicts[stage].inc()
            if self._is_whole(held):
                self._reservations.drop_group(root.uid, error.end)
            message = f"the hold of {root.title} is no longer valid: {error}. Reserve the group again."
            raise PlacementError(Reason.RESERVATION_CONFLICT, message, metadata=about(root), retry_after=0.0) from None

    def _check_member(self, held: Reservation) -> None:
        """Raise _OutdatedError if a member can no longer be bound where it is reserved."""
        if self._reservations.get(held.id) is None or not held.state.is_unsent:
            return  # it has ended or is being bound. `_check_tree` finds out whether the whole hold has, too.
        if (invalid := invalidity(self._reader, self._reservations, held)) is not None:
            raise _OutdatedError(_why_invalid(held, invalid.end, invalid.error), invalid.end)

    def _check_tree(self, ready: ReadyTree | IncompleteTree | InvalidTree, held: Sequence[Reservation]) -> None:
        """Raise _OutdatedError if the hold has ended, or no longer satisfies the rules of the tree's groups."""
        if not self._is_whole(held):
            raise _OutdatedError("it ended during the check")
        if not isinstance(ready, ReadyTree):
            raise _OutdatedError(ready.message)
        context = self._trees.context(held[0].profile)
        names = {reservation.item.group or "" for reservation in held}
        found = self._check_groups(context, ready, ready.tree, names)
        if found < len(names):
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
        if not headcount(self._reader.state, group).may_bind:
            raise _OutdatedError(f"{group.title} would stay below its minimum of {group.minimum}")
        try:
            # This lists the group's domains, and raises an error if its placed members are in more than one.
            context.placements(tree, ())
        except PinnedError:
            raise _OutdatedError(f"{group.title} is no longer within one domain of {group.key}", End.REJECTED) from None
        return count

    def _is_whole(self, held: Sequence[Reservation]) -> bool:
        """Whether the hold still exists: it has not ended, and BindGroup has not committed it to be written.

        One remaining reservation is enough, because a member that was bound late leaves the hold without ending it.
        """
        return not set(held).isdisjoint(self._reservations.of_group(held[0].group))


def _may_be_sent_again(held: Reservation) -> bool:
    """Whether the bind has not succeeded yet, and the reservation would stay for a retry, as a caller's does."""
    return held.outlasts_bind and held.state is not State.BOUND


def _why_invalid(held: Reservation, end: End, error: PlacementError) -> str:
    """Return the words for why one member's reservation is no longer valid."""
    if end is End.CANDIDATE_GONE:
        return f"{held.candidate.name} is gone"
    if error.reason is Reason.RESERVATION_CONFLICT:
        return f"{held.item.title} no longer fits on {held.candidate.name} ({error.metadata['reason']})"
    return f"{held.item.title} can't be placed any more" if end is End.ITEM_CHANGED else error.message.removesuffix(".")


def about(group: Group) -> dict[str, str]:
    """Return the metadata of an error about a group."""
    return {"kind": group.kind, "namespace": group.namespace, "name": group.name}


def foreign_member(reader: Reader, members: Iterable[Item]) -> PlacementError | None:
    """Return NOT_ELIGIBLE if a waiting member belongs to another scheduler, because its bind would be refused."""
    for item in members:
        if not reader.kind(item).eligibility.is_ours(item) and (why := reader.member_ineligibility(item)):
            return not_eligible(item, why)
    return None


def taken_by_other_run(root: Group) -> PlacementError:
    """Return the error for a tree that is held or waited for on behalf of another run than the caller has named."""
    message = f"another run in {root.title} is reserved or waits in line: bind or release that run first."
    return PlacementError(Reason.RESERVED_BY_OTHER, message, metadata={**about(root), "why": "OtherRun"})


def reserved_by_other(root: Group) -> PlacementError:
    """Return the error for a tree that another owner has reserved."""
    message = f"{root.title} is reserved by another owner: wait until that hold ends."
    return PlacementError(Reason.RESERVED_BY_OTHER, message, metadata=about(root))

"""Lets a caller give up an item or a tree, whether it still waits in the queue or has been served.

A caller that cancels its WaitForReservation cannot know whether a reservation was made at the last moment. So Release
by item and ReleaseGroup end both: the caller's turn in the queue, and its reservations.
"""

from berth_server.api.requests import ExistingItem, ReleaseGroupRequest, ReleaseRequest
from berth_server.placement.callers.turns import UNKNOWN_OWNER, Turns, may_be_turn_of
from berth_server.placement.callers.wait_subjects import WaitSubjects
from berth_server.placement.context.parts import ContextParts
from berth_server.placement.groups.holds import GroupHolds
from berth_server.placement.groups.trees import Trees


class CallerRelease:
    """Implements ReleaseGroup, and the part of Release that concerns the turn."""

    def __init__(self, context: ContextParts, holds: GroupHolds, subjects: WaitSubjects, turns: Turns) -> None:
        self._reader = context.reader
        self._reservations = context.reservations
        self._waiters = context.reader.waiters
        self._trees = Trees(context.reader)
        self._holds = holds
        self._subjects = subjects
        self._turns = turns

    async def give_up_item(self, request: ReleaseRequest, item_ref: ExistingItem) -> str:
        """End the owner's turn for an item. Return the ID of the owner's reservation for it, or "" if it has none."""
        item = self._reader.state.items.get(item_ref.uid)
        if item is None:
            return ""

        turn = self._waiters.get(item.uid)
        if turn is not None and turn.owner == UNKNOWN_OWNER and request.authorize:
            # A new leader does not know whose turn this is. So check the caller's rights in the namespace instead.
            await request.authorize(item.namespace)
        self._end_own_turn(item.uid, request.owner)

        reservation = self._reservations.of_item(item.uid)
        if reservation is None or reservation.owner != request.owner:
            return ""
        return reservation.id

    async def release_group(self, request: ReleaseGroupRequest) -> int:
        """End the owner's turn and hold for a tree, and return the number of released reservations.

        If gang executions overlap in one PodGroup, only the execution of the member that the request names is affected.
        """
        group = await self._trees.find(request.what, request.read)
        root = self._trees.root(group)
        if root is None:
            return 0

        named_member = self._trees.member(request.what)
        turn = self._waiters.get(root.uid)
        if turn is not None and not self._subjects.is_for_other_execution(turn, named_member):
            self._end_own_turn(root.uid, request.owner)

        # `of_others` is the right to release the hold of any owner.
        required_owner = None if request.of_others else request.owner
        return self._holds.release(root, required_owner, named_member)

    def _end_own_turn(self, uid: str, owner: str) -> None:
        turn = self._waiters.get(uid)
        if turn is not None and may_be_turn_of(turn, owner):
            self._turns.end(uid)
            turn.time_out()  # the cancellation of its call may arrive later

"""Tells a caller why its reservation has ended.

A caller learns of an end only at its next call, when the reservation no longer exists. "Unknown reservation" would not
tell it whether the hold has expired, was revoked or was bound. So the error gets the metadata `cause`.

This process has no memory of the reservations of an earlier leader. But a reservation's ID contains digits that stand
for its item, its candidate and its owner (see `state.reservation_records`). So the ID leads to the item, which is gone,
is bound as the ID says, or has the cause in its status. If none of these is so, the cause is `NewLeader`.
"""

from collections import OrderedDict
from collections.abc import Mapping
from functools import cached_property
from typing import Final, NamedTuple

from berth_server.api.errors import PlacementError, Reason
from berth_server.groups.model.boost import boost_of
from berth_server.objects.item import is_waiting
from berth_server.objects.stored_texts import end_message
from berth_server.placement.context.reader import Reader
from berth_server.placement.cycle.descriptions import unknown_reservation
from berth_server.placement.groups.trees import Trees
from berth_server.queue.entry import GroupBoost
from berth_server.state.reservation_records import ID_PATTERN, ITEM_DIGITS, End, Reservation, is_id_of, item_digits
from berth_server.state.reservations import Reservations

_REMEMBERED: Final = 16_384
"""The most ends to remember. The oldest are forgotten."""


class EndCause(NamedTuple):
    """The value of the metadata `cause`, and a clause that explains it in a message.

    `End` has the server's own, finer causes. END_CAUSES maps each to one of these, whose `cause` callers may compare.
    For example, the ends TAKEN, RESIZED and CROWDED all have the cause `Taken`, and differ only in their clause.

    The clauses are a stored format, because a leader of another release may read them from an item's status.
    """

    cause: str
    clause: str

    def status_message(self, reservation_id: str) -> str:
        """Return the message for the status of the item, from which a new leader reads the cause."""
        return end_message(self.clause, reservation_id)


NEW_LEADER: Final = EndCause("NewLeader", "it did not pass to the new leader")
BOUND: Final = EndCause("Bound", "it was bound")
_RELEASED: Final = EndCause("Released", "it was released")
BIND_FAILED: Final = EndCause("BindFailed", "its bind failed")
END_CAUSES: Final[Mapping[End, EndCause]] = {
    End.HANDED_OVER: BOUND,
    End.TRANSFERRED: EndCause("Transferred", "it was passed to another item"),
    End.RELEASED: _RELEASED,
    End.LEASE_ENDED: _RELEASED,
    End.EXPIRED: EndCause("Expired", "it was not renewed in time"),
    End.YIELDED: EndCause("Revoked", "a preemptor of higher priority needs the place"),
    End.CANDIDATE_GONE: EndCause("CandidateGone", "its Node or Runtime Pod is gone"),
    End.TAKEN: EndCause("Taken", "another scheduler has taken the place or the item"),
    End.RESIZED: EndCause("Taken", "a Pod on its Node was resized, and now uses the place"),
    End.CROWDED: EndCause("Taken", "other items are now in its way"),
    End.CANDIDATE_SHRUNK: EndCause(
        "NoLongerFits", "its Node or Runtime Pod offers less, as when a device plugin restarts"
    ),
    End.DEVICE_GONE: EndCause("NoLongerFits", "no ResourceSlice has its device any more, as when the driver restarts"),
    End.REJECTED: EndCause("NoLongerFits", "a filter now rejects the place"),
    End.ITEM_GONE: EndCause("ItemChanged", "the item or its group was deleted"),
    End.ITEM_CHANGED: EndCause("ItemChanged", "the item or its group has changed"),
    End.REFUSED: BIND_FAILED,
    End.INVALIDATED: BIND_FAILED,
    End.PRE_BIND_FAILED: BIND_FAILED,
}


class _Ending(NamedTuple):
    """How one reservation, or the hold of one tree, has ended."""

    end_cause: EndCause
    root_uid: str = ""
    """The UID of the root of the reservation's tree, or "" if the item was reserved alone."""
    successor_id: str = ""
    """After a transfer: the ID of the reservation that has taken the place."""


class EndCauses:
    """Why recent reservations have ended. Only the owner of a reservation learns how it ended.

    A `hold_id` is the ID of a reservation, or the UID of the root of its tree.

    The members of a tree can end in different ways, but a caller asks about the whole tree, by its root or by the ID of
    any member. So an end is also remembered under the root. For example, of a gang's members A, B and C:

    1. A is bound. The tree's cause is `Bound`.
    2. B's Node is deleted. The tree's cause becomes `CandidateGone`, and a later bind of another member does not change
       it.
    3. C ends because its group is now below the minimum. It gets the tree's cause, which is the real one.
    4. The caller renews with the ID of A. That stands for the rest of the tree, so the cause is `CandidateGone` too.
    """

    def __init__(self, reader: Reader, reservations: Reservations) -> None:
        self._reader = reader
        self._reservations = reservations
        self._endings: OrderedDict[tuple[str, str], _Ending] = OrderedDict()
        """By (hold ID, owner), the oldest first."""

    # --- remembering ----------------------------------------------------------------------------------------------

    def ended(self, reservation_id: str, root_uid: str, owner: str, end: End) -> None:
        """Remember the end of a reservation under its ID, and under the root of its tree if it has one."""
        earlier_of_tree = self._ending_of_tree(root_uid, owner)
        if earlier_of_tree is not None and _follows_from_earlier_loss(end, earlier_of_tree):
            ending = earlier_of_tree
        else:
            ending = _Ending(END_CAUSES[end], root_uid)
        self._endings[reservation_id, owner] = ending

        if root_uid and _becomes_cause_of_tree(end, earlier_of_tree):
            self._endings[root_uid, owner] = ending

        while len(self._endings) > _REMEMBERED:
            self._endings.popitem(last=False)

    def record_transfer(self, old: Reservation, successor: Reservation) -> None:
        """Remember which reservation has taken the place of one that has just ended."""
        self._endings[old.id, old.owner] = _Ending(END_CAUSES[End.TRANSFERRED], successor_id=successor.id)

    def forget_end_of_tree(self, new_reservation: Reservation) -> None:
        """Forget how the previous hold of a tree has ended, because the tree has a new one."""
        self._endings.pop((new_reservation.group, new_reservation.owner), None)

    # --- questions ------------------------------------------------------------------------------------------------

    def transferred_to(self, reservation_id: str, owner: str) -> str:
        """Return the ID of the new reservation if this leader has transferred the given one, or else ""."""
        ending = self._endings.get((reservation_id, owner))
        return "" if ending is None else ending.successor_id

    def was_lost(self, hold_id: str, owner: str) -> bool:
        """Whether the reservation is known to have ended for another cause than a bind or a failed bind."""
        ending = self._endings.get((hold_id, owner))
        return ending is not None and ending.end_cause not in (BOUND, BIND_FAILED)

    def root_of_bound_member(self, reservation_id: str, owner: str) -> str:
        """Return the UID of the root if the ID is that of a member which was bound, or else ""."""
        ending = self._find_ending(reservation_id, owner)
        if ending is None or ending.end_cause is not BOUND:
            return ""
        return ending.root_uid

    def unknown_id_error(self, reservation_id: str, owner: str) -> PlacementError:
        """Return the error for an ID that no reservation has, with the cause."""
        error = unknown_reservation(reservation_id)

        # The ID of a bound member stands for the rest of its tree, so the cause is then why the rest has ended.
        root_uid = self.root_of_bound_member(reservation_id, owner)
        ending_of_tree = self._ending_of_tree(root_uid, owner)
        if ending_of_tree is not None:
            return _with_cause(error, ending_of_tree.end_cause)
        if self._is_partly_bound(root_uid):
            return _with_cause(error, NEW_LEADER)  # the previous leader did not get to the rest

        return self.add_cause(error, reservation_id, owner)

    def add_cause(self, error: PlacementError, hold_id: str, owner: str) -> PlacementError:
        """Return the error of a call, with the cause if the reservation has ended. The error's reason stays."""
        if self._reservations.of_hold(hold_id):
            return error  # it has not ended
        ending = self._find_ending(hold_id, owner)
        return error if ending is None else _with_cause(error, ending.end_cause)

    def _ending_of_tree(self, root_uid: str, owner: str) -> _Ending | None:
        """Return what is remembered under a tree's root. A reservation outside a tree has the root "", and nothing."""
        return self._endings.get((root_uid, owner)) if root_uid else None

    def _is_partly_bound(self, root_uid: str) -> bool:
        """Whether a tree has scheduled members, but fewer than its minimum."""
        state = self._reader.state
        root = state.groups.get(root_uid)
        # Only such trees get a boost in the queue.
        return root is not None and boost_of(state, self._reader.kinds, root) is not GroupBoost.NONE

    def _find_ending(self, hold_id: str, owner: str) -> _Ending | None:
        """Return how a reservation has ended, or None if that is unknown."""
        remembered = self._endings.get((hold_id, owner))
        if remembered is None and self._is_id_of_earlier_leader(hold_id):
            return self._infer_ending_from_item(hold_id, owner)
        return remembered

    # --- the reservations of earlier leaders ----------------------------------------------------------------------

    def _is_id_of_earlier_leader(self, hold_id: str) -> bool:
        return ID_PATTERN.match(hold_id) is not None and not hold_id.startswith(self._reservations.id_prefix)

    def _infer_ending_from_item(self, reservation_id: str, owner: str) -> _Ending:
        """Find the item that an earlier leader's ID stands for, and read from it how the reservation has ended."""
        digits_of_item = reservation_id[ITEM_DIGITS]  # ITEM_DIGITS is a slice
        item_uid = self._item_uids_by_digits.get(digits_of_item, "")
        item = self._reader.state.items.get(item_uid)
        if item is None:
            return _Ending(END_CAUSES[End.ITEM_GONE])

        is_bound_as_reserved = is_id_of(reservation_id, item.uid, item.assigned_name, owner)
        if is_bound_as_reserved:
            root = Trees(self._reader).root_of_member(item)
            return _Ending(BOUND, root.uid if root else "")

        # The earlier leader may have written the cause for this very reservation to the item's status.
        # A transfer is no such cause, because that leader may have failed before it could record the new reservation.
        for end, end_cause in END_CAUSES.items():
            if end is not End.TRANSFERRED and item.message == end_cause.status_message(reservation_id):
                return _Ending(end_cause)
        if not item.assigned and not is_waiting(item):
            return _Ending(END_CAUSES[End.ITEM_CHANGED])  # it is terminating, or has ended
        return _Ending(NEW_LEADER)

    @cached_property
    def _item_uids_by_digits(self) -> dict[str, str]:
        """The digits that stand for an item in a reservation ID -> the item's UID.

        It is built once. Any item that an earlier leader has reserved exists by then, or is gone for good.
        """
        return {item_digits(uid): uid for uid in self._reader.state.items}


def _follows_from_earlier_loss(end: End, earlier_of_tree: _Ending) -> bool:
    """Whether a member's end is put down to the earlier loss of another member.

    When a loss leaves a group below its minimum, the remaining members end as ITEM_CHANGED.
    """
    has_lost_a_member = earlier_of_tree.end_cause is not BOUND
    return has_lost_a_member and end is End.ITEM_CHANGED


def _becomes_cause_of_tree(end: End, earlier_of_tree: _Ending | None) -> bool:
    """Whether a member's end is remembered for its tree. A bind must not hide that another member was lost."""
    is_bind = end is End.HANDED_OVER
    return not is_bind or earlier_of_tree is None


def _with_cause(error: PlacementError, end_cause: EndCause) -> PlacementError:
    if error.reason is Reason.UNKNOWN_RESERVATION:
        message = f"there is no reservation any more: {end_cause.clause}."
        error = PlacementError(error.reason, message, metadata=error.metadata)
    error.metadata["cause"] = end_cause.cause
    return error

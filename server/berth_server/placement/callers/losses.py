"""Remembers why the callers' reservations have ended, and adds that cause to their errors.

A caller learns of an end only at its next call, when the reservation no longer exists. "Unknown reservation" would not
tell it whether the hold has expired, was revoked or was bound. So the error gets the metadata `cause`.

For a reservation of an earlier leader, this process has no memory. The ID then leads to the item (see
`state.reservation_ids`). The item is either bound as the ID says, or has the cause in its status. If neither is so, the
cause is `NewLeader`.
"""

from collections import OrderedDict
from collections.abc import Mapping
from functools import cached_property
from typing import Final, NamedTuple

from berth_server.api.errors import PlacementError, Reason
from berth_server.groups.model.rank import rank_of
from berth_server.objects.item import Item
from berth_server.placement.context.reader import Reader
from berth_server.placement.cycle.descriptions import unknown_reservation
from berth_server.placement.groups.trees import Trees
from berth_server.queue.key import Rank
from berth_server.state.reservation_ids import ID_PATTERN, ITEM_DIGITS, is_id_of, item_digits
from berth_server.state.reservations import End, Reservation, Reservations

_REMEMBERED: Final = 16_384
"""The most ends to remember. The oldest are forgotten."""


class Loss(NamedTuple):
    """The value of the metadata `cause`, and a clause that explains it in a message."""

    cause: str
    clause: str

    def status_message(self, reservation_id: str) -> str:
        """Return the message for the status of the item, from which a new leader reads the cause."""
        message = f"its reservation has ended: {self.clause}"
        return f"{message} (reservation {reservation_id})" if reservation_id else message


NEW_LEADER: Final = Loss("NewLeader", "it did not pass to the new leader")
_BOUND: Final = Loss("Bound", "it was bound")
_RELEASED: Final = Loss("Released", "it was released")
_BIND_FAILED: Final = Loss("BindFailed", "its bind failed")
LOSSES: Final[Mapping[End, Loss]] = {
    End.HANDED_OVER: _BOUND,
    End.TRANSFERRED: Loss("Transferred", "it was passed to another item"),
    End.RELEASED: _RELEASED,
    End.LEASE_ENDED: _RELEASED,
    End.EXPIRED: Loss("Expired", "it was not renewed in time"),
    End.YIELDED: Loss("Revoked", "a preemptor of higher priority needs the place"),
    End.CANDIDATE_GONE: Loss("CandidateGone", "its Node or Runtime Pod is gone"),
    End.TAKEN: Loss("Taken", "another scheduler has taken the place or the item"),
    End.RESIZED: Loss("Taken", "a Pod on its Node was resized, and now uses the place"),
    End.CROWDED: Loss("Taken", "other items are now in its way"),
    End.CANDIDATE_SHRUNK: Loss("NoLongerFits", "its Node or Runtime Pod offers less, as when a device plugin restarts"),
    End.DEVICE_GONE: Loss("NoLongerFits", "no ResourceSlice has its device any more, as when the driver restarts"),
    End.REJECTED: Loss("NoLongerFits", "a filter now rejects the place"),
    End.ITEM_GONE: Loss("ItemChanged", "the item or its group was deleted"),
    End.ITEM_CHANGED: Loss("ItemChanged", "the item or its group has changed"),
    End.REFUSED: _BIND_FAILED,
    End.INVALIDATED: _BIND_FAILED,
    End.PRE_BIND_FAILED: _BIND_FAILED,
}


class _Ending(NamedTuple):
    loss: Loss
    root: str = ""
    """The UID of the root of the reservation's tree, or ""."""
    heir: str = ""
    """After a transfer: the ID of the reservation that has taken the place."""


class Losses:
    """The causes of recent losses. Only the owner of a reservation learns how it ended.

    A key is the ID of a reservation, or the UID of the root of its tree.
    """

    def __init__(self, reader: Reader, reservations: Reservations) -> None:
        self._reader = reader
        self._reservations = reservations
        self._ends: OrderedDict[tuple[str, str], _Ending] = OrderedDict()
        """By (key, owner), the oldest first."""

    def began(self, reservation: Reservation) -> None:
        """Forget how the previous hold of a tree ended."""
        self._ends.pop((reservation.group, reservation.owner), None)

    def ended(self, reservation_id: str, root: str, owner: str, end: End) -> None:
        """Remember the end of a reservation under its ID, and under the root of its tree.

        The tree keeps an earlier cause if this member was bound, so that one bind does not hide the loss of the others.
        """
        ending = _Ending(LOSSES[end], root)
        earlier = self._ends.get((root, owner))
        if earlier and earlier.loss is not _BOUND and end is End.ITEM_CHANGED:
            # The earlier loss has left the group below its minimum, so it is the real cause of this end too.
            ending = earlier
        self._ends[reservation_id, owner] = ending
        is_bound = end is End.HANDED_OVER
        if root and not (earlier and is_bound):
            self._ends[root, owner] = ending
        while len(self._ends) > _REMEMBERED:
            self._ends.popitem(last=False)

    def transferred(self, old: Reservation, heir: Reservation) -> None:
        """Remember which reservation has taken the place of one that has just ended."""
        self._ends[old.id, old.owner] = _Ending(LOSSES[End.TRANSFERRED], heir=heir.id)

    def heir_of(self, reservation_id: str, owner: str) -> str:
        """Return the ID of the new reservation if this leader has transferred the given one, or else ""."""
        ending = self._ends.get((reservation_id, owner))
        return "" if ending is None else ending.heir

    def was_lost(self, key: str, owner: str) -> bool:
        """Whether the reservation is known to have ended for another cause than a bind or a failed bind."""
        ending = self._ends.get((key, owner))
        return ending is not None and ending.loss not in (_BOUND, _BIND_FAILED)

    def root_of_bound(self, reservation_id: str, owner: str) -> str:
        """Return the UID of the root if the ID is that of a member which was bound, or else ""."""
        ending = self._ending(reservation_id, owner)
        return ending.root if ending is not None and ending.loss is _BOUND else ""

    def unknown(self, reservation_id: str, owner: str) -> PlacementError:
        """Return the error for an ID that no reservation has, with the cause.

        The ID of a bound member stands for the rest of its tree, so the cause is then why the rest has ended.
        """
        root = self.root_of_bound(reservation_id, owner)
        error = unknown_reservation(reservation_id)
        if ending := self._ends.get((root, owner)):
            return _with_cause(error, ending.loss)
        group = self._reader.state.groups.get(root)
        # A tree has another rank than FRESH if it has scheduled members, but fewer than its minimum.
        if group and rank_of(self._reader.state, self._reader.kinds, group) is not Rank.FRESH:
            return _with_cause(error, NEW_LEADER)  # the previous leader has bound only a part
        return self.explained(error, reservation_id, owner)

    def explained(self, error: PlacementError, key: str, owner: str) -> PlacementError:
        """Return the error of a call, with the cause if the reservation has ended. The reason stays."""
        ending = None if self._reservations.of_key(key) else self._ending(key, owner)
        return error if ending is None else _with_cause(error, ending.loss)

    def _ending(self, key: str, owner: str) -> _Ending | None:
        """Return how a reservation has ended, or None if that is unknown. For an earlier leader's ID, ask its item."""
        is_of_other_leader = ID_PATTERN.match(key) and not key.startswith(self._reservations.id_prefix)
        if (key, owner) in self._ends or not is_of_other_leader:
            return self._ends.get((key, owner))
        # An ID contains digits that stand for its item, and others that stand for its candidate and owner.
        item = self._reader.state.items.get(self._item_uids.get(key[ITEM_DIGITS], ""))
        if item is None:
            return _Ending(NEW_LEADER)
        is_bound_as_reserved = is_id_of(key, item.uid, item.assigned_name, owner)
        if not is_bound_as_reserved:
            return _Ending(_shown_by(item, key) or NEW_LEADER)
        root = Trees(self._reader).root_of_member(item)
        return _Ending(_BOUND, root.uid if root else "")

    @cached_property
    def _item_uids(self) -> dict[str, str]:
        """The digits that stand for an item in a reservation ID -> the item's UID.

        It is built once. Any item that an earlier leader has reserved exists by then, or is gone for good.
        """
        return {item_digits(uid): uid for uid in self._reader.state.items}


def _shown_by(item: Item, reservation_id: str) -> Loss | None:
    """Return the cause that an earlier leader has written to the item's status for this very reservation, if any."""
    return next((loss for loss in LOSSES.values() if item.message == loss.status_message(reservation_id)), None)


def _with_cause(error: PlacementError, loss: Loss) -> PlacementError:
    if error.reason is Reason.UNKNOWN_RESERVATION:
        message = f"there is no reservation any more: {loss.clause}."
        error = PlacementError(error.reason, message, metadata=error.metadata)
    error.metadata["cause"] = loss.cause
    return error

"""Remembers why the callers' reservations have ended, and adds that cause to their errors."""

import re
from collections import OrderedDict
from collections.abc import Iterable, Mapping
from typing import Final, NamedTuple

from berth_server.api.errors import PlacementError, Reason
from berth_server.state.reservations import End, Reservation, Reservations

_REMEMBERED: Final = 16_384
_ID: Final = re.compile("[0-9a-f]{32}")


class Loss(NamedTuple):
    """The public word for a cause, and a clause that explains it."""

    cause: str
    clause: str


NEW_LEADER: Final = Loss("NewLeader", "it did not pass to the new leader")
_RELEASED: Final = Loss("Released", "it was released")
_BIND_FAILED: Final = Loss("BindFailed", "its bind failed")
LOSSES: Final[Mapping[End, Loss]] = {
    End.HANDED_OVER: Loss("Bound", "it was bound"),
    End.RELEASED: _RELEASED,
    End.LEASE_ENDED: _RELEASED,
    End.EXPIRED: Loss("Expired", "it was not renewed in time"),
    End.YIELDED: Loss("Revoked", "a preemptor of higher priority needs the place"),
    End.CANDIDATE_GONE: Loss("CandidateGone", "its Node or Runtime Pod is gone"),
    End.TAKEN: Loss("Taken", "another scheduler has taken the place or the item"),
    End.REJECTED: Loss("NoLongerFits", "a filter now rejects the place"),
    End.ITEM_GONE: Loss("ItemChanged", "the item or its group was deleted"),
    End.ITEM_CHANGED: Loss("ItemChanged", "the item no longer waits as it did"),
    End.REFUSED: _BIND_FAILED,
    End.INVALIDATED: _BIND_FAILED,
    End.PRE_BIND_FAILED: _BIND_FAILED,
}


class Losses:
    """A key is the ID of a reservation, or the UID of the root of its tree."""

    def __init__(self, reservations: Reservations) -> None:
        self._reservations = reservations
        self._ends: OrderedDict[tuple[str, str], Loss] = OrderedDict()
        """By key and owner, the oldest first."""

    def began(self, reservation: Reservation) -> None:
        """Forget how the previous hold of a tree ended."""
        self._ends.pop((reservation.group, reservation.owner), None)

    def ended(self, keys: Iterable[str], owner: str, end: End) -> None:
        """Remember an end."""
        for key in filter(None, keys):
            self._ends[key, owner] = LOSSES[end]
        while len(self._ends) > _REMEMBERED:
            self._ends.popitem(last=False)

    def was_lost(self, key: str, owner: str) -> bool:
        """Whether the reservation is known to have ended before its bind."""
        return self._ends.get((key, owner)) not in (None, LOSSES[End.HANDED_OVER], _BIND_FAILED)

    def explained(self, error: PlacementError, key: str, owner: str) -> PlacementError:
        """Return the error of a call, with the cause if the reservation has ended. The reason stays."""
        loss = self._ends.get((key, owner)) or (NEW_LEADER if self._is_of_other_leader(key) else None)
        if loss is None:
            return error
        if error.reason is Reason.UNKNOWN_RESERVATION:
            error = PlacementError(
                error.reason, f"there is no reservation any more: {loss.clause}.", metadata=error.metadata
            )
        error.metadata["cause"] = loss.cause
        return error

    def _is_of_other_leader(self, key: str) -> bool:
        is_foreign = _ID.fullmatch(key) is not None and not key.startswith(self._reservations.id_prefix)
        return is_foreign and self._reservations.get(key) is None

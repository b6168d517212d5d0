"""The error messages that a caller gets for a reservation that has ended.

`End` has the server's own, finer causes. LOSSES maps each to a `Loss`, whose `cause` callers' code may compare. For
example, the ends TAKEN, RESIZED and CROWDED all have the cause `Taken`, and differ only in their clause.
"""

from collections.abc import Mapping
from typing import Final, NamedTuple

from berth_server.state.reservation_records import End


class Loss(NamedTuple):
    """The value of the metadata `cause`, and a clause that explains it in a message."""

    cause: str
    clause: str

    def status_message(self, reservation_id: str) -> str:
        """Return the message for the status of the item, from which a new leader reads the cause."""
        message = f"its reservation has ended: {self.clause}"
        return f"{message} (reservation {reservation_id})" if reservation_id else message


NEW_LEADER: Final = Loss("NewLeader", "it did not pass to the new leader")
BOUND: Final = Loss("Bound", "it was bound")
_RELEASED: Final = Loss("Released", "it was released")
BIND_FAILED: Final = Loss("BindFailed", "its bind failed")
LOSSES: Final[Mapping[End, Loss]] = {
    End.HANDED_OVER: BOUND,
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
    End.REFUSED: BIND_FAILED,
    End.INVALIDATED: BIND_FAILED,
    End.PRE_BIND_FAILED: BIND_FAILED,
}

"""Says where a member of a group is. A member's *seat* is the candidate on which it is assigned or reserved."""

from berth_server.objects.item import Item, Stage
from berth_server.state.cluster import ClusterState


def seat_of(state: ClusterState, item: Item) -> str | None:
    """Return the UID of the candidate on which a member is assigned or reserved.

    Return "" if that candidate is unknown, and None if the member is unscheduled or finished.
    """
    if item.stage is Stage.TERMINAL:
        return None
    if item.uses_capacity:
        return state.occupancy.assigned_to(item) or ""
    return state.reserved_on(item.uid)


def is_dropping_out(state: ClusterState, item: Item) -> bool:
    """Whether a member is terminating or cancelled, or its candidate is gone.

    Such a member keeps its capacity, but neither counts toward the minimum nor ties its group to a topology domain.
    """
    return _is_dropping_out(state, item, seat_of(state, item))


def counted_seat(state: ClusterState, item: Item) -> str | None:
    """Like `seat_of`, but return None for a member that is dropping out."""
    seat = seat_of(state, item)
    return None if _is_dropping_out(state, item, seat) else seat


def _is_dropping_out(state: ClusterState, item: Item, seat: str | None) -> bool:
    if item.terminating or item.cancelled:
        return True
    return seat is not None and seat not in state.candidates

"""Finds out why a filter rejects a place that it once accepted, so that the error names the real cause.

"Insufficient cpu" alone does not say who is responsible: another scheduler, the resize of a neighbour, or a Node that
offers less. An item is blamed only if the reservation would still fit without it.
"""

from collections.abc import Callable, Collection, Mapping

from berth_server.kinds.pod.devices.reserved import is_published, is_tainted
from berth_server.kinds.pod.model.spec import DYNAMIC_RESOURCES
from berth_server.objects.candidate import Candidate
from berth_server.state.reservation_records import End, Reservation
from berth_server.state.view import View


def newcomer_loss(newcomers: Mapping[str, End], fits_without: Callable[[Collection[str]], bool]) -> End | None:
    """Return the end for a place that other items have taken, or None if it would not fit without them either.

    `newcomers` maps the UID of each item that may have got in the way to the end that it stands for. They are left out
    in steps: first the Pods of other schedulers, then also the resized Pods, then all. The step after which the
    reservation fits again names the cause. `fits_without` runs the filters without the items that have the given UIDs.
    """
    blamed: list[str] = []
    for end in (End.TAKEN, End.RESIZED, End.CROWDED):
        uids = [uid for uid, end_if_blamed in newcomers.items() if end_if_blamed is end]
        blamed += uids
        if uids and fits_without(blamed):
            return end
    return None


def supply_loss(view: View, reservation: Reservation, candidate: Candidate, plugin: str) -> End | None:
    """Return the end for a place that has lost a device or capacity, or else None. `plugin` has rejected the place."""
    if plugin == DYNAMIC_RESOURCES:
        return device_loss(view, reservation)
    # The reservation has the candidate as it was when it was reserved.
    before = reservation.candidate.capacity or {}
    now = candidate.capacity or {}
    has_shrunk = any(now.get(resource, 0) < before.get(resource, 0) for resource, _ in reservation.item.requests)
    return End.CANDIDATE_SHRUNK if has_shrunk else None


def device_loss(view: View, reservation: Reservation) -> End | None:
    """Return the end for a reservation whose devices are gone or tainted, or else None."""
    if not all(is_published(view, device) for device in reservation.devices):
        return End.DEVICE_GONE
    return End.REJECTED if any(is_tainted(view, device) for device in reservation.devices) else None

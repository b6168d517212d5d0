"""Writes an assignment, and reads back whether it landed. Neither function changes a reservation."""

from collections.abc import Callable

from berth_server.api.ports import ConflictError, NotFoundError, OutcomeUnknownError
from berth_server.framework.kind import Kind
from berth_server.objects.decode import version_of
from berth_server.objects.item import Item
from berth_server.placement.writes.dispatcher import Dispatcher, Lane
from berth_server.placement.writes.requests import change_item, ref_of
from berth_server.state.reservations import Reservation


async def assign(
    dispatcher: Dispatcher, kind: Kind, reservation: Reservation, item: Item, stalled: Callable[[], None]
) -> int:
    """Write the assignment, and return a resourceVersion at which the item is assigned.

    Raises OutcomeUnknownError if the write may have been applied. Any other KubeError means that the item was
    definitely not assigned to the candidate.
    """
    try:
        return await dispatcher.send(
            change_item(item, kind.writes.assignment(reservation.candidate)), Lane.BIND, stalled
        )
    except ConflictError as conflict:
        # A proxy may have sent the write twice. Then the first copy succeeded, and only the second one conflicted.
        try:
            version = await assigned_at(dispatcher, kind, reservation)
        except Exception as error:
            raise OutcomeUnknownError(f"{conflict}; reading it failed: {error}", version=conflict.version) from error
        if not version:
            raise
        return version


async def assigned_at(dispatcher: Dispatcher, kind: Kind, reservation: Reservation) -> int:
    """Read the item, and return its version if it is assigned to the reserved candidate, otherwise 0.

    The result is conclusive only after a conflict, when the write can no longer land. Raises a KubeError.
    """
    item = reservation.item
    try:
        stored = await dispatcher.read(ref_of(item))
    except NotFoundError:
        return 0
    there = kind.decoding.is_assigned(stored, reservation.candidate)
    return version_of(stored) if there and stored.metadata.uid == item.uid else 0

"""Writes an assignment, and reads back whether it was applied. Neither function changes a reservation.

The write is conditional on the item's resourceVersion. After a conflict, a read of the item tells what has happened:

- The item is on the reserved candidate. Then the bind has succeeded.
- It has changed in a way that no filter reads, and the reservation is a caller's. Then the write is sent again.
- Otherwise the conflict stands.
"""

from collections.abc import Callable
from operator import attrgetter
from typing import Final

from berth_server.api.ports import ConflictError, NotFoundError, OutcomeUnknownError
from berth_server.framework.kind import Kind
from berth_server.objects.decode import version_of
from berth_server.objects.item import Item, is_waiting
from berth_server.objects.resources import Resource
from berth_server.placement.writes.dispatcher import Dispatcher, Lane
from berth_server.placement.writes.requests import change_item, ref_of
from berth_server.state.reservations import Reservation

_RESENDS: Final = 3
"""A controller often updates its item just before it binds. That conflict must not cost it the reservation."""
_INPUTS: Final = attrgetter("spec", "labels", "annotations", "requests", "group", "attempt")
"""Reads the fields of an item that the filters depend on."""


async def assign(
    dispatcher: Dispatcher, kind: Kind, reservation: Reservation, item: Item, stalled: Callable[[], None]
) -> int:
    """Write the assignment, and return a resourceVersion at which the item is assigned.

    Raises OutcomeUnknownError if the write may have been applied. Any other KubeError means that the item was
    definitely not assigned to the candidate.
    """
    write = kind.writes.assignment(reservation.candidate)
    resends_left = _RESENDS if reservation.is_callers else 0
    while True:
        try:
            return await dispatcher.send(change_item(item, write), Lane.BIND, stalled)
        except ConflictError as conflict:
            try:
                stored = await _read(dispatcher, item)
            except Exception as error:
                message = f"{conflict}; reading it failed: {error}"
                raise OutcomeUnknownError(message, version=conflict.version) from error
            if stored is None:
                raise  # the item was deleted, so the conflict stands
            # A proxy may have sent the write twice. Then the first copy succeeded, and only the second one conflicted.
            if kind.decoding.is_assigned(stored, reservation.candidate):
                return version_of(stored)
            newer = _newer_with_same_inputs(kind, item, stored) if resends_left else None
            if newer is None:
                raise
            item = newer
            resends_left = resends_left - 1


async def assigned_at(dispatcher: Dispatcher, kind: Kind, reservation: Reservation) -> int:
    """Read the item, and return its version if it is assigned to the reserved candidate, otherwise 0.

    The result is conclusive only after a conflict, when the write can no longer land. Raises a KubeError.
    """
    stored = await _read(dispatcher, reservation.item)
    return version_of(stored) if stored is not None and kind.decoding.is_assigned(stored, reservation.candidate) else 0


async def _read(dispatcher: Dispatcher, item: Item) -> Resource | None:
    """Read the item from the API server. Return None if it was deleted, or recreated with another UID."""
    try:
        stored = await dispatcher.read(ref_of(item))
    except NotFoundError:
        return None
    return stored if stored.metadata.uid == item.uid else None


def _newer_with_same_inputs(kind: Kind, item: Item, stored: Resource) -> Item | None:
    """Return the stored item if it is newer, and differs in nothing that the filters have read."""
    # `monotonic` only dates a Run's retry delay, which is neither compared nor written here.
    newer = kind.decoding.translate(stored, monotonic=0.0, before=item)
    if not isinstance(newer, Item) or newer.version <= item.version or not is_waiting(newer):
        return None
    return newer if _INPUTS(newer) == _INPUTS(item) else None

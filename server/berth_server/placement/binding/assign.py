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
from berth_server.state.reservation_records import Reservation

_MOST_RESENDS: Final = 3
"""A controller often updates its item just before it binds. That conflict must not cost it the reservation."""
_filter_inputs_of = attrgetter("spec", "labels", "annotations", "requests", "group", "attempt")
"""Reads the fields of an item that the filters depend on."""


async def assign(
    dispatcher: Dispatcher, kind: Kind, reservation: Reservation, item: Item, on_stall: Callable[[], None]
) -> int:
    """Write the assignment, and return a resourceVersion at which the item is assigned.

    Raises OutcomeUnknownError if the write may have been applied. Any other KubeError means that the item was
    definitely not assigned to the candidate.
    """
    write = kind.writes.assignment(reservation.candidate)
    resends_left = _MOST_RESENDS if reservation.is_callers else 0
    item_to_send = item
    while True:
        try:
            return await dispatcher.send(change_item(item_to_send, write), Lane.BIND, on_stall)
        except ConflictError as conflict:
            stored = await _read_after_conflict(dispatcher, item_to_send, conflict)
            if stored is None:
                raise  # the item was deleted
            if kind.decoding.is_assigned(stored, reservation.candidate):
                # A proxy may have sent the write twice. The first copy succeeded, and only the second one conflicted.
                return version_of(stored)
            if resends_left == 0:
                raise
            newer_item = _newer_with_same_inputs(kind, item_to_send, stored)
            if newer_item is None:
                raise
            item_to_send = newer_item
            resends_left -= 1


async def read_assigned_version(dispatcher: Dispatcher, kind: Kind, reservation: Reservation) -> int | None:
    """Read the item, and return its resourceVersion if it is assigned to the reserved candidate.

    The result is conclusive only after a conflict, when the write can no longer land. Raises a KubeError.
    """
    stored = await _read_item(dispatcher, reservation.item)
    if stored is None or not kind.decoding.is_assigned(stored, reservation.candidate):
        return None
    return version_of(stored)


async def _read_after_conflict(dispatcher: Dispatcher, item: Item, conflict: ConflictError) -> Resource | None:
    """Like `_read_item`, but a failure raises OutcomeUnknownError: only the read can show who has won the conflict."""
    try:
        return await _read_item(dispatcher, item)
    except Exception as error:
        message = f"{conflict}; reading it failed: {error}"
        raise OutcomeUnknownError(message, version=conflict.version) from error


async def _read_item(dispatcher: Dispatcher, item: Item) -> Resource | None:
    """Read the item from the API server. Return None if it was deleted, or recreated with another UID."""
    try:
        stored = await dispatcher.read(ref_of(item))
    except NotFoundError:
        return None
    return stored if stored.metadata.uid == item.uid else None


def _newer_with_same_inputs(kind: Kind, item: Item, stored: Resource) -> Item | None:
    """Return the stored item if it is newer, still waits, and differs in nothing that the filters have read."""
    # `monotonic` only dates a Run's retry delay, which is neither compared nor written here.
    stored_item = kind.decoding.translate(stored, monotonic=0.0, before=item)
    if not isinstance(stored_item, Item):
        return None
    if stored_item.version <= item.version or not is_waiting(stored_item):
        return None
    if _filter_inputs_of(stored_item) != _filter_inputs_of(item):
        return None
    return stored_item

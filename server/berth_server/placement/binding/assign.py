"""Gets a definite outcome for the write of an assignment: it was applied, or it never will be.

`assign` sends the write, and changes no reservation. If the write ends without a clear answer, such as by a time-out,
`UnconfirmedBindResolver` finds out what has happened, and updates the reservation.
"""

import asyncio
from collections.abc import Awaitable, Callable
from operator import attrgetter
from typing import Final

from berth_server.api.ports import ConflictError, KubeError, NotFoundError, OutcomeUnknownError, ThrottledError
from berth_server.framework.kind import Kind
from berth_server.objects.decode import version_of
from berth_server.objects.item import Item, is_waiting
from berth_server.objects.resources import Resource
from berth_server.placement.context.parts import Telemetry
from berth_server.placement.context.reader import Reader
from berth_server.placement.writes.dispatcher import Dispatcher, Lane
from berth_server.placement.writes.requests import change_item, invalidate_bind, ref_of
from berth_server.queue.backoff import Jitter, backoff
from berth_server.state.reservation_records import End, Reservation, State
from berth_server.state.reservations import Reservations

_MOST_RESENDS: Final = 3
"""A controller often updates its item just before it binds. That conflict must not cost it the reservation."""
_filter_inputs_of = attrgetter("spec", "labels", "annotations", "requests", "group", "attempt")
"""Reads the fields of an item that the filters depend on."""


async def assign(
    dispatcher: Dispatcher, kind: Kind, reservation: Reservation, item: Item, on_stall: Callable[[], None]
) -> int:
    """Write the assignment, and return a resourceVersion at which the item is assigned.

    The write is conditional on the item's resourceVersion. After a conflict, a read of the item tells what has
    happened:

    - The item is on the reserved candidate. Then the bind has succeeded.
    - It has changed in a way that no filter reads, and the reservation is a caller's. Then the write is sent again.
    - Otherwise the conflict stands.

    Raises OutcomeUnknownError if the write may have been applied. Any other KubeError means that the item was
    definitely not assigned to the candidate.
    """
    write = kind.writes.assignment(item, reservation.candidate)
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


_BUG_PAUSE_FAILURES: Final = 5
"""A bug counts as this many failures, which gives the longest backoff, because it is unlikely to be transient."""

Sleep = Callable[[float], Awaitable[None]]


class UnconfirmedBindResolver:
    """Finds out whether the binds passed to `take` were applied, while `run` is running. Then calls `on_applied`.

    A read is not enough, because it can show the item as unassigned while the bind is still in flight. So this class
    invalidates the bind: it changes one byte of the item's status, conditional on the resourceVersion that was sent
    with the bind. Only one of the two writes can succeed.

    - If the invalidation succeeds, the bind can never be applied. A caller's reservation is held again, and any other
      is released.
    - If it conflicts, something else has changed the item first, and a read shows whether that was the bind.

    The capacity stays reserved, with no timeout, until the outcome is known.
    """

    def __init__(
        self,
        reader: Reader,
        reservations: Reservations,
        dispatcher: Dispatcher,
        telemetry: Telemetry,
        jitter: Jitter,
        on_applied: Callable[[Reservation], None],
        *,
        last_status_of: Callable[[str], str],
        sleep: Sleep = asyncio.sleep,
    ) -> None:
        """`last_status_of` returns how the API server has answered the last bind of the item with a UID, if it has."""
        self._last_status_of = last_status_of
        self._reader = reader
        self._reservations = reservations
        self._dispatcher = dispatcher
        self._telemetry = telemetry
        self._jitter = jitter
        self._on_applied = on_applied
        self._sleep = sleep
        self._taken: asyncio.Queue[tuple[Reservation, int]] = asyncio.Queue()
        """(reservation, the resourceVersion that its bind was sent with)."""

    def take(self, reservation: Reservation) -> None:
        """Queue a reservation whose write has an unknown outcome."""
        self._taken.put_nowait((reservation, reservation.version))

    async def run(self) -> None:
        """Resolve binds until cancelled. Cancellation abandons those whose outcome is still unknown."""
        async with asyncio.TaskGroup() as tasks:
            while True:
                reservation, sent_version = await self._taken.get()
                tasks.create_task(self._resolve(reservation, sent_version), name=f"resolve {reservation.item.uid}")

    async def _resolve(self, reservation: Reservation, sent_version: int) -> None:
        """Try with backoff until the outcome is known."""
        failure_count = 0
        while self._is_unresolved(reservation, sent_version):
            least_pause = 0.0
            try:
                await self._try_to_resolve(reservation, sent_version)
            except KubeError as error:
                failure_count += 1
                if isinstance(error, ThrottledError):
                    least_pause = error.retry_after
                if failure_count == 1:
                    self._log_unresolved(reservation, str(error))
            except Exception as bug:
                failure_count = _BUG_PAUSE_FAILURES
                item = reservation.item
                self._telemetry.log.exception(
                    "internal error while settling a bind", item=item.title, run_uid=item.uid, reason=repr(bug)
                )
            else:
                return
            await self._sleep(max(backoff(failure_count, self._jitter), least_pause))

    async def _try_to_resolve(self, reservation: Reservation, sent_version: int) -> None:
        """Try once to learn the outcome. Raises KubeError if the outcome is still unknown."""
        assigned_version = await self._invalidate_or_read(reservation, sent_version)
        if not self._is_unresolved(reservation, sent_version):
            return  # a watch event has shown the outcome meanwhile

        if assigned_version:
            self._on_applied(reservation)
            self._reservations.succeeded(reservation, assigned_version)
        else:
            self._reservations.not_written(reservation, End.INVALIDATED)

    async def _invalidate_or_read(self, reservation: Reservation, sent_version: int) -> int | None:
        """Return the resourceVersion at which the bind was applied, or None if it was not and never will be."""
        item = self._reader.state.items[reservation.item.uid]
        kind = self._reader.kind(item)
        # The invalidation replaces the item's status message, so the new message must name the cause of the failure.
        # But the message of a caller's item stores its reservation for the next leader, and is kept.
        kept_message = item.message if reservation.outlasts_bind else ""
        write = kind.writes.invalidate(item, sent_version, kept_message, self._last_status_of(item.uid))
        try:
            await self._dispatcher.send(invalidate_bind(reservation.item, sent_version, write), Lane.BIND)
        except (ConflictError, NotFoundError):
            return await read_assigned_version(self._dispatcher, kind, reservation)
        return None

    def _is_unresolved(self, reservation: Reservation, sent_version: int) -> bool:
        """Whether the bind that was sent at this version is unresolved. A caller may have sent another since."""
        is_unconfirmed = self._reservations.get(reservation.id) is not None and reservation.state is State.UNCONFIRMED
        return is_unconfirmed and reservation.version == sent_version

    def _log_unresolved(self, reservation: Reservation, why: str) -> None:
        item = reservation.item
        self._telemetry.log.warning(
            "outcome of a bind is still unknown; retrying",
            item=item.title,
            run_uid=item.uid,
            namespace=item.namespace,
            reason=why,
        )

"""Resolves binds whose outcome is unknown, using a conditional write.

A read is not enough, because it can show the item as unassigned while the bind is still in flight. So the settler
changes one byte of the item's status, conditional on the resourceVersion that was sent with the bind. If this write
succeeds, the bind can never be applied: a caller's reservation is held again, and any other is released. If this write
conflicts, something else changed the item first, and a read shows whether that was the bind. The capacity stays
reserved, with no timeout, until the outcome is known.
"""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Final

from berth_server.api.ports import ConflictError, KubeError, NotFoundError, ThrottledError
from berth_server.placement.binding.assign import assigned_at
from berth_server.placement.context.reader import Reader
from berth_server.placement.context.telemetry import Telemetry
from berth_server.placement.writes.dispatcher import Dispatcher, Lane
from berth_server.placement.writes.requests import invalidate_bind
from berth_server.queue.backoff import Jitter, backoff
from berth_server.state.reservations import End, Reservation, Reservations, State

_BUG_PAUSE_FAILURES: Final = 5
"""A bug counts as this many failures, which gives the longest backoff, because it is unlikely to be transient."""

Sleep = Callable[[float], Awaitable[None]]


class Settler:
    """Settles the reservations passed to `take` while `run` is running. Calls `landed` if a bind had succeeded."""

    def __init__(
        self,
        reader: Reader,
        reservations: Reservations,
        dispatcher: Dispatcher,
        telemetry: Telemetry,
        jitter: Jitter,
        landed: Callable[[Reservation], None],
        *,
        status_of: Callable[[str], str],
        sleep: Sleep = asyncio.sleep,
    ) -> None:
        """`status_of` returns how the API server has answered the last bind of the item with a UID, if it has."""
        self._status_of = status_of
        self._reader = reader
        self._reservations = reservations
        self._dispatcher = dispatcher
        self._telemetry = telemetry
        self._jitter = jitter
        self._landed = landed
        self._sleep = sleep
        self._taken: asyncio.Queue[tuple[Reservation, int]] = asyncio.Queue()
        """(reservation, the resourceVersion that its bind was sent with)."""

    def take(self, reservation: Reservation) -> None:
        """Queue a reservation whose write has an unknown outcome."""
        self._taken.put_nowait((reservation, reservation.version))

    async def run(self) -> None:
        """Settle reservations until cancelled. Cancellation abandons those that are still unsettled."""
        async with asyncio.TaskGroup() as tasks:
            while True:
                reservation, sent = await self._taken.get()
                tasks.create_task(self._settle(reservation, sent), name=f"settle {reservation.item.uid}")

    async def _settle(self, reservation: Reservation, sent: int) -> None:
        failures = 0
        while self._is_unsettled(reservation, sent):
            pause = 0.0
            try:
                await self._try(reservation, sent)
            except KubeError as error:
                failures += 1
                # After a 429, wait at least as long as the API server asks.
                pause = error.retry_after if isinstance(error, ThrottledError) else 0.0
                if failures == 1:
                    self._log_unsettled(reservation, str(error))
            except Exception as error:
                failures = _BUG_PAUSE_FAILURES
                self._telemetry.log.exception(
                    "internal error while settling a bind",
                    item=reservation.item.title,
                    run_uid=reservation.item.uid,
                    reason=repr(error),
                )
            else:
                return
            await self._sleep(max(backoff(failures, self._jitter), pause))

    async def _try(self, reservation: Reservation, sent: int) -> None:
        """Try once to settle the reservation. Raises KubeError if the outcome is still unknown."""
        item = self._reader.state.items[reservation.item.uid]
        # The message of a caller's item stores its reservation for the next leader, so keep it.
        is_renewed_by_caller = reservation.outlasts_bind
        kept_message = item.message if is_renewed_by_caller else ""
        # This write replaces the item's message at each retry, so it must name the cause too.
        write = self._reader.kind(item).writes.invalidate(sent, kept_message, self._status_of(item.uid))
        try:
            await self._dispatcher.send(invalidate_bind(reservation.item, sent, write), Lane.BIND)
        except (ConflictError, NotFoundError):
            # `version` is the one at which the item is assigned to the reserved candidate, or 0 if it is not.
            version = await assigned_at(self._dispatcher, self._reader.kind(reservation.item), reservation)
        else:
            version = 0  # the invalidation has succeeded, so the bind was not applied
        if not self._is_unsettled(reservation, sent):
            # A watch event has settled it meanwhile.
            return
        if version:
            self._landed(reservation)
            self._reservations.succeeded(reservation, version)
        else:
            self._reservations.not_written(reservation, End.INVALIDATED)

    def _is_unsettled(self, reservation: Reservation, sent: int) -> bool:
        """Whether the write at version `sent` is unsettled. A caller may have sent another since."""
        is_unconfirmed = self._reservations.get(reservation.id) is not None and reservation.state is State.UNCONFIRMED
        return is_unconfirmed and reservation.version == sent

    def _log_unsettled(self, reservation: Reservation, why: str) -> None:
        item = reservation.item
        self._telemetry.log.warning(
            "outcome of a bind is still unknown; retrying",
            item=item.title,
            run_uid=item.uid,
            namespace=item.namespace,
            reason=why,
        )

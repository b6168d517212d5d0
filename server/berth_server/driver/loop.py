"""The loop of Pop, Plan, Bind and Done. The same class runs inside the server and over gRPC.

Items are planned in queue order, so each decision sees the earlier reservations, while binds run concurrently. The
driver keeps no results, because the server records them. If an item fails, the driver still calls Done and continues.

A key is a queue entry: an item or a tree of groups. An attempt is the work on one key, from Pop to Done.
"""

import asyncio
import time
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, suppress
from typing import Final

from berth_server.api.errors import POSTPONED, PlacementError, Reason
from berth_server.api.ports import STALL_SECONDS, Placing
from berth_server.api.requests import BindGroupRequest, BindRequest, GroupRef, PlanRequest, ReserveGroupRequest
from berth_server.api.results import PoppedItem, ReservationState
from berth_server.objects.tasks import Tasks
from berth_server.observability.logging import Log

OWNER: Final = "driver"
BATCH: Final = 32
"""The most keys that one Pop asks for."""
MAX_BINDS: Final = 64
"""The limit on open attempts, not counting those whose bind has stalled."""
MAX_STALLED: Final = 512
"""How many stalled binds may be open beyond MAX_BINDS. A bind has stalled after STALL_SECONDS."""
MAX_STALLED_PIPELINED: Final = 160
"""The same limit over gRPC. With MAX_BINDS and a BATCH, it fills the 256 calls that a stream may have in progress."""
WAIT_SECONDS: Final = 20.0
"""How long one Pop waits while the queue is empty."""
TURN_SECONDS: Final = 0.015
"""How long the in-process driver plans a batch before it lets other tasks run.

Planning a batch in a row, and then writing it in a row, takes a third less CPU than alternating between the two.
"""
_PROBLEMS: Final = {
    Reason.STALE_ITEM: "the item changed before it was bound",
    Reason.STALE_TARGET: "the candidate changed before the bind",
    Reason.UNKNOWN_CANDIDATE: "the candidate was removed before the bind",
    Reason.RESERVATION_CONFLICT: "the cluster changed before the bind",
    Reason.UNKNOWN_RESERVATION: "the reservation ended before the bind",
    Reason.BIND_IN_PROGRESS: "the bind is not confirmed yet",
    Reason.ATTEMPT_OVER: "the attempt outlasted its lease",
    Reason.NO_LEADER: "there is no leader",
    Reason.NOT_LEADER: "the replica is not the leader",
    Reason.NOT_SYNCED: "the server has not read the whole cluster yet",
    Reason.SHUTTING_DOWN: "the server is shutting down",
}
"""What to log in place of the messages that tell a caller to try again, because the queue retries by itself."""
_OF_A_HANDOVER: Final = frozenset({Reason.NO_LEADER, Reason.NOT_LEADER, Reason.SHUTTING_DOWN})
"""The errors that are normal while the leader changes. They are logged at level info."""


class PlanOrder:
    """Makes plans start in queue order, while the plans of independent items may overlap.

    Each plan takes a *turn*. This is a fair readers-writer lock: turns start in the order in which they were requested.
    An exclusive turn keeps `_line` locked until it ends. An overlapping turn only passes through `_line`, and is then
    counted in `_overlapping`. `_idle` is set while that count is 0.
    """

    def __init__(self) -> None:
        self._line = asyncio.Lock()
        self._overlapping = 0
        self._idle = asyncio.Event()
        self._idle.set()

    @asynccontextmanager
    async def turn(self, *, overlapping: bool) -> AsyncIterator[None]:
        """Wait for a turn. Overlapping turns can run together, and any other turn is exclusive."""
        async with self._line:
            if not overlapping:
                await self._idle.wait()
                yield
                return
        self._overlapping += 1
        self._idle.clear()
        try:
            yield
        finally:
            self._overlapping -= 1
            if not self._overlapping:
                self._idle.set()


class Driver:
    """Schedules the keys of one queue. Start it only once."""

    def __init__(
        self,
        service: Placing,
        log: Log,
        *,
        owner: str = OWNER,
        pipelined: bool = False,
        monotonic: Callable[[], float] = time.monotonic,
    ) -> None:
        """Set `pipelined` if `service` handles calls in the order in which they are sent.

        Items that do not depend on each other can then share one round trip.
        """
        self._service = service
        self._log = log
        self._owner = owner
        self._pipelined = pipelined
        self._monotonic = monotonic
        self._turn_ends = 0.0
        """The monotonic time from which the plans of the current batch yield to the event loop. See TURN_SECONDS."""
        self._order = PlanOrder()
        self._placing = Tasks(finished=lambda _: self._ended.set())
        """One task for each open attempt."""
        self._binding: dict[str, float] = {}
        """When each bind or Done in progress began, by attempt id."""
        self._ended = asyncio.Event()
        """Set whenever an attempt ends, to wake `run` at the limit."""

    async def run(self) -> None:
        """Schedule until cancelled. The server completes any binds that are still in flight."""
        while True:
            await self.step(wait=WAIT_SECONDS)
            # Stop popping at the limit. Further binds would only wait for the writer while keeping their attempts open.
            # The first test only spares the count of stalled binds.
            while len(self._placing) >= MAX_BINDS and len(self._placing) - self._stalled() >= MAX_BINDS:
                self._ended.clear()
                # A bind stalls without any event, so wake up a few times in each STALL_SECONDS to count again.
                with suppress(TimeoutError):
                    async with asyncio.timeout(STALL_SECONDS / 4):
                        await self._ended.wait()

    def _stalled(self) -> int:
        """Return how many binds have stalled, and so do not count toward MAX_BINDS.

        Otherwise the slow binds of one workload would block all others. The server stops handing out the keys of a
        workload that stalls.
        """
        since = self._monotonic() - STALL_SECONDS
        stalled = sum(began <= since for began in self._binding.values())
        return min(stalled, MAX_STALLED_PIPELINED if self._pipelined else MAX_STALLED)

    async def step(self, *, wait: float) -> int:
        """Pop one batch of keys, start placing them, and return their number."""
        popped = await self._service.pop(max_items=BATCH, wait=wait)
        if popped:
            self._turn_ends = self._monotonic() + TURN_SECONDS
            for item in popped:
                self._placing.add(asyncio.create_task(self._place(item), name=f"drive {item.item.name}"))
            await asyncio.sleep(0)  # let the new tasks start
        return len(popped)

    async def settle(self) -> None:
        """Wait until all popped keys are done."""
        await self._placing.drain()

    async def _place(self, popped: PoppedItem) -> None:
        try:
            await (self._place_group(popped) if popped.is_group else self._place_item(popped))
        finally:
            await self._done(popped)

    async def _place_item(self, popped: PoppedItem) -> None:
        # An item is independent if its placement stays valid wherever later items are placed.
        async with self._order.turn(overlapping=self._pipelined and popped.is_independent):
            await self._share_loop()
            reservation_id = await self._plan(popped)
        # Unless plans overlap, this bind is sent before the next item is planned. Otherwise the next plan could
        # invalidate this reservation: for example, only the first Pod that matches its own affinity term may go
        # anywhere.
        if reservation_id is not None:
            await self._bind(popped, reservation_id)

    async def _place_group(self, popped: PoppedItem) -> None:
        """Reserve a group tree, all or nothing, and then bind it."""
        group = GroupRef(popped.item.kind, popped.item.namespace, popped.item.name, popped.item.uid)
        try:
            async with self._order.turn(overlapping=False):
                await self._share_loop()
                request = ReserveGroupRequest(group, self._owner, attempt_id=popped.attempt_id)
                decided = await self._service.reserve_group(request)
            if decided.held:  # the number of reserved members, which is 0 unless the tree fits
                self._binding[popped.attempt_id] = self._monotonic()
                await self._service.bind_group(BindGroupRequest(group, self._owner, popped.attempt_id))
        except PlacementError as error:
            self._log_error(popped, error)
        except Exception:  # noqa: BLE001 -- see _plan
            self._log.exception("placing a group failed", **_log_keys(popped))

    async def _share_loop(self) -> None:
        """Yield to the event loop once the batch has used up TURN_SECONDS.

        The queue order is kept, because later plans wait for this plan's turn.
        """
        if not self._pipelined and self._monotonic() >= self._turn_ends:
            await asyncio.sleep(0)

    async def _plan(self, popped: PoppedItem) -> str | None:
        """Plan the item, and return the id of its reservation, or None if it got none."""
        request = PlanRequest(popped.item, self._owner, attempt_id=popped.attempt_id)
        try:
            return (await self._service.plan(request)).reservation_id or None
        except PlacementError as error:
            self._log_error(popped, error)
            return None
        except Exception:  # noqa: BLE001 -- a bug: this attempt ends as an error, the others go on
            self._log.exception("plan failed", **_log_keys(popped))
            return None

    async def _bind(self, popped: PoppedItem, reservation_id: str) -> None:
        self._binding[popped.attempt_id] = self._monotonic()
        try:
            await self._service.bind(BindRequest(reservation_id, self._owner, popped.attempt_id))
        except PlacementError as error:
            self._log_error(popped, error)
        except Exception:  # noqa: BLE001 -- see _plan
            self._log.exception("bind failed", **_log_keys(popped))

    async def _done(self, popped: PoppedItem) -> None:
        # Done writes the status of a cancelled or invalid item, so it can stall as a bind does.
        self._binding.setdefault(popped.attempt_id, self._monotonic())
        try:
            await self._service.done(popped.attempt_id)
        except PlacementError as error:
            self._log_error(popped, error)
        finally:
            self._binding.pop(popped.attempt_id, None)

    def _log_error(self, popped: PoppedItem, error: PlacementError) -> None:
        if error.metadata.get("state") == ReservationState.PRE_BINDING.value:
            return  # the item still waits for its claims, and the bind continues on the server
        # Do not log expected errors: the item is reserved by another owner, is a group member, was deleted, or must
        # wait for a higher priority. The server has already recorded them on the attempt.
        expected = error.reason in {Reason.MEMBER_OF_GROUP, Reason.RESERVED_BY_OTHER, Reason.UNKNOWN_ITEM}
        if not expected and error.metadata.get("why") != POSTPONED:
            write = self._log.info if error.reason in _OF_A_HANDOVER else self._log.warning
            write(_PROBLEMS.get(error.reason, error.message), **_log_keys(popped), reason=error.reason.value)


def _log_keys(popped: PoppedItem) -> dict[str, str]:
    item = popped.item
    return {"item": f"{item.kind} {item.namespace}/{item.name}", "run_uid": item.uid, "namespace": item.namespace}

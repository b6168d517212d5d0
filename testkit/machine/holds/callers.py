"""The invariant RELY: a reservation that is renewed in time binds, or its caller gets the real cause of the loss."""

import asyncio
from collections import Counter
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from math import inf
from typing import Final

from berth_server.api.errors import KEPT, PlacementError, Reason
from berth_server.api.requests import (
    BindGroupRequest,
    BindRequest,
    ExistingItem,
    PlanRequest,
    ReleaseGroupRequest,
    ReleaseRequest,
    Renewal,
    RenewBatchRequest,
    RenewRequest,
    ReserveGroupRequest,
    TransferRequest,
    WaitRequest,
)
from berth_server.api.results import Failure, ReservationInfo
from berth_server.placement.service import PlacementService
from testkit.builders import Json
from testkit.machine.cluster import uid_of
from testkit.machine.holds.world import HoldsWorld, Workload
from testkit.machine.preemption.pods import name_of, node_of

_OWNER: Final = "local"
_HOLD: Final = 3
_TRIES: Final = 4
_RECONNECT_SECONDS: Final = 2
LONGEST_SECONDS: Final = 20
"""After this long, every caller that does not wait in line has given up or has called Bind."""


@dataclass(frozen=True)
class Habits:
    """A caller waits in line for up to `wait` seconds, and prepares for `seconds`. A late one does not renew."""

    seconds: int
    wait: int = 0
    is_late: bool = False
    has_stand_in: bool = False
    longest_call: float = inf
    """A caller with a short limit repeats its wait."""


class Caller:
    """Places the Pod or the gang of one workload, once. After a failover, `place` continues where it was."""

    def __init__(self, world: HoldsWorld, workload: Workload, coverage: Counter[str], habits: Habits) -> None:
        self._world, self._coverage, self._habits = world, coverage, habits
        self.workload = workload
        self.names = world.create_for_caller(workload)
        self._heirs = world.create_for_caller(workload) if habits.has_stand_in else []
        self._items = {name_of(pod): ExistingItem("Pod", "ns", name_of(pod), uid_of(pod)) for pod in world.pods()}
        self.id = ""
        self.places: dict[str, str] = {}
        """The reserved Node of each Pod."""
        self.occurred: set[str] = {"Expired"} if habits.is_late else set()
        """The causes that the history has given for an end of its reservation."""
        self.is_done = False
        self._reserved_at = 0.0
        self._has_given_up = False
        self._connection: asyncio.Timeout | None = None

    @property
    def is_waiting(self) -> bool:
        return bool(self._habits.wait) and not self.id and not self._has_given_up and not self.is_done

    @property
    def _service(self) -> PlacementService:
        return self._world.replica.service

    @property
    def _first(self) -> ExistingItem:
        return self._items[self.names[0]]

    def unbound(self) -> list[Json]:
        return [pod for pod in self._world.pods() if name_of(pod) in self.names and not node_of(pod)]

    async def place(self) -> None:
        """What is not bound afterwards is deleted, because no driver would place it."""
        if self.id or await self._reserve():
            renewing = self._world.loop.spawn(self._keep_renewing(), "renew")
            self._check(await self._use())
            renewing.cancel()
        self.is_done = True
        self._delete([*self.names, *self._heirs])

    def _delete(self, names: Sequence[str]) -> None:
        for pod in self._world.pods():
            if name_of(pod) in names and not node_of(pod):
                self._world.cluster.remove(pod)

    async def _reserve(self) -> bool:
        for _ in range(_TRIES):
            await asyncio.sleep(0.5)
            try:
                self.id = await self._ask()
            except PlacementError as error:
                if error.reason is not Reason.UNKNOWN_ITEM:  # the watch lags
                    raise
                continue
            if self.id or self._habits.wait:
                break
        self._reserved_at = self._world.loop.time()
        held = (held for held in self._service.reservations if held.item.name in self.names)
        self.places = {one.item.name: one.candidate.name for one in held}
        return bool(self.id)

    async def _ask(self) -> str:
        if self._habits.wait:
            return await self._wait_in_line()
        if self.workload.gang:
            return (
                await self._service.reserve_group(ReserveGroupRequest(self._first, _OWNER, hold=_HOLD))
            ).reservation_id
        return (await self._service.plan(PlanRequest(self._first, _OWNER, hold=_HOLD))).reservation_id

    async def _wait_in_line(self) -> str:
        """Repeat the call until the time is up, and then give up, as the SDK does."""
        loop = self._world.loop
        until = loop.time() + self._habits.wait
        while (left := until - loop.time()) > 0:
            request = WaitRequest(self._first, _OWNER, min(left, self._habits.longest_call), _HOLD)
            with suppress(TimeoutError):
                if held := await self._call(request):
                    self._coverage["callers served in line"] += 1
                    return held[0].id
            await asyncio.sleep(_RECONNECT_SECONDS)
        self._has_given_up = True
        if self.workload.gang:
            await self._service.release_group(ReleaseGroupRequest(self._first, _OWNER))
        else:
            await self._service.release(ReleaseRequest("", _OWNER, item=self._first))
        waiters = self._service.reader.waiters
        turns = (*waiters.with_open_call.values(), *waiters.between_calls.values())
        assert not any(item.name in self.names for turn in turns for item in turn.items), (
            "LEAK: a turn outlasts Release"
        )
        self._coverage["callers that gave up"] += 1
        return ""

    async def _call(self, request: WaitRequest) -> Sequence[ReservationInfo]:
        """Raises TimeoutError if the connection breaks."""
        try:
            async with asyncio.timeout(None) as self._connection:
                return (await self._service.wait_for_reservation(request)).reservations
        finally:
            self._connection = None

    async def break_connection(self) -> None:
        """Cancel the open wait, if there is one."""
        if self._connection is not None and not self._connection.expired():
            self._connection.reschedule(0)
            self._coverage["broken connections of waiting callers"] += 1

    async def _keep_renewing(self) -> None:
        while not self._habits.is_late:
            await self._service.renew_batch(RenewBatchRequest([Renewal([self.id], _OWNER, _HOLD)]))
            await asyncio.sleep(1)

    async def _use(self) -> str:
        """Prepare and bind. Return the cause with which the reservation ends."""
        seconds = _HOLD + 1 if self._habits.is_late else self._habits.seconds
        await asyncio.sleep(self._reserved_at + seconds - self._world.loop.time())
        while True:
            try:
                await self._transfer()
                await self._bind()
            except PlacementError as error:
                if KEPT in error.metadata:
                    self._coverage["binds repeated by callers"] += 1
                elif cause := error.metadata.get("cause") or await self._cause():
                    return cause
            else:
                return "Bound"
            await asyncio.sleep(1)

    async def _transfer(self) -> None:
        if self._heirs:
            moved = await self._service.transfer(TransferRequest(self.id, self._items[self._heirs[0]], _OWNER, _HOLD))
            self._delete(self.names)
            self.places = {moved.name: self.places[self.names[0]]}
            self.id, self.names, self._heirs = moved.id, self._heirs, []
            self._coverage["reservations passed on"] += 1

    async def _bind(self) -> None:
        if not self.workload.gang:
            await self._service.bind(BindRequest(self.id, _OWNER))
            return
        for member in (await self._service.bind_group(BindGroupRequest(self._first, _OWNER))).members:
            if isinstance(failure := member.result, Failure):
                raise PlacementError(failure.reason, failure.message, metadata=failure.metadata)

    async def _cause(self) -> str:
        """Ask why the reservation has ended, as the SDK does. Return "" if it has not."""
        try:
            await self._service.renew(RenewRequest(self.id, _OWNER, _HOLD))
        except PlacementError as error:
            return error.metadata.get("cause", f"no cause: {error.message}")
        return ""

    def _check(self, told: str) -> None:
        world = self._world
        if any(at >= self._reserved_at and priority > self.workload.priority for at, priority in world.preemptions):
            self.occurred.add("Revoked")
        if world.forbidden.intersection(self.names):
            self.occurred.add("BindFailed")
        has_term = not self._habits.is_late or world.replica_started_at >= self._reserved_at
        if has_term and self.places.items() <= world.binds().items():
            self.occurred.add("Bound")
        assert told in self.occurred, f"RELY: {self.workload.name} got the cause {told}, after {sorted(self.occurred)}"
        self._coverage[f"callers told {told}"] += 1

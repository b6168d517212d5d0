"""The invariant RELY: a reservation that is renewed in time binds, or its caller is told a cause that has occurred."""

import asyncio
from collections import Counter
from typing import Final

from berth_server.api.errors import PlacementError, Reason
from berth_server.api.requests import (
    BindGroupRequest,
    BindRequest,
    ExistingItem,
    PlanRequest,
    RenewRequest,
    ReserveGroupRequest,
)
from berth_server.api.results import Failure
from testkit.machine.cluster import uid_of
from testkit.machine.holds.world import HoldsWorld, Workload
from testkit.machine.preemption.pods import name_of, node_of

_HOLD: Final = 3
_TRIES: Final = 4
LONGEST_SECONDS: Final = 20
"""After this long, every caller has given up or has called Bind."""


class Caller:
    """Places the Pod or the gang of one workload, once. `failed` counts the writes that the history broke, by Pod."""

    def __init__(self, world: HoldsWorld, workload: Workload, coverage: Counter[str], failed: Counter[str]) -> None:
        self._world, self._workload, self._coverage, self._failed = world, workload, coverage, failed
        self._service = world.replica.service
        self._names = world.create_for_caller(workload)
        self._first = ExistingItem("Pod", "ns", self._names[0], uid_of(world.cluster.now("Pod")["ns", self._names[0]]))

    async def place(self, seconds: int, *, is_late: bool) -> None:
        """Prepare for `seconds`. What is not bound afterwards is deleted, because no driver would place it."""
        for _ in range(_TRIES):
            await asyncio.sleep(0.5)
            if reservation_id := await self._reserve():
                await self._rely_on(reservation_id, seconds, is_late=is_late)
                break
        for pod in self._world.pods():
            if name_of(pod) in self._names and not node_of(pod):
                self._world.cluster.remove(pod)

    async def _reserve(self) -> str:
        try:
            if self._workload.gang:
                return (
                    await self._service.reserve_group(ReserveGroupRequest(self._first, "local", hold=_HOLD))
                ).reservation_id
            return (await self._service.plan(PlanRequest(self._first, "local", hold=_HOLD))).reservation_id
        except PlacementError as error:
            if error.reason is not Reason.UNKNOWN_ITEM:  # the watch lags
                raise
            return ""

    async def _rely_on(self, reservation_id: str, seconds: int, *, is_late: bool) -> None:
        preemptions = self._world.safety.preemptions
        earlier = len(preemptions)
        try:
            for _ in range(seconds):
                await asyncio.sleep(_HOLD + 1 if is_late else 1)
                await self._service.renew(RenewRequest(reservation_id, "local", _HOLD))
            told, said = await self._bind(reservation_id), ""
        except PlacementError as error:
            is_unknown = error.reason is Reason.BIND_IN_PROGRESS
            told, said = "BindFailed" if is_unknown else error.metadata.get("cause", ""), error.message
        has_occurred = {
            "Bound": not is_late,
            "Expired": is_late,
            "Revoked": any(priority > self._workload.priority for priority in preemptions[earlier:]),
            "BindFailed": any(self._failed[name] for name in self._names),
        }
        assert has_occurred.get(told), f"RELY: {self._workload.name} is told {told or 'no cause'}: {said}"
        self._coverage[f"callers told {told}"] += 1

    async def _bind(self, reservation_id: str) -> str:
        if not self._workload.gang:
            await self._service.bind(BindRequest(reservation_id, "local"))
            return "Bound"
        bound = await self._service.bind_group(BindGroupRequest(self._first, "local"))
        return "BindFailed" if any(isinstance(member.result, Failure) for member in bound.members) else "Bound"

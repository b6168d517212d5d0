"""Counts stalled binds: those that take long, or whose outcome is unknown.

Each one holds capacity, and maybe a connection. So a workload that has many gets no more, while other workloads go on.
"""

from collections import Counter
from collections.abc import Callable, Iterable
from itertools import islice
from math import inf
from typing import Final

from typing_extensions import override

from berth_server.api.ports import STALL_SECONDS
from berth_server.objects.clock import Clock, ScheduleWakeup
from berth_server.placement.context.timers import Timed
from berth_server.placement.context.workload import Tenant, Workload

OF_A_WORKLOAD: Final = 32
OF_A_TENANT: Final = 128
IN_ALL: Final = 256
"""At this many stalled binds, every tenant that has one is paused."""
_FIRST_BATCH: Final = 64
_GROWTH: Final = 8
"""Parked keys are resumed in growing batches. If binds are still slow, a whole backlog would only be parked again."""

Parked = dict[str, str]
"""Parked keys, oldest first. It maps the UID of an item to that of its key, which may be a tree of groups."""
Resume = Callable[[Iterable[str]], None]
"""Returns parked keys to the queue."""


class Stalls(Timed):
    """The stalled binds, and the keys that are parked because of them."""

    def __init__(self, clock: Clock, schedule_wakeup: ScheduleWakeup, resume: Resume) -> None:
        self._clock = clock
        self._schedule_wakeup = schedule_wakeup
        self._resume = resume
        self._binds: dict[str, Workload] = {}
        self._counts: Counter[Tenant | Workload] = Counter()
        self._parked: dict[Workload, Parked] = {}
        self._batch = _FIRST_BATCH
        self._resumed_at = -inf
        self._due = inf

    def __len__(self) -> int:
        return len(self._binds)

    def add(self, uid: str, workload: Workload) -> bool:
        """Count the bind of an item as stalled, once. Return whether this pauses its workload."""
        if uid in self._binds:
            return False
        was_paused = self.pauses(workload)
        self._binds[uid] = workload
        self._counts.update((workload, workload.tenant))
        return self.pauses(workload) and not was_paused

    def discard(self, uid: str) -> None:
        """Stop counting an item's bind, because its outcome is known."""
        workload = self._binds.pop(uid, None)
        if workload is not None:
            self._counts -= Counter((workload, workload.tenant))
            self._resume_soon()

    def pauses(self, workload: Workload) -> bool:
        """Whether the workload must wait until some stalled binds have ended."""
        tenant_limit = 1 if len(self._binds) >= IN_ALL else OF_A_TENANT
        return self._counts[workload] >= OF_A_WORKLOAD or self.of(workload.tenant) >= tenant_limit

    def of(self, tenant: Tenant) -> int:
        """Return the number of a tenant's stalled binds."""
        return self._counts[tenant]

    def paused_tenants(self) -> set[Tenant]:
        """Return the tenants that have a paused workload."""
        return {workload.tenant for workload in self._binds.values() if self.pauses(workload)}

    def parking(self, workload: Workload) -> Parked:
        """Return where to park a key of a paused workload."""
        self._batch = _FIRST_BATCH
        return self._parked.setdefault(workload, {})

    @override
    def next_due(self) -> float:
        return self._due

    @override
    def pass_time(self, now: float) -> None:
        """Resume a batch of the keys whose workload is no longer paused."""
        if now < self._due:
            return
        self._due, keys = inf, list[str]()
        for workload, parked in self._parked.items():
            if not self.pauses(workload):
                keys += map(parked.pop, list(islice(parked, self._batch - len(keys))))
        self._parked = {workload: parked for workload, parked in self._parked.items() if parked}
        if keys:
            self._resumed_at = now
            if len(keys) == self._batch:
                self._batch *= _GROWTH
            self._resume(keys)
            self._resume_soon()

    def _resume_soon(self) -> None:
        if self._parked:
            self._due = max(self._clock.monotonic(), self._resumed_at + STALL_SECONDS)
            self._schedule_wakeup(self._due)

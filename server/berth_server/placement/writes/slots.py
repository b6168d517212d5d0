"""Limits the writes in flight, without letting those that hang in an admission webhook block the others.

A write needs one of `size` shared slots. If it has no answer after STALL_SECONDS, the stalled write stays in flight,
but gives its shared slot to the next write.

Two more limits keep the stalled writes from growing without end. A tenant may have twice `size` writes in flight. And
only STALLED_TENANTS times that many give their slots back.

For example, `size` is 64 and a webhook hangs for namespace A. Then 128 writes of A stall, and the rest of A wait. All
64 shared slots are free again for the other namespaces.
"""

import asyncio
from collections.abc import AsyncIterator, Callable, Hashable
from contextlib import asynccontextmanager
from functools import partial
from typing import Final

from berth_server.api.ports import STALL_SECONDS
from berth_server.objects.clock import Clock
from berth_server.objects.frozen import Mutable

STALLED_TENANTS: Final = 8
"""How many tenants can stall with all their writes before other tenants wait."""


class _Tenant(Mutable):
    slots: asyncio.Semaphore
    writes: int = 0
    """The number of writes that are in flight or waiting."""


class _WriteInFlight(Mutable):
    on_stall: Callable[[], None]
    has_shared_slot: bool = True


class WriteSlots:
    """The slots of one lane. Its length is the number of writes that are in flight or wait for a slot."""

    def __init__(self, size: int, clock: Clock) -> None:
        self._max_per_tenant = 2 * size
        """Includes stalled writes. If one workload hangs with `size` writes, the rest of its tenant has as many."""
        self._clock = clock
        self._shared = asyncio.Semaphore(size)
        self._tenants: dict[Hashable, _Tenant] = {}
        self._stalled = 0
        """The number of writes in flight that have given their shared slot back."""

    def __len__(self) -> int:
        return sum(tenant.writes for tenant in self._tenants.values())

    @asynccontextmanager
    async def take(self, tenant: Hashable, stalled: Callable[[], None] = lambda: None) -> AsyncIterator[None]:
        """Hold a slot during one write. `stalled` is called if the write takes longer than STALL_SECONDS."""
        of_tenant = self._join_tenant(tenant)
        try:
            async with of_tenant.slots:
                await self._shared.acquire()
                write = _WriteInFlight(stalled)
                timer = self._clock.call_at(self._clock.monotonic() + STALL_SECONDS, partial(self._stall, write))
                try:
                    yield
                finally:
                    timer.cancel()
                    self._finish(write)
        finally:
            self._leave_tenant(tenant)

    def _stall(self, write: _WriteInFlight) -> None:
        """Give the shared slot of a slow write to the next one, unless too many writes have done so already."""
        if self._stalled < STALLED_TENANTS * self._max_per_tenant:
            self._stalled += 1
            write.has_shared_slot = False
            self._shared.release()
        write.on_stall()

    def _finish(self, write: _WriteInFlight) -> None:
        if write.has_shared_slot:
            self._shared.release()
        else:
            self._stalled -= 1

    def _join_tenant(self, tenant: Hashable) -> _Tenant:
        """Count one more write of the tenant. A tenant has a record only while it has writes."""
        if tenant not in self._tenants:
            self._tenants[tenant] = _Tenant(asyncio.Semaphore(self._max_per_tenant))
        of_tenant = self._tenants[tenant]
        of_tenant.writes += 1
        return of_tenant

    def _leave_tenant(self, tenant: Hashable) -> None:
        of_tenant = self._tenants[tenant]
        of_tenant.writes -= 1
        if not of_tenant.writes:
            del self._tenants[tenant]

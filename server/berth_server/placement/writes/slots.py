"""Limits the writes in flight, without letting those that hang in an admission webhook block the others."""

import asyncio
from collections.abc import AsyncIterator, Callable, Hashable
from contextlib import asynccontextmanager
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


class WriteSlots:
    """Allows `size` writes that have not stalled."""

    def __init__(self, size: int, clock: Clock) -> None:
        self._of_a_tenant = 2 * size
        """With the stalled ones. If one workload's writes hang in all slots, its neighbours still have as many."""
        self._clock = clock
        self._shared = asyncio.Semaphore(size)
        self._tenants: dict[Hashable, _Tenant] = {}
        self._stalled = 0

    def __len__(self) -> int:
        return sum(tenant.writes for tenant in self._tenants.values())

    @asynccontextmanager
    async def take(self, tenant: Hashable, stalled: Callable[[], None] = lambda: None) -> AsyncIterator[None]:
        """Hold a slot during one write. `stalled` is called if the write takes longer than STALL_SECONDS."""
        own = self._tenants.get(tenant) or self._tenants.setdefault(
            tenant, _Tenant(asyncio.Semaphore(self._of_a_tenant))
        )
        is_shared = True

        def stall() -> None:
            nonlocal is_shared
            if self._stalled < STALLED_TENANTS * self._of_a_tenant:
                self._stalled += 1
                is_shared = False
                self._shared.release()
            stalled()

        own.writes += 1
        try:
            async with own.slots:
                await self._shared.acquire()
                timer = self._clock.call_at(self._clock.monotonic() + STALL_SECONDS, stall)
                try:
                    yield
                finally:
                    timer.cancel()
                    if is_shared:
                        self._shared.release()
                    else:
                        self._stalled -= 1
        finally:
            own.writes -= 1
            if not own.writes:
                del self._tenants[tenant]

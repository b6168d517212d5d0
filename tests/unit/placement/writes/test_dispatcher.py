"""Write slots: the limits hold, and writes that hang block only their own tenant."""

import asyncio
from collections import Counter

import pytest

from berth_server.api.ports import STALL_SECONDS
from berth_server.placement.writes.dispatcher import STALLED_TENANTS, ConcurrencyLimit
from testkit.fakes.clock import FakeClock


@pytest.mark.parametrize(
    ("tenants", "seconds", "want_writing"),
    [
        pytest.param(2, STALL_SECONDS / 2, 2, id="before a stall, all share the slots"),
        pytest.param(1, 9, 4, id="one tenant gets twice as many"),
        pytest.param(2, 2 * STALL_SECONDS, 6, id="the next tenant follows after its stalls"),
        pytest.param(20, 9, 4 * STALLED_TENANTS + 2, id="stalled writes are bounded"),
    ],
)
async def test_writes_in_flight(tenants, seconds, want_writing):
    """Each tenant has five writes of 10 s, and there are two slots."""
    clock, writing = FakeClock(), Counter()
    slots = ConcurrencyLimit(2, clock)

    async def write(tenant):
        async with slots.take(tenant):
            writing[tenant] += 1
            await clock.sleep(10)

    writes = [asyncio.create_task(write(tenant)) for tenant in range(tenants) for _ in range(5)]
    await clock.run_for(seconds)
    assert (writing.total(), max(writing.values())) == (want_writing, min(want_writing, 4))
    await clock.run_for(1000)
    await asyncio.gather(*writes)
    assert (slots._tenants, slots._stalled, slots._shared._value) == ({}, 0, 2)

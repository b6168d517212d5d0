"""Write slots: the limits hold, and writes that hang block only their own tenant."""

import asyncio
from collections import Counter

import pytest

from berth_server.api.ports import STALL_SECONDS
from berth_server.placement.context.slots import STALLED_TENANTS, WriteSlots
from testkit.fakes.clock import FakeClock


@pytest.mark.parametrize(
    ("tenants", "seconds", "want_writing"),
    [
        pytest.param(2, STALL_SECONDS / 2, 2, id="before a stall, all share the slots"),
        pytest.param(1, 9, 2, id="one tenant gets no more"),
        pytest.param(2, STALL_SECONDS, 4, id="the next tenant follows after a stall"),
        pytest.param(20, 9, 2 * (STALLED_TENANTS + 1), id="stalled writes are bounded"),
    ],
)
async def test_writes_in_flight(tenants, seconds, want_writing):
    """Each tenant has five writes of 10 s, and there are two slots."""
    clock, writing = FakeClock(), Counter()
    slots = WriteSlots(2, clock)

    async def write(tenant):
        async with slots.take(tenant):
            writing[tenant] += 1
            await clock.sleep(10)

    writes = [asyncio.create_task(write(tenant)) for tenant in range(tenants) for _ in range(5)]
    await clock.run_for(seconds)
    assert (writing.total(), max(writing.values())) == (want_writing, 2)
    await clock.run_for(1000)
    await asyncio.gather(*writes)
    assert (slots._tenants, slots._stalled, slots._shared._value) == ({}, 0, 2)

"""Garbage collections stay small while the state is replaced, and frozen cycles are freed in the end."""

import asyncio
import gc
import sys
import weakref
from collections import deque
from collections.abc import Iterator

import pytest

from berth_server.observability.collector import BUSY_SECONDS, PAUSE_SECONDS, PERIOD_SECONDS, THAW_SECONDS, Collector
from testkit.fakes.clock import FakeClock
from testkit.fakes.log import NullLog

BUDGET = 5000
"""Objects that the fake CPU walks in PAUSE_SECONDS."""


class Cycle:
    """Garbage that reference counts do not free."""

    def __init__(self) -> None:
        self.me = self


@pytest.fixture
def walked() -> Iterator[list[int]]:
    """Record how many objects each full collection walks. Objects that already exist are frozen."""
    sizes: list[int] = []

    def count(phase: str, info: dict[str, int]) -> None:
        if phase == "start" and info["generation"] == 2:
            sizes.append(len(gc.get_objects()))

    gc.freeze()
    gc.callbacks.append(count)
    yield sizes
    gc.callbacks.remove(count)
    gc.unfreeze()


def test_collections_stay_small_while_the_state_is_replaced(walked: list[int]) -> None:
    """100,000 objects are replaced three times, 1,000 a period: no collection walks more than a tenth of them."""
    collector = Collector(FakeClock().monotonic, NullLog(), lambda: sum(walked) / BUDGET * PAUSE_SECONDS)
    state: deque[list[int]] = deque(maxlen=100_000)
    for _ in range(400):
        state.extend([number] for number in range(1000))
        collector.collect()
    assert BUDGET < max(walked) < 2 * BUDGET


@pytest.mark.costly
def test_a_short_collection_freezes_nothing(walked: list[int]) -> None:
    """So a cycle that outlives one collection is freed by the next."""
    collector, cycle = Collector(FakeClock().monotonic, NullLog(), lambda: 0.0), Cycle()
    reference = weakref.ref(cycle)
    collector.collect()
    del cycle
    collector.collect()
    assert reference() is None


@pytest.mark.costly
@pytest.mark.parametrize(
    ("seconds", "blocks", "want_freed"),
    [
        pytest.param(THAW_SECONDS, 126, True, id="grown after an hour"),
        pytest.param(THAW_SECONDS - 1, 500, False, id="not before the hour"),
        pytest.param(100 * THAW_SECONDS, 125, False, id="never while the heap is steady"),
    ],
)
def test_frozen_cycles(
    walked: list[int], monkeypatch: pytest.MonkeyPatch, seconds: float, blocks: int, *, want_freed: bool
) -> None:
    """The whole heap is walked only when it has grown since the last time, and one log line says so."""
    clock, log, cycle = FakeClock(), NullLog(), Cycle()
    monkeypatch.setattr(sys, "getallocatedblocks", lambda: 100)
    collector, reference = Collector(clock.monotonic, log), weakref.ref(cycle)
    gc.freeze()
    del cycle
    monkeypatch.setattr(sys, "getallocatedblocks", lambda: blocks)
    clock.advance(seconds)
    collector.collect()
    assert (reference() is None) is want_freed
    if want_freed:
        clock.advance(THAW_SECONDS)
        collector.collect()
    assert len(log.lines) == want_freed


@pytest.mark.parametrize(
    ("cpu_per_period", "want"),
    [
        pytest.param(0.0, 0, id="idle"),
        pytest.param(BUSY_SECONDS / 4, 2, id="little work adds up"),
        pytest.param(PERIOD_SECONDS, 8, id="busy"),
    ],
)
async def test_collections_follow_the_work(monkeypatch: pytest.MonkeyPatch, cpu_per_period: float, want: int) -> None:
    clock = FakeClock()
    collections = []

    async def sleep(seconds: float) -> None:
        if clock.monotonic() - began >= 8 * PERIOD_SECONDS:
            raise asyncio.CancelledError
        clock.advance(seconds)

    began = clock.monotonic()
    collector = Collector(
        clock.monotonic, NullLog(), lambda: (clock.monotonic() - began) / PERIOD_SECONDS * cpu_per_period
    )
    with monkeypatch.context() as patch:
        patch.setattr(asyncio, "sleep", sleep)
        patch.setattr(gc, "collect", lambda: collections.append(clock.monotonic()))
        with pytest.raises(asyncio.CancelledError):
            await collector.run()
    assert len(collections) == want

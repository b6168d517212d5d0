"""Runs the first minutes of the day-long endurance test, and tests its growth detection."""

import gc
import sys
from pathlib import Path

import pytest

from berth_server.objects.item import Item
from testkit.soaks.endurance.day import Sample, day_on, grown

FIRST = Sample(mib=100.0, blocks=1000, tasks=10, descriptors=20, series=300)


@pytest.mark.slow
@pytest.mark.skipif(sys.platform != "linux", reason="reads /proc")
async def test_nothing_is_kept_of_what_is_gone(tmp_path: Path) -> None:
    """Reference counting alone frees deleted items, as frozen objects require. Tasks and series do not grow."""
    gc.freeze()
    gc.disable()
    try:
        async with day_on(tmp_path, 0) as day:
            samples = []
            for _ in range(12):
                await day.minute()
                samples.append(await day.sample())
            day.parts.service.state.journal.clear()  # bounded, and holds old items by design
            alive = sum(type(each) is Item for each in gc.get_objects())
            assert day.assigned > 1800
            assert 0 <= alive - len(day.parts.service.state.items) < 100
    finally:
        gc.enable()
        gc.unfreeze()
    # Bounded caches are still filling.
    assert set(grown(samples)) <= {"mib", "blocks"}


@pytest.mark.parametrize("name", Sample._fields)
def test_growth_is_found(name: str) -> None:
    """Growth in any measure is detected, even if the last sample is back to normal."""
    assert grown([FIRST, FIRST._replace(**{name: getattr(FIRST, name) + 65}), FIRST]) == [name]

"""Generated lives of gangs under the real controllers. `make soak NAME=lives` runs many more."""

import pytest

from testkit.soaks.lives.life import SORTS
from testkit.soaks.lives.run import live

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(900)]


async def test_each_wave_starts_whole_once_it_has_room(tmp_path):
    report = await live(tmp_path, range(len(SORTS)), rounds=6)
    assert report.problems == []
    assert report.waves >= 1.5 * len(SORTS)

"""The forecast of an upgrade or a drain agrees with the real controllers, the Eviction API and kube-scheduler."""

import pytest

from testkit.cluster.forecasts.answers import COMPLETES, DEPENDS, STUCK, ask, forecast_of
from testkit.cluster.forecasts.judge import judge
from testkit.cluster.forecasts.worlds import draw

pytestmark = [pytest.mark.cluster, pytest.mark.slow, pytest.mark.timeout(900)]

CASES = 48


async def test_generated_upgrades_and_drains(binaries, tmp_path, seed):
    table = {(real, said): [] for real in (COMPLETES, STUCK) for said in (COMPLETES, DEPENDS, STUCK)}
    for case in await judge(binaries, tmp_path, [draw(seed, number) for number in range(CASES)]):
        table[COMPLETES if case.completes else STUCK, forecast_of(await ask(case))].append(case.world.name)
    assert not table[STUCK, COMPLETES], table
    assert len(table[COMPLETES, STUCK]) <= 1, table
    # So few cases scatter around the shares that the manual states for 500.
    right = len(table[COMPLETES, COMPLETES]), len(table[STUCK, STUCK])
    assert min(right) >= CASES / 5, table
    assert sum(right) >= CASES * 0.8, table

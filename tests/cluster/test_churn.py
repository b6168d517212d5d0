"""A short run of the churn test; `make soak NAME=churn` is the long one."""

import pytest

from testkit.soaks.churn.run import churn

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(1200)]


async def test_the_invariants_hold_with_everything_at_once(binaries, tmp_path, seed):
    report = await churn(binaries, tmp_path, seconds=60, seed=seed)
    print(report)
    assert not report.problems, f"{report}\nThe logs are in {tmp_path}"
    assert all(report.counts.values()), str(report)

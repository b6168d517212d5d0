"""Prometheus evaluates the queries of "Scale a Runtime". tests/unit/inspection/test_scaling.py has the closed loop."""

import pytest

from testkit.chart.alerts import assert_result, scaling_queries

pytestmark = pytest.mark.usefixtures("tools")
POOL = 'runtime_namespace="ns",runtime="py"'


def series(gauge, *values_by_replica):
    return {f'berth_pool_{gauge}{{{POOL},pod="{pod}"}}': values for pod, values in enumerate(values_by_replica)}


def test_two_leaders_in_one_scrape_do_not_double_a_pool(tmp_path):
    query, _ = scaling_queries()
    assert_result(tmp_path, series("wanted_pods", "6x58", "_x58 6 6"), query, [{"labels": f"{{{POOL}}}", "value": 6}])


@pytest.mark.parametrize(
    ("busy", "waiting", "want_idle"),
    [
        pytest.param(["1x45 0x15"], ["0x60"], True, id="idle"),
        pytest.param(["1x60"], ["0x60"], False, id="busy"),
        pytest.param(["1x55 0x5"], ["0x60"], False, id="a short rest"),
        pytest.param(["0x60"], ["0x58 1"], False, id="a Run waits"),
        pytest.param(["1x55 stale", "_x56 0x4"], ["0x55 stale", "_x56 0x4"], False, id="a new leader"),
        pytest.param(["0x55 stale"], ["0x55 stale"], False, id="no leader"),
    ],
)
def test_when_a_pool_is_idle(tmp_path, busy, waiting, want_idle):
    _, query = scaling_queries()
    want = [{"labels": f"{{{POOL}}}", "value": 0}] if want_idle else []
    assert_result(tmp_path, series("busy_pods", *busy) | series("waiting_runs", *waiting), query, want)

"""Tests the alert rules with promtool: each fires on its own failure, and none fires on a healthy release."""

import subprocess
from pathlib import Path
from typing import Final

import pytest
import yaml

from testkit.chart.rendering import Chart, Json
from testkit.needs import tool

RELEASE: Final = 'job="berth-metrics",namespace="placing"'
HEALTHY: Final = {
    'berth_leader{pod="a"}': "1x60",
    'berth_leader{pod="b"}': "0x60",
    'berth_pending{queue="active"}': "0x60",
    'kruntimes_scheduler_sync_total{result="scheduled"}': "0+60x60",
    'kruntimes_scheduler_sync_total{result="error"}': "0x60",
    'grpc_server_handled_total{grpc_code="OK"}': "0+60x60",
    'grpc_server_handled_total{grpc_code="INTERNAL"}': "0x60",
    "berth_snapshot_age_seconds": "5x60",
    "berth_assumed_oldest_age_seconds": "1x60",
    'berth_queue_activations_total{cause="sweep"}': "0x60",
    'berth_scheduling_cycle_duration_seconds_bucket{phase="decide",le="0.005"}': "0+60x60",
    'berth_scheduling_cycle_duration_seconds_bucket{phase="decide",le="0.25"}': "0+60x60",
    'berth_scheduling_cycle_duration_seconds_bucket{phase="decide",le="+Inf"}': "0+60x60",
    'berth_preemptions_total{result="scheduled"}': "0+1x60",
    'berth_event_loop_lag_seconds_bucket{le="2.5"}': "0+240x60",
    "berth_event_loop_lag_seconds_count": "0+240x60",
    "berth_overcommitted_candidates": "0x60",
    'berth_undecodable_objects{resource="runs"}': "0x60",
}
"""The values of each series, one per minute, in promtool's notation."""


def judged(chart: Chart, folder: Path, series: Json, firing: set[str], values: Json | None = None) -> None:
    """Evaluate an hour of these series with promtool, and assert that exactly the alerts in `firing` fire."""
    metrics = {"metrics": {"prometheusRule": {"enabled": True}}}
    rule = chart.render({**metrics, **(values or {})})["PrometheusRule"]
    (folder / "rules.yaml").write_text(yaml.safe_dump(rule["spec"]))
    severities = {each["alert"]: each["labels"]["severity"] for each in rule["spec"]["groups"][0]["rules"]}
    want = [
        {"labels": f'ALERTS{{alertname="{name}",alertstate="firing",severity="{severities[name]}"}}', "value": 1}
        for name in sorted(firing)
    ]
    test = {
        "interval": "1m",
        "input_series": [{"series": _of_release(name), "values": values} for name, values in series.items()],
        "promql_expr_test": [{"expr": 'ALERTS{alertstate="firing"}', "eval_time": "59m", "exp_samples": want}],
    }
    file = folder / "tests.yaml"
    file.write_text(yaml.safe_dump({"rule_files": ["rules.yaml"], "evaluation_interval": "1m", "tests": [test]}))
    promtool = tool("promtool", "run make promtool")
    for command in ([promtool, "check", "rules", "rules.yaml"], [promtool, "test", "rules", "tests.yaml"]):
        done = subprocess.run(command, cwd=folder, capture_output=True, text=True, check=False)  # noqa: S603 -- our own
        assert not done.returncode, done.stdout + done.stderr


def _of_release(series: str) -> str:
    name, _, labels = series.rstrip("}").partition("{")
    return f"{name}{{{', '.join(filter(None, (labels, RELEASE)))}}}"


SLOW: Final = 'berth_scheduling_cycle_duration_seconds_bucket{phase="decide",le="0.005"}'


@pytest.mark.parametrize(
    ("series", "firing"),
    [
        pytest.param({}, set(), id="healthy"),
        pytest.param({'berth_leader{pod="a"}': "1x50 0x10"}, {"BerthHasNoLeader"}, id="no leader"),
        pytest.param({'berth_leader{pod="a"}': "1x50 0 1x9"}, set(), id="a new leader within a minute"),
        pytest.param(
            {
                'berth_pending{queue="active"}': "3x60",
                'kruntimes_scheduler_sync_total{result="scheduled"}': "0+60x30 1800x30",
            },
            {"BerthStandsStill"},
            id="nothing is tried",
        ),
        pytest.param({'berth_pending{queue="active"}': "3x60"}, set(), id="much to do"),
        pytest.param({'kruntimes_scheduler_sync_total{result="error"}': "0+1x60"}, {"BerthFails"}, id="errors"),
        pytest.param({'grpc_server_handled_total{grpc_code="INTERNAL"}': "0+1x60"}, {"BerthFails"}, id="bugs"),
        pytest.param({"berth_snapshot_age_seconds": "0+60x60"}, {"BerthViewIsOld"}, id="an old view"),
        pytest.param(
            {"berth_assumed_oldest_age_seconds": "0+60x60"}, {"BerthReservationIsStuck"}, id="an old reservation"
        ),
        pytest.param(
            {'berth_queue_activations_total{cause="sweep"}': "0x55 1x5"}, {"BerthMissedAWakeUp"}, id="one rescued"
        ),
        pytest.param(
            {'berth_preemptions_limited_total{limit="repeats"}': "0x40 1x20"}, {"BerthPreemptsInVain"}, id="repeats"
        ),
        pytest.param(
            {'berth_preemptions_limited_total{limit="rate"}': "0x55 1x5"}, {"BerthEvictsAtItsLimit"}, id="rate"
        ),
        pytest.param({'berth_preemptions_total{result="failed"}': "0x55 1x5"}, {"BerthCannotEvict"}, id="refused"),
        pytest.param(
            {'berth_event_loop_lag_seconds_bucket{le="2.5"}': "0+240x49 11999+240x10"},
            {"BerthEventLoopStalls"},
            id="one stall",
        ),
        pytest.param(
            {'berth_event_loop_lag_seconds_bucket{le="2.5"}': "0+240x9 2399+240x50"}, set(), id="an old stall"
        ),
        pytest.param({SLOW: "0+50x60"}, {"BerthDecidesSlowly"}, id="slow decisions"),
        pytest.param({"berth_overcommitted_candidates": "1x60"}, {"BerthCandidatesAreOvercommitted"}, id="too full"),
        pytest.param(
            {"berth_partly_bound_oldest_age_seconds": "0+60x60"}, {"BerthGroupIsPartlyBound"}, id="a split gang"
        ),
        pytest.param({"berth_partly_bound_oldest_age_seconds": "30x60"}, set(), id="gangs that replace members"),
        pytest.param({"berth_device_conflicts": "1x60"}, {"BerthFoundADeviceInTwoClaims"}, id="a device twice"),
        pytest.param({'berth_undecodable_objects{resource="runs"}': "1x60"}, {"BerthCannotReadObjects"}, id="unread"),
    ],
)
def test_alerts_fire_on_what_they_are_for(chart: Chart, series: Json, firing: set[str], tmp_path: Path) -> None:
    """Each failure fires exactly one alert, and a healthy release fires none."""
    judged(chart, tmp_path, HEALTHY | series, firing)


def test_a_release_that_is_gone_has_no_leader(chart: Chart, tmp_path: Path) -> None:
    """The alert also fires when Berth's series are absent."""
    judged(chart, tmp_path, {"up": "0x60"}, {"BerthHasNoLeader"})


def test_readers_have_no_leader(chart: Chart, tmp_path: Path) -> None:
    series = HEALTHY | {'berth_leader{pod="a"}': "0x60"}
    judged(chart, tmp_path, series, set(), {"role": "reader"})

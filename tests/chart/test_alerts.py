"""Tests the alert rules with promtool: each fires on its own failure, and none fires on a healthy release."""

from pathlib import Path
from typing import Final

import pytest
import yaml

from testkit.chart.alerts import assert_result, judged
from testkit.chart.rendering import Chart, Json
from testkit.files import markdown

HEALTHY: Final = {
    'berth_leader{pod="a"}': "1x60",
    'berth_leader{pod="b"}': "0x60",
    'berth_pending{queue="active"}': "0x60",
    'kruntimes_scheduler_sync_total{result="scheduled"}': "0+60x60",
    'kruntimes_scheduler_sync_total{result="error"}': "0x60",
    'grpc_server_handled_total{grpc_code="OK"}': "0+60x60",
    'grpc_server_handled_total{grpc_code="INTERNAL"}': "0x60",
    "berth_snapshot_age_seconds": "5x60",
    "berth_binding_oldest_age_seconds": "1x60",
    'berth_queue_activations_total{cause="sweep"}': "0x60",
    'berth_scheduling_cycle_duration_seconds_bucket{phase="decide",le="0.005"}': "0+60x60",
    'berth_scheduling_cycle_duration_seconds_bucket{phase="decide",le="0.25"}': "0+60x60",
    'berth_scheduling_cycle_duration_seconds_bucket{phase="decide",le="+Inf"}': "0+60x60",
    'berth_preemptions_total{result="scheduled"}': "0+1x60",
    'berth_event_loop_lag_seconds_bucket{le="2.5"}': "0+240x60",
    "berth_event_loop_lag_seconds_count": "0+240x60",
    "berth_overcommitted_candidates": "0x60",
    "process_resident_memory_bytes": "700x60",
    "berth_memory_limit_bytes": "1000x60",
    'berth_undecodable_objects{resource="runs"}': "0x60",
    'berth_guard_ready{pod="0"}': "1x60",
}
"""The values of each series, one per minute, in promtool's notation."""


NO_BINDS: Final = {'kruntimes_scheduler_sync_total{result="scheduled"}': "0+60x30 1800x30"}
SLOW: Final = 'berth_scheduling_cycle_duration_seconds_bucket{phase="decide",le="0.005"}'


def team_waits(oldest, below_share):
    return {
        "berth_pool_team_oldest_wait_seconds": oldest,
        "berth_pool_team_wait_below_share_seconds": below_share,
    }


def group_decisions(quick):
    buckets = {"0.25": quick, "1.0": "0+20x60", "+Inf": "0+20x60"}
    name = "berth_scheduling_cycle_duration_seconds_bucket"
    return {f'{name}{{phase="decide_group",le="{le}"}}': values for le, values in buckets.items()}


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
        *(
            pytest.param(
                NO_BINDS | {f'berth_waiting{{reason="{reason}"}}': "1 0 " * 30}, {"BerthBindsNothing"}, id=reason
            )
            for reason in ("BindRefused", "Brake", "PluginFailed", "Error", "StaleView")
        ),
        pytest.param(NO_BINDS | {'berth_waiting{reason="Unschedulable"}': "3x60"}, set(), id="a full cluster"),
        pytest.param(NO_BINDS | {'berth_waiting{reason="Error"}': "0x56 1 0x3"}, set(), id="one failed write"),
        pytest.param({'berth_waiting{reason="Brake"}': "3x60"}, set(), id="one refused workload beside others"),
        pytest.param({'kruntimes_scheduler_sync_total{result="error"}': "0+1x60"}, {"BerthFails"}, id="errors"),
        pytest.param({'grpc_server_handled_total{grpc_code="INTERNAL"}': "0+1x60"}, {"BerthFails"}, id="bugs"),
        pytest.param({"berth_snapshot_age_seconds": "0+60x60"}, {"BerthViewIsOld"}, id="an old view"),
        pytest.param(
            {"berth_binding_oldest_age_seconds": "0+60x60"}, {"BerthReservationIsStuck"}, id="an old reservation"
        ),
        pytest.param({"berth_assumed_oldest_age_seconds": "0+60x60"}, set(), id="a long hold"),
        pytest.param({"berth_binding_oldest_age_seconds": "0x59 3600"}, set(), id="the bind of a long hold"),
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
        pytest.param(group_decisions(quick="0+4x60"), {"BerthDecidesSlowly"}, id="slow groups"),
        pytest.param(group_decisions(quick="0+19x60"), set(), id="a large gang now and then"),
        pytest.param({"process_resident_memory_bytes": "700+1x60"}, {"BerthNearsItsMemoryLimit"}, id="growing"),
        pytest.param({"berth_memory_limit_bytes": "0x60"}, set(), id="no memory limit"),
        pytest.param({"berth_overcommitted_candidates": "1x60"}, {"BerthCandidatesAreOvercommitted"}, id="too full"),
        pytest.param(
            {"berth_partly_bound_oldest_age_seconds": "0+60x60"}, {"BerthGroupIsPartlyBound"}, id="a split gang"
        ),
        pytest.param({"berth_partly_bound_oldest_age_seconds": "30x60"}, set(), id="gangs that replace members"),
        pytest.param({"berth_device_conflicts": "1x60"}, {"BerthFoundADeviceInTwoClaims"}, id="a device twice"),
        pytest.param({'berth_undecodable_objects{resource="runs"}': "1x60"}, {"BerthCannotReadObjects"}, id="unread"),
        pytest.param({"berth_paused_runtime_pods": "0x35 1x25"}, {"BerthPodStaysPaused"}, id="a Pod stays paused"),
        pytest.param({"berth_paused_runtime_pods": "1x10 0x1 " * 5}, {"BerthPodStaysPaused"}, id="a pause is renewed"),
        pytest.param({"berth_paused_runtime_pods": "0x45 1x11 0x2"}, set(), id="one pause lapses"),
        pytest.param({"berth_guard_lost_runs_total": "0x50 2x10"}, {"BerthGuardLostRuns"}, id="Runs are lost"),
        pytest.param({"berth_guard_lost_runs_total": "0x10 2x50"}, set(), id="Runs were lost long ago"),
        pytest.param({"berth_oldest_run_wait_seconds": "0+60x60"}, {"BerthRunsWaitLong"}, id="a Run waits"),
        pytest.param({"berth_oldest_run_wait_seconds": "500x60"}, set(), id="Runs wait a little"),
        pytest.param({"berth_pool_oldest_wait_seconds": "0+60x60"}, {"BerthRunsWaitLong"}, id="a pool is short"),
        pytest.param(
            {"berth_oldest_run_wait_seconds": "0+60x60", 'berth_pool_oldest_wait_seconds{runtime="py"}': "0x60"},
            set(),
            id="the gauges of pools decide",
        ),
        pytest.param(
            {"berth_oldest_unclaimed_run_seconds": "0+60x60", 'berth_pool_oldest_wait_seconds{runtime="py"}': "0x60"},
            {"BerthRunsWaitLong"},
            id="a Run stays unclaimed",
        ),
        pytest.param({"berth_oldest_unclaimed_run_seconds": "90x60"}, set(), id="Runs are rescued"),
        pytest.param(team_waits("0x48 0+60x11", "0x48 0+60x11"), {"BerthTeamWaitsLong"}, id="a build behind a matrix"),
        pytest.param(team_waits("0+60x60", "0x60"), set(), id="a matrix behind itself"),
        pytest.param(team_waits("0+60x60", "0x57 3480+60x2"), set(), id="a matrix that is briefly below its share"),
        pytest.param(team_waits("0x55 0+60x4", "0x55 0+60x4"), set(), id="a short wait of a team"),
        pytest.param(team_waits("0+60x57 0x2", "0+60x57 0x2"), set(), id="the build has started"),
    ],
)
def test_alerts_fire_on_what_they_are_for(chart: Chart, series: Json, firing: set[str], tmp_path: Path) -> None:
    """Each failure fires exactly one alert, and a healthy release fires none."""
    judged(chart, tmp_path, HEALTHY | series, firing)


def test_a_release_that_is_gone_has_no_leader(chart: Chart, tmp_path: Path) -> None:
    """The alert also fires when Berth's series are absent."""
    judged(chart, tmp_path, {"up": "0x60"}, {"BerthHasNoLeader", "BerthGuardIsDown"})


def test_readers_have_no_leader(chart: Chart, tmp_path: Path) -> None:
    series = HEALTHY | {'berth_leader{pod="a"}': "0x60"}
    judged(chart, tmp_path, series, set(), {"role": "reader"})


@pytest.mark.parametrize(
    ("waiting", "blocked", "want_firing"),
    [
        pytest.param("3x60", "0x60", True, id="a full pool"),
        pytest.param("0x60", "1x60", True, id="a Run that no Pod fits"),
        pytest.param("0x54 3x6", "0x60", False, id="a short wait"),
        pytest.param("0x60", "0x60", False, id="no Run waits"),
    ],
)
@pytest.mark.programs
def test_the_alert_of_the_migration_guide(waiting: str, blocked: str, *, want_firing: bool, tmp_path: Path) -> None:
    rule = yaml.safe_load(markdown.examples("tasks/migrating", "yaml")[0])
    (tmp_path / "rules.yaml").write_text(yaml.safe_dump({"groups": [{"name": "own", "rules": [rule]}]}))
    pool = '{runtime_namespace="data",runtime="python"}'
    series = {f"berth_pool_waiting_runs{pool}": waiting, f"berth_pool_blocked_runs{pool}": blocked}
    query = 'count by (runtime_namespace, runtime) (ALERTS{alertstate="firing"})'
    assert_result(tmp_path, series, query, [{"labels": pool, "value": 1}] if want_firing else [], "rules.yaml")


@pytest.mark.parametrize("url", ["https://docs.example.com/tasks/alerts/", "", None], ids=["set", "empty", "missing"])
def test_alerts_link_to_the_manual_once_its_address_is_given(chart, url):
    rendered = chart.render({"metrics": {"prometheusRule": {"enabled": True, "runbookUrl": url}}})
    for rule in rendered["PrometheusRule"]["spec"]["groups"][0]["rules"]:
        section = rule["annotations"]["runbook"].partition("#")[2]
        assert rule["annotations"].get("runbook_url") == (f"{url}#{section}" if url else None)


@pytest.mark.parametrize(
    ("replicas", "want_down"),
    [
        pytest.param(["1x60", "0x60"], False, id="one replica is enough"),
        pytest.param(["1x56 0x4"], False, id="a restart"),
        pytest.param(["0x60", "0x60"], True, id="not ready"),
        pytest.param([], True, id="no Pods"),
    ],
)
def test_a_guard_that_is_down(chart, tmp_path, replicas, want_down):
    series = {f'berth_guard_ready{{pod="{number}"}}': values for number, values in enumerate(replicas)}
    server = {name: values for name, values in HEALTHY.items() if "guard" not in name}
    judged(chart, tmp_path, server | series, {"BerthGuardIsDown"} if want_down else set(), {"guard": {"enabled": True}})

"""Metrics: the names that dashboards rely on, and fixed label sets."""

from typing import Any

import pytest
from prometheus_client import CollectorRegistry

from berth_server.observability.metrics import Metrics
from berth_server.queue.wait import WAIT_REASONS

WANT_FAMILIES = {
    "grpc_server_handled": "counter",
    "grpc_server_handling_seconds": "histogram",
    "berth_waiting_reads": "gauge",
    "kruntimes_scheduler_sync": "counter",
    "kruntimes_scheduler_sync_duration_seconds": "histogram",
    "kruntimes_scheduler_run_queue_duration_seconds": "histogram",
    "kruntimes_scheduler_no_pods": "counter",
    "kruntimes_scheduler_filter_rejections": "counter",
    "kruntimes_scheduler_reservation_conflicts": "counter",
    "kruntimes_scheduler_pending_run_wakeups": "counter",
    "berth_queue_activations": "counter",
    "berth_scheduling_cycle_duration_seconds": "histogram",
    "berth_plugin_duration_seconds": "histogram",
    "berth_plugin_errors": "counter",
    "berth_pending": "gauge",
    "berth_waiting": "gauge",
    "berth_assumed": "gauge",
    "berth_assumed_oldest_age_seconds": "gauge",
    "berth_binding_oldest_age_seconds": "gauge",
    "berth_snapshot_age_seconds": "gauge",
    "berth_history_entries": "gauge",
    "berth_inflight_events": "gauge",
    "berth_preemptions": "counter",
    "berth_preemptions_limited": "counter",
    "berth_preemptions_ongoing": "gauge",
    "berth_preemption_budget_violations": "counter",
    "berth_evictions": "counter",
    "berth_eviction_errors": "counter",
    "berth_queue_order_lapses": "counter",
    "berth_standing_reservations": "gauge",
    "berth_standing_reservation_changes": "counter",
    "berth_partly_bound_groups": "gauge",
    "berth_partly_bound_oldest_age_seconds": "gauge",
    "berth_event_loop_lag_seconds": "histogram",
    "berth_leader": "gauge",
    "berth_pool_slots": "gauge",
    "berth_pool_used_slots": "gauge",
    "berth_pool_waiting_runs": "gauge",
    "berth_pool_lacking_pods": "gauge",
    "berth_pool_lacking_pods_estimated": "gauge",
    "berth_pool_wanted_pods": "gauge",
    "berth_pool_busy_pods": "gauge",
    "berth_pool_empty_pods": "gauge",
    "berth_pool_blocked_runs": "gauge",
    "berth_oldest_run_wait_seconds": "gauge",
    "berth_oldest_unclaimed_run_seconds": "gauge",
    "berth_pool_oldest_wait_seconds": "gauge",
    "berth_pool_team_used_slots": "gauge",
    "berth_pool_team_oldest_wait_seconds": "gauge",
    "berth_pool_team_wait_below_share_seconds": "gauge",
    "berth_pool_wait_seconds": "histogram",
    "berth_pools_omitted": "gauge",
    "berth_overcommitted_candidates": "gauge",
    "berth_memory_limit_bytes": "gauge",
    "berth_device_conflicts": "gauge",
    "berth_overcommits": "counter",
    "berth_events": "counter",
    "berth_extender_rejections": "counter",
    "berth_extender_request_duration_seconds": "histogram",
    "berth_extender_requests": "counter",
    "berth_extender_waiting_pods": "gauge",
    "berth_extender_wakeups": "counter",
    "berth_scheduled_on_missing_pod": "gauge",
    "berth_paused_runtime_pods": "gauge",
    "berth_runs_left_to_kruntimes": "gauge",
    "berth_undecodable_objects": "gauge",
    "berth_watch_last_event_age_seconds": "gauge",
    "berth_watch_restarts": "counter",
    "berth_build_info": "gauge",
}


@pytest.fixture
def registry() -> CollectorRegistry:
    return CollectorRegistry()


@pytest.fixture
def metrics(registry: CollectorRegistry) -> Metrics:
    """Build metrics with one plugin's reasons and the build info set."""
    rejections = [("LeastLoaded", "Full"), ("LeastLoaded", "Stale")]
    metrics = Metrics(
        registry, rejections=rejections, resources={"Run": "runs", "Pod": "pods"}, wait_reasons=WAIT_REASONS
    )
    metrics.create_all_series()
    metrics.set_build("1.2.3", "abc")
    return metrics


@pytest.mark.usefixtures("metrics")
def test_registers_every_family(registry: CollectorRegistry) -> None:
    """Dashboards and alerts depend on these names and types."""
    assert {family.name: family.type for family in registry.collect()} == WANT_FAMILIES


@pytest.mark.parametrize(
    ("family", "key", "series", "labels"),
    [
        pytest.param(
            "filter_rejections",
            ("LeastLoaded", "Full"),
            "kruntimes_scheduler_filter_rejections_total",
            {"plugin": "LeastLoaded", "reason": "Full"},
            id="rejections",
        ),
        pytest.param("sync", "no_pods", "kruntimes_scheduler_sync_total", {"result": "no_pods"}, id="sync"),
        pytest.param(
            "reservation_conflicts",
            "bind",
            "kruntimes_scheduler_reservation_conflicts_total",
            {"stage": "bind"},
            id="conflicts",
        ),
        pytest.param(
            "pending_run_wakeups",
            "runtime_pod",
            "kruntimes_scheduler_pending_run_wakeups_total",
            {"source": "runtime_pod"},
            id="wakeups",
        ),
        pytest.param(
            "queue_activations", "workspace", "berth_queue_activations_total", {"cause": "workspace"}, id="activations"
        ),
        pytest.param("pending", "backoff", "berth_pending", {"queue": "backoff"}, id="pending"),
        pytest.param("undecodable_objects", "Run", "berth_undecodable_objects", {"resource": "runs"}, id="undecodable"),
        pytest.param(
            "watch_last_event_age", "Pod", "berth_watch_last_event_age_seconds", {"resource": "pods"}, id="watch-age"
        ),
        pytest.param(
            "watch_restarts",
            ("Run", "gone"),
            "berth_watch_restarts_total",
            {"resource": "runs", "cause": "gone"},
            id="watch-restarts",
        ),
    ],
)
def test_labels_are_closed(
    registry: CollectorRegistry, metrics: Metrics, family: str, key: Any, series: str, labels: dict[str, str]
) -> None:
    """Every allowed series starts at 0. A label value outside the set raises KeyError and creates no series."""
    children = getattr(metrics, family)
    before = len(list(_samples(registry)))
    assert registry.get_sample_value(series, labels) == 0
    children[key].inc(3)
    assert registry.get_sample_value(series, labels) == 3
    with pytest.raises(KeyError):
        children["made up"]
    assert len(list(_samples(registry))) == before


def test_phases_of_a_cycle_are_timed(registry: CollectorRegistry, metrics: Metrics) -> None:
    """Histograms begin at half a millisecond."""
    metrics.cycle_duration["decide"].observe(0.0004)
    name = "berth_scheduling_cycle_duration_seconds"
    assert registry.get_sample_value(f"{name}_bucket", {"phase": "decide", "le": "0.0005"}) == 1
    assert registry.get_sample_value(f"{name}_count", {"phase": "bind"}) == 0


def test_calls_are_counted_by_code(registry: CollectorRegistry, metrics: Metrics) -> None:
    """The series for a status code is created on first use."""
    observe = metrics.call_observer("s", "m")
    labels = {"grpc_service": "s", "grpc_method": "m"}
    assert registry.get_sample_value("grpc_server_handled_total", labels | {"grpc_code": "OK"}) is None
    observe("OK", 0.002)
    observe("OK", 0.002)
    assert registry.get_sample_value("grpc_server_handled_total", labels | {"grpc_code": "OK"}) == 2
    assert registry.get_sample_value("grpc_server_handling_seconds_count", labels) == 2


@pytest.mark.usefixtures("metrics")
def test_tells_the_build(registry: CollectorRegistry) -> None:
    """The info metric has the value 1, and its labels identify the build."""
    (sample,) = [sample for sample in _samples(registry) if sample.name == "berth_build_info"]
    assert sample.value == 1
    assert (sample.labels["version"], sample.labels["revision"]) == ("1.2.3", "abc")
    assert set(sample.labels) == {"version", "revision", "python", "grpcio"}


def _samples(registry: CollectorRegistry) -> Any:
    return (sample for family in registry.collect() for sample in family.samples)

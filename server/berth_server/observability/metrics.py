"""Declares every metric of the server.

Each label has a fixed set of values. A metric with labels is a mapping from each allowed value to its series, so an
unknown value raises KeyError instead of creating a series. No label value is the name of an object, a namespace or a
requested resource. The exceptions are `_PoolGauge` and `_TeamHistogram`, whose series `kinds.run.poolMetrics` limits.
"""

from __future__ import annotations

import platform
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from functools import partial
from itertools import product
from types import MappingProxyType
from typing import TYPE_CHECKING, Any, Final, Self, TypeVar

if TYPE_CHECKING:
    from prometheus_client import CollectorRegistry, Counter, Gauge, Histogram
    from prometheus_client.metrics import MetricWrapperBase

CALL_BUCKETS: Final = (0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 30.0)
WAIT_BUCKETS: Final = (0.01, 0.1, 0.5, 1, 5, 15, 30, 60, 90, 120, 180, 240, 300, 600, 900, 3600, 14_400, 86_400)

SYNC_RESULTS: Final = ("scheduled", "no_pods", "selection_error", "invalid", "cancelled", "conflict", "error")
CONFLICT_STAGES: Final = ("reserve", "bind")
WAKEUP_SOURCES: Final = ("runtime_pod", "node", "capacity_released")
ACTIVATION_CAUSES: Final = (
    "run_eligible",
    "run_changed",
    "reservation_ended",
    "affinity_target",
    "anti_affine_run_gone",
    "anti_affine_pod_gone",
    "workspace",
    "volume_or_namespace",
    "sweep",
    "group_sweep",
)
STANDING_CHANGES: Final = ("created", "moved", "ended", "displaced", "given_up")
PREEMPTION_RESULTS: Final = ("scheduled", "displaced", "timed_out", "cancelled", "failed")
CYCLE_PHASES: Final = ("decide", "decide_group", "pre_bind", "bind")
QUEUES: Final = ("active", "backoff", "unschedulable", "gated")
WATCH_RESTART_CAUSES: Final = ("gone", "error", "closed")
EVENT_RESULTS: Final = ("sent", "dropped", "failed")
EXTENDER_VERBS: Final = ("filter", "prioritize", "preempt", "bind")
EXTENDER_RESULTS: Final = ("ok", "refused", "redirected", "invalid", "denied", "error")

MAX_TEAMS: Final = 20
"""How many teams of one pool have series of their own."""
OTHER_TEAMS: Final = "(other)"
"""No label of Kubernetes can have this value."""
IDLE_TEAM_SECONDS: Final = 6 * 3600.0
EMPTY_SERIES_SECONDS: Final = 60.0
"""How long a team's new series stays at 0. `rate` misses whatever a series has in its first scrape."""
TENANT_LABEL: Final = "runtime_namespace"
"""Every series that names a tenant has this label. Prometheus uses `namespace` for the Pod that it scrapes."""

NOTHING: Final[Mapping[str, str]] = MappingProxyType({})
ObserveCall = Callable[[str, float], None]
_K = TypeVar("_K")
_Labels = TypeVar("_Labels", bound=tuple[str, ...])
_M = TypeVar("_M", bound="MetricWrapperBase")


class _Series(Mapping[_K, _M]):
    """The series of one metric, each created on first use. There are hundreds, and an embedded server needs few."""

    def __init__(self, family: _M, labels: Mapping[_K, Sequence[str]]) -> None:
        """`family` is the metric. `labels` has the label values for each key that callers may look up."""
        self._family = family
        self._labels = labels
        self._created: dict[_K, _M] = {}

    def __getitem__(self, key: _K) -> _M:
        if key not in self._created:
            self._created[key] = self._family.labels(*self._labels[key])
        return self._created[key]

    def __iter__(self) -> Iterator[_K]:
        return iter(self._labels)

    def __len__(self) -> int:
        return len(self._labels)

    def create_all(self) -> None:
        """Create the series that nobody has used yet. Looking a series up creates it."""
        list(self.values())


class _PoolGauge:
    """A gauge with a series for each (namespace, runtime), or (namespace, runtime, team), that was set last."""

    def __init__(self, family: Gauge, label_count: int) -> None:
        self.label_count = label_count
        self._family = family
        self._labels: set[tuple[str, ...]] = set()

    def set_all(self, values: Mapping[_Labels, float]) -> None:
        """Set these series, and remove the others."""
        for labels in self._labels.difference(values):
            self._family.remove(*labels)
        for labels, value in values.items():
            self._family.labels(*labels).set(value)
        self._labels = set(values)


class _TeamHistogram:
    """A histogram with a series for each (namespace, runtime, team) that was seen lately, within fixed limits.

    A newcomer displaces nobody, so a flood of labels neither resets the series of real teams nor fills Prometheus.
    Times are monotonic.
    """

    def __init__(self, family: Histogram) -> None:
        self.max_pools = 0
        self._family = family
        self._seen_at: dict[tuple[str, str], dict[str, float]] = {}
        self._held_back: dict[tuple[str, str, str], tuple[float, list[float]]] = {}
        """For each new series, when it was created, and the values that it does not show yet."""

    def admit(self, pool: tuple[str, str], team: str, now: float) -> tuple[str, str, str] | None:
        """Return the labels under which a team is reported, or None if the pool is beyond the limit."""
        if pool not in self._seen_at and len(self._seen_at) >= self.max_pools:
            return None
        teams = self._seen_at.setdefault(pool, {})
        if team not in teams and len(teams.keys() - {OTHER_TEAMS}) >= MAX_TEAMS:
            team = OTHER_TEAMS
        labels = (*pool, team)
        if team not in teams:
            self._family.labels(*labels)
            self._held_back[labels] = now, []
        teams[team] = now
        return labels

    def observe(self, pool: tuple[str, str], team: str, seconds: float, now: float) -> None:
        """Record one value, unless the pool is beyond the limit."""
        labels = self.admit(pool, team, now)
        if labels in self._held_back:
            _created_at, values = self._held_back[labels]
            values.append(seconds)
        elif labels is not None:
            self._family.labels(*labels).observe(seconds)

    def catch_up(self, now: float) -> None:
        """Show the values that were held back, and free the places of teams and pools that have long been idle."""
        for labels, (created_at, values) in list(self._held_back.items()):
            if now - created_at >= EMPTY_SERIES_SECONDS:
                del self._held_back[labels]
                for seconds in values:
                    self._family.labels(*labels).observe(seconds)

        for pool, teams in list(self._seen_at.items()):
            for team in [team for team, then in teams.items() if now - then > IDLE_TEAM_SECONDS]:
                del teams[team]
                self._family.remove(*pool, team)
            if not teams:
                del self._seen_at[pool]


class _NoMetric:
    """Stands in for any metric of a server that nobody can scrape, and does nothing."""

    def __call__(self, *_values: object, **_options: object) -> Self:
        return self

    # Every method of a metric does the same: nothing.
    labels = remove = inc = dec = set = set_function = observe = __call__


def _factory(metric_type: str, registry: CollectorRegistry | None) -> Callable[..., Any]:
    """Return the constructor of a prometheus_client class such as "Counter". Without a registry, a `_NoMetric`."""
    if registry is None:
        return _NoMetric()
    import prometheus_client  # noqa: PLC0415 - it loads an HTTP server and client

    return partial(getattr(prometheus_client, metric_type), registry=registry)


def _one_label(values: Iterable[str]) -> dict[str, tuple[str]]:
    """Return the labels of series that are looked up by the value of their only label."""
    return {value: (value,) for value in values}


def _two_labels(pairs: Iterable[tuple[str, str]]) -> dict[tuple[str, str], tuple[str, str]]:
    """Return the labels of series that are looked up by the pair of their label values."""
    return {pair: pair for pair in pairs}


class Metrics:
    """The metrics, as attributes. The `kruntimes_scheduler_` names are kept from the scheduler that Berth replaces."""

    def __init__(
        self,
        registry: CollectorRegistry | None,
        *,
        rejections: Iterable[tuple[str, str]] = (),
        resources: Mapping[str, str] = NOTHING,
        plugins: Sequence[str] = (),
        wait_reasons: Sequence[str] = (),
    ) -> None:
        """Register all metrics. Without a registry, they drop their values.

        `rejections` lists every (plugin, reason) pair that a filter can report. `resources` maps the kind of each
        watched resource to its plural name, such as `Pod` to `pods`. `plugins` are the names of the custom plugins.
        `wait_reasons` are the label values of `berth_waiting`.
        """
        self._registry = registry
        self._new_counter: Callable[..., Counter] = _factory("Counter", registry)
        self._new_gauge: Callable[..., Gauge] = _factory("Gauge", registry)
        self._new_histogram: Callable[..., Histogram] = _factory("Histogram", registry)
        self._resources = resources
        self._labelled: list[_Series[Any, Any]] = []
        self._add_calls()
        self._add_scheduling(rejections)
        self._add_plugins(plugins)
        self._add_state(wait_reasons)
        self._add_state_of_runs()
        self._add_pools()
        self._add_preemption()
        self._add_watches()
        self._add_extender()

    def create_all_series(self) -> None:
        """Create every labelled series with the value 0.

        Call this before the first scrape: Prometheus misses the first increase of a series that did not start at 0.
        """
        for series in self._labelled:
            series.create_all()

    def set_build(self, version: str, revision: str = "") -> None:
        """Publish the versions of Berth, Python and grpcio."""
        from importlib.metadata import version as version_of  # noqa: PLC0415 - slow to import

        labels = ["version", "revision", "python", "grpcio"]
        info = self._new_gauge("berth_build_info", "Always 1. The labels identify the build.", labels)
        info.labels(version, revision, platform.python_version(), version_of("grpcio")).set(1)

    def call_observer(self, service: str, method: str) -> ObserveCall:
        """Return a function that records one call of a gRPC method, given its status code and its duration.

        The code is a name such as NOT_FOUND, and the duration is in seconds. Pass only methods that exist on the
        server, so that a client cannot create series by inventing names.
        """
        durations = self._grpc_handling.labels(service, method)
        counter_by_code: dict[str, Counter] = {}

        def observe(code: str, seconds: float) -> None:
            counter = counter_by_code.get(code)
            if counter is None:
                counter = self._grpc_handled.labels(service, method, code)
                counter_by_code[code] = counter
            counter.inc()
            durations.observe(seconds)

        return observe

    def _add_calls(self) -> None:
        labels = ["grpc_service", "grpc_method"]
        self._grpc_handled = self._new_counter(
            "grpc_server_handled_total", "Completed gRPC calls, by method and status code.", [*labels, "grpc_code"]
        )
        self._grpc_handling = self._new_histogram(
            "grpc_server_handling_seconds",
            "Time from receiving a gRPC request to sending its response, in seconds.",
            labels,
            buckets=CALL_BUCKETS,
        )
        self.waiting_reads = self._new_gauge(
            "berth_waiting_reads", "Reads, such as Score, that wait to be computed. A large request counts as several."
        )

    def _add_scheduling(self, rejections: Iterable[tuple[str, str]]) -> None:
        prefix = "kruntimes_scheduler_"
        self.sync = self._labelled_counter(
            f"{prefix}sync_total", "Completed scheduling attempts, by result.", "result", SYNC_RESULTS
        )
        self.sync_duration = self._histogram(
            f"{prefix}sync_duration_seconds", "Duration of a scheduling attempt, in seconds.", CALL_BUCKETS
        )
        self.run_queue_duration = self._histogram(
            f"{prefix}run_queue_duration_seconds",
            "Time from the creation of a Run or Pod to its assignment, in seconds.",
            WAIT_BUCKETS,
        )
        self.no_pods = self._counter(
            f"{prefix}no_pods_total", "Scheduling attempts that found no feasible Runtime Pod or Node."
        )
        family = self._new_counter(
            f"{prefix}filter_rejections_total",
            "Runtime Pods and Nodes that a filter rejected in a scheduling cycle, by plugin and reason.",
            ["plugin", "reason"],
        )
        self.filter_rejections = self._series(family, _two_labels(rejections))
        self.reservation_conflicts = self._labelled_counter(
            f"{prefix}reservation_conflicts_total",
            "Reservations and binds that failed because the cluster changed after the decision, by stage.",
            "stage",
            CONFLICT_STAGES,
        )
        self.pending_run_wakeups = self._labelled_counter(
            f"{prefix}pending_run_wakeups_total",
            "Pending Runs and Pods that were requeued because capacity became available, by source.",
            "source",
            WAKEUP_SOURCES,
        )
        self.queue_activations = self._labelled_counter(
            "berth_queue_activations_total",
            "Pending Runs, Pods and groups that were queued for a reason other than new capacity, by cause. "
            "Only `sweep` means a lost wake-up. `group_sweep` counts groups that a periodic retry found to fit, "
            "which is normal.",
            "cause",
            ACTIVATION_CAUSES,
        )
        phases = self._new_histogram(
            "berth_scheduling_cycle_duration_seconds",
            "Duration of each phase of a scheduling cycle, in seconds.",
            ["phase"],
            buckets=CALL_BUCKETS,
        )
        self.cycle_duration = self._series(phases, _one_label(CYCLE_PHASES))

    def _add_plugins(self, plugins: Sequence[str]) -> None:
        durations = self._new_histogram(
            "berth_plugin_duration_seconds",
            "Time that a custom plugin took to evaluate one item on uncached candidates, in seconds, by plugin.",
            ["plugin"],
            buckets=CALL_BUCKETS,
        )
        self.plugin_duration = self._series(durations, _one_label(plugins))
        self.plugin_errors = self._labelled_counter(
            "berth_plugin_errors_total",
            "Times that a custom plugin raised an exception or returned an invalid answer, by plugin.",
            "plugin",
            plugins,
        )

    def _add_state(self, wait_reasons: Sequence[str]) -> None:
        self.pending = self._labelled_gauge(
            "berth_pending",
            "Pending Runs, Pods and groups, by queue. `gated` counts Pods that wait for their scheduling gates.",
            "queue",
            QUEUES,
        )
        self.waiting = self._labelled_gauge(
            "berth_waiting",
            "Runs, Pods and groups that wait in the queue, by what holds them back.",
            "reason",
            wait_reasons,
        )
        self.assumed = self._gauge("berth_assumed", "Reservations whose assignment the watch has not shown yet.")
        self.assumed_oldest_age = self._gauge(
            "berth_assumed_oldest_age_seconds", "Age of the oldest reservation, in seconds."
        )
        self.binding_oldest_age = self._gauge(
            "berth_binding_oldest_age_seconds",
            "Age of the oldest reservation, in seconds, without those that a caller holds and has not asked to bind.",
        )
        self.snapshot_age = self._gauge(
            "berth_snapshot_age_seconds", "Seconds since the view of the cluster was last known to be up to date."
        )
        self.inflight_events = self._gauge(
            "berth_inflight_events", "Cluster events that the queue keeps for scheduling attempts in progress."
        )
        self.history = self._labelled_gauge(
            "berth_history_entries",
            "Entries kept for decision watches and replays, by buffer.",
            "buffer",
            ("decisions", "journal"),
        )
        self.loop_lag = self._histogram(
            "berth_event_loop_lag_seconds",
            "How late the event loop ran a periodic timer, in seconds. Binds, calls and Lease renewals wait as long.",
            CALL_BUCKETS,
        )
        self.leader = self._gauge("berth_leader", "1 if this replica is the leader, otherwise 0.")
        self.overcommitted_candidates = self._gauge(
            "berth_overcommitted_candidates", "Runtime Pods and Nodes whose use exceeds their capacity."
        )
        self.memory_limit = self._gauge("berth_memory_limit_bytes", "The container's memory limit; 0 if it has none.")
        self.device_conflicts = self._gauge("berth_device_conflicts", "Exclusive devices that are in two claims.")
        self.overcommits = self._counter(
            "berth_overcommits_total", "Times that a Runtime Pod or Node became overcommitted."
        )
        self.events = self._labelled_counter(
            "berth_events_total", "Kubernetes Events that were sent, were dropped or failed.", "result", EVENT_RESULTS
        )
        self.order_lapses = self._counter(
            "berth_queue_order_lapses_total",
            "Attempts that went before a waiting item of higher priority, because too many early retries had failed.",
        )
        self.standing = self._gauge("berth_standing_reservations", "Items and groups for which capacity is being kept.")
        self.standing_changes = self._labelled_counter(
            "berth_standing_reservation_changes_total",
            "Changes of standing reservations. `ended` means that the owner was placed, was deleted or cannot fit.",
            "change",
            STANDING_CHANGES,
        )
        self.partly_bound_groups = self._gauge(
            "berth_partly_bound_groups", "Groups that have members bound, but fewer than their minimum."
        )
        self.partly_bound_oldest_age = self._gauge(
            "berth_partly_bound_oldest_age_seconds",
            "Longest time that a group has been bound below its minimum, in seconds.",
        )

    def _add_state_of_runs(self) -> None:
        self.paused_pods = self._gauge(
            "berth_paused_runtime_pods", "Runtime Pods that take one Run at a time, because their Runs keep failing."
        )
        self.scheduled_on_missing_pod = self._gauge(
            "berth_scheduled_on_missing_pod", "Runs in phase Scheduled whose Runtime Pod is gone or cannot claim them."
        )
        self.runs_left_to_kruntimes = self._gauge(
            "berth_runs_left_to_kruntimes",
            "Pending Runs that Berth does not place, because the scheduler of kruntimes or another Berth does.",
        )
        self.oldest_run_wait = self._gauge(
            "berth_oldest_run_wait_seconds", "Seconds since the oldest Run that waits for a Pod was created, or 0."
        )
        self.oldest_unclaimed_run = self._gauge(
            "berth_oldest_unclaimed_run_seconds", "The longest time that a Run has now been in phase Scheduled, or 0."
        )

    def _add_pools(self) -> None:
        self.pool_gauges: list[_PoolGauge] = []

        def gauge(name: str, text: str, *more_labels: str) -> _PoolGauge:
            labels = [TENANT_LABEL, "runtime", *more_labels]
            self.pool_gauges.append(_PoolGauge(self._new_gauge(name, text, labels), len(labels)))
            return self.pool_gauges[-1]

        self.pool_slots = gauge("berth_pool_slots", "Slots of a runtime's available Runtime Pods.")
        self.pool_used_slots = gauge(
            "berth_pool_used_slots", "Slots of a runtime's available Runtime Pods that are used or reserved."
        )
        self.pool_waiting = gauge(
            "berth_pool_waiting_runs",
            "Runs that wait for any Runtime Pod, or for the Pod of their workspace or affinity, by runtime.",
        )
        self.pool_lacking = gauge(
            "berth_pool_lacking_pods",
            "How many more Runtime Pods would start all waiting Runs of a runtime that are not blocked.",
        )
        self.pool_estimated = gauge(
            "berth_pool_lacking_pods_estimated",
            "1 if berth_pool_lacking_pods is an estimate, and 0 if it is simulated.",
        )
        self.pool_wanted = gauge(
            "berth_pool_wanted_pods", "The replicas to which a runtime should grow, if it has fewer."
        )
        self.pool_busy = gauge("berth_pool_busy_pods", "Runtime Pods, ready or not, that have a Run or a workspace.")
        self.pool_empty = gauge("berth_pool_empty_pods", "Runtime Pods whose slots are all free, as a session needs.")
        self.pool_blocked = gauge(
            "berth_pool_blocked_runs", "Pending Runs of a runtime that no further Runtime Pod would help."
        )
        self.pool_oldest_wait = gauge(
            "berth_pool_oldest_wait_seconds", "Seconds since the oldest waiting Run of a runtime was created, or 0."
        )
        self.team_used_slots = gauge("berth_pool_team_used_slots", "Slots of a runtime that a team's Runs use.", "team")
        self.team_oldest_wait = gauge(
            "berth_pool_team_oldest_wait_seconds",
            "Seconds since a team's oldest waiting Run was created, or 0.",
            "team",
        )
        self.team_wait_below_share = gauge(
            "berth_pool_team_wait_below_share_seconds",
            "The oldest wait of a team that holds less than an equal share while another team holds more, or 0.",
            "team",
        )
        waits = self._new_histogram(
            "berth_pool_wait_seconds",
            "Time until a task, a session or the first step of a job was assigned, in seconds, by runtime and team.",
            [TENANT_LABEL, "runtime", "team"],
            buckets=WAIT_BUCKETS,
        )
        self.pool_waits = _TeamHistogram(waits)
        self.pools_omitted = self._gauge(
            "berth_pools_omitted", "Pools of Runtime Pods without gauges, because kinds.run.poolMetrics is too low."
        )

    def _add_preemption(self) -> None:
        self.preemptions = self._labelled_counter(
            "berth_preemptions_total",
            "Finished preemptions, by result. `displaced` means that the freed capacity went to something else, and "
            "`timed_out` that a victim did not terminate.",
            "result",
            PREEMPTION_RESULTS,
        )
        self.preemptions_limited = self._labelled_counter(
            "berth_preemptions_limited_total",
            "Preemptions that were put off by one preemptor's repeats, the rate of evictions, or a place that another"
            " scheduler took.",
            "limit",
            ("repeats", "rate", "lost_place"),
        )
        self.preemptions_ongoing = self._gauge(
            "berth_preemptions_ongoing", "Preemptors for which capacity is being freed or held."
        )
        self.evictions = self._counter("berth_evictions_total", "Pods and Runs that preemption has evicted.")
        self.eviction_errors = self._counter(
            "berth_eviction_errors_total", "Writes of evictions that were refused or had an unknown outcome."
        )
        self.preemption_budget_violations = self._counter(
            "berth_preemption_budget_violations_total", "Evictions beyond what a PodDisruptionBudget allowed."
        )

    def _add_watches(self) -> None:
        # Code looks these series up by kind, such as `Pod`, but their label is the resource, such as `pods`.
        labels_by_kind = {kind: (resource,) for kind, resource in self._resources.items()}
        ages = self._new_gauge(
            "berth_watch_last_event_age_seconds", "Seconds since the last watch event, by resource.", ["resource"]
        )
        self.watch_last_event_age = self._series(ages, labels_by_kind)
        undecodable = self._new_gauge(
            "berth_undecodable_objects", "Objects whose current version cannot be decoded, by resource.", ["resource"]
        )
        self.undecodable_objects = self._series(undecodable, labels_by_kind)
        restarts = self._new_counter(
            "berth_watch_restarts_total",
            "Restarts of watches on the API server, by resource and cause.",
            ["resource", "cause"],
        )
        restart_labels = {}
        for kind, resource in self._resources.items():
            for cause in WATCH_RESTART_CAUSES:
                restart_labels[kind, cause] = (resource, cause)
        self.watch_restarts = self._series(restarts, restart_labels)

    def _add_extender(self) -> None:
        requests = self._new_counter(
            "berth_extender_requests_total",
            "Requests to the HTTP extender, by verb and result. `refused` counts binds that failed their check.",
            ["verb", "result"],
        )
        self.extender_requests = self._series(requests, _two_labels(product(EXTENDER_VERBS, EXTENDER_RESULTS)))
        durations = self._new_histogram(
            "berth_extender_request_duration_seconds",
            "Duration of a request to the HTTP extender, in seconds.",
            ["verb"],
            buckets=CALL_BUCKETS,
        )
        self.extender_duration = self._series(durations, _one_label(EXTENDER_VERBS))
        self.extender_rejections = self._labelled_counter(
            "berth_extender_rejections_total",
            "Nodes that the extender's filter rejected, by cause.",
            "cause",
            ("reservation", "plugin", "unknown_node"),
        )
        self.extender_waiting = self._gauge(
            "berth_extender_waiting_pods", "Pods that the extender rejected on every offered Node, and will wake."
        )
        self.extender_wakeups = self._labelled_counter(
            "berth_extender_wakeups_total",
            "Annotations that the extender wrote to make kube-scheduler retry a Pod, by result.",
            "result",
            ("sent", "failed"),
        )

    def _series(self, family: _M, labels: Mapping[_K, Sequence[str]]) -> Mapping[_K, _M]:
        series = _Series(family, labels)
        self._labelled.append(series)
        return series

    def _counter(self, name: str, text: str) -> Counter:
        return self._new_counter(name, text)

    def _gauge(self, name: str, text: str) -> Gauge:
        return self._new_gauge(name, text)

    def _histogram(self, name: str, text: str, buckets: Sequence[float]) -> Histogram:
        return self._new_histogram(name, text, buckets=buckets)

    def _labelled_counter(self, name: str, text: str, label: str, values: Iterable[str]) -> Mapping[str, Counter]:
        family = self._new_counter(name, text, [label])
        return self._series(family, _one_label(values))

    def _labelled_gauge(self, name: str, text: str, label: str, values: Iterable[str]) -> Mapping[str, Gauge]:
        family = self._new_gauge(name, text, [label])
        return self._series(family, _one_label(values))

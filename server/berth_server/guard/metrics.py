"""Declares the guard's metrics. Both replicas watch the same Pods, and so report the same values."""

from prometheus_client import CollectorRegistry, Counter, Gauge


class GuardMetrics:
    """The metrics, as attributes."""

    def __init__(self, registry: CollectorRegistry) -> None:
        self.lost_runs = Counter(
            "berth_guard_lost_runs_total",
            "Tasks, sessions and next steps of jobs whose Runtime Pod was removed under them. Only the guard has it.",
            registry=registry,
        )
        self.ready = Gauge(
            "berth_guard_ready",
            "1 once this replica has listed the Runtime Pods and their work. Only the guard has it.",
            registry=registry,
        )
        self.marked_pods = Gauge(
            "berth_guard_marked_pods",
            "Runtime Pods that wait for their removal. Only the guard has it.",
            registry=registry,
        )

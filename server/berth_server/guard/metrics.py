"""Declares the guard's metrics. Both replicas watch the same Pods, and so report the same values."""

from prometheus_client import CollectorRegistry, Counter, Gauge


class GuardMetrics:
    """The metrics, as attributes."""

    def __init__(self, registry: CollectorRegistry) -> None:
        self.lost_runs = Counter(
            "berth_guard_lost_runs_total",
            "Tasks and sessions whose Runtime Pod was removed after the guard's timeout. Only the guard has it.",
            registry=registry,
        )
        self.marked_pods = Gauge(
            "berth_guard_marked_pods",
            "Runtime Pods that wait for their removal. Only the guard has it.",
            registry=registry,
        )

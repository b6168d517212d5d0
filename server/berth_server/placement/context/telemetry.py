"""Bundles the scheduler's observability outputs."""

from berth_server.api.ports import Recorder
from berth_server.objects.frozen import Frozen
from berth_server.observability.logging import Log
from berth_server.observability.metrics import Metrics
from berth_server.observability.tracing import Tracer


class Telemetry(Frozen):
    """Metrics, log lines, spans and Kubernetes Events."""

    metrics: Metrics
    log: Log
    tracer: Tracer
    recorder: Recorder

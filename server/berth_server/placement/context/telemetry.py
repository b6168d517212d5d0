"""Where the scheduler reports what it does."""

from dataclasses import dataclass

from berth_server.api.ports import Recorder
from berth_server.observability.metrics import Metrics
from berth_server.observability.tracing import Tracer
from berth_server.placement.context.ingest import Log


@dataclass(frozen=True, slots=True)
class Telemetry:
    """Metrics, log lines, spans and Kubernetes Events."""

    metrics: Metrics
    log: Log
    tracer: Tracer
    recorder: Recorder

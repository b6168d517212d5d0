"""Builds a service on the embedded store, for the benchmarks that run in process."""

from datetime import UTC, datetime

from prometheus_client import CollectorRegistry

from benchmarks.support.worlds import KINDS, STAMP
from berth_server.app.components import engines_of
from berth_server.app.dump_records import RECORDS
from berth_server.app.metrics import build_metrics
from berth_server.config.file import Config
from berth_server.framework.kinds import Kinds
from berth_server.inspection.inspector import Inspector
from berth_server.kube.memory.store import EmbeddedStore
from berth_server.kube.writer import StatusWriter
from berth_server.objects.clock import Clock, SystemClock
from berth_server.objects.timestamps import micros
from berth_server.placement.context.parts import Dependencies
from berth_server.placement.context.replica import Replica
from berth_server.placement.service import PlacementService

NOW = datetime(2026, 1, 1, tzinfo=UTC)


class Silent:
    """A logger that discards everything."""

    def warning(self, event: str, **values: object) -> None:
        """See Log."""

    info = error = exception = warning


def inspector_of(service: PlacementService) -> Inspector:
    """Build the read-only tools of a service."""
    return Inspector(service, Config(), None, RECORDS)


def service_of(store: EmbeddedStore, kinds: Kinds = KINDS, *, clock: Clock | None = None) -> PlacementService:
    """Build a service on `store`, wired as in the server, except that heartbeats do not expire."""
    engines = engines_of(Config(), kinds)
    return PlacementService(
        Dependencies(
            store=store,
            writer=StatusWriter(store, lambda: NOW),
            kinds=kinds,
            engines=engines,
            clock=clock or SystemClock(),
            metrics=build_metrics(CollectorRegistry(), kinds, engines),
            log=Silent(),
            jitter=lambda: 0.0,
            replica=Replica("bench"),
            frozen_at=micros(STAMP),
        )
    )

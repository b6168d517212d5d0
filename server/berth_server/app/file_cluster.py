"""Loads a cluster from files into an API server in memory, for `--cluster FILE`.

Import this module late: it loads the simulation of `--play`, which an embedded server does not need.
"""

from datetime import UTC, datetime
from typing import Final

from berth_server.api.server_info import ClusterInfo
from berth_server.app.cluster_access import Background, ClusterAccess
from berth_server.app.demo.kubelet import Kubelet
from berth_server.app.demo.play import Play
from berth_server.config.settings import Settings
from berth_server.kinds.pod.simulation.admission.handwritten import HandwrittenDefaults
from berth_server.kube.memory.bundles import LoadReporter
from berth_server.kube.memory.lookup import FileLookup
from berth_server.kube.memory.manifests import LoadedCluster, load_cluster
from berth_server.kube.memory.stamps import shift_cluster_to
from berth_server.kube.memory.store import EmbeddedStore
from berth_server.kube.scheme import Scheme
from berth_server.objects.clock import Clock
from berth_server.objects.timestamps import format_time
from berth_server.observability.logging import Log

_STANDARD_INPUT: Final = "-"


def access_file_cluster(settings: Settings, scheme: Scheme, clock: Clock, log: Log) -> ClusterAccess:
    """Load the files of `--cluster`. Raises ManifestError if they cannot be read."""
    loaded = _load_files(settings, scheme, log)
    store = EmbeddedStore(scheme)
    store.load(loaded.objects)

    play = None
    background: dict[str, Background] = {}
    if settings.play is not None:
        play = Play(store, clock, duration=settings.play)
        background["play"] = play.run
        background["kubelet"] = Kubelet(store, clock, duration=settings.play).run

    return ClusterAccess(
        store,
        origin=_describe_origin(settings, loaded),
        frozen_at=None if loaded.live else loaded.as_of,
        play=play,
        background=background,
        fixed_info=ClusterInfo(", ".join(_sources(settings))),
        lookup=FileLookup(store),
        is_from_files=True,
    )


def _sources(settings: Settings) -> tuple[str, ...]:
    return (settings.cluster,) if isinstance(settings.cluster, str) else settings.cluster


def _load_files(settings: Settings, scheme: Scheme, log: Log) -> LoadedCluster:
    as_of = settings.as_of or ""
    as_of_text = as_of if isinstance(as_of, str) else format_time(as_of)
    first, *more = _sources(settings)
    loaded = load_cluster(
        first,
        scheme,
        *more,
        as_of=as_of_text,
        reporter=LoadReporter(note=log.warning),
        defaults=HandwrittenDefaults,
    )
    if settings.play is None:
        return loaded
    # `--play` runs in real time. Shift all timestamps by the same amount, so that stale heartbeats stay stale.
    return shift_cluster_to(loaded, datetime.now(UTC))


def _describe_origin(settings: Settings, loaded: LoadedCluster) -> str:
    """Describe the cluster for the log, with the time against which ages and heartbeats are measured."""
    source = ", ".join("standard input" if name == _STANDARD_INPUT else name for name in _sources(settings))
    time = "in real time" if loaded.live else f"with the time fixed at {format_time(loaded.as_of)}"
    return f"a simulated cluster from {source}, {time} ({loaded.as_of_origin})"

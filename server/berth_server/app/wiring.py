"""Builds the server's objects from its settings: the store, the plugins, the clock. It starts nothing.

A `Kind` is the adapter for one type of object that Berth schedules: Pods or Runs. An `Engine` runs the filter and score
plugins of one profile for one Kind.

`build_parts` is the entry point. It builds the kinds and their engines, then the access to the cluster (`_kubernetes`
for a real one, `_from_files` otherwise), and from these the scheduler and its inspector. `doctor` and the embedded
servers also use the single steps, such as `kinds_of`.
"""

import random
import socket
import uuid
from collections.abc import Callable, Coroutine, Mapping
from dataclasses import field, replace
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Any, Final

from berth_server.api.ports import Lookup, NoEvents, Recorder, Store
from berth_server.api.server_info import ClusterInfo
from berth_server.app.decision_log import log_decisions
from berth_server.app.dump_records import RECORDS
from berth_server.app.kube_scheduler import preemption_warnings, rival_lease, watch_rival
from berth_server.app.plugins import filter_warnings, keep_metadata, names_in, observe_plugins, profiles_of
from berth_server.app.traced import TracedEngine
from berth_server.app.upkeep import upkeep
from berth_server.auth.access import AccessControl, Authenticator, Authorizer
from berth_server.config.file import Config
from berth_server.config.groups import NEWEST, OFF
from berth_server.config.preemption import PreemptionConfig
from berth_server.config.settings import KUBERNETES, Settings
from berth_server.framework.enabled_plugins import ProfileError
from berth_server.framework.engine import Engine, Engines
from berth_server.framework.kind import Kind
from berth_server.framework.kinds import Kinds
from berth_server.groups.model.objects import follows
from berth_server.inspection.explain.reason import QueueSource
from berth_server.inspection.inspector import Inspector
from berth_server.kinds.pod.eligibility import Ownership
from berth_server.kinds.pod.kind import pod_kind
from berth_server.kinds.pod.router import Router
from berth_server.kinds.run.kind import run_kind
from berth_server.kube.memory.bundles import LoadReporter
from berth_server.kube.memory.lookup import FileLookup
from berth_server.kube.memory.manifests import LoadedCluster, load_cluster
from berth_server.kube.memory.stamps import brought_to
from berth_server.kube.memory.store import EmbeddedStore
from berth_server.kube.scheme import Scheme
from berth_server.kube.writer import StatusWriter
from berth_server.objects.access import User
from berth_server.objects.clock import Clock, SinceBoot, SystemClock
from berth_server.objects.followed import Followed
from berth_server.objects.foreign_podgroups import FOREIGN_KINDS
from berth_server.objects.installed import version_of
from berth_server.objects.read_only import read_only
from berth_server.objects.timestamps import format_time, micros
from berth_server.observability.logging import Log
from berth_server.observability.memory import memory_counts
from berth_server.observability.metrics import Metrics
from berth_server.observability.outage_log import OutageLog
from berth_server.observability.tracing import NoTracer, OtelTracer, Tracer, TracingError, otlp_tracer
from berth_server.placement.context.parts import Dependencies
from berth_server.placement.context.replica import Replica
from berth_server.placement.service import PlacementService

if TYPE_CHECKING:
    from prometheus_client import CollectorRegistry

    from berth_server.app.demo.play import Play
    from berth_server.app.leadership import Candidacy
    from berth_server.kube.client.connection import Connection
    from berth_server.kube.client.credentials import Source


class StartError(Exception):
    """The server cannot start. The message is for the operator, with one sentence on each line."""


Background = Callable[[], Coroutine[Any, Any, None]]
"""Returns a coroutine that runs until it is cancelled."""
EVENTS: Final = "events"
"""The name of the background task that sends Events."""
DEFAULT_NAMESPACE: Final = "default"


@read_only
class Parts:
    """The objects that make up a server."""

    service: PlacementService
    inspector: Inspector
    metrics: Metrics
    registry: "CollectorRegistry | None"
    """None for an embedded server, which has no metrics."""
    origin: str
    """One line that describes the cluster and its clock."""
    background: Mapping[str, Background]
    """Tasks to run while the server serves, by name."""
    play: "Play | None" = None
    """The simulation of `--play`, or None."""
    connection: "Connection | None" = None
    """Must be opened before the service starts."""
    tracer: OtelTracer | None = None
    candidacy: "Candidacy | None" = None
    """None if there is no leader election."""
    access: AccessControl | None = None
    """None if authentication is off."""


@read_only
class ClusterAccess:
    """The store of a cluster, and the parts that depend on whether the cluster is real or loaded from files."""

    store: Store
    origin: str
    frozen_at: datetime | None = None
    """The time at which the cluster's clock is stopped, or None if the clock runs."""
    play: "Play | None" = None
    connection: "Connection | None" = None
    candidacy: "Candidacy | None" = None
    recorder: Recorder = field(default_factory=NoEvents)
    background: Mapping[str, Background] = field(default_factory=dict)
    named: ClusterInfo = field(default_factory=ClusterInfo)
    """What `info` returns if there is no connection."""
    lookup: Lookup | None = None
    """Reads the resources that are not watched, such as Events, for explanations."""
    queue_source: QueueSource = QueueSource.OWN

    def info(self) -> ClusterInfo:
        """Describe the cluster. A connection must be open."""
        return self.named if self.connection is None else ClusterInfo(self.connection.context, self.connection.server)


def kinds_of(settings: Settings, config: Config) -> tuple[Kind, ...]:
    """Return the enabled adapters, for Runs, Pods or both.

    Raises StartError if both are off, or if a custom plugin cannot be loaded.
    """
    # With `required`, a cluster must have kruntimes. Otherwise Runs count as empty until it is installed.
    kinds: list[Kind] = [] if config.run_mode == "off" else [run_kind(required=config.run_mode == "schedule")]
    pods = config.pods
    # The extender needs the Pods, and so does a profile that serves scheduler names.
    needs_pods = settings.extender_listen is not None or any(profile.scheduler_names for profile in config.profiles)
    if pods.mode:
        mode = pods.mode
    elif settings.cluster != KUBERNETES:
        mode = "schedule"  # the default for a cluster from files
    else:
        mode = "read" if needs_pods else "off"  # on a real cluster, Pods are scheduled only if the file says so
    if mode != "off":
        schedulers = frozenset(pods.scheduler_names if mode == "schedule" else ())
        # Only on a real cluster does the allocation of devices have to be turned on.
        allocates = pods.allocate_devices or settings.cluster != KUBERNETES
        # For each scheduler name, the parts of its kube-scheduler profile that Berth cannot run.
        unsupported = {name: profile.unsupported for profile in config.profiles for name in profile.scheduler_names}
        # `Ownership` selects the Pods that this server schedules.
        ownership = Ownership(
            schedulers=schedulers,
            runtime_pods=pods.runtime_pods,
            extended=frozenset(pods.extended_schedulers),
            allocates_devices=allocates,
            unsupported=unsupported,
            accepts_split=config.groups.accept_split,
            router=router_of(config),
        )
        kinds.append(pod_kind(ownership))
    if not kinds:
        raise StartError("kinds.run.mode and kinds.pod.mode are both off: set kinds.pod.mode to read or schedule")
    try:
        keep_metadata(config, kinds)  # loads the custom plugins, to learn which labels and annotations they read
    except ProfileError as error:
        raise StartError(str(error)) from None
    return tuple(kinds)


def router_of(config: Config) -> Router:
    """Return the router, which predicts which scheduler the routing policy gives a new Pod."""
    return Router(config.pods.routing, target=config.pods.scheduler_names[0])


def preemption_of(settings: Settings, config: Config) -> PreemptionConfig:
    """Return the settings of preemption. Unless the file says otherwise, only a simulated cluster has it on."""
    is_simulated = settings.cluster != KUBERNETES and settings.play is not None
    enabled = is_simulated if config.preemption.enabled is None else config.preemption.enabled
    return replace(config.preemption, enabled=enabled and settings.role == "scheduler")


def groups_of(settings: Settings, config: Config) -> tuple[Followed, ...]:
    """Return the group resources (PodGroup, CompositePodGroup) that the configuration enables."""
    # Each setting is an API version, OFF, or unset.
    default = OFF if settings.cluster == KUBERNETES else NEWEST  # on a real cluster, groups must be turned on
    pod_group = config.groups.pod_group or default
    composite_default = OFF if pod_group == OFF else default  # a composite is of no use without PodGroups
    composite = config.groups.composite_pod_group or composite_default
    # `follows` takes "" for a resource that is not to be watched.
    pod_group, composite = ("" if version == OFF else version for version in (pod_group, composite))
    return follows(pod_group=pod_group, composite_pod_group=composite)


def engines_of(config: Config, kinds: Kinds, tracer: Tracer | None = None) -> Engines:
    """Build the engines of every profile. Raises StartError."""
    try:
        profiles = profiles_of(config, list(kinds))
    except ProfileError as error:
        raise StartError(str(error)) from None
    return {
        name: {
            kind: Engine(profile) if tracer is None else TracedEngine(profile, tracer)
            for kind, profile in of_kinds.items()
        }
        for name, of_kinds in profiles.items()
    }


def metrics_of(registry: "CollectorRegistry | None", kinds: Kinds, engines: Engines) -> Metrics:
    """Build the metrics, with a series for each watched resource and each rejection reason of a filter plugin."""
    rejections = {
        pair for of_kinds in engines.values() for engine in of_kinds.values() for pair in engine.profile.reasons
    }
    # Three resources have the plural `podgroups`, so those of other projects are labelled with their API group too.
    resources = {
        name: followed.api.resource if name in FOREIGN_KINDS else followed.api.plural
        for name, followed in kinds.followed.items()
    }
    return Metrics(registry, rejections=sorted(rejections), resources=resources, plugins=sorted(names_in(engines)))


def _new_registry() -> "CollectorRegistry":
    from prometheus_client import CollectorRegistry  # noqa: PLC0415 - an embedded server does not load it

    return CollectorRegistry()


def build_parts(
    settings: Settings,
    config: Config,
    log: Log,
    clock: Clock | None = None,
    *,
    cluster: ClusterAccess | None = None,
    may_evict: bool = True,
    has_metrics: bool = True,
    revision: str = "",
) -> Parts:
    """Build everything but the gRPC server. Raises StartError, or ManifestError for unreadable manifests.

    If `cluster` is given, it replaces the cluster in the settings. Without `may_evict`, the service runs with
    preemption turned off, so it evicts nothing. A forecast can still show a preemption.
    """
    tracer = _tracer(settings)
    kinds = Kinds(kinds_of(settings, config), groups_of(settings, config))
    engines = engines_of(config, kinds, tracer)
    for warning in (*filter_warnings(engines), *preemption_warnings(settings, config)):
        log.warning(warning)
    registry = _new_registry() if has_metrics else None
    metrics = metrics_of(registry, kinds, engines)
    observe_plugins(engines, metrics, log)
    if has_metrics:
        metrics.set_build(version_of("berth-scheduler"), revision)
    clock = clock or SystemClock()
    instance = str(uuid.uuid4())
    build_cluster = _kubernetes if settings.cluster == KUBERNETES else _from_files
    scheme = Scheme(kinds.followed, kinds.decoder)
    replica = Replica(instance, leader=settings.role == "scheduler" and not settings.elects, elects=settings.elects)
    cluster = cluster or build_cluster(settings, scheme, metrics, clock, replica, log, tracer)
    frozen_at = None if cluster.frozen_at is None else micros(format_time(cluster.frozen_at))
    service = PlacementService(
        Dependencies(
            store=cluster.store,
            writer=StatusWriter(cluster.store, lambda: datetime.now(UTC)),
            kinds=kinds,
            engines=engines,
            clock=clock,
            metrics=metrics,
            log=log,
            jitter=random.random,
            replica=replica,
            frozen_at=frozen_at,
            partial_timeout=config.groups.partial_timeout,
            preemption=preemption_of(settings, config) if may_evict else replace(config.preemption, enabled=False),
            reservations=config.reservations,
            queue=config.queue,
            recorder=cluster.recorder,
            tracer=NoTracer() if tracer is None else tracer,
        )
    )
    background = _background_tasks(settings, config, service, cluster, log)
    return Parts(
        service,
        Inspector(
            service,
            config,
            cluster.frozen_at,
            RECORDS,
            cluster.info,
            cluster.lookup,
            cluster.queue_source,
            revision,
            process_counts=dict if cluster.connection is None else memory_counts,  # `dict()` gives no counts
        ),
        metrics,
        registry,
        cluster.origin,
        background,
        cluster.play,
        cluster.connection,
        tracer,
        cluster.candidacy,
        _access_control(settings, config, cluster.connection, clock, log),
    )


def _background_tasks(
    settings: Settings, config: Config, service: PlacementService, cluster: ClusterAccess, log: Log
) -> dict[str, Callable[[], Coroutine[Any, Any, None]]]:
    """Return what runs for as long as the server does, by name."""
    tasks: dict[str, Callable[[], Coroutine[Any, Any, None]]] = {
        "ingest": service.follow,  # applies the events of the watches
        "time": service.timers.keep,
        "settler": service.binding.settler.run,  # finds out whether binds with an unknown outcome were applied
        "upkeep": lambda: upkeep(service, config.queue, rescues=settings.rescue_scheduled),
        **cluster.background,
    }
    if cluster.connection is not None:
        tasks |= _rival_watch(settings, config, cluster.connection, service.clock, log)
    if settings.log_decisions:
        tasks["decision log"] = lambda: log_decisions(service, log)
    return tasks


def user_agent() -> str:
    """Return the User-Agent of the server's requests."""
    return f"berth-server/{version_of('berth-scheduler')}"


def lease_namespace(settings: Settings, source: "Source") -> str:
    """Return the namespace of the leader election Lease."""
    return settings.lease_namespace or source.namespace or DEFAULT_NAMESPACE


def _rival_watch(
    settings: Settings, config: Config, connection: "Connection", clock: Clock, log: Log
) -> dict[str, Background]:
    """Return the task that watches for a competing kube-scheduler, by name, or {} if none can compete."""
    from berth_server.kube.client.credentials import Source  # noqa: PLC0415 - imports aiohttp
    from berth_server.kube.election.lease import LeaseClient  # noqa: PLC0415

    lease = rival_lease(settings, config, lease_namespace(settings, Source(settings.kubeconfig, settings.context)))
    if lease is None:
        return {}
    return {"kube-scheduler's Lease": lambda: watch_rival(LeaseClient(connection, *lease).read, lease, clock, log)}


def _access_control(
    settings: Settings, config: Config, connection: "Connection | None", clock: Clock, log: Log
) -> AccessControl | None:
    if connection is None or not settings.reviews_callers:
        return None
    from berth_server.kube.reviews import Reviews  # noqa: PLC0415 - imports aiohttp

    users = {name: User(user.user, groups=user.groups) for name, user in config.certificates.items()}
    reviews = Reviews(connection)
    return AccessControl(Authenticator(reviews, clock, log, users), Authorizer(reviews, clock, log))


def _kubernetes(
    settings: Settings,
    scheme: Scheme,
    metrics: Metrics,
    clock: Clock,
    replica: Replica,
    log: Log,
    tracer: OtelTracer | None,
) -> ClusterAccess:
    """Build the access to a real cluster: the connection, leader election, the store and the sender of Events."""
    # A command that answers from files needs none of these, and aiohttp is slow to import.
    from berth_server.app.leadership import Candidacy  # noqa: PLC0415
    from berth_server.kube.client.connection import Connection  # noqa: PLC0415
    from berth_server.kube.client.credentials import Source  # noqa: PLC0415
    from berth_server.kube.cluster import KubernetesStore  # noqa: PLC0415
    from berth_server.kube.election.election import Election  # noqa: PLC0415
    from berth_server.kube.election.elector import Elector  # noqa: PLC0415
    from berth_server.kube.election.lease import LeaseClient  # noqa: PLC0415
    from berth_server.kube.lookup import ClusterLookup  # noqa: PLC0415
    from berth_server.kube.recorder import EventRecorder  # noqa: PLC0415
    from berth_server.kube.write_timeout import WriteTimeout  # noqa: PLC0415

    source = Source(settings.kubeconfig, settings.context)
    log = OutageLog.of(log)
    reads_only = settings.role == "reader"
    # The host name is the Pod's name, so operators can find the leader from the Lease.
    election = Election(f"{socket.gethostname()}_{replica.instance}", settings.lease_timing, candidate=not reads_only)

    boot = SinceBoot()  # the election's clock, which keeps running while the machine is suspended

    # The fence: the connection sends a write only if this replica will still lead when the write ends.
    def may_write(extra_seconds: float) -> bool:
        return election.may_write(boot.monotonic(), extra_seconds) if replica.elects else not reads_only

    trace_headers = dict if tracer is None else tracer.headers  # `dict()` gives no headers
    connection = Connection(source, user_agent(), trace_headers, may_write=may_write)

    elector: Elector | None = None

    # The write timeout and the elector need each other. The timeout is built first, with this function, which looks up
    # `elector` only when it is called.
    def renew_lease() -> None:
        assert elector is not None
        elector.renew_now()

    timeout = None
    if replica.elects:
        lease = LeaseClient(connection, lease_namespace(settings, source), settings.lease_name)
        # The Lease must outlast every write. If slow webhooks make writes need a longer timeout, the Lease is renewed
        # at once with a longer duration. Until that is confirmed, writes get only the time that the Lease already
        # covers.
        timeout = WriteTimeout(clock.monotonic, election.covered, grown=renew_lease)
        elector = Elector(lease, election, boot, log, wanted_extra=timeout.wanted)
    store = KubernetesStore(connection, scheme, metrics, log, clock, write_timeout=timeout)
    candidacy = None if elector is None else Candidacy(elector, replica, store.newest, boot, log, store.last_change)
    origin = f"the cluster of {source}"
    access = ClusterAccess(store, origin, connection=connection, candidacy=candidacy, lookup=ClusterLookup(connection))
    if not settings.events or reads_only:
        return access
    recorder = EventRecorder(
        connection, scheme, metrics, replica.instance, lambda: datetime.now(UTC), clock.monotonic, store.busy
    )
    return replace(access, recorder=recorder, background={EVENTS: recorder.run})


def _from_files(
    settings: Settings,
    scheme: Scheme,
    _metrics: Metrics,
    clock: Clock,
    _replica: Replica,
    log: Log,
    _tracer: OtelTracer | None,
) -> ClusterAccess:
    """Load a cluster from files into a store in memory. The unused parameters match those of `_kubernetes`."""
    from berth_server.app.demo.kubelet import Kubelet  # noqa: PLC0415 - an embedded server has no demo
    from berth_server.app.demo.play import Play  # noqa: PLC0415

    loaded = _load(settings, scheme, log)
    store = EmbeddedStore(scheme)
    store.load(loaded.objects)
    play = None if settings.play is None else Play(store, clock, duration=settings.play)
    background: dict[str, Background] = {} if play is None else {"play": play.run}
    if settings.play is not None:
        background["kubelet"] = Kubelet(store, clock, duration=settings.play).run
    frozen_at = None if loaded.live else loaded.as_of
    origin = _origin(settings, loaded)
    named = ClusterInfo(settings.cluster)
    return ClusterAccess(store, origin, frozen_at, play, background=background, named=named, lookup=FileLookup(store))


def _tracer(settings: Settings) -> OtelTracer | None:
    try:
        return otlp_tracer() if settings.traces == "otlp" else None
    except TracingError as error:
        raise StartError(str(error)) from None


def _load(settings: Settings, scheme: Scheme, log: Log) -> LoadedCluster:
    as_of = settings.as_of or ""
    text = as_of if isinstance(as_of, str) else format_time(as_of)
    loaded = load_cluster(settings.cluster, scheme, as_of=text, reporter=LoadReporter(note=log.warning))
    # Shift all timestamps by the same amount, so that stale heartbeats stay stale.
    return brought_to(loaded, datetime.now(UTC)) if settings.play is not None else loaded


def _origin(settings: Settings, loaded: LoadedCluster) -> str:
    """Describe a cluster from files for the log, with the time against which ages and heartbeats are measured."""
    source = "standard input" if settings.cluster == "-" else settings.cluster
    time = "in real time" if loaded.live else f"with the time fixed at {format_time(loaded.as_of)}"
    return f"a simulated cluster from {source}, {time} ({loaded.as_of_origin})"

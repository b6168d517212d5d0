"""Turns the settings into the components that need no cluster: kinds, group resources, engines and metrics.

A `Kind` is the adapter for one type of object that Berth schedules: Pods or Runs. An `Engine` runs the filter and score
plugins of one profile for one Kind.

Many defaults depend on the cluster. A cluster from files is only a simulation, so it has most features on. On a real
cluster, the configuration file must turn them on.
"""

from dataclasses import replace
from typing import TYPE_CHECKING, Final

from berth_server.app.errors import StartError
from berth_server.app.plugins import custom_plugin_names, make_kinds_keep_plugin_metadata, profiles_in, profiles_of
from berth_server.app.traced import TracedEngine
from berth_server.config.file import Config
from berth_server.config.groups import NEWEST, OFF
from berth_server.config.preemption import PreemptionConfig
from berth_server.config.settings import KUBERNETES, Settings
from berth_server.framework.enabled_plugins import ProfileError
from berth_server.framework.engine import Engine, Engines
from berth_server.framework.kind import Kind
from berth_server.framework.kinds import Kinds
from berth_server.framework.profile import Profile
from berth_server.groups.model.objects import follows
from berth_server.kinds.pod.eligibility import Ownership
from berth_server.kinds.pod.kind import pod_kind
from berth_server.kinds.pod.router import Router
from berth_server.kinds.run.kind import run_kind
from berth_server.objects.followed import Api, Followed
from berth_server.objects.foreign_podgroups import FOREIGN_KINDS
from berth_server.observability.metrics import Metrics
from berth_server.observability.tracing import Tracer
from berth_server.queue.wait import WAIT_REASONS

if TYPE_CHECKING:
    from prometheus_client import CollectorRegistry

_NOT_WATCHED: Final = ""
"""What `follows` takes in place of an API version for a resource that is off."""


def build_kinds(settings: Settings, config: Config) -> tuple[Kind, ...]:
    """Return the enabled adapters, for Runs, Pods or both.

    Raises StartError if both are off, or if a custom plugin cannot be loaded.
    """
    kinds: list[Kind] = []
    if config.run_mode != "off":
        # With `required`, a cluster must have kruntimes. Otherwise Runs count as empty until it is installed.
        kinds.append(run_kind(required=config.run_mode == "schedule"))
    pod_mode = _pod_mode(settings, config)
    if pod_mode != "off":
        kinds.append(pod_kind(_pod_ownership(settings, config, pod_mode)))
    if not kinds:
        raise StartError("kinds.run.mode and kinds.pod.mode are both off: set kinds.pod.mode to read or schedule")

    try:
        make_kinds_keep_plugin_metadata(config, kinds)
    except ProfileError as error:
        raise StartError(str(error)) from None
    return tuple(kinds)


def _pod_mode(settings: Settings, config: Config) -> str:
    """Return what the server does with Pods: "schedule", "read" or "off"."""
    if config.pods.mode:
        return config.pods.mode
    if settings.cluster != KUBERNETES:
        return "schedule"

    has_extender = settings.extender_listen is not None
    serves_scheduler_names = any(profile.scheduler_names for profile in config.profiles)
    if has_extender or serves_scheduler_names:
        return "read"
    return "off"


def _pod_ownership(settings: Settings, config: Config, pod_mode: str) -> Ownership:
    """Return the rules that select the Pods which this server schedules."""
    pods = config.pods
    own_scheduler_names = pods.scheduler_names if pod_mode == "schedule" else ()
    # For each scheduler name, the parts of its kube-scheduler profile that Berth cannot run.
    unsupported = {}
    for profile in config.profiles:
        for scheduler_name in profile.scheduler_names:
            unsupported[scheduler_name] = profile.unsupported

    return Ownership(
        schedulers=frozenset(own_scheduler_names),
        runtime_pods=pods.runtime_pods,
        extended=frozenset(pods.extended_schedulers),
        allocates_devices=pods.allocate_devices or settings.cluster != KUBERNETES,
        unsupported=unsupported,
        accepts_split=config.groups.accept_split,
        router=router_of(config),
    )


def router_of(config: Config) -> Router:
    """Return the router, which predicts which scheduler the routing policy gives a new Pod."""
    return Router(config.pods.routing, scheduler_name=config.pods.scheduler_names[0])


def preemption_of(settings: Settings, config: Config) -> PreemptionConfig:
    """Return the settings of preemption. Unless the file says otherwise, only `--play` has it on."""
    is_enabled = config.preemption.enabled
    if is_enabled is None:
        is_enabled = settings.cluster != KUBERNETES and settings.play is not None
    return replace(config.preemption, enabled=is_enabled and settings.role == "scheduler")


def groups_of(settings: Settings, config: Config) -> tuple[Followed, ...]:
    """Return the group resources (PodGroup, CompositePodGroup) that the configuration enables."""
    # Each of the two settings is an API version, OFF, or unset.
    default_version = OFF if settings.cluster == KUBERNETES else NEWEST
    pod_group_version = config.groups.pod_group or default_version

    # A CompositePodGroup is of no use without PodGroups.
    composite_default = OFF if pod_group_version == OFF else default_version
    composite_version = config.groups.composite_pod_group or composite_default

    return follows(
        pod_group=_version_to_watch(pod_group_version),
        composite_pod_group=_version_to_watch(composite_version),
    )


def _version_to_watch(version: str) -> str:
    return _NOT_WATCHED if version == OFF else version


def engines_of(config: Config, kinds: Kinds, tracer: Tracer | None = None) -> Engines:
    """Build the engines, by profile name and then by kind. Raises StartError."""
    try:
        profiles = profiles_of(config, list(kinds))
    except ProfileError as error:
        raise StartError(str(error)) from None

    engines = {}
    for name, profile_by_kind in profiles.items():
        engines[name] = {kind: _build_engine(profile, tracer) for kind, profile in profile_by_kind.items()}
    return engines


def _build_engine(profile: Profile, tracer: Tracer | None) -> Engine:
    if tracer is None:
        return Engine(profile)
    return TracedEngine(profile, tracer)


def build_metrics(registry: "CollectorRegistry | None", kinds: Kinds, engines: Engines) -> Metrics:
    """Build the metrics, with a series for each watched resource and each rejection reason of a filter plugin."""
    rejections: set[tuple[str, str]] = set()  # pairs of a plugin and a reason
    for profile in profiles_in(engines):
        rejections.update(profile.reasons)
    resource_labels = {kind: _resource_label(kind, followed.api) for kind, followed in kinds.followed.items()}
    plugin_names = custom_plugin_names(engines)
    return Metrics(
        registry,
        rejections=sorted(rejections),
        resources=resource_labels,
        plugins=sorted(plugin_names),
        wait_reasons=WAIT_REASONS,
    )


def _resource_label(kind: str, api: Api) -> str:
    # Three resources have the plural `podgroups`, so those of other projects are labelled with their API group too.
    return api.resource if kind in FOREIGN_KINDS else api.plural

"""Turns the settings into the rules by which a server schedules: its kinds, and their engines.

A `Kind` is the adapter for one type of object that Berth schedules: Pods or Runs. An `Engine` runs the filter and score
plugins of one profile for one Kind.

Many defaults depend on the cluster. A cluster from files is only a simulation, so it has most features on. On a real
cluster, the configuration file must turn them on.
"""

from collections.abc import Iterable, Sequence
from dataclasses import replace
from typing import Final

from berth.plugins import Reads
from berth_server.app.errors import StartError
from berth_server.app.traced import TracedEngine
from berth_server.config.file import NEWEST, OFF, Config, PreemptionConfig, ProfileConfig
from berth_server.config.settings import KUBERNETES, Settings
from berth_server.framework.custom.adapters import Adapter
from berth_server.framework.custom.loading import load
from berth_server.framework.enabled_plugins import ProfileError
from berth_server.framework.engine import Engine, Engines
from berth_server.framework.extension_points import QueueSortPlugin
from berth_server.framework.kind import Kind
from berth_server.framework.kinds import Kinds
from berth_server.framework.metadata import KeptMetadata
from berth_server.framework.profile import Profile, build_all
from berth_server.groups.model.objects import follows
from berth_server.inspection.advice import PodAdvice
from berth_server.kinds.pod.eligibility import Ownership
from berth_server.kinds.pod.kind import pod_kind
from berth_server.kinds.pod.plugins.packing import Packing
from berth_server.kinds.pod.router import Router
from berth_server.kinds.run.kind import run_kind
from berth_server.objects.followed import Followed
from berth_server.observability.tracing import Tracer

_NOT_WATCHED: Final = ""
"""What `follows` takes in place of an API version for a resource that is off."""


def build_kinds(settings: Settings, config: Config, *, had_extender: bool = False) -> tuple[Kind, ...]:
    """Return the enabled adapters, for Runs, Pods or both.

    `had_extender` is for a dump, whose server may have been an extender although `settings` open no port for one.
    Raises StartError if both are off, or if a custom plugin cannot be loaded.
    """
    kinds: list[Kind] = []
    if config.run_mode != "off":
        # With `required`, a cluster must have kruntimes. Otherwise Runs count as empty until it is installed.
        required = config.run_mode == "schedule"
        kinds.append(run_kind(required=required, share_by=config.share_by, moves_workspaces=_moves_workspaces(config)))
    pod_mode = _pod_mode(settings, config)
    if pod_mode != "off":
        ownership = _pod_ownership(settings, config, pod_mode, had_extender=had_extender)
        kinds.append(pod_kind(ownership, PodAdvice()))
    if not kinds:
        raise StartError("kinds.run.mode and kinds.pod.mode are both off: set kinds.pod.mode to read or schedule")

    try:
        make_kinds_keep_plugin_metadata(config, kinds)
    except ProfileError as error:
        raise StartError(str(error)) from None
    return tuple(kinds)


def _moves_workspaces(config: Config) -> bool:
    """All profiles share the workspaces, so one that turns the moves off does so for all."""
    plugins = (plugin for profile in config.profiles for plugin in profile.plugins)
    return all(plugin.arguments.get("moves", True) for plugin in plugins if plugin.name == "WorkspacePlacement")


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


def _pod_ownership(settings: Settings, config: Config, pod_mode: str, *, had_extender: bool) -> Ownership:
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
        managed_resources=frozenset(pair for profile in config.profiles for pair in profile.managed_resources),
        accepts_split=config.groups.accept_split,
        router=router_of(config),
        has_extender=had_extender or settings.extender_listen is not None,
    )


def router_of(config: Config) -> Router:
    """Return the router, which predicts which scheduler the routing policy gives a new Pod."""
    return Router(config.pods.routing, scheduler_name=config.pods.scheduler_names[0])


def make_kinds_keep_plugin_metadata(config: Config, kinds: Sequence[Kind]) -> None:
    """Make each kind keep the labels and annotations that a custom plugin reads. Raises ProfileError.

    Decoding drops most others, to save memory. This loads the plugins, to ask them what they read.
    """
    plugins: list[Adapter] = []
    for profile in config.profiles:
        plugins += _load_custom_plugins(profile, kinds)
    for kind in kinds:
        kind.decoding.kept = KeptMetadata([plugin.reads for plugin in plugins if kind.name in plugin.kinds])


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


# --- engines and their profiles -----------------------------------------------------------------------------------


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


def profiles_of(config: Config, kinds: Sequence[Kind]) -> dict[str, dict[str, Profile]]:
    """Build the profiles with their custom plugins, by profile name and then by kind. Raises ProfileError.

    A profile of the configuration file becomes one `Profile` for each kind, because Pods and Runs have different
    plugins.
    """
    profiles = {profile.name: _build_for_each_kind(profile, kinds) for profile in config.profiles}
    for profile in config.profiles:
        if config.pods.pack and not profile.why_not_packing():
            _pack(config.pods.pack, profiles[profile.name].values())

    # All profiles share one queue, so only the first may have a plugin that orders it.
    for later_profile in config.profiles[1:]:
        for entry in later_profile.plugins:
            if _orders_queue(entry.name, profiles[later_profile.name]):
                first_name = config.profiles[0].name
                raise ProfileError(f"{entry.path}: only the first profile orders the queue; move it to {first_name}")
    return profiles


def _pack(resources: Sequence[str], profiles: Iterable[Profile]) -> None:
    for profile in profiles:
        for plugin in profile.plugins.values():
            if isinstance(plugin, Packing):
                plugin.pack(resources)


def _orders_queue(plugin_name: str, profile_by_kind: dict[str, Profile]) -> bool:
    return any(isinstance(profile.custom.get(plugin_name), QueueSortPlugin) for profile in profile_by_kind.values())


def _build_for_each_kind(config: ProfileConfig, kinds: Sequence[Kind]) -> dict[str, Profile]:
    built_in_by_kind = {kind.name: kind.plugins for kind in kinds}
    custom_by_kind = {}
    for kind in kinds:
        loaded = _load_custom_plugins(config, kinds)  # each kind gets instances of its own
        custom_by_kind[kind.name] = [plugin for plugin in loaded if kind.name in plugin.kinds]

    # Drop the entries for custom plugins that are disabled, or whose kinds are off. Such an entry is no error.
    available_names = set(_built_in_names(kinds))
    for plugins in custom_by_kind.values():
        available_names.update(plugin.NAME for plugin in plugins)
    entries = [entry for entry in config.plugins if entry.name in available_names]

    profile_by_kind = build_all(config.name, entries, built_in_by_kind, custom_by_kind)
    return {kind: _with_profile_settings(profile, config) for kind, profile in profile_by_kind.items()}


def _with_profile_settings(profile: Profile, config: ProfileConfig) -> Profile:
    return replace(
        profile,
        scheduler_names=config.scheduler_names,
        preempts=config.preemption,
        preempts_to_resize=config.resize_preemption,
    )


def _load_custom_plugins(config: ProfileConfig, kinds: Sequence[Kind]) -> list[Adapter]:
    """Import and create the custom plugins that a profile names. Raises ProfileError.

    A custom plugin is created several times: once to learn which labels and annotations decoding must keep for it, and
    again for each kind of each profile, so that no two of them share an instance.
    """
    return load(config.plugins, _built_in_names(kinds))


def _built_in_names(kinds: Sequence[Kind]) -> list[str]:
    return [factory.NAME for kind in kinds for factory in kind.plugins]  # type: ignore[attr-defined]  # a plugin class


def profiles_in(engines: Engines) -> list[Profile]:
    """Return the profile of each engine."""
    return [engine.profile for engine_by_kind in engines.values() for engine in engine_by_kind.values()]


def filter_warnings(engines: Engines) -> list[str]:
    """Return a warning for each profile that turns a built-in filter off."""
    warnings = []
    for profile in profiles_in(engines):
        if profile.disabled_filters:
            filters = ", ".join(profile.disabled_filters)
            problem = f"profile {profile.name} does not filter by {filters}"
            warnings.append(f"{problem}, so it can choose a place that they would reject")
    return warnings


def custom_plugin_names(engines: Engines) -> set[str]:
    """Return the names of the custom plugins of all profiles."""
    return {name for profile in profiles_in(engines) for name in profile.custom}


def reads_in(engines: Engines) -> list[tuple[str, Reads]]:
    """Return the name of each custom plugin, with the labels and annotations that it reads. No pair is repeated."""
    pairs: list[tuple[str, Reads]] = []
    for profile in profiles_in(engines):
        pairs += [(plugin.NAME, plugin.reads) for plugin in profile.custom.values()]
    return list(dict.fromkeys(pairs))


def preemption_warnings(settings: Settings, config: Config) -> list[str]:
    """Return a warning if kube-scheduler's imported profiles preempt, and nobody has said whether Berth may evict."""
    is_undecided = config.pods.mode == "schedule" and config.preemption.enabled is None
    if settings.scheduler_config is None or not is_undecided:
        return []

    imported_profiles = [profile for profile in config.profiles if profile.scheduler_names]
    if not any(profile.preemption for profile in imported_profiles):  # none has the plugin DefaultPreemption
        return []
    return [f"{settings.scheduler_config} has DefaultPreemption, but Berth evicts only with preemption.enabled: true"]

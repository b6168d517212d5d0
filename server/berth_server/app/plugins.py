"""Builds the profiles with the custom plugins that they name, and connects those plugins to the metrics and the log.

A profile of the configuration file becomes one `Profile` for each kind, because Pods and Runs have different plugins.

A custom plugin is created several times: once to learn which labels and annotations decoding must keep for it, and
again for each kind of each profile, so that no two of them share an instance.
"""

from collections.abc import Sequence
from dataclasses import dataclass, replace

from berth.plugins import Reads
from berth_server.config.file import Config, ProfileConfig
from berth_server.framework.contracts import PluginObserver, QueueOrder
from berth_server.framework.custom.adapters import Adapter
from berth_server.framework.custom.calls import problem_of
from berth_server.framework.custom.loading import load
from berth_server.framework.enabled_plugins import ProfileError
from berth_server.framework.engine import Engines
from berth_server.framework.kind import Kind
from berth_server.framework.metadata import KeptMetadata
from berth_server.framework.profile import Profile, build_all
from berth_server.observability.logging import Log
from berth_server.observability.metrics import Metrics


def profiles_of(config: Config, kinds: Sequence[Kind]) -> dict[str, dict[str, Profile]]:
    """Build the profiles with their custom plugins, by profile name and then by kind. Raises ProfileError."""
    profiles = {profile.name: _build_for_each_kind(profile, kinds) for profile in config.profiles}

    # All profiles share one queue, so only the first may have a plugin that orders it.
    for later_profile in config.profiles[1:]:
        for entry in later_profile.plugins:
            if _orders_queue(entry.name, profiles[later_profile.name]):
                first_name = config.profiles[0].name
                raise ProfileError(f"{entry.path}: only the first profile orders the queue; move it to {first_name}")
    return profiles


def _orders_queue(plugin_name: str, profile_by_kind: dict[str, Profile]) -> bool:
    return any(isinstance(profile.custom.get(plugin_name), QueueOrder) for profile in profile_by_kind.values())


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
    """Import and create the custom plugins that a profile names. Raises ProfileError."""
    return load(config.plugins, _built_in_names(kinds))


def _built_in_names(kinds: Sequence[Kind]) -> list[str]:
    return [factory.NAME for kind in kinds for factory in kind.plugins]  # type: ignore[attr-defined]  # a plugin class


def make_kinds_keep_plugin_metadata(config: Config, kinds: Sequence[Kind]) -> None:
    """Make each kind keep the labels and annotations that a custom plugin reads. Raises ProfileError.

    Decoding drops most others, to save memory. This loads the plugins, to ask them what they read.
    """
    plugins: list[Adapter] = []
    for profile in config.profiles:
        plugins += _load_custom_plugins(profile, kinds)
    for kind in kinds:
        kind.decoding.kept = KeptMetadata(plugin.reads for plugin in plugins if kind.name in plugin.kinds)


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


def observe_plugins(engines: Engines, metrics: Metrics, log: Log) -> None:
    """Report the running time and the failures of the custom plugins from now on."""
    observers = {name: _Observer(name, metrics, log) for name in custom_plugin_names(engines)}
    for profile in profiles_in(engines):
        for name, plugin in profile.custom.items():
            plugin.observe(observers[name])


@dataclass
class _Observer(PluginObserver):
    """Records the running time and the failures of one custom plugin."""

    _name: str
    _metrics: Metrics
    _log: Log
    _logged_problem: str = ""

    def ran(self, seconds: float) -> None:
        self._metrics.plugin_duration[self._name].observe(seconds)

    def failed(self, error: BaseException) -> None:
        self._metrics.plugin_errors[self._name].inc()
        # A broken plugin fails for every item, so a repeated traceback is logged only once.
        problem = problem_of(error)
        if problem != self._logged_problem:
            self._logged_problem = problem
            self._log.exception("a plugin failed", plugin=self._name, problem=problem)

"""Wires the custom plugins that profiles name into the kinds, the engines, the metrics and the log."""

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
    profiles = {profile.name: _of_kinds(profile, kinds) for profile in config.profiles}
    # All profiles share one queue, so only the first may have a plugin that orders it.
    for later in config.profiles[1:]:
        # A choice is one entry of a profile's `plugins` in the configuration file.
        for choice in later.plugins:
            if any(
                isinstance(profile.custom.get(choice.name), QueueOrder) for profile in profiles[later.name].values()
            ):
                first = config.profiles[0].name
                raise ProfileError(f"{choice.path}: only the first profile orders the queue; move it to {first}")
    return profiles


def _of_kinds(config: ProfileConfig, kinds: Sequence[Kind]) -> dict[str, Profile]:
    """Build one profile for each kind, by the kind's name."""
    custom = {kind.name: [plugin for plugin in _load(config, kinds) if kind.name in plugin.kinds] for kind in kinds}
    # Drop the entries for custom plugins that are disabled, or whose kinds are off. Such an entry is no error.
    used = {*_built_in(kinds), *(plugin.NAME for of_kind in custom.values() for plugin in of_kind)}
    choices = [choice for choice in config.plugins if choice.name in used]
    profiles = build_all(config.name, choices, {kind.name: kind.plugins for kind in kinds}, custom)
    return {
        kind: replace(
            profile,
            scheduler_names=config.scheduler_names,
            preempts=config.preemption,
            preempts_to_resize=config.resize_preemption,
        )
        for kind, profile in profiles.items()
    }


def filter_warnings(engines: Engines) -> list[str]:
    """Return a warning for each profile that turns a built-in filter off."""
    return [
        f"profile {profile.name} does not filter by {', '.join(profile.disabled_filters)},"
        " so it can choose a place that they would reject"
        for profile in _profiles(engines)
        if profile.disabled_filters
    ]


def keep_metadata(config: Config, kinds: Sequence[Kind]) -> None:
    """Make each kind keep the metadata that the custom plugins of any profile read. Raises ProfileError."""
    plugins = [plugin for profile in config.profiles for plugin in _load(profile, kinds)]
    for kind in kinds:
        # `reads` names the labels and annotations that a plugin needs. Decoding drops most others, to save memory.
        kind.decoding.kept = KeptMetadata(plugin.reads for plugin in plugins if kind.name in plugin.kinds)


def names_in(engines: Engines) -> set[str]:
    """Return the names of the custom plugins."""
    return {name for profile in _profiles(engines) for name in profile.custom}


def reads_in(engines: Engines) -> list[tuple[str, Reads]]:
    """Return the name of each custom plugin, with the labels and annotations that it reads."""
    plugins = (plugin for profile in _profiles(engines) for plugin in profile.custom.values())
    return list(dict.fromkeys((plugin.NAME, plugin.reads) for plugin in plugins))


def observe_plugins(engines: Engines, metrics: Metrics, log: Log) -> None:
    """Report the running time and the failures of the custom plugins from now on."""
    observers = {name: _Observer(name, metrics, log) for name in names_in(engines)}
    for profile in _profiles(engines):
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
        if (problem := problem_of(error)) != self._logged_problem:
            self._logged_problem = problem
            self._log.exception("a plugin failed", plugin=self._name, problem=problem)


def _load(config: ProfileConfig, kinds: Sequence[Kind]) -> list[Adapter]:
    """Import and create the custom plugins that a profile names. Raises ProfileError."""
    return load(config.plugins, _built_in(kinds))


def _built_in(kinds: Sequence[Kind]) -> list[str]:
    """Return the names of the built-in plugins."""
    return [factory.NAME for kind in kinds for factory in kind.plugins]  # type: ignore[attr-defined]  # a plugin class


def _profiles(engines: Engines) -> list[Profile]:
    return [engine.profile for of_kinds in engines.values() for engine in of_kinds.values()]

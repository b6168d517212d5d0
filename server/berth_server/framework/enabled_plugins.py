"""Applies the config file's choices to the plugins of a profile: which run, with which arguments and weights.

A *choice* is the entry of one plugin in the config file. `profile.build` adds every plugin to an `EnabledPlugins`, and
then makes the profile from it. A mistake in a choice is a ProfileError.
"""

from collections.abc import Callable, Mapping, Sequence
from typing import Final

from berth.manifests.spelling import suggest
from berth_server.config.file import PluginConfig
from berth_server.framework.extension_points import (
    AN_OBJECT,
    ArgumentError,
    Configurable,
    Custom,
    CustomFilter,
    FilterPlugin,
    Plugin,
    ReservePlugin,
    ScorePlugin,
)
from berth_server.framework.fast_paths import implements

_MAX_REASONS: Final = 254
"""A row's filter result, its code, must fit in one byte."""
Factory = Callable[..., Plugin]
"""A plugin class. It is called with the plugin's arguments as keywords."""


class ProfileError(ValueError):
    """A profile is invalid. The message starts with the path of the mistake in the config file."""


class EnabledPlugins:
    """The filters and scores of a profile that is being built, in the order in which they run."""

    def __init__(self) -> None:
        self.filters: list[FilterPlugin] = []
        self.scores: list[tuple[ScorePlugin, int]] = []
        """Each score plugin with its weight."""
        self.arguments: dict[str, Mapping[str, object]] = {}
        """The arguments of each enabled plugin, by the plugin's name."""
        self.disabled_filters: list[str] = []
        """The built-in filters, and parts of them, that the choices turn off."""

    def add_built_in(self, factory: Factory, choice: PluginConfig) -> None:
        """Create a built-in plugin and add it, unless `choice` disables it."""
        arguments = _resolve_arguments(factory, choice)
        is_filter = hasattr(factory, "REASONS")
        is_filter_enabled = choice.enabled and choice.filter
        if is_filter and not is_filter_enabled:
            self.disabled_filters.append(choice.name)
        if not choice.enabled:
            return

        try:
            plugin = factory(**arguments)
        except ArgumentError as error:
            raise ProfileError(choice.path_of(str(error))) from None
        self._add(plugin, choice, arguments)
        if implements(plugin, Configurable):
            self.disabled_filters += plugin.disabled_checks

    def add_custom(self, plugin: Custom, choice: PluginConfig) -> None:
        """Add a plugin that a user wrote. It was created, and its arguments were checked, when it was loaded."""
        if isinstance(plugin, CustomFilter):
            self._check_reasons(plugin, choice.path)
        self._add(plugin, choice, plugin.arguments)

    def _add(self, plugin: object, choice: PluginConfig, arguments: Mapping[str, object]) -> None:
        """Add a plugin at each extension point that it implements and that `choice` leaves on."""
        if choice.weight is not None and not implements(plugin, ScorePlugin):
            raise ProfileError(f"{choice.path}.weight: plugin {choice.name!r} does not score, so it has no weight")
        self.arguments[choice.name] = arguments

        if implements(plugin, FilterPlugin) and choice.filter:
            self.filters.append(plugin)
        if implements(plugin, ScorePlugin) and _is_score_enabled(plugin, choice):
            weight = plugin.DEFAULT_WEIGHT if choice.weight is None else choice.weight
            self.scores.append((plugin, weight))

    def _check_reasons(self, plugin: CustomFilter, path: str) -> None:
        """Raise ProfileError if a custom filter reuses a reason of an earlier filter, or has too many reasons."""
        reason_count = len(plugin.REASONS)
        for earlier in self.filters:
            shared = set(plugin.REASONS) & set(earlier.REASONS)
            if shared:
                raise ProfileError(f"{path}: the reason {min(shared)} already belongs to {earlier.NAME}; rename it")
            reason_count += len(earlier.REASONS)
        if reason_count > _MAX_REASONS:
            raise ProfileError(f"{path}: the filters of this profile have more than {_MAX_REASONS} reasons")


def _is_score_enabled(plugin: ScorePlugin, choice: PluginConfig) -> bool:
    if not choice.score:
        return False
    # A Reserve plugin scores what its filter has chosen on each row, so it cannot score without that filter.
    return choice.filter or not implements(plugin, ReservePlugin)


def name_of_factory(factory: Factory) -> str:
    """Return the name of the plugin that the factory creates."""
    name: str = factory.NAME  # type: ignore[attr-defined]  # Callable cannot declare class attributes
    return name


def _resolve_arguments(factory: Factory, choice: PluginConfig) -> dict[str, object]:
    """Return the arguments for a built-in plugin: its defaults, overridden by `choice`. Raises ProfileError."""
    accepted: Mapping[str, Sequence[object]] = factory.ARGUMENTS  # type: ignore[attr-defined]  # see name_of_factory
    # The first accepted value of an argument is its default.
    arguments = {name: values[0] for name, values in accepted.items() if values}

    for name, value in choice.arguments.items():
        path = choice.path_of(name)
        if name not in accepted:
            hint = suggest(name, accepted, "known arguments:")
            raise ProfileError(f"{path}: unknown argument of {choice.name}; {hint}")
        if not _is_accepted(value, accepted[name]):
            listed = ", ".join(map(str, accepted[name]))
            raise ProfileError(f"{path}: must be one of {listed}, not {value!r}")
        arguments[name] = value
    return arguments


def _is_accepted(value: object, accepted_values: Sequence[object]) -> bool:
    if not accepted_values:
        return True  # the plugin validates such an argument itself
    if isinstance(value, dict):
        return AN_OBJECT in accepted_values
    return value in accepted_values

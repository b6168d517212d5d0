"""A profile: the plugins that evaluate a Pod or Run, with their order and weights. Built once at startup.

Each kind (the adapter for Pods or Runs) lists its plugins in an explicit registry; nothing registers itself on import.
A configuration mistake is a startup error that names its path in the config file.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass

from berth_server.config.file import PluginConfig
from berth_server.framework.binding import Reserve
from berth_server.framework.contracts import ArgumentError, Filter, Plugin, Score
from berth_server.framework.fast_paths import (
    ArgmaxScore,
    Fixed,
    IncrementalScore,
    RowArgmaxScore,
    RowFilter,
    RowScore,
    Skippable,
)
from berth_server.queue.events import QueueingHints

Factory = Callable[..., Plugin]
"""A plugin class. It is called with the plugin's arguments as keywords."""


class ProfileError(ValueError):
    """A profile is invalid. The message starts with the path of the mistake in the config file."""


@dataclass(frozen=True, slots=True)
class Profile:
    """The plugins of one profile. They run in registry order."""

    name: str
    filters: tuple[Filter, ...]
    scores: tuple[tuple[Score, int], ...]
    leaders: tuple[ArgmaxScore | None, ...]
    """For each entry of `scores`, the plugin if it is an ArgmaxScore, else None."""
    patched: tuple[IncrementalScore | None, ...]
    """For each entry of `scores`, the plugin if it is an IncrementalScore, else None."""
    fixed: frozenset[str]
    """The names of the filters whose results do not depend on resource usage."""
    skippable: Mapping[str, Skippable]
    """The filters that only score some items, by name."""
    row_filters: Mapping[str, RowFilter]
    """The filters that can evaluate a single row, by name."""
    row_scores: Mapping[str, RowScore]
    """The scores that can evaluate a single row, by name."""
    row_leaders: Mapping[str, RowArgmaxScore]
    """The ArgmaxScores that can evaluate a single row, by name."""
    reservers: tuple[Reserve, ...]
    """The filters that also implement Reserve and PreBind."""
    arguments: Mapping[str, Mapping[str, object]]

    @property
    def reasons(self) -> tuple[tuple[str, str], ...]:
        """All (plugin, reason) pairs, in filter-chain order."""
        return tuple((plugin.NAME, reason) for plugin in self.filters for reason in plugin.REASONS)

    @property
    def hints(self) -> QueueingHints:
        """The queueing hints for each reason."""
        return {reason: hints for plugin in self.filters for reason, hints in plugin.HINTS.items()}


def build(name: str, choices: Iterable[PluginConfig], registry: Sequence[Factory]) -> Profile:
    """Build a profile from every plugin in `registry` that `choices` does not disable.

    Raises ProfileError for an unknown plugin or argument, a value that the plugin does not accept, or a weight for a
    plugin that does not score. Checks that need no registry run when the config file is read.
    """
    known = {_name_of(factory): factory for factory in registry}
    if len(known) != len(registry):
        raise ProfileError("the registry lists one plugin twice")
    chosen: dict[str, PluginConfig] = {}
    for choice in choices:
        if choice.name not in known:
            raise ProfileError(f"{choice.path}: unknown plugin {choice.name!r}; known plugins: {', '.join(known)}")
        chosen[choice.name] = choice
    filters: list[Filter] = []
    scores: list[tuple[Score, int]] = []
    arguments = {}
    for plugin_name, factory in known.items():
        choice = chosen.get(plugin_name, PluginConfig(plugin_name))
        given = _arguments(factory, choice)
        if not choice.enabled:
            continue
        try:
            plugin = factory(**given)
        except ArgumentError as error:
            raise ProfileError(f"{choice.path}.arguments.{error}") from None
        arguments[plugin_name] = given
        if isinstance(plugin, Filter):
            filters.append(plugin)
        if isinstance(plugin, Score):
            scores.append((plugin, _weight(plugin, choice)))
        elif choice.weight is not None:
            raise ProfileError(f"{choice.path}.weight: plugin {plugin_name!r} does not score, so it has no weight")
    # isinstance with a Protocol is slow, so it runs here and not in every cycle.
    leaders = tuple(plugin if isinstance(plugin, ArgmaxScore) else None for plugin, _ in scores)
    patched = tuple(plugin if isinstance(plugin, IncrementalScore) else None for plugin, _ in scores)
    fixed = frozenset(plugin.NAME for plugin in filters if isinstance(plugin, Fixed) and plugin.FIXED)
    return Profile(
        name=name,
        filters=tuple(filters),
        scores=tuple(scores),
        leaders=leaders,
        patched=patched,
        fixed=fixed,
        skippable={plugin.NAME: plugin for plugin in filters if isinstance(plugin, Skippable)},
        row_filters={plugin.NAME: plugin for plugin in filters if isinstance(plugin, RowFilter)},
        row_scores={plugin.NAME: plugin for plugin, _ in scores if isinstance(plugin, RowScore)},
        row_leaders={plugin.NAME: plugin for plugin, _ in scores if isinstance(plugin, RowArgmaxScore)},
        reservers=tuple(plugin for plugin in filters if isinstance(plugin, Reserve)),
        arguments=arguments,
    )


def build_all(
    name: str, choices: Iterable[PluginConfig], registries: Mapping[str, Sequence[Factory]]
) -> dict[str, Profile]:
    """Build one profile per kind from a single list of choices. Plugin names are unique across kinds.

    `registries` maps each kind to its plugins. Raises ProfileError as `build` does.
    """
    chosen = list(choices)
    kind_of = {_name_of(factory): kind for kind, registry in registries.items() for factory in registry}
    for choice in chosen:
        if choice.name not in kind_of:
            raise ProfileError(f"{choice.path}: unknown plugin {choice.name!r}; known plugins: {', '.join(kind_of)}")
    return {
        kind: build(name, [choice for choice in chosen if kind_of[choice.name] == kind], registry)
        for kind, registry in registries.items()
    }


def _name_of(factory: Factory) -> str:
    name: str = factory.NAME  # type: ignore[attr-defined]  # Callable cannot declare class attributes
    return name


def _arguments(factory: Factory, choice: PluginConfig) -> dict[str, object]:
    accepted: Mapping[str, Sequence[object]] = factory.ARGUMENTS  # type: ignore[attr-defined]  # see _name_of
    given = {argument: values[0] for argument, values in accepted.items() if values}
    for argument, value in choice.arguments.items():
        path = f"{choice.path}.arguments.{argument}"
        if argument not in accepted:
            known = ", ".join(accepted) or "none"
            raise ProfileError(f"{path}: unknown argument of {choice.name}; known arguments: {known}")
        if accepted[argument] and value not in accepted[argument]:
            raise ProfileError(f"{path}: must be one of {', '.join(map(str, accepted[argument]))}, not {value!r}")
        given[argument] = value
    return given


def _weight(plugin: Score, choice: PluginConfig) -> int:
    return plugin.DEFAULT_WEIGHT if choice.weight is None else choice.weight

"""A profile: the plugins that evaluate a Pod or Run, with their order and weights. Built once at startup.

Each kind (the adapter for Pods or Runs) lists its plugins in an explicit registry; nothing registers itself on import.
`build` creates those plugins, applies the choices of the config file, and adds the custom plugins. It also indexes the
plugins by the optional protocols of `contracts` and `fast_paths`, so that no cycle has to test for them.

A configuration mistake is a startup error that names its path in the config file.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from functools import cache, cached_property, partial
from typing import Final, TypeVar, cast

from typing_extensions import TypeIs, get_protocol_members

from berth_server.config.file import PluginConfig
from berth_server.framework.binding import Releaser, Reserve
from berth_server.framework.contracts import (
    AN_OBJECT,
    ArgumentError,
    CapacityFilter,
    Configurable,
    Custom,
    CustomFilter,
    Filter,
    Plugin,
    QueueOrder,
    RefusingFilter,
    ResolvableFilter,
    Score,
    WarmsUp,
)
from berth_server.framework.fast_paths import (
    Alike,
    ArgmaxScore,
    Fixed,
    IncrementalScore,
    Repeatable,
    RowArgmaxScore,
    RowFilter,
    RowScore,
    Skippable,
)
from berth_server.objects.item import Item, Requests
from berth_server.queue.events import QueueingHint, QueueingHints
from berth_server.state.cluster import ClusterState
from berth_server.state.view import View

_MAX_REASONS: Final = 254
"""A row's filter result, its code, must fit in one byte."""
_P = TypeVar("_P")
_members_of: Final = cache(get_protocol_members)
_IMPLEMENTS: Final[dict[tuple[type, object], bool]] = {}
"""Caches `_implements`, by (the plugin's class, the protocol)."""
Factory = Callable[..., Plugin]
"""A plugin class. It is called with the plugin's arguments as keywords."""


class ProfileError(ValueError):
    """A profile is invalid. The message starts with the path of the mistake in the config file."""


@dataclass(frozen=True)
class Profile:
    """The plugins of one profile. They run in registry order, and custom plugins run last."""

    name: str
    filters: tuple[Filter, ...]
    scores: tuple[tuple[Score, int], ...]
    """Each score plugin with its weight."""
    leaders: tuple[ArgmaxScore | None, ...]
    """For each entry of `scores`, the plugin if it can pick its best row without a ranking, else None."""
    incremental: tuple[IncrementalScore | None, ...]
    """For each entry of `scores`, the plugin if its cached results can be updated row by row, else None."""
    fixed: frozenset[str]
    """The names of the filters whose results do not depend on resource usage."""
    volatile: Mapping[str, Plugin]
    """The plugins that the class cache runs again for each item, by name: their results depend on other rows.

    It is empty if the profile has an ArgmaxScore.
    """
    skippable: Mapping[str, Skippable]
    """The filters that only score some items, by name."""
    repeatable: Mapping[str, Repeatable]
    """The filters that can predict the effect of an item's copies, by name."""
    row_filters: Mapping[str, RowFilter]
    """The filters that can evaluate a single row, by name."""
    capacity_filters: Mapping[str, CapacityFilter]
    """The filters that can say which resources a row lacks, by name."""
    row_scores: Mapping[str, RowScore]
    """The scores that can evaluate a single row, by name."""
    row_leaders: Mapping[str, RowArgmaxScore]
    """The ArgmaxScores that can evaluate a single row, by name."""
    reservers: tuple[Reserve, ...]
    """The filters that also implement Reserve and PreBind."""
    arguments: Mapping[str, Mapping[str, object]]
    """The arguments of each enabled plugin, with their defaults, by the plugin's name."""
    custom: Mapping[str, Custom] = field(default_factory=dict)
    """The plugins that users wrote, by name."""
    custom_filters: Mapping[str, CustomFilter] = field(default_factory=dict)
    """The custom plugins that filter, by name."""
    queue_order: QueueOrder | None = None
    """The custom plugin that orders the queue, if any."""
    disabled_filters: tuple[str, ...] = ()
    """The built-in filters, and parts of them, that the configuration turns off."""
    scheduler_names: tuple[str, ...] = ()
    """The schedulers whose items get this profile, unless a call names another."""
    preempts: bool = True
    """Whether the items of this profile may evict others in order to be placed."""
    preempts_to_resize: bool = True
    """Whether a running item may evict others in order to grow in place."""

    def checked_requests(self, item: Item) -> Requests:
        """Return the requests that must fit on a candidate. Code that counts capacity by itself must use only these."""
        if not self.capacity_filters:
            return ()  # the profile has turned the check of resources off
        return tuple(
            (resource, amount)
            for resource, amount in item.requests
            if not any(plugin.ignores(resource) for plugin in self._configurable)
        )

    def with_defaults(self, item: Item, view: View) -> Item:
        """Return the item with the profile's default constraints, for code that reads constraints from the spec."""
        for plugin in self._configurable:
            item = plugin.with_defaults(item, view)
        return item

    @cached_property
    def _configurable(self) -> list[Configurable]:
        return [plugin for plugin in self.filters if _implements(plugin, Configurable)]

    @cached_property
    def warming(self) -> list[WarmsUp]:
        """The filters that fill their caches ahead of a cycle."""
        return [plugin for plugin in self.filters if _implements(plugin, WarmsUp)]

    @cached_property
    def alike(self) -> list[tuple[Filter, Alike | None]]:
        """Each filter, paired with itself if it can say which parts of an item matter on a view, else with None."""
        return [(plugin, plugin if _implements(plugin, Alike) else None) for plugin in self.filters]

    def warm_up(self, item: Item, state: ClusterState, *, indexes_only: bool) -> Iterator[None]:
        """Fill the filters' caches for an item, and yield after each short step.

        With `indexes_only`, fill only the caches that items share.
        """
        current_view = partial(state.view, item)
        for plugin in self.warming:
            yield from plugin.build_indexes(item, current_view)
            if not indexes_only:
                yield from plugin.warm_up(item, current_view)

    @cached_property
    def releasers(self) -> list[Releaser]:
        """The Reserve plugins that can undo their writes."""
        return [plugin for plugin in self.reservers if _implements(plugin, Releaser)]

    def may_release(self, item: Item) -> bool:
        """Whether any of the `releasers` may have a write to undo for the item."""
        return any(plugin.may_release(item) for plugin in self.releasers)

    def sort_key(self, item: Item) -> int:
        """Return the item's position in the queue among the items of its priority. Smaller goes first."""
        return 0 if self.queue_order is None else self.queue_order.sort_key(item)

    def only_custom(self) -> "Profile":
        """Return a profile without the built-in plugins. The extender uses it, beside kube-scheduler's own plugins."""
        weights = {plugin.NAME: weight for plugin, weight in self.scores}
        choices = [
            PluginConfig(name, weight=weights.get(name), filter=name in self.custom_filters, score=name in weights)
            for name in self.custom
        ]
        return build(self.name, choices, registry=(), custom=list(self.custom.values()))

    @cached_property
    def plugins(self) -> Mapping[str, Plugin]:
        """The filters, then the other scores, by name."""
        return {plugin.NAME: plugin for plugin in (*self.filters, *(score for score, _ in self.scores))}

    @cached_property
    def couples_items(self) -> bool:
        """Whether placing one item can change which candidates another can use, whatever their specs say."""
        # A custom filter is not row-local if it reads a candidate's usage, on which it may depend in any way.
        custom_reads_use = not all(plugin.ROW_LOCAL for plugin in self.custom_filters.values())
        return custom_reads_use or any(plugin.couples_items for plugin in self._configurable)

    @cached_property
    def reasons(self) -> tuple[tuple[str, str], ...]:
        """All (plugin, reason) pairs, in the order of the filters. The code of a rejection is its index here plus 1."""
        return tuple((plugin.NAME, reason) for plugin in self.filters for reason in plugin.REASONS)

    @cached_property
    def refusing(self) -> Mapping[str, RefusingFilter]:
        """The filters that can reject an item on all candidates at once, by name."""
        return {plugin.NAME: plugin for plugin in self.filters if _implements(plugin, RefusingFilter)}

    @cached_property
    def hold_readers(self) -> tuple[str, ...]:
        """The names of the filters through which a hold can cover more than capacity, such as a host port.

        These are the built-in filters that are not row-local, and whose rejections other items can cause.
        """
        resolvable_reasons = (self.reasons[code - 1] for code in self.resolvable)
        resolvable = {name for name, _ in resolvable_reasons}.difference(self.custom)
        return tuple(plugin.NAME for plugin in self.filters if plugin.NAME in resolvable and not plugin.ROW_LOCAL)

    @cached_property
    def unresolvable(self) -> frozenset[int]:
        """The codes of the rejections that other items cannot have caused."""
        return frozenset(range(1, len(self.reasons) + 1)).difference(self.resolvable)

    @cached_property
    def resolvable(self) -> frozenset[int]:
        """The codes of the rejections that an eviction can end."""
        declared = {plugin.NAME: plugin.RESOLVABLE for plugin in self.filters if _implements(plugin, ResolvableFilter)}
        numbered = enumerate(self.reasons, 1)
        return frozenset(code for code, (plugin, reason) in numbered if reason in declared.get(plugin, ()))

    @property
    def hints(self) -> QueueingHints:
        """The queueing hints for each reason."""
        return merged_hints(plugin.HINTS for plugin in self.filters)


def merged_hints(tables: Iterable[QueueingHints]) -> QueueingHints:
    """Return the union of the hints of each reason. Custom plugins may share a reason and read different things."""
    merged: dict[str, frozenset[QueueingHint]] = {}
    for table in tables:
        for reason, hints in table.items():
            merged[reason] = hints | merged.get(reason, frozenset())
    return merged


def build(
    name: str, choices: Iterable[PluginConfig], registry: Sequence[Factory], custom: Sequence[Custom] = ()
) -> Profile:
    """Build a profile from every plugin in `registry` that `choices` does not disable, followed by `custom`.

    Raises ProfileError for an unknown plugin or argument, a value that the plugin does not accept, or a weight for a
    plugin that does not score. Checks that need no registry run when the config file is read.
    """
    factories = {_name_of(factory): factory for factory in registry}
    if len(factories) != len(registry):
        raise ProfileError("the registry lists one plugin twice")
    chosen = _choices_by_name(choices, factories, custom)
    enabled = _EnabledPlugins()
    for plugin_name, factory in factories.items():
        enabled.create(factory, chosen.get(plugin_name, PluginConfig(plugin_name)))
    for added in custom:
        if isinstance(added, CustomFilter):
            _check_reasons(added, chosen[added.NAME].path, enabled.filters)
        enabled.add(added, chosen[added.NAME], added.arguments)
    return _profile_of(name, enabled, custom, chosen)


def _choices_by_name(
    choices: Iterable[PluginConfig], factories: Mapping[str, Factory], custom: Sequence[Custom]
) -> dict[str, PluginConfig]:
    chosen: dict[str, PluginConfig] = {}
    for choice in choices:
        if choice.name not in factories and all(choice.name != plugin.NAME for plugin in custom):
            raise ProfileError(f"{choice.path}: unknown plugin {choice.name!r}; known plugins: {', '.join(factories)}")
        chosen[choice.name] = choice
    return chosen


class _EnabledPlugins:
    """The filters and scores of a profile that is being built, in the order in which they run."""

    def __init__(self) -> None:
        self.filters: list[Filter] = []
        self.scores: list[tuple[Score, int]] = []
        self.arguments: dict[str, Mapping[str, object]] = {}
        self.disabled_filters: list[str] = []

    def create(self, factory: Factory, choice: PluginConfig) -> None:
        """Create a built-in plugin and add it, unless the configuration disables it."""
        given = _arguments(factory, choice)
        # Only a filter has REASONS.
        if hasattr(factory, "REASONS") and not (choice.enabled and choice.filter):
            self.disabled_filters.append(choice.name)
        if not choice.enabled:
            return
        try:
            plugin = factory(**given)
        except ArgumentError as error:
            raise ProfileError(choice.path_of(str(error))) from None
        self.add(plugin, choice, given)
        if _implements(plugin, Configurable):
            self.disabled_filters += plugin.disabled_checks

    def add(self, plugin: object, choice: PluginConfig, given: Mapping[str, object]) -> None:
        """Add a plugin at each extension point that it implements and that `choice` leaves on."""
        if choice.weight is not None and not _implements(plugin, Score):
            raise ProfileError(f"{choice.path}.weight: plugin {choice.name!r} does not score, so it has no weight")
        self.arguments[choice.name] = given
        if _implements(plugin, Filter) and choice.filter:
            self.filters.append(plugin)
        # A Reserve plugin scores what its filter has chosen on each row, so it cannot score without that filter.
        if _implements(plugin, Score) and choice.score and (choice.filter or not _implements(plugin, Reserve)):
            self.scores.append((plugin, _weight(plugin, choice)))


def _profile_of(
    name: str, enabled: _EnabledPlugins, custom: Sequence[Custom], chosen: Mapping[str, PluginConfig]
) -> Profile:
    """Index the plugins by the optional protocols that they implement, so that no cycle has to ask again."""
    filters = enabled.filters
    scorers = [plugin for plugin, _ in enabled.scores]
    leaders = tuple(plugin if _implements(plugin, ArgmaxScore) else None for plugin in scorers)
    incremental = tuple(plugin if _implements(plugin, IncrementalScore) else None for plugin in scorers)
    fixed = frozenset(plugin.NAME for plugin in filters if _implements(plugin, Fixed) and plugin.FIXED)
    customs = {plugin.NAME: plugin for plugin in custom}
    volatile: list[Plugin] = [plugin for plugin in filters if not plugin.ROW_LOCAL and plugin.NAME not in customs]
    volatile += [plugin for plugin in scorers if plugin not in incremental]
    return Profile(
        name=name,
        filters=tuple(filters),
        scores=tuple(enabled.scores),
        leaders=leaders,
        incremental=incremental,
        fixed=fixed,
        volatile={} if any(leaders) else {plugin.NAME: plugin for plugin in volatile},
        skippable=_implementing(filters, Skippable),
        repeatable=_implementing(filters, Repeatable),
        row_filters=_implementing(filters, RowFilter),
        capacity_filters=_implementing(filters, CapacityFilter),
        row_scores=_implementing(scorers, RowScore),
        row_leaders=_implementing(scorers, RowArgmaxScore),
        reservers=tuple(plugin for plugin in filters if _implements(plugin, Reserve)),
        arguments=enabled.arguments,
        custom=customs,
        custom_filters=_implementing(filters, CustomFilter),
        queue_order=_queue_order(custom, chosen),
        disabled_filters=tuple(enabled.disabled_filters),
    )


def _implementing(plugins: Iterable[Plugin], protocol: Callable[..., _P]) -> dict[str, _P]:
    """Return the plugins that implement a protocol, by name."""
    return {plugin.NAME: plugin for plugin in plugins if _implements(plugin, protocol)}


def build_all(
    name: str,
    choices: Iterable[PluginConfig],
    registries: Mapping[str, Sequence[Factory]],
    custom: Mapping[str, Sequence[Custom]] | None = None,
) -> dict[str, Profile]:
    """Build one profile per kind from a single list of choices. Plugin names are unique across kinds.

    `registries` maps each kind to its built-in plugins, and `custom` to the custom ones that `choices` names. Raises
    ProfileError as `build` does.
    """
    chosen = list(choices)
    custom_by_kind = {kind: (custom or {}).get(kind, ()) for kind in registries}
    names = {
        kind: [*map(_name_of, registries[kind]), *(plugin.NAME for plugin in custom_by_kind[kind])]
        for kind in registries
    }
    known = dict.fromkeys(name for of_kind in names.values() for name in of_kind)
    for choice in chosen:
        if choice.name not in known:
            raise ProfileError(f"{choice.path}: unknown plugin {choice.name!r}; known plugins: {', '.join(known)}")
    return {
        kind: build(name, [choice for choice in chosen if choice.name in names[kind]], registry, custom_by_kind[kind])
        for kind, registry in registries.items()
    }


def _implements(plugin: object, protocol: Callable[..., _P]) -> TypeIs[_P]:
    """Like isinstance, but once per class. isinstance with a Protocol is slow, and would dominate `build`."""
    key = type(plugin), protocol
    if key not in _IMPLEMENTS:
        cls = cast("type", protocol)
        has_members = all(hasattr(plugin, name) for name in _members_of(cls))  # isinstance is slowest when it fails
        inherits = cls in type(plugin).__mro__
        _IMPLEMENTS[key] = inherits or (has_members and isinstance(plugin, cls))
    return _IMPLEMENTS[key]


def _check_reasons(plugin: CustomFilter, path: str, earlier: Sequence[Filter]) -> None:
    """Raise ProfileError if a custom filter reuses a reason of an earlier filter, or has too many reasons."""
    for existing in earlier:
        if shared := set(plugin.REASONS) & set(existing.REASONS):
            raise ProfileError(f"{path}: the reason {min(shared)} already belongs to {existing.NAME}; rename it")
    if sum(len(existing.REASONS) for existing in (*earlier, plugin)) > _MAX_REASONS:
        raise ProfileError(f"{path}: the filters of this profile have more than {_MAX_REASONS} reasons")


def _queue_order(custom: Sequence[Custom], chosen: Mapping[str, PluginConfig]) -> QueueOrder | None:
    orders = {plugin.NAME: plugin for plugin in custom if _implements(plugin, QueueOrder)}
    if len(orders) > 1:
        first, second, *_ = orders
        raise ProfileError(f"{chosen[second].path}: {first} already orders the queue; keep only one of the two")
    return next(iter(orders.values()), None)


def _name_of(factory: Factory) -> str:
    name: str = factory.NAME  # type: ignore[attr-defined]  # Callable cannot declare class attributes
    return name


def _arguments(factory: Factory, choice: PluginConfig) -> dict[str, object]:
    """Return the arguments for a built-in plugin: its defaults, overridden by `choice`. Raises ProfileError."""
    accepted: Mapping[str, Sequence[object]] = factory.ARGUMENTS  # type: ignore[attr-defined]  # see _name_of
    given = {argument: values[0] for argument, values in accepted.items() if values}  # the first is the default
    for argument, value in choice.arguments.items():
        path = choice.path_of(argument)
        if argument not in accepted:
            known = ", ".join(accepted) or "none"
            raise ProfileError(f"{path}: unknown argument of {choice.name}; known arguments: {known}")
        # An argument without listed values accepts any value here, and AN_OBJECT in the list accepts any mapping.
        listed_as = AN_OBJECT if isinstance(value, dict) else value
        if accepted[argument] and listed_as not in accepted[argument]:
            raise ProfileError(f"{path}: must be one of {', '.join(map(str, accepted[argument]))}, not {value!r}")
        given[argument] = value
    return given


def _weight(plugin: Score, choice: PluginConfig) -> int:
    return plugin.DEFAULT_WEIGHT if choice.weight is None else choice.weight

"""One profile of a KubeSchedulerConfiguration, interpreted by the rules of kube-scheduler.

A profile lists only its differences from the defaults. So this module also has kube-scheduler's default plugins, with
the extension points at which they run.

A mistake in the profile is an error, such as a plugin that is listed twice. What is valid but has no effect in Berth is
a warning, such as turning off DefaultBinder. `path` is the profile's location in the file, with which each message
starts.
"""

from collections.abc import Iterator, Mapping
from typing import Annotated, Any, Final

import msgspec
from msgspec import Meta

from berth.manifests.schema import Text
from berth.manifests.spelling import suggest
from berth_server.config.file import SchedulerName
from berth_server.objects.frozen import Frozen

_MULTI_POINT: Final = "multiPoint"
_FILTER: Final = ("preFilter", "filter")
_SCORE: Final = ("preScore", "score")
_RESERVE: Final = ("reserve", "preBind")
POINTS_BY_PLUGIN: Final = {
    "NodeName": ("filter",),
    "NodeUnschedulable": ("filter",),
    "TaintToleration": ("filter", *_SCORE),
    "NodeAffinity": (*_FILTER, *_SCORE),
    "NodePorts": _FILTER,
    "NodeResourcesFit": (*_FILTER, *_SCORE),
    "VolumeBinding": (*_FILTER, *_SCORE, *_RESERVE),
    "PodTopologySpread": (*_FILTER, *_SCORE),
    "InterPodAffinity": (*_FILTER, *_SCORE),
    "DynamicResources": (*_FILTER, "score", *_RESERVE),
    "NodeResourcesBalancedAllocation": _SCORE,
    "ImageLocality": ("score",),
    "NodeDeclaredFeatures": _FILTER,
}
"""The default plugins that Berth has under the same name, with the extension points that decide a placement."""
VOLUME_CHECKS: Final = ("VolumeRestrictions", "NodeVolumeLimits", "VolumeBinding", "VolumeZone")
"""Berth's NodeVolumes combines these filters."""
PREEMPTION_PLUGIN: Final = "DefaultPreemption"
RESIZE_PLUGIN: Final = "DeferredPodScheduling"
"""The plugin that lets a running Pod preempt when its resize is deferred."""
ALWAYS_ON_PLUGINS: Final = (
    "SchedulingGates",
    "PrioritySort",
    "DefaultBinder",
    "GangScheduling",
    "TopologyPlacementGenerator",
    "PodGroupPodsCount",
)
"""The default plugins whose work is built into Berth, so that a profile cannot turn them off."""
_RETIRED_PLUGINS: Final = ("AzureDiskLimits", "CinderLimits", "EBSLimits", "GCEPDLimits")
"""Plugins that the files of older kube-schedulers list. NodeVolumeLimits has taken over their work."""
IN_TREE_PLUGINS: Final = frozenset(
    (*POINTS_BY_PLUGIN, *VOLUME_CHECKS, PREEMPTION_PLUGIN, RESIZE_PLUGIN, *ALWAYS_ON_PLUGINS, *_RETIRED_PLUGINS)
)
"""All plugins that come with kube-scheduler. Each counts as enabled unless the profile disables it."""


class _Plugin(Frozen):
    name: Text
    weight: Annotated[int, Meta(ge=0, le=1_000_000)] = 0
    """0 if the file gives no weight."""


class _PluginSet(Frozen):
    """The plugins that a profile enables and disables at one extension point."""

    enabled: tuple[_Plugin, ...] = ()
    disabled: tuple[_Plugin, ...] = ()

    def find_enabled(self, name: str) -> _Plugin | None:
        for plugin in self.enabled:
            if plugin.name == name:
                return plugin
        return None

    def disables(self, name: str) -> bool:
        return any(plugin.name in (name, "*") for plugin in self.disabled)


class _PluginArguments(Frozen):
    name: Text
    args: Mapping[str, Any] = msgspec.field(default_factory=dict)


class KubeProfile(Frozen):
    """The schema of an entry of `profiles`."""

    scheduler_name: SchedulerName | None = None
    plugins: Mapping[str, _PluginSet] = msgspec.field(default_factory=dict)
    plugin_config: tuple[_PluginArguments, ...] = ()
    percentage_of_nodes_to_score: Any = None
    percentage_of_placements_to_score: Any = None

    def runs(self, name: str, point: str) -> bool:
        """Whether kube-scheduler would run the plugin `name` at an extension point.

        The point's own lists override multiPoint, which overrides the defaults. In each, `enabled` wins over
        `disabled`.
        """
        for plugin_set in (self._plugins_at(point), self._plugins_at(_MULTI_POINT)):
            if plugin_set.find_enabled(name) is not None:
                return True
            if plugin_set.disables(name):
                return False
        return name in IN_TREE_PLUGINS

    def listed_weight(self, name: str) -> int | None:
        """Return the weight of a plugin's score: 0 if its entry gives none, and None if it has no entry."""
        for plugin_set in (self._plugins_at("score"), self._plugins_at(_MULTI_POINT)):
            plugin = plugin_set.find_enabled(name)
            if plugin is not None:
                return plugin.weight
        return None

    def out_of_tree_plugins(self) -> list[str]:
        """Return the enabled plugins that do not come with kube-scheduler, each once."""
        names = []
        for plugin_set in self.plugins.values():
            for plugin in plugin_set.enabled:
                if plugin.name not in IN_TREE_PLUGINS and plugin.name not in names:
                    names.append(plugin.name)
        return names

    def _plugins_at(self, point: str) -> _PluginSet:
        return self.plugins.get(point) or _PluginSet()


# --- validation ---------------------------------------------------------------------------------------------------

EXTENSION_POINTS: Final = (
    _MULTI_POINT,
    "preEnqueue",
    "queueSort",
    *_FILTER,
    "postFilter",
    *_SCORE,
    *_RESERVE,
    "permit",
    "bind",
    "postBind",
    "placementGenerate",
    "placementScore",
    "placementFeasible",
    "podGroupPostFilter",
)
COSCHEDULING: Final = "Coscheduling"
"""The plugin of scheduler-plugins. Berth always honours its PodGroups, and needs none of its timeouts."""


def find_profile_errors(profile: KubeProfile, path: str) -> Iterator[str]:
    """Yield a message for each mistake in `plugins` and in `pluginConfig`."""
    for point, plugin_set in profile.plugins.items():
        enabled_names = [plugin.name for plugin in plugin_set.enabled]
        yield from _errors_at_point(point, enabled_names, f"{path}.plugins.{point}")
    yield from _errors_in_arguments(profile, path)


def _errors_at_point(point: str, enabled_names: list[str], path: str) -> Iterator[str]:
    if point not in EXTENSION_POINTS:
        yield f"{path}: is not known; {suggest(point, EXTENSION_POINTS, 'known are')}"

    seen_names: set[str] = set()
    for index, name in enumerate(enabled_names):
        if name in seen_names:
            yield f"{path}.enabled[{index}]: names {name} again; remove one"
        elif point in ("filter", "score") and _is_known_to_lack(name, point):
            yield f"{path}.enabled[{index}]: {name} has no {point}; remove it here"
        seen_names.add(name)


def _is_known_to_lack(name: str, point: str) -> bool:
    return name in POINTS_BY_PLUGIN and point not in POINTS_BY_PLUGIN[name]


def _errors_in_arguments(profile: KubeProfile, path: str) -> Iterator[str]:
    seen_names: set[str] = set()
    for index, entry in enumerate(profile.plugin_config):
        entry_path = f"{path}.pluginConfig[{index}]"
        if entry.name in seen_names:
            yield f"{entry_path}: names {entry.name} again; merge the two"
        seen_names.add(entry.name)
        if entry.name == "PodTopologySpread" and not _has_valid_defaulting(entry.args):
            yield f"{entry_path}.args.defaultingType: must be List, or System without defaultConstraints"


def _has_valid_defaulting(spread_arguments: Mapping[str, Any]) -> bool:
    defaulting_type = spread_arguments.get("defaultingType") or "System"
    if defaulting_type == "List":
        return True
    return defaulting_type == "System" and not spread_arguments.get("defaultConstraints")


def find_profile_warnings(profile: KubeProfile, path: str) -> Iterator[str]:
    """Yield a message for each part of the profile that has no effect in Berth."""
    for point, plugin_set in profile.plugins.items():
        for plugin in plugin_set.disabled:
            reason = _why_disabling_has_no_effect(profile, plugin.name, point)
            if reason is not None:
                yield f"{path}.plugins.{point}.disabled: {reason}, so this has no effect"

    for name, points in POINTS_BY_PLUGIN.items():
        if "reserve" in points and _filters_without_reserving(profile, name):
            yield f"{path}.plugins: Berth runs reserve and preBind of {name} whenever it runs its filter"

    for index, entry in enumerate(profile.plugin_config):
        if _is_unknown_plugin(profile, entry.name):
            yield f"{path}.pluginConfig[{index}]: {entry.name} is not enabled, so this has no effect"


def _why_disabling_has_no_effect(profile: KubeProfile, name: str, point: str) -> str | None:
    if name == "PrioritySort" and profile.runs(COSCHEDULING, "queueSort"):
        return None  # Coscheduling sorts by priority and the age of the group, as Berth does
    if name in ALWAYS_ON_PLUGINS and not profile.runs(name, point):
        return f"a profile cannot turn {name} off in Berth"
    if name != "*" and _is_unknown_plugin(profile, name):
        return f"{name} is not a default plugin"
    return None


def _filters_without_reserving(profile: KubeProfile, name: str) -> bool:
    reserves = profile.runs(name, "reserve") and profile.runs(name, "preBind")
    return profile.runs(name, "filter") and not reserves


def _is_unknown_plugin(profile: KubeProfile, name: str) -> bool:
    """Whether the plugin neither comes with kube-scheduler, nor is enabled anywhere in the profile."""
    return name not in IN_TREE_PLUGINS and name not in profile.out_of_tree_plugins()

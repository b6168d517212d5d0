"""One profile of a KubeSchedulerConfiguration, and which plugins kube-scheduler would run for it.

A profile lists only its differences from the defaults. So this module also has kube-scheduler's default plugins, with
the extension points at which they run.
"""

from collections.abc import Mapping
from typing import Annotated, Any, Final

import msgspec
from msgspec import Meta

from berth.manifests.schema import Text
from berth_server.config.kinds import SchedulerName
from berth_server.objects.frozen import Frozen

_MULTI_POINT: Final = "multiPoint"
_FILTER: Final = ("preFilter", "filter")
_SCORE: Final = ("preScore", "score")
_RESERVE: Final = ("reserve", "preBind")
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
COSCHEDULING: Final = "Coscheduling"
"""The plugin of scheduler-plugins. Berth always honours its PodGroups, and needs none of its timeouts."""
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

"""Translates one profile of kube-scheduler: which plugins run at which extension points, and with what arguments.

kube-scheduler turns a plugin on or off at each extension point, such as preFilter, filter and reserve. A plugin in
Berth has only two switches, `filter` and `score`. For example, `score: {disabled: [{name: ImageLocality}]}` becomes a
`PluginConfig` for ImageLocality with `score=False`.

What has no effect in Berth gives a warning. An enabled plugin that Berth lacks goes to `ProfileConfig.unsupported`.
"""

from collections.abc import Iterator, Mapping, Sequence
from typing import Annotated, Any, Final

import msgspec
from msgspec import Meta

from berth.manifests.schema import Text
from berth_server.config.file import DEFAULT_PROFILE, PLUGIN_GROUP, PluginConfig, ProfileConfig
from berth_server.config.kinds import SchedulerName
from berth_server.objects.frozen import Frozen
from berth_server.objects.installed import entry_points

_MULTI_POINT: Final = "multiPoint"
_FILTER: Final = ("preFilter", "filter")
_SCORE: Final = ("preScore", "score")
_RESERVE: Final = ("reserve", "preBind")
_POINTS: Final = (
    *(_MULTI_POINT, "preEnqueue", "queueSort", *_FILTER, "postFilter", *_SCORE, *_RESERVE, "permit", "bind"),
    *("postBind", "placementGenerate", "placementScore", "placementFeasible", "podGroupPostFilter"),
)
_SAME_NAME: Final = {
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
_VOLUME_CHECKS: Final = ("VolumeRestrictions", "NodeVolumeLimits", "VolumeBinding", "VolumeZone")
"""Berth's NodeVolumes combines these filters."""
_PREEMPTION: Final = "DefaultPreemption"
_RESIZES: Final = "DeferredPodScheduling"
"""The plugin that lets a running Pod preempt when its resize is deferred."""
_ALWAYS_ON: Final = (
    *("SchedulingGates", "PrioritySort", "DefaultBinder"),
    *("GangScheduling", "TopologyPlacementGenerator", "PodGroupPodsCount"),
)
"""The default plugins whose work is built into Berth, so that a profile cannot turn them off."""
_COSCHEDULING: Final = "Coscheduling"
"""The plugin of scheduler-plugins. Berth always honours its PodGroups, and needs none of its timeouts."""
_RETIRED: Final = ("AzureDiskLimits", "CinderLimits", "EBSLimits", "GCEPDLimits")
"""Plugins that the files of older kube-schedulers list. NodeVolumeLimits has taken over their work."""
_IN_TREE: Final = frozenset((*_SAME_NAME, *_VOLUME_CHECKS, _PREEMPTION, _RESIZES, *_ALWAYS_ON, *_RETIRED))
"""All plugins that come with kube-scheduler. Each counts as enabled unless the profile disables it."""
_SKIPPED_ARGUMENTS: Final = {
    "VolumeBinding": ("bindTimeoutSeconds",),
    "DynamicResources": ("filterTimeout",),
}
"""By plugin, the arguments that are accepted and ignored."""


def _lacks_point(name: str, point: str) -> bool:
    """Whether a plugin is known not to have an extension point. Only the points of `_SAME_NAME` are known."""
    return name in _SAME_NAME and point not in _SAME_NAME[name]


class _Plugin(Frozen):
    name: Text
    weight: Annotated[int, Meta(ge=0, le=1_000_000)] = 0


class _PluginSet(Frozen):
    """The plugins that a profile enables and disables at one extension point."""

    enabled: tuple[_Plugin, ...] = ()
    disabled: tuple[_Plugin, ...] = ()

    def entry(self, name: str) -> _Plugin | None:
        return next((plugin for plugin in self.enabled if plugin.name == name), None)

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


class ProfileTranslator:
    """Translates one profile, and collects errors and warnings. The result is valid only while `faults` is empty."""

    def __init__(self, entry: KubeProfile, path: str) -> None:
        self._entry = entry
        self._path = path
        self.faults: list[str] = []
        self.warnings: list[str] = []

    def profile(self, ignored_resources: Sequence[str]) -> ProfileConfig:
        """Return the profile. `ignored_resources` are those that the extenders manage."""
        self._check_points()
        self._check_arguments()
        plugin_sets = self._entry.plugins.values()
        enabled = [plugin.name for point in plugin_sets for plugin in point.enabled]
        out_of_tree = dict.fromkeys(name for name in enabled if name not in _IN_TREE)
        # A plugin that was ported to Berth under its old name runs, so that the file need not change.
        installed = entry_points(group=PLUGIN_GROUP).names if out_of_tree else set()
        plugins = [self._plugin(name, self._arguments(name, ignored_resources)) for name in _SAME_NAME]
        unchecked = [name for name in _VOLUME_CHECKS if not self._runs(name, "filter")]
        plugins.append(PluginConfig("NodeVolumes", arguments={"disabledChecks": unchecked}, path=self._path))
        plugins += [self._plugin(name, self._arguments(name)) for name in out_of_tree if name in installed]
        self.warnings += self._differences()
        name = self._entry.scheduler_name or ""
        return ProfileConfig(
            f"scheduler/{name}" if name == DEFAULT_PROFILE else name,  # Berth's own first profile has that name
            tuple(plugins),
            scheduler_names=(name,),
            preemption=self._runs(_PREEMPTION, "postFilter"),
            resize_preemption=self._runs(_RESIZES, "filter"),
            unsupported=tuple(
                plugin_name
                for plugin_name in out_of_tree
                if plugin_name not in installed and plugin_name != _COSCHEDULING
            ),
        )

    def _plugins_at(self, point: str) -> _PluginSet:
        return self._entry.plugins.get(point) or _PluginSet()

    def _runs(self, name: str, point: str) -> bool:
        """Whether kube-scheduler would run the plugin `name` at an extension point.

        The point's own lists override multiPoint, which overrides the defaults. In each, `enabled` wins over
        `disabled`.
        """
        for plugins in (self._plugins_at(point), self._plugins_at(_MULTI_POINT)):
            if plugins.entry(name) is not None:
                return True
            if plugins.disables(name):
                return False
        return name in _IN_TREE

    def _weight(self, name: str) -> int | None:
        """Return the score weight that the profile gives a plugin, or None to keep the plugin's default."""
        entry = self._plugins_at("score").entry(name) or self._plugins_at(_MULTI_POINT).entry(name)
        if entry is None:
            return None
        if name not in _SAME_NAME:
            return entry.weight or None  # 0 means that the file gives no weight
        if "score" not in _SAME_NAME[name]:
            return None
        # A plugin that is listed without a weight gets 1 in kube-scheduler, and not its default weight.
        return entry.weight or 1

    def _plugin(self, name: str, arguments: dict[str, Any]) -> PluginConfig:
        filters = self._runs(name, "filter")
        if name == "NodeAffinity" and not filters and self._runs(name, "preFilter"):
            # Its PreFilter alone still keeps the Pod of a DaemonSet on the Node that it names.
            filters = True
            arguments = arguments | {"onlyNodeNames": True}
        # Where the plugin's arguments are, for messages. Without an entry there are no arguments, so any index serves.
        indexes = (index for index, config in enumerate(self._entry.plugin_config) if config.name == name)
        return PluginConfig(
            name,
            weight=self._weight(name),
            arguments=arguments,
            path=f"{self._path}.plugins ({name})",
            filter=filters,
            score=self._runs(name, "score"),
            arguments_path=f"{self._path}.pluginConfig[{next(indexes, 0)}].args",
        )

    def _arguments(self, name: str, ignored_resources: Sequence[str] = ()) -> dict[str, Any]:
        """Return a plugin's arguments from `pluginConfig`, in the form that Berth's plugin takes."""
        given = next((config.args for config in self._entry.plugin_config if config.name == name), {})
        skipped = ("apiVersion", "kind", *_SKIPPED_ARGUMENTS.get(name, ()))
        arguments = {key: value for key, value in given.items() if key not in skipped and value is not None}
        if name == "NodeResourcesFit" and ignored_resources:
            arguments["ignoredResources"] = list(ignored_resources)  # kube-scheduler replaces the profile's list
        if name == "PodTopologySpread":
            # Berth's plugin takes only the list, which counts only with `defaultingType: List`.
            constraints = arguments.pop("defaultConstraints", [])
            if arguments.pop("defaultingType", "") == "List":
                arguments["defaultConstraints"] = constraints
        return arguments

    def _check_points(self) -> None:
        for point, plugins in self._entry.plugins.items():
            path = f"{self._path}.plugins.{point}"
            if point not in _POINTS:
                self.faults.append(f"{path}: is not known; known are {', '.join(_POINTS)}")
            seen: set[str] = set()
            for index, plugin in enumerate(plugins.enabled):
                if plugin.name in seen:
                    self.faults.append(f"{path}.enabled[{index}]: names {plugin.name} again; remove one")
                elif point in ("filter", "score") and _lacks_point(plugin.name, point):
                    self.faults.append(f"{path}.enabled[{index}]: {plugin.name} has no {point}; remove it here")
                seen.add(plugin.name)

    def _check_arguments(self) -> None:
        seen: set[str] = set()
        for index, config in enumerate(self._entry.plugin_config):
            path = f"{self._path}.pluginConfig[{index}]"
            if config.name in seen:
                self.faults.append(f"{path}: names {config.name} again; merge the two")
            seen.add(config.name)
            defaulting = config.args.get("defaultingType") or "System"
            if config.name != "PodTopologySpread" or defaulting == "List":
                continue
            if defaulting != "System" or config.args.get("defaultConstraints"):
                self.faults.append(f"{path}.args.defaultingType: must be List, or System without defaultConstraints")

    def _differences(self) -> Iterator[str]:
        """Yield a warning for each part of the profile that has no effect in Berth."""
        for point, plugins in self._entry.plugins.items():
            for plugin in plugins.disabled:
                path = f"{self._path}.plugins.{point}.disabled"
                if plugin.name == "PrioritySort" and self._runs(_COSCHEDULING, "queueSort"):
                    continue  # Coscheduling sorts by priority and the age of the group, as Berth does
                if plugin.name in _ALWAYS_ON and not self._runs(plugin.name, point):
                    yield f"{path}: a profile cannot turn {plugin.name} off in Berth, so this has no effect"
                elif plugin.name != "*" and plugin.name not in _IN_TREE and not self._runs_anywhere(plugin.name):
                    yield f"{path}: {plugin.name} is not a default plugin, so this has no effect"
        for name, points in _SAME_NAME.items():
            if "reserve" in points and self._runs(name, "filter") and not all(self._runs(name, at) for at in _RESERVE):
                yield f"{self._path}.plugins: Berth runs reserve and preBind of {name} whenever it runs its filter"
        for index, config in enumerate(self._entry.plugin_config):
            if config.name not in _IN_TREE and not self._runs_anywhere(config.name):
                yield f"{self._path}.pluginConfig[{index}]: {config.name} is not enabled, so this has no effect"

    def _runs_anywhere(self, name: str) -> bool:
        return any(plugins.entry(name) is not None for plugins in self._entry.plugins.values())

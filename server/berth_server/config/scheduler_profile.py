"""Translates one profile of kube-scheduler: which plugins run at which extension points, and with what arguments.

kube-scheduler turns a plugin on or off at each extension point, such as preFilter, filter and reserve. A plugin in
Berth has only two switches, `filter` and `score`. For example, `score: {disabled: [{name: ImageLocality}]}` becomes a
`PluginConfig` for ImageLocality with `score=False`.

An enabled plugin that Berth lacks goes to `ProfileConfig.unsupported`.
"""

from collections.abc import Sequence
from typing import Any, Final

from berth_server.config.file import DEFAULT_PROFILE, PLUGIN_GROUP, PluginConfig, ProfileConfig
from berth_server.config.kube_profile import (
    COSCHEDULING,
    POINTS_BY_PLUGIN,
    PREEMPTION_PLUGIN,
    RESIZE_PLUGIN,
    VOLUME_CHECKS,
    KubeProfile,
)
from berth_server.objects.installed import entry_points

_SKIPPED_ARGUMENTS: Final = {
    "VolumeBinding": ("bindTimeoutSeconds",),
    "DynamicResources": ("filterTimeout",),
}
"""By plugin, the arguments that are accepted and ignored."""


def translate_profile(profile: KubeProfile, path: str, extender_resources: Sequence[str]) -> ProfileConfig:
    """Return Berth's equivalent of the profile. `path` is its location in the file, for messages.

    `extender_resources` are the resources that extenders manage, and that the scheduler must ignore.
    """
    out_of_tree = profile.out_of_tree_plugins()
    # A plugin that was ported to Berth under its old name runs, so that the file need not change.
    installed = entry_points(group=PLUGIN_GROUP).names if out_of_tree else set()
    ported = [name for name in out_of_tree if name in installed]
    unsupported = [name for name in out_of_tree if name not in installed and name != COSCHEDULING]

    plugins = [_translate_plugin(profile, path, name, extender_resources) for name in POINTS_BY_PLUGIN]
    plugins.append(_translate_volume_checks(profile, path))
    plugins += [_translate_plugin(profile, path, name, extender_resources) for name in ported]

    scheduler_name = profile.scheduler_name or ""
    return ProfileConfig(
        name=_profile_name_for(scheduler_name),
        plugins=tuple(plugins),
        scheduler_names=(scheduler_name,),
        preemption=profile.runs(PREEMPTION_PLUGIN, "postFilter"),
        resize_preemption=profile.runs(RESIZE_PLUGIN, "filter"),
        unsupported=tuple(unsupported),
    )


def _profile_name_for(scheduler_name: str) -> str:
    if scheduler_name == DEFAULT_PROFILE:  # Berth's own first profile has that name
        return f"scheduler/{scheduler_name}"
    return scheduler_name


def _translate_volume_checks(profile: KubeProfile, path: str) -> PluginConfig:
    """Berth has one plugin for kube-scheduler's four filters of volumes."""
    disabled_checks = [name for name in VOLUME_CHECKS if not profile.runs(name, "filter")]
    return PluginConfig("NodeVolumes", arguments={"disabledChecks": disabled_checks}, path=path)


def _translate_plugin(profile: KubeProfile, path: str, name: str, extender_resources: Sequence[str]) -> PluginConfig:
    arguments = _translate_arguments(profile, name, extender_resources)
    runs_filter = profile.runs(name, "filter")
    if name == "NodeAffinity" and not runs_filter and profile.runs(name, "preFilter"):
        # Its PreFilter alone still keeps the Pod of a DaemonSet on the Node that it names.
        runs_filter = True
        arguments["onlyNodeNames"] = True

    # Without an entry in pluginConfig there are no arguments for a message to point at, so any index serves.
    arguments_index = _index_in_plugin_config(profile, name) or 0
    return PluginConfig(
        name,
        weight=_translate_weight(profile, name),
        arguments=arguments,
        path=f"{path}.plugins ({name})",
        filter=runs_filter,
        score=profile.runs(name, "score"),
        arguments_path=f"{path}.pluginConfig[{arguments_index}].args",
    )


def _translate_weight(profile: KubeProfile, name: str) -> int | None:
    """Return the score weight that the profile gives a plugin, or None to keep the plugin's default."""
    weight = profile.listed_weight(name)
    if weight is None:
        return None
    is_listed_without_weight = weight == 0

    if name not in POINTS_BY_PLUGIN:  # a ported plugin
        return None if is_listed_without_weight else weight
    if "score" not in POINTS_BY_PLUGIN[name]:
        return None
    # A plugin that is listed without a weight gets 1 in kube-scheduler, and not its default weight.
    return 1 if is_listed_without_weight else weight


def _translate_arguments(profile: KubeProfile, name: str, extender_resources: Sequence[str]) -> dict[str, Any]:
    """Return a plugin's arguments from `pluginConfig`, in the form that Berth's plugin takes."""
    index = _index_in_plugin_config(profile, name)
    given = {} if index is None else profile.plugin_config[index].args
    skipped = ("apiVersion", "kind", *_SKIPPED_ARGUMENTS.get(name, ()))
    arguments = {key: value for key, value in given.items() if key not in skipped and value is not None}

    if name == "NodeResourcesFit" and extender_resources:
        arguments["ignoredResources"] = list(extender_resources)  # kube-scheduler replaces the profile's list
    if name == "PodTopologySpread":
        # Berth's plugin has no `defaultingType`. It takes only the constraints, which count only with the type List.
        defaulting_type = arguments.pop("defaultingType", "")
        constraints = arguments.pop("defaultConstraints", [])
        if defaulting_type == "List":
            arguments["defaultConstraints"] = constraints
    return arguments


def _index_in_plugin_config(profile: KubeProfile, name: str) -> int | None:
    for index, entry in enumerate(profile.plugin_config):
        if entry.name == name:
            return index
    return None

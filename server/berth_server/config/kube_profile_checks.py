"""Checks one profile of a KubeSchedulerConfiguration.

A mistake in the profile is an error, such as a plugin that is listed twice. What is valid but has no effect in Berth is
a warning, such as turning off DefaultBinder. `path` is the profile's location in the file, with which each message
starts.
"""

from collections.abc import Iterator, Mapping
from typing import Any

from berth_server.config.kube_profile import (
    ALWAYS_ON_PLUGINS,
    COSCHEDULING,
    EXTENSION_POINTS,
    IN_TREE_PLUGINS,
    POINTS_BY_PLUGIN,
    KubeProfile,
)


def find_profile_errors(profile: KubeProfile, path: str) -> Iterator[str]:
    """Yield a message for each mistake in `plugins` and in `pluginConfig`."""
    for point, plugin_set in profile.plugins.items():
        enabled_names = [plugin.name for plugin in plugin_set.enabled]
        yield from _errors_at_point(point, enabled_names, f"{path}.plugins.{point}")
    yield from _errors_in_arguments(profile, path)


def _errors_at_point(point: str, enabled_names: list[str], path: str) -> Iterator[str]:
    if point not in EXTENSION_POINTS:
        yield f"{path}: is not known; known are {', '.join(EXTENSION_POINTS)}"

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

"""Completes what older versions of Berth stored in a shorter form, so that the scheduler sees one form.

`migrate` works on the parsed JSON, with the record names of format 2. The kinds and names below are stored data.
"""

from collections.abc import Iterable
from dataclasses import replace
from typing import Any, Final

import msgspec

from berth_server.api.decisions import Result
from berth_server.config.file import Config, PluginConfig, ProfileConfig
from berth_server.inspection.replay.encoding import TYPE_KEY
from berth_server.objects.related import FROM_FILES, Related

_GUESSES_AT_JOBS: Final = ("has_controller", "is_of_workflow", "idle_since", "busy_since", "job_lasts_until")
"""The fields from which 0.12.0 inferred a workspace's job. Without them, the workspace stays on its Pod."""


def migrate(raw: dict[str, Any]) -> None:
    """Rewrite the records of a parsed document in place, also those in its undo log."""
    # The last part of an entry in the undo log is the value that the change replaced.
    replaced = (entry[-1] for entry in raw.get("journal", ()))
    stored = (record for section in ("related", "shared", "items", "queue") for record in raw.get(section, ()))
    for record in (*stored, *replaced):
        match record:
            case {"$type": "RelatedObject"}:
                record["value"] = _current(record["kind"], record["value"])
            case {"$type": "PodSpec", "images": list(images)} if images:
                record.setdefault("running_containers", len(images))  # a Pod never has fewer images
            case {"$type": "Item", "phase": "Pending", "status": {"stall": dict(stall)} as status}:
                status.setdefault("obstacles", [stall])
            case {"$type": "QueueEntry", "key": {"slots": int(slots)} as key}:
                key.setdefault("requests", [["runs", slots]])


def _current(kind: str, value: Any) -> Any:
    """Return the value of a related object in today's form. For example, a claim was once only its volume's name."""
    match kind, value:
        case "PersistentVolumeClaim", str(volume):
            return {TYPE_KEY: kind, "volume": volume, "is_provisional": True}
        case "CSINode", dict(limits) if TYPE_KEY not in limits:
            return {TYPE_KEY: kind, "limits": limits}
        case "CSIDriver", bool(must_be_installed):
            return {TYPE_KEY: kind, "must_be_installed": must_be_installed, "reports_capacity": False}
        case "PersistentWorkspace", dict(workspace):
            return {name: field for name, field in workspace.items() if name not in _GUESSES_AT_JOBS}
        case "PodPause", dict(pause):
            return {name: field for name, field in pause.items() if name != "probe_at_slots"}
        case "DeviceClass", {"$type": "Reference", "target": resource}:
            # The selectors were not stored. One of an unknown type keeps the class from matching every device.
            spec = {"extendedResourceName": resource, "selectors": [{}]}
            return {TYPE_KEY: "DeviceObject", "json": msgspec.json.encode({"spec": spec}).decode()}
    return value


# --- the rules of the versions up to 0.11.0 ---------------------------------------------------------------------------


def shows_workspace_binding(related: Iterable[Related]) -> bool:
    """Whether the versions from 0.5.0 on would have concluded that kruntimes binds workspaces."""
    return any(
        each.kind in ("WorkspaceBinding", FROM_FILES)
        or (each.kind == "PersistentWorkspace" and each.value.phase in ("Bound", "Lost"))
        for each in related
    )


def with_old_rules(config: Config, *, ignores_unbound: bool) -> Config:
    """Return the configuration with which today's plugins decide as these versions did."""
    if config.run_mode == "off":
        return config
    profiles = (_with_old_plugins(each, ignores_unbound=ignores_unbound) for each in config.profiles)
    return replace(config, profiles=tuple(profiles))


def _with_old_plugins(profile: ProfileConfig, *, ignores_unbound: bool) -> ProfileConfig:
    plugins = {plugin.name: plugin for plugin in profile.plugins}
    plugins["LeavingPods"] = PluginConfig("LeavingPods", enabled=False)  # they stored a leaving Pod without its slots
    given = plugins.get("WorkspacePlacement", PluginConfig("WorkspacePlacement"))
    if ignores_unbound and given.arguments.get("unbound") != "wait":
        plugins[given.name] = replace(given, arguments={**given.arguments, "unbound": "ignore"})
    return replace(profile, plugins=tuple(plugins.values()))


def without_lost_workspace(result: Result) -> Result:
    """Drop a clause of the message that the versions up to 0.4.0 did not write, so that a replay compares the rest."""
    if result.diagnosis is None:
        return result
    message = result.diagnosis.message.replace("; its workspace was lost", "")
    return replace(result, diagnosis=replace(result.diagnosis, message=message))

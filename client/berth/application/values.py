"""Looks up fields in manifests whose shape has not been validated.

A user's file may have anything anywhere, such as a string for `spec`. These functions never raise for that:
`text(manifest, "spec", "nodeName")` is "" unless the whole path exists and ends in a string.
"""

from typing import Any, Final

from berth.manifests.gangs import LABEL, GangLink, link_of
from berth.manifests.places import Path, value_at

JSON = dict[str, Any]
TEMPLATES: Final[dict[str, Path]] = {
    **dict.fromkeys(
        ("Deployment", "ReplicaSet", "StatefulSet", "DaemonSet", "Job", "ReplicationController"), ("spec", "template")
    ),
    "CronJob": ("spec", "jobTemplate", "spec", "template"),
    "PodTemplate": ("template",),
    "Pod": (),
}
"""The path of the Pod template in each kind that the server can place."""
GROUPS: Final = ("PodGroup", "CompositePodGroup")


get: Final = value_at
"""Returns the value at a path, or None. The readers below are its typed forms."""


def mapping(value: Any, *path: str | int) -> JSON:
    """Return the object at a path, or an empty one."""
    return field if isinstance(field := get(value, *path), dict) else {}


def text(value: Any, *path: str | int) -> str:
    """Return the string at a path, or an empty one."""
    return field if isinstance(field := get(value, *path), str) else ""


def sequence(value: Any, *path: str | int) -> list[Any]:
    """Return the list at a path, or an empty one."""
    return field if isinstance(field := get(value, *path), list) else []


def put(value: Any, path: Path, new: Any) -> Any:
    """Return a copy with `new` at a path of keys. The original is not changed, because YAML aliases share values."""
    if not path:
        return new
    return {**mapping(value), path[0]: put(get(value, path[0]), path[1:], new)}


def dotted(path: Path) -> str:
    """Format a path as `spec.containers[0].name`."""
    return "".join(f"[{step}]" if isinstance(step, int) else f".{step}" for step in path).removeprefix(".")


def api_group(manifest: Any) -> str:
    """Return the API group, which is empty for the core group."""
    return text(manifest, "apiVersion").rpartition("/")[0]


def template_of(manifest: Any) -> JSON:
    """Return the Pod template of a built-in kind, or an empty object for any other kind."""
    path = TEMPLATES.get(text(manifest, "kind"))
    return {} if path is None else mapping(manifest, *path)


def gang_of(manifest: Any) -> GangLink | None:
    """Return the gang that the Pods of a manifest name by a label or an annotation. The Workload API overrides it."""
    template = template_of(manifest)
    if get(template, "spec", "schedulingGroup") or get(manifest, "spec", "scheduling"):
        return None
    return link_of(mapping(template, "metadata", "labels"), mapping(template, "metadata", "annotations"))


def has_berth_gang(manifest: Any) -> bool:
    """Whether the Pods name a gang that is meant for Berth. The server then finds its PodGroup, if it needs one."""
    link = gang_of(manifest)
    if link is None:
        return False
    has_berths_label = link.source == LABEL
    return has_berths_label or text(template_of(manifest), "spec", "schedulerName") == "berth"


def pod_count(manifest: JSON) -> int:
    """Return how many Pods of a built-in kind run at once. An invalid count is left for the server to report."""
    template_path = TEMPLATES.get(manifest["kind"], ())
    spec = mapping(manifest, *template_path[:-1])  # the counts are beside the template
    keys = ("parallelism", "completions") if manifest["kind"] in ("Job", "CronJob") else ("replicas",)
    # A Job runs the smaller of its parallelism and its completions. Only the first of the keys defaults to 1.
    first, *others = (spec.get(key) for key in keys)
    return min([first if type(first) is int else 1, *(count for count in others if type(count) is int)])

"""Looks up fields in manifests whose shape has not been validated.

A user's file may have anything anywhere, such as a string for `spec`. These functions never raise for that:
`text(manifest, "spec", "nodeName")` is "" unless the whole path exists and ends in a string.
"""

from collections.abc import Collection, Iterator
from typing import Any, Final

from berth.manifests.gangs import LABEL, GangLink, link_of
from berth.manifests.locations import Path, value_at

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
_MAX_COUNT_DIGITS: Final = 9


get: Final = value_at
"""Returns the value at a path, or None. The readers below are its typed forms."""


def mapping(value: Any, *path: str | int) -> JSON:
    """Return the object at a path, or an empty one."""
    field = get(value, *path)
    return field if isinstance(field, dict) else {}


def text(value: Any, *path: str | int) -> str:
    """Return the string at a path, or an empty one."""
    field = get(value, *path)
    return field if isinstance(field, str) else ""


def sequence(value: Any, *path: str | int) -> list[Any]:
    """Return the list at a path, or an empty one."""
    field = get(value, *path)
    return field if isinstance(field, list) else []


def keys_or_indexes(value: Any) -> list[str | int]:
    """Return the keys of an object or the indexes of a list. Any other value has none."""
    if isinstance(value, list):
        return list(range(len(value)))
    return list(mapping(value))


def values_in(value: Any) -> list[Any]:
    """Return the values of an object or the elements of a list. Any other value has none."""
    if isinstance(value, dict):
        return list(value.values())
    return sequence(value)


def keys_and_values_below(root: Any) -> Iterator[Any]:
    """Yield `root`, and each key and value in it at any depth. It does not recurse, so any depth is safe."""
    queue = [root]
    for value in queue:  # the queue grows during the loop
        yield value
        queue += mapping(value).keys()
        queue += values_in(value)


def parse_count(digits: str) -> int | None:
    """Return the number in an annotation, or None if it is no number."""
    if not digits.isdecimal():
        return None
    return int(digits[:_MAX_COUNT_DIGITS])  # `int` refuses very long text


def put(value: Any, path: Path, new: Any) -> Any:
    """Return a copy with `new` at a path of keys. The original is not changed, because YAML aliases share values."""
    if not path:
        return new
    key = path[0]
    changed_child = put(get(value, key), path[1:], new)
    return {**mapping(value), key: changed_child}


def dotted(path: Path) -> str:
    """Format a path as `spec.containers[0].name`."""
    return "".join(f"[{step}]" if isinstance(step, int) else f".{step}" for step in path).removeprefix(".")


def api_group(manifest: Any) -> str:
    """Return the API group, which is empty for the core group."""
    group, _, _version = text(manifest, "apiVersion").rpartition("/")
    return group


def template_path_of(manifest: JSON) -> Path:
    """Return the path of the Pod template. It is empty for a Pod, and for a kind that has no template."""
    return TEMPLATES.get(manifest["kind"], ())


def template_of(manifest: Any) -> JSON:
    """Return the Pod template of a built-in kind, or an empty object for any other kind."""
    path = TEMPLATES.get(text(manifest, "kind"))
    return {} if path is None else mapping(manifest, *path)


def uses_workload_api(manifest: Any) -> bool:
    """Whether the manifest asks for a group through Kubernetes' own fields."""
    return bool(get(template_of(manifest), "spec", "schedulingGroup") or get(manifest, "spec", "scheduling"))


def gang_of(manifest: Any) -> GangLink | None:
    """Return the gang that the Pods of a manifest name by a label or an annotation. The Workload API overrides it."""
    if uses_workload_api(manifest):
        return None
    template = template_of(manifest)
    return link_of(mapping(template, "metadata", "labels"), mapping(template, "metadata", "annotations"))


def has_berth_gang(manifest: Any) -> bool:
    """Whether the Pods name a gang that is meant for Berth. The server then finds its PodGroup, if it needs one."""
    link = gang_of(manifest)
    if link is None:
        return False
    has_berths_label = link.source == LABEL
    return has_berths_label or text(template_of(manifest), "spec", "schedulerName") == "berth"


def is_suspended(workload: JSON) -> bool:
    """Whether a workload, such as a Job or a CronJob, has `spec.suspend` set."""
    return get(workload, "spec", "suspend") is True


def pod_count(manifest: JSON) -> int:
    """Return how many Pods of a built-in kind run at once. An invalid count is left for the server to report."""
    spec = mapping(manifest, *template_path_of(manifest)[:-1])  # the counts are beside the template
    if manifest["kind"] not in ("Job", "CronJob"):
        return _integer_or_default(spec.get("replicas"), default=1)
    parallelism = _integer_or_default(spec.get("parallelism"), default=1)
    completions = _integer_or_default(spec.get("completions"), default=parallelism)
    return min(parallelism, completions)


def _integer_or_default(value: Any, default: int) -> int:
    return value if type(value) is int else default


def is_hook_of_other_events(body: JSON, events: Collection[str]) -> bool:
    """Whether the object is a hook of Helm, such as a test, that Helm creates at none of these events."""
    annotation = text(body, "metadata", "annotations", "helm.sh/hook")
    own_events = {event.strip().lower() for event in annotation.split(",")}
    return bool(annotation) and own_events.isdisjoint(events)

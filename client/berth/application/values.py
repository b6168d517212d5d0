"""Looks up fields in manifests whose shape has not been validated."""

from typing import Any, Final

from berth.manifests.places import Path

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


def get(value: Any, *path: str | int) -> Any:
    """Return the value at a path, or None."""
    for step in path:
        if isinstance(value, list) and isinstance(step, int):
            value = value[step] if step < len(value) else None
        else:
            value = value.get(step) if isinstance(value, dict) else None
    return value


def mapping(value: Any, *path: str | int) -> JSON:
    """Return the object at a path, or an empty one."""
    return found if isinstance(found := get(value, *path), dict) else {}


def text(value: Any, *path: str | int) -> str:
    """Return the string at a path, or an empty one."""
    return found if isinstance(found := get(value, *path), str) else ""


def sequence(value: Any, *path: str | int) -> list[Any]:
    """Return the list at a path, or an empty one."""
    return found if isinstance(found := get(value, *path), list) else []


def put(value: Any, path: Path, new: Any) -> Any:
    """Return a copy with `new` at a path of keys. The original is not changed, because YAML aliases share values."""
    if not path:
        return new
    return {**mapping(value), path[0]: put(get(value, path[0]), path[1:], new)}


def dotted(path: Path) -> str:
    """Format a path as `spec.containers[0].name`."""
    return "".join(f"[{each}]" if isinstance(each, int) else f".{each}" for each in path).removeprefix(".")


def api_group(manifest: Any) -> str:
    """Return the API group, which is empty for the core group."""
    return text(manifest, "apiVersion").rpartition("/")[0]


def pod_count(manifest: JSON) -> int:
    """Return how many Pods of a built-in kind run at once. An invalid count is left for the server to report."""
    spec = mapping(manifest, *TEMPLATES.get(manifest["kind"], ())[:-1])
    keys = ("parallelism", "completions") if manifest["kind"] in ("Job", "CronJob") else ("replicas",)
    first, *others = (spec.get(key) for key in keys)
    return min([first if type(first) is int else 1, *(each for each in others if type(each) is int)])

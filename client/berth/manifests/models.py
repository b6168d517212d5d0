"""Converts the Python values that programs have for manifests to JSON values.

These are the models of the `kubernetes` and `kubernetes_asyncio` clients, the snake_case result of their `to_dict()`,
and the dates and times that PyYAML makes of timestamps. Neither client is imported.
"""

import re
from collections.abc import Mapping
from datetime import UTC, date, datetime
from typing import Any, Final, Protocol

_FREE_KEYS: Final = frozenset(
    {"labels", "annotations", "matchLabels", "nodeSelector", "limits", "requests", "overhead", "capacity", "parameters"}
    | {"options", "volumeAttributes", "allocatedResources", "allocatedResourceStatuses", "allocatable", "podFixed"}
    | {"resources", "hard", "used", "default", "defaultRequest", "max", "min", "maxLimitRequestRatio", "data"}
    | {"userAnnotations"}
)
"""The fields whose keys are the user's, and so keep their underscores."""
_ACRONYMS: Final = re.compile(r"(Api|Cidr|Fqdn|Id|Io|Ip|Ipc|Pid|Uri|Uuid)(?![a-z])|(Wwn|Cidr|WwN|CidR|Ip)(?=s)")
"""The words that the API writes in capitals, as in `hostIP` and, before a plural s, `podCIDRs`."""
_API_VERSIONS: Final = {
    **dict.fromkeys(("Deployment", "ReplicaSet", "StatefulSet", "DaemonSet"), "apps/v1"),
    **dict.fromkeys(("Job", "CronJob"), "batch/v1"),
    **dict.fromkeys(("Pod", "PodTemplate", "ReplicationController", "Service", "PersistentVolumeClaim"), "v1"),
}


class Model(Protocol):
    """An object of a Kubernetes client, such as a V1Job."""

    def to_dict(self) -> Any:
        """Return the fields, with snake_case names."""


def as_json(manifest: Mapping[str, Any] | Model) -> dict[str, Any]:
    """Return a manifest as JSON values. Raises TypeError if it is neither a mapping nor a model."""
    if isinstance(manifest, Mapping):
        plain: dict[str, Any] = _plain(manifest)
        return _camel(plain) if is_snake_case(manifest) else plain
    if not hasattr(manifest, "attribute_map"):  # a model's table from its attributes to the API's field names
        raise TypeError(f"a manifest must be a mapping or a Kubernetes model, not {type(manifest).__name__}")
    # Models that a program built, and the items of a list, have no kind. The class name gives it: Job for V1Job.
    kind = re.sub(r"^V\d+(?:(?:alpha|beta)\d+)?", "", type(manifest).__name__)
    implied = {"apiVersion": _API_VERSIONS[kind]} if kind in _API_VERSIONS else {}
    return {**implied, "kind": kind, **_plain(manifest)}


def is_snake_case(manifest: Mapping[str, Any]) -> bool:
    """Whether a manifest is the result of a model's `to_dict()`."""
    return "api_version" in manifest


def _plain(value: Any) -> Any:
    """Convert mappings, lists, times and models to JSON values, at any depth. A model's unset fields are dropped."""
    match value:
        case Mapping():
            return {key: _plain(child) for key, child in value.items()}
        case list() | tuple():
            return [_plain(child) for child in value]
        case datetime():
            return (value.astimezone(UTC) if value.tzinfo else value).replace(tzinfo=None).isoformat() + "Z"
        case date():
            return value.isoformat()
    if (names := getattr(value, "attribute_map", None)) is not None:
        return {key: _plain(field) for name, key in names.items() if (field := getattr(value, name)) is not None}
    return value


def _camel(value: Any) -> Any:
    """Rename the keys of a `to_dict()` result to the API's names, at any depth, and drop the fields that are None."""
    if isinstance(value, list):
        return [_camel(child) for child in value]
    if not isinstance(value, dict):
        return value
    named = ((field_name(key), child) for key, child in value.items() if child is not None)
    return {key: child if _has_free_keys(key, child) else _camel(child) for key, child in named}


def _has_free_keys(field: str, value: Any) -> bool:
    """Whether a field is a map whose keys the user chose, such as `labels`. Such keys must not be renamed."""
    # `selector` is a map of labels in a Service, and a LabelSelector in a Deployment.
    return (
        isinstance(value, dict)
        and (field in _FREE_KEYS or field == "selector")
        and all(isinstance(child, str | int | float) for child in value.values())
    )


def field_name(attribute: str) -> str:
    """Return the API's name for an attribute of a model: `hostIP` for `host_ip`."""
    first, *others = attribute.lstrip("_").split("_")  # a Python keyword has a leading underscore, as in `_from`
    rest = "".join(word[:1].upper() + word[1:] for word in others)
    return first + _ACRONYMS.sub(lambda word: word[0].upper(), rest)

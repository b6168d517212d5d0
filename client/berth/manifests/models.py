"""Converts the Python values that programs have for manifests to JSON values.

These are the models of the `kubernetes` and `kubernetes_asyncio` clients, the snake_case result of their `to_dict()`,
and the dates and times that PyYAML makes of timestamps. Neither client is imported.
"""

import re
from collections.abc import Mapping
from datetime import UTC, date, datetime
from typing import Any, Final, Protocol

_FIELDS_WITH_USER_KEYS: Final = frozenset(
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
        converted: dict[str, Any] = _to_json_value(manifest)
        return _to_camel_case(converted) if is_snake_case(manifest) else converted
    if not hasattr(manifest, "attribute_map"):  # a model's table from its attributes to the API's field names
        raise TypeError(f"a manifest must be a mapping or a Kubernetes model, not {type(manifest).__name__}")
    return {**_type_fields_from_class(manifest), **_to_json_value(manifest)}


def _type_fields_from_class(model: Model) -> dict[str, str]:
    """Return the kind that a model's class implies, such as Job for V1Job, and the apiVersion of a well-known kind.

    A model that a program has built, or that is an item of a list, has neither field.
    """
    kind = re.sub(r"^V\d+(?:(?:alpha|beta)\d+)?", "", type(model).__name__)
    if kind in _API_VERSIONS:
        return {"apiVersion": _API_VERSIONS[kind], "kind": kind}
    return {"kind": kind}


def is_snake_case(manifest: Mapping[str, Any]) -> bool:
    """Whether a manifest is the result of a model's `to_dict()`."""
    return "api_version" in manifest


def _to_json_value(value: Any) -> Any:
    """Convert mappings, lists, times and models to JSON values, at any depth. A model's unset fields are dropped."""
    match value:
        case Mapping():
            return {key: _to_json_value(child) for key, child in value.items()}
        case list() | tuple():
            return [_to_json_value(child) for child in value]
        case datetime():
            return _format_timestamp(value)
        case date():
            return value.isoformat()
    if getattr(value, "attribute_map", None) is not None:
        return _model_to_json(value)
    return value


def _format_timestamp(time: datetime) -> str:
    """Write a time as RFC 3339. A time without a zone is taken to be in UTC."""
    in_utc = time.astimezone(UTC) if time.tzinfo else time
    return in_utc.replace(tzinfo=None).isoformat() + "Z"


def _model_to_json(model: Any) -> dict[str, Any]:
    fields = {}
    for attribute, api_name in model.attribute_map.items():
        value = getattr(model, attribute)
        if value is not None:
            fields[api_name] = _to_json_value(value)
    return fields


def _to_camel_case(value: Any) -> Any:
    """Rename the keys of a `to_dict()` result to the API's names, at any depth, and drop the fields that are None."""
    if isinstance(value, list):
        return [_to_camel_case(child) for child in value]
    if not isinstance(value, dict):
        return value

    renamed = {}
    for attribute, child in value.items():
        if child is None:
            continue
        api_name = field_name(attribute)
        renamed[api_name] = child if _has_user_keys(api_name, child) else _to_camel_case(child)
    return renamed


def _has_user_keys(field: str, value: Any) -> bool:
    """Whether a field is a map whose keys the user chose, such as `labels`. Such keys must not be renamed."""
    if not isinstance(value, dict):
        return False
    if field not in _FIELDS_WITH_USER_KEYS and field != "selector":
        return False
    # The name alone does not decide it: `selector` is a map of labels in a Service, and an object in a Deployment.
    return all(isinstance(child, str | int | float) for child in value.values())


def field_name(attribute: str) -> str:
    """Return the API's name for an attribute of a model: `hostIP` for `host_ip`."""
    first, *others = attribute.lstrip("_").split("_")  # a Python keyword has a leading underscore, as in `_from`
    rest = "".join(word[:1].upper() + word[1:] for word in others)
    return first + _ACRONYMS.sub(lambda word: word[0].upper(), rest)

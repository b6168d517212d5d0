"""Normalizes decoded YAML, JSON or a protobuf Struct to plain JSON values, with exact numbers and string keys.

A double of 2^53 or more is rejected in every field. It may differ from the integer that the user wrote, and a resource
capacity must not be off by even a few bytes.

JOINED models (Model, as_json, is_snake_case, field_name):
Converts the Python values that programs have for manifests to JSON values.

These are the models of the `kubernetes` and `kubernetes_asyncio` clients, the snake_case result of their `to_dict()`,
and the dates and times that PyYAML makes of timestamps. Neither client is imported.
"""

import math
import re
from collections.abc import Mapping
from datetime import UTC, date, datetime
from itertools import chain
from typing import Any, Final, Protocol

from berth.manifests.scalars import EXACT

_SCALARS: Final = frozenset({str, int, bool, type(None)})
_CONTAINERS: Final = frozenset({dict, list})
_LONE_SURROGATE: Final = re.compile(r"[\ud800-\udfff]")
"""Matches half of a UTF-16 surrogate pair."""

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


class InexactError(ValueError):
    """A value that JSON cannot represent exactly. The message starts with the value's path."""


def plain(value: Any, path: str = "") -> Any:
    """Return the value using only maps with string keys, lists, strings, exact numbers, booleans and nulls.

    A value that is already plain is returned without copying. Raises InexactError, or RecursionError for a value that
    contains itself.
    """
    return value if _is_plain(value) else _convert_to_plain(value, path)


def find_lone_surrogate(value: Any) -> str | None:
    """Return the path of a string or key that has a lone surrogate, or None. UTF-8 cannot encode such a string."""
    pending: list[tuple[str, Any]] = [("", value)]
    while pending:
        path, node = pending.pop()
        match node:
            case str() if _LONE_SURROGATE.search(node):
                return path or "the value"
            case dict():
                for key, member in node.items():
                    if isinstance(key, str) and _LONE_SURROGATE.search(key):
                        escaped_key = ascii(key)[1:-1]  # without the quotes
                        return f"{path}[{escaped_key}]"
                    member_path = f"{path}.{key}" if path else str(key)
                    pending.append((member_path, member))
            case list() | tuple():
                for index, member in enumerate(node):
                    pending.append((f"{path}[{index}]", member))
    return None


def is_deeper(value: Any, levels: int) -> bool:
    """Return whether containers nest more than `levels` deep. It iterates, because recursion could overflow."""
    if type(value) not in _CONTAINERS:
        return False
    containers = [value]
    for _ in range(levels):
        containers = _containers_one_level_below(containers)
        if not containers:
            return False
    return True


def _containers_one_level_below(containers: list[Any]) -> list[Any]:
    contents = (container.values() if type(container) is dict else container for container in containers)
    return [child for child in chain.from_iterable(contents) if type(child) in _CONTAINERS]


def _is_plain(value: Any) -> bool:
    """Return whether the value needs no conversion. This fast path for the usual case builds no paths."""
    if type(value) is dict:
        for key, member in value.items():
            if type(key) is not str:
                return False
            if type(member) not in _SCALARS and not _is_plain(member):
                return False
        return True
    if type(value) is list:
        return all(type(member) in _SCALARS or _is_plain(member) for member in value)
    return type(value) in _SCALARS


def _convert_to_plain(value: Any, path: str) -> Any:
    match value:
        case dict():
            return _convert_mapping(value, path)
        case list():
            return [_convert_to_plain(member, f"{path}[{index}]") for index, member in enumerate(value)]
        case float():
            return _exact_number(value, path)
        case None | str() | bool() | int():
            return value
    raise InexactError(f"{_message_prefix(path)}JSON has no {type(value).__name__}, write it as a string")


def _convert_mapping(mapping: dict[Any, Any], path: str) -> dict[str, Any]:
    converted = {}
    for key, member in mapping.items():
        if not isinstance(key, str):
            raise InexactError(f"{_message_prefix(path)}the key {key!r} is not a string, write it in quotes")
        converted[key] = _convert_to_plain(member, _path_of_key(path, str(key)))
    return converted


def _exact_number(value: float, path: str) -> float:
    if not math.isfinite(value):
        raise InexactError(f"{_message_prefix(path)}JSON has no {value}")
    if not value.is_integer():
        return value
    if abs(value) >= EXACT:  # 2^53
        raise InexactError(f"{_message_prefix(path)}{value:g} may have lost digits as a number, write it as a string")
    return int(value)


def _path_of_key(path: str, name: str) -> str:
    """Return the path of a key in the mapping at `path`: `spec.replicas`, or `labels[example.com/team]`."""
    if "." in name or "/" in name:
        return f"{path}[{name}]"
    return f"{path}.{name}" if path else name


def _message_prefix(path: str) -> str:
    return f"{path}: " if path else ""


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

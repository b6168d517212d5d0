"""Reads any version of a group object into the common models, and writes the models in a requested version.

v1alpha3 and v1beta1 have identical fields; `releases` records which of them a server serves. v1alpha2 (Kubernetes
v1.36) needs conversion. No current API server serves it, so it is tested only with fixtures.
"""

from typing import Any, Literal, TypeAlias, TypeVar

from berth.workload.codec import DecodeState, decode, encode
from berth.workload.models import CompositePodGroup, Model, PodGroup, Workload
from berth.workload.releases import NEWEST, Release, release_of
from berth.workload.type_checks import DecodeError, describe
from berth.workload.v1alpha2 import (
    NotExpressibleError,
    PodGroupV1alpha2,
    WorkloadV1alpha2,
    pod_group_from_v1alpha2,
    pod_group_to_v1alpha2,
    workload_from_v1alpha2,
    workload_to_v1alpha2,
)

GROUP = "scheduling.k8s.io"
GroupObject: TypeAlias = Workload | PodGroup | CompositePodGroup
Unknown: TypeAlias = Literal["keep", "drop", "refuse"]

_COMMON_MODELS: dict[str, type[Model]] = {
    "Workload": Workload,
    "PodGroup": PodGroup,
    "CompositePodGroup": CompositePodGroup,
}
# The model of each kind, by version.
VERSIONS: dict[str, dict[str, type[Model]]] = {
    "v1beta1": _COMMON_MODELS,
    "v1alpha3": _COMMON_MODELS,
    "v1alpha2": {"Workload": WorkloadV1alpha2, "PodGroup": PodGroupV1alpha2},
}

ModelT = TypeVar("ModelT", bound=Model)


class UnknownFieldsError(DecodeError):
    """The object has fields that its version does not have. `fields` names them all."""

    def __init__(self, fields: tuple[str, ...]) -> None:
        self.fields = fields
        first_field = fields[0]
        other_count = len(fields) - 1
        problem = f"unknown field, and there are {other_count} more" if other_count else "unknown field"
        super().__init__(first_field, problem)


def normalise(data: object, *, unknown: Unknown = "refuse") -> GroupObject:
    """Read a Workload, PodGroup or CompositePodGroup of any version (v1alpha2, v1alpha3, v1beta1).

    Args:
        data: the object as parsed JSON, with its `apiVersion` and `kind`.
        unknown: how to treat unknown fields: "refuse" the object, "keep" them in `extra` (they are written back), or
            "drop" them. Use "keep" for objects from a server, which may be newer than these models.

    Returns:
        The object as a version-independent model, neither validated nor defaulted.

    Raises:
        DecodeError: the `apiVersion` or `kind` is unknown, or a value has the wrong type.
        UnknownFieldsError: with "refuse", if there are unknown fields. It lists all of them.
    """
    if not isinstance(data, dict):
        raise DecodeError("", "expected an object")
    model = _model_of(data)
    fields = {key: value for key, value in data.items() if key not in ("apiVersion", "kind")}
    body = read_part(model, fields, unknown=unknown)

    match body:
        case WorkloadV1alpha2():
            return workload_from_v1alpha2(body)
        case PodGroupV1alpha2():
            return pod_group_from_v1alpha2(body)
        case Workload() | PodGroup() | CompositePodGroup():
            return body
    raise AssertionError(model)


def _model_of(data: dict[Any, Any]) -> type[Model]:
    """Return the model for an object's `apiVersion` and `kind`. Raises DecodeError if there is none."""
    api_version = str(data.get("apiVersion"))
    kind = str(data.get("kind"))
    group, _, version = api_version.rpartition("/")
    models_by_kind = VERSIONS.get(version, {})
    if group != GROUP or kind not in models_by_kind:
        raise DecodeError("apiVersion", f"no group object: {api_version} {kind}")
    return models_by_kind[kind]


def write(obj: GroupObject, version: str | None = None) -> dict[str, Any]:
    """Write a group object as JSON, with `apiVersion` and `kind`. `normalise(write(obj, version))` equals `obj`.

    Args:
        obj: any object, valid or not.
        version: "v1beta1", "v1alpha3" or "v1alpha2". The default is the newest release's storage version, v1beta1. For
            an older release, use `stored_version`: v1.37 serves CompositePodGroup only in v1alpha3.

    Raises:
        NotExpressibleError: the version does not have the kind, or v1alpha2 cannot express a field.
        DecodeError: a value has the wrong type, or a kept unknown field is a known field in v1alpha2.
        ValueError: a time has no time zone, or the version is unknown.
    """
    kind = type(obj).__name__
    if not any(isinstance(obj, model) for model in _COMMON_MODELS.values()):
        raise DecodeError("", f"expected {' or '.join(_COMMON_MODELS)}, not {describe(obj)}")
    version = version or stored_version(kind)
    if version not in VERSIONS:
        raise ValueError(f"no version {version!r}; there are {', '.join(VERSIONS)}")
    if kind not in VERSIONS[version]:
        raise NotExpressibleError(version, kind)

    body = _to_v1alpha2(obj) if version == "v1alpha2" else obj
    return {"apiVersion": f"{GROUP}/{version}", "kind": kind, **encode(body)}


def _to_v1alpha2(obj: GroupObject) -> Model:
    if isinstance(obj, Workload):
        return workload_to_v1alpha2(obj)
    assert isinstance(obj, PodGroup)  # v1alpha2 has no CompositePodGroup
    return pod_group_to_v1alpha2(obj)


def stored_version(kind: str, kubernetes: str | Release = NEWEST) -> str:
    """Return the version in which a release stores a kind. It is the best version to write by default.

    Raises:
        ValueError: the release or the kind is unknown.
    """
    versions = release_of(kubernetes).versions
    if kind not in versions:
        raise ValueError(f"no kind {kind!r}; there are {', '.join(versions)}")
    return versions[kind][0]  # a release lists the storage version first


def read_part(model: type[ModelT], data: object, *, unknown: Unknown = "refuse") -> ModelT:
    """Read a part of an object, such as a building block embedded in another API's spec.

    Unknown fields are rejected by default, so that a typo such as `gang: {mincount: 8}` does not become a gang with the
    default count.

    Raises:
        DecodeError: a value has the wrong type.
        UnknownFieldsError: with "refuse", if there are unknown fields. It lists all of them.
    """
    state = DecodeState(keep_unknown=unknown == "keep")
    part = decode(model, data, state)
    if state.unknown_paths and unknown == "refuse":
        raise UnknownFieldsError(tuple(state.unknown_paths))
    return part


def write_part(part: Model) -> dict[str, Any]:
    """Write a part of an object as JSON. `read_part` reads it back as an equal value.

    Raises:
        DecodeError: a value has the wrong type.
    """
    return encode(part)

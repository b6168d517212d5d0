"""Decodes the two objects of a request to `review`, and fills in their defaults.

- `read_new` takes the new object, which was sent. It finds the object's kind, and checks that the kind is served.
- The API server may have stored an old version of the object. A caller may have only the manifest from which it was
  created, so `read_stored` adds what the create would have added, such as a group's priority.

A malformed request raises `Refusal`. Values are not validated here.
"""

from collections.abc import Mapping
from typing import Any, Literal, NamedTuple, TypeAlias

from msgspec import Struct

from berth.workload.admission import Forbidden, PriorityClasses, admit
from berth.workload.answer import Refusal
from berth.workload.codec import DecodeState, decode, encode
from berth.workload.defaulting import default
from berth.workload.gates import Gate
from berth.workload.gating import drop_hidden
from berth.workload.models import AnyObject, CompositePodGroup, PodGroup, PriorityClass, Workload
from berth.workload.releases import Release
from berth.workload.resources import RESOURCES, Resource
from berth.workload.rules import Rules
from berth.workload.type_checks import DecodeError

FieldValidation: TypeAlias = Literal["Ignore", "Warn", "Strict"]
# A message quotes at most this many characters of a kind.
_MAX_KIND_LENGTH = 63


class Request(Struct, frozen=True):
    """The parameters of a request, without the object, and the API server that answers it."""

    version: str
    """The version of scheduling.k8s.io, such as "v1beta1"."""
    is_for_status: bool
    """Whether the request goes to the status subresource."""
    is_update: bool
    """False for a create."""

    # The API server that answers.
    gates: frozenset[Gate]
    classes: PriorityClasses
    rules: Rules
    release: Release


class StoredUnder(Struct, frozen=True):
    """The release and gates of the API server that stored the old object.

    With `drops_gated_fields`, an old object that is given as a manifest loses the fields of the disabled gates.
    """

    release: Release
    gates: frozenset[Gate]
    drops_gated_fields: bool


class SentObject(NamedTuple):
    """The new object of a request, decoded and defaulted."""

    resource: Resource
    new: AnyObject
    paths_to_warn_of: list[str]
    """The paths of the unknown fields, which were dropped. Empty unless the field validation is "Warn"."""


def read_new(sent: object, request: Request, field_validation: FieldValidation) -> SentObject:
    """Find the kind, then decode and default the object.

    Raises:
        Refusal: 400 if the object cannot be decoded or has unknown fields under "Strict"; 404 if it is not served.
    """
    kind, body = _split_off_kind(_as_json(sent))
    resource = _find_resource(kind, request)
    expected = resource.api_version_in(request.version)
    sent_version = body.pop("apiVersion", None)
    if sent_version is not None and sent_version != expected:
        raise Refusal(400, f"the API version in the data does not match the expected API version ({expected})")

    state = DecodeState()
    try:
        new = decode(resource.model, body, state)
    except DecodeError as error:
        raise Refusal(400, f"cannot decode: {error}", undecodable=error) from None

    if state.unknown_paths and field_validation == "Strict":
        problems = ", ".join(unknown_field(path) for path in state.unknown_paths)
        raise Refusal(400, f"strict decoding error: {problems}")
    paths_to_warn_of = state.unknown_paths if field_validation == "Warn" else []
    return SentObject(resource, default(new, request.release, request.gates), paths_to_warn_of)


def unknown_field(path: str) -> str:
    """Return an API server's words for an unknown field."""
    return f'unknown field "{path}"'


def read_stored(stored: object, resource: Resource, request: Request, under: StoredUnder) -> AnyObject | None:
    """Decode and default the stored object as an API server does, ignoring unknown fields.

    The caller may pass the original manifest instead of the stored object. A manifest is recognized by its missing
    resourceVersion and, for a group, its missing priority. It is completed as if it had been created on the server that
    `under` describes.

    Raises:
        Refusal: 400 if it is not an object of the resource's kind.
    """
    if stored is None:
        return None
    old = _decode_stored(stored, resource)
    is_manifest = not old.metadata.resource_version
    if is_manifest and under.drops_gated_fields:
        old = drop_hidden(old, old=None, gates=under.gates)
    # Admission gives every stored group a priority, so a group without one has never passed admission.
    if isinstance(old, PodGroup | CompositePodGroup) and old.spec.priority is None:
        old = _complete_as_on_create(old, request.classes, under)
    return default(old, request.release, request.gates)


def _decode_stored(stored: object, resource: Resource) -> AnyObject:
    kind, body = _split_off_kind(_as_json(stored))
    if kind != resource.kind:
        raise Refusal(400, f"the stored object is a {kind[:_MAX_KIND_LENGTH]}, not a {resource.kind}")
    body.pop("apiVersion", None)
    try:
        return decode(resource.model, body, DecodeState())
    except DecodeError as error:
        raise Refusal(400, f"cannot decode the stored object: {error}") from None


def _complete_as_on_create(group: AnyObject, classes: PriorityClasses, under: StoredUnder) -> AnyObject:
    """Add what defaulting and admission would have added. If admission would refuse, add only the defaults."""
    defaulted = default(group, under.release, under.gates)
    try:
        return admit(defaulted, classes, under.release, under.gates)
    except Forbidden:
        return defaulted


def read_class(item: PriorityClass | Mapping[str, Any]) -> PriorityClass:
    """Return a PriorityClass, decoding it if it is JSON.

    Raises:
        DecodeError: the JSON is not a PriorityClass.
    """
    if isinstance(item, PriorityClass):
        return item
    body = {name: value for name, value in item.items() if name not in ("apiVersion", "kind")}
    return decode(PriorityClass, body, DecodeState())


def _as_json(sent: object) -> object:
    if not isinstance(sent, Workload | PodGroup | CompositePodGroup):
        return sent
    try:
        return {"kind": type(sent).__name__, **encode(sent)}
    except DecodeError as error:
        raise Refusal(400, f"cannot decode: {error}", undecodable=error) from None


def _split_off_kind(sent: object) -> tuple[str, dict[Any, Any]]:
    """Return the object's `kind`, and a copy of its other fields. Raises Refusal (400)."""
    if not isinstance(sent, dict):
        raise Refusal(400, "the object provided is unrecognized: it must be a JSON object")
    kind = sent.get("kind")
    if not isinstance(kind, str) or not kind:
        raise Refusal(400, "the object provided is unrecognized: it has no kind")
    return kind, {name: value for name, value in sent.items() if name != "kind"}


def _find_resource(kind: str, request: Request) -> Resource:
    """Return the resource of a kind. Raises Refusal (404 or 405) if the API server does not serve the request."""
    resource = RESOURCES.get(kind)
    if resource is None or not resource.served(request.version, request.release, request.gates):
        missing = _describe_missing_resource(kind, resource, request)
        raise Refusal(404, f"the server could not find the requested resource: {missing}")
    if request.is_for_status and not resource.has_status:
        raise Refusal(404, f"the server could not find the requested resource: the status of a {kind}")
    if request.is_for_status and not request.is_update:
        raise Refusal(405, "a status cannot be created")
    return resource


def _describe_missing_resource(kind: str, resource: Resource | None, request: Request) -> str:
    """Name the requested kind and version for a 404, and the versions that do serve the kind, if any."""
    asked = f"{kind[:_MAX_KIND_LENGTH]} in {request.version}"
    served_in = resource.versions(request.release, request.gates) if resource else ()
    if not served_in:
        return asked
    return f"{asked}; Kubernetes {request.release.name} serves it in {' and '.join(served_in)}"

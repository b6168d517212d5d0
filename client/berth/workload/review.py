"""`review` predicts an API server's answer to a create or update, offline.

It runs Kubernetes' steps in order: decode (400), default, admit (403), drop the fields of disabled gates, on update
restore the stored status or spec, validate (422, with all errors at once), and store (409). It does not cover what
needs a running server: other objects, quotas, webhooks and authorization.
"""

from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import replace
from typing import Any, Literal, NamedTuple, TypeAlias

from msgspec import Struct

from berth.workload.admission import Forbidden, PriorityClasses, admit, admit_class, admit_update
from berth.workload.answer import Answer, Refusal, Stored, invalid_object
from berth.workload.codec import DecodeState, decode, encode
from berth.workload.defaulting import default
from berth.workload.errors import invalid
from berth.workload.gates import Gate
from berth.workload.gating import drop_hidden
from berth.workload.models import AnyObject, CompositePodGroup, PodGroup, PriorityClass, Workload
from berth.workload.releases import NEWEST, Release, Rules, open_gates, release_of, rules_in, rules_of, successor
from berth.workload.resources import (
    RESOURCES,
    Resource,
    validation_errors,
    with_stored_metadata,
    with_stored_spec_and_metadata,
    with_stored_status,
    without_status,
    without_system_fields,
)
from berth.workload.type_checks import DecodeError
from berth.workload.validation.case import Case
from berth.workload.validation.formats import MAX_LONG_NAME
from berth.workload.validation.tree import error_blocking_updates, unknown_classes

Operation: TypeAlias = Literal["create", "update", "status"]

FieldValidation: TypeAlias = Literal["Ignore", "Warn", "Strict"]
# A message quotes at most this many characters of a kind.
_MAX_KIND_LENGTH = 63


def review(
    operation: Operation,
    object: object,  # noqa: A002 - the name of the API's own field
    *,
    version: str,
    old: object = None,
    subresource: str | None = None,
    classes: Iterable[PriorityClass | Mapping[str, Any]] = (),
    gates: Collection[str] | None = None,
    field_validation: FieldValidation = "Warn",
    rules: str | Rules = "documented",
    kubernetes: str | Release = NEWEST,
    old_gates: Collection[str] | None = None,
    old_kubernetes: str | Release | None = None,
) -> Answer:
    """Answer a create or an update as a Kubernetes API server would. An invalid object never raises.

    Args:
        operation: "create" or "update"; "status" is short for an update with `subresource="status"`.
        object: a Workload, PodGroup, CompositePodGroup, PriorityClass or Pod, as parsed JSON. The first three may be
            models. For a Pod,
            only the group and the priority are validated. `apiVersion` is optional, and `kind` is required.
        version: the version of scheduling.k8s.io, such as "v1beta1". A Pod and a PriorityClass are always v1.
        old: the stored object, or the manifest that it was created from. An update without it gets 404, and a create
            with the same name gets 409. If it has a `resourceVersion`, an update must carry the same one.
        subresource: "status", or None for the object.
        classes: the cluster's PriorityClasses, as models or JSON. The two system classes are always included.
        gates: the enabled feature gates. The default is all group gates, although a cluster enables none by default.
        field_validation: how to treat unknown fields: drop them with a warning ("Warn"), drop them silently ("Ignore"),
            or reject the object ("Strict").
        rules: "server" behaves exactly like the release's API server. "documented" also rejects what the next release
            will; see `Rules`.
        kubernetes: the server's release, such as "1.37". The default is the newest supported release.
        old_gates: the gates under which `old` was stored, if they differed. If `old` is a manifest, the fields of the
            gates that were disabled are dropped from it.
        old_kubernetes: the release that stored `old`, if it differed.

    Returns:
        The answer, with the object as it would be stored. Under any rules, an accepted Workload gets a warning if the
        next release would reject every update of it.

    Raises:
        ValueError: an argument other than the objects is invalid: an unknown operation, release, gate, rule set or
            field validation, a gate without its prerequisite, or a class that cannot be decoded.
    """
    if operation not in ("create", "update", "status"):
        raise ValueError(f"no operation {operation!r}; there are create, update and status")
    if field_validation not in ("Ignore", "Warn", "Strict"):
        raise ValueError(f"no field validation {field_validation!r}; there are Ignore, Warn and Strict")

    release = release_of(kubernetes)
    request = Request(
        version=version,
        is_for_status=operation == "status" or subresource == "status",
        is_update=operation != "create",
        gates=open_gates(gates, release),
        classes=PriorityClasses(read_class(item) for item in classes),
        rules=rules_in(rules_of(rules), release),
        release=release,
    )
    old_release = release if old_kubernetes is None else release_of(old_kubernetes)
    stored_under = StoredUnder(
        release=old_release,
        gates=open_gates(gates if old_gates is None else old_gates, old_release),
        drops_gated_fields=old_gates is not None,
    )

    if subresource not in (None, "", "status"):
        return Refusal(404, f"the server could not find the requested resource: {subresource}").answer(warnings=())
    return _answer_request(object, old, request, stored_under, field_validation)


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


def _answer_request(
    sent: object, stored: object, request: Request, stored_under: StoredUnder, field_validation: FieldValidation
) -> Answer:
    """Run all steps. If a step raises Refusal, the answer still has the warnings of the steps before it."""
    warnings: list[str] = []
    unknown_paths: list[str] = []
    try:
        resource, new, unknown_paths = read_new(sent, request, field_validation)
        warnings.extend(unknown_field(path) for path in unknown_paths)
        old = read_stored(stored, resource, request, stored_under)

        if isinstance(new, Workload) and request.rules.warn_unknown_class:
            warnings.extend(unknown_classes(new.spec, request.classes))
        answer = _accept(resource, new, old, request, tuple(warnings))
    except Refusal as refusal:
        answer = refusal.answer(tuple(warnings))

    if unknown_paths:
        return replace(answer, unknown_fields=tuple(unknown_paths))
    return answer


# --- decoding and defaulting ------------------------------------------------------------------------------------------


class SentObject(NamedTuple):
    """The new object of a request, decoded and defaulted."""

    resource: Resource
    new: AnyObject
    paths_to_warn_of: list[str]
    """The paths of the unknown fields, which were dropped. Empty unless the field validation is "Warn"."""


def read_new(sent: object, request: Request, field_validation: FieldValidation) -> SentObject:
    """Find the kind, then decode and default the object.

    Its values are not validated here.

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


# --- admitting, validating and storing --------------------------------------------------------------------------------


def _accept(
    resource: Resource, new: AnyObject, old: AnyObject | None, request: Request, earlier_warnings: tuple[str, ...]
) -> Answer:
    """Return the answer to an accepted request, or raise Refusal."""
    if request.is_update:
        code = 200
        accepted = _update(new, old, resource, request)
    else:
        code = 201
        accepted = _create(new, old, resource.kind, request)

    warnings = (*earlier_warnings, *_upgrade_warnings(accepted, request.release))
    head = {"apiVersion": resource.api_version_in(request.version), "kind": resource.kind}
    return Answer(code=code, warnings=warnings, stored=Stored(head, accepted))


def _upgrade_warnings(new: AnyObject, release: Release) -> Iterator[str]:
    """Yield a warning if the next release would reject every update of this Workload, even of its labels."""
    next_release = successor(release)
    if not isinstance(new, Workload) or next_release is None:
        return

    case = Case(update=True, gates=next_release.all_gates, rules=next_release.rules, release=next_release)
    error = error_blocking_updates(new.spec, case)
    if error:
        yield f"Kubernetes {next_release.name} will refuse every update of this Workload, even of its labels: {error}"


def _create(new: AnyObject, old: AnyObject | None, kind: str, request: Request) -> AnyObject:
    """Return the object as a create would store it, or raise Refusal."""
    try:
        admitted = admit(new, request.classes, request.release, request.gates)
    except Forbidden as refused:
        raise Refusal(403, f"{kind} is forbidden: {refused}") from None

    created = without_status(without_system_fields(admitted))
    created = drop_hidden(created, old=None, gates=request.gates)
    _validate(created, None, kind, request)

    name = created.metadata.name
    if created.metadata.resource_version not in ("", "0"):
        raise Refusal(500, "resourceVersion should not be set on objects to be created")
    if old is not None and name and name == old.metadata.name:
        raise Refusal(409, f'{kind} "{name}" already exists', reason="AlreadyExists")
    return created


def _update(new: AnyObject, old: AnyObject | None, resource: Resource, request: Request) -> AnyObject:
    """Return the object as an update would store it, or raise Refusal."""
    if old is None:
        raise Refusal(404, f'{resource.kind} "{new.metadata.name[:MAX_LONG_NAME]}" not found')
    _check_same_object(new, old)
    _check_resource_version(new, old, resource)

    updated = _merge_with_stored(new, old, request)
    _validate(updated, old, resource.kind, request)
    return updated


def _merge_with_stored(new: AnyObject, old: AnyObject, request: Request) -> AnyObject:
    """Take from the stored object what the update cannot change, and drop the fields of disabled gates."""
    if request.is_for_status:
        return with_stored_spec_and_metadata(new, old, request.gates)

    merged = admit_update(new, old)
    merged = with_stored_status(merged, old)
    merged = drop_hidden(merged, old, request.gates)
    return with_stored_metadata(merged, old)


def _check_same_object(new: AnyObject, old: AnyObject) -> None:
    if new.metadata.name != old.metadata.name:
        raise Refusal(400, "the name of the object does not match the name of the stored object")
    # The namespace and the UID are compared only if both objects have them. `old` may be a manifest without either.
    if _both_set_and_different(new.metadata.namespace, old.metadata.namespace):
        raise Refusal(400, "the namespace of the object does not match the namespace of the stored object")
    if _both_set_and_different(new.metadata.uid, old.metadata.uid):
        raise Refusal(409, "the object has another uid than the stored object")


def _both_set_and_different(sent: str, stored: str) -> bool:
    return bool(sent and stored) and sent != stored


def _check_resource_version(new: AnyObject, old: AnyObject, resource: Resource) -> None:
    """Raise Refusal if an update's resourceVersion is missing or stale. Groups allow no unconditional updates."""
    sent = new.metadata.resource_version
    stored = old.metadata.resource_version
    if not stored:  # `old` is a manifest, so there is no version to compare with
        return
    if resource.allows_update_without_version and not sent:  # a Pod or a PriorityClass
        return
    if sent in ("", "0"):
        missing = invalid("metadata.resourceVersion", 0, "must be specified for an update")
        raise invalid_object(resource.kind, new.metadata.name, (missing,))
    if sent != stored:
        raise Refusal(409, "the object has been modified; please apply your changes to the latest version")


def _validate(new: AnyObject, old: AnyObject | None, kind: str, request: Request) -> None:
    case = Case(update=old is not None, gates=request.gates, rules=request.rules, release=request.release)
    causes = tuple(validation_errors(new, old, case, status=request.is_for_status))
    if causes:
        raise invalid_object(kind, new.metadata.name, causes)
    if isinstance(new, PriorityClass):  # the API server refuses a second default class only after validation
        try:
            admit_class(new, request.classes)
        except Forbidden as refused:
            raise Refusal(403, f"{kind} is forbidden: {refused}") from None

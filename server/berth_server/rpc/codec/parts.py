"""Decodes the parts that several requests share, such as items, candidates, read options and owners.

Each function records violations in `check` instead of raising, and returns a value of the right type.
"""

from collections.abc import Sequence
from typing import Any, Final

from google.protobuf.duration_pb2 import Duration

from berth.v1 import resources_pb2 as pb
from berth_server.api.requests import (
    MAX_HOLD,
    Consistency,
    ExistingItem,
    GroupRef,
    HypotheticalItem,
    ItemRef,
    ReadOptions,
)
from berth_server.objects.candidate import CandidateRef
from berth_server.objects.group import COMPOSITE_POD_GROUP, POD_GROUP
from berth_server.rpc.codec import fields
from berth_server.rpc.codec.fields import Violations
from berth_server.rpc.codec.manifest import DEFAULT_NAMESPACE, POD, RUN, decode_hypothetical_item

DEFAULT_HOLD: Final = 30.0
_CONSISTENCY: Final = {
    pb.CONSISTENCY_UNSPECIFIED: Consistency.LEADER,
    pb.CONSISTENCY_LEADER: Consistency.LEADER,
    pb.CONSISTENCY_ANY: Consistency.ANY,
}
_GROUP_KINDS: Final = {"pod_group": POD_GROUP, "composite_pod_group": COMPOSITE_POD_GROUP}
_INVALID_ITEM: Final = ExistingItem("", "", "")  # placeholder for an invalid item


def item_ref(item: pb.Item, field: str, check: Violations, *, uid_required: bool = False) -> ItemRef:
    """Decode the item to place. With `uid_required`, a reference to an existing item must have a UID."""
    match item.WhichOneof("item"):
        case "run":
            return _decode_object_key(RUN, item.run, f"{field}.run", check, uid_required=uid_required)
        case "pod":
            return _decode_object_key(POD, item.pod, f"{field}.pod", check, uid_required=uid_required)
        case "manifest" if uid_required:
            return _manifest_to_refuse(item)
        case "manifest":
            return decode_hypothetical_item(item.manifest, f"{field}.manifest", check)
        case _:
            check.add(field, "must hold a run, a pod or a manifest")
    return _INVALID_ITEM


def _manifest_to_refuse(item: pb.Item) -> HypotheticalItem:
    """Return an empty placeholder for a manifest in a call that needs a UID, such as Reserve.

    The call's decoder will refuse any manifest. Such calls are not throttled, so no time is spent on decoding it.
    """
    kind = item.manifest.fields["kind"].string_value
    return HypotheticalItem(RUN if kind == RUN else POD, b"")


def _decode_object_key(
    kind: str, key: pb.ObjectKey, field: str, check: Violations, *, uid_required: bool
) -> ExistingItem:
    named = ExistingItem(
        kind=kind,
        namespace=namespace_of(key.namespace, f"{field}.namespace", check) or DEFAULT_NAMESPACE,
        name=fields.required(key.name, f"{field}.name", check),
        uid=fields.bounded(key.uid, f"{field}.uid", check),
        min_version=fields.resource_version(key.min_resource_version, f"{field}.min_resource_version", check),
    )
    if uid_required and not named.uid:
        check.add_missing_uid(f"{field}.uid")
    return named


def group_ref(kind: str, key: pb.ObjectKey, field: str, check: Violations, *, uid_required: bool = False) -> GroupRef:
    """Decode a reference to an existing group."""
    existing = _decode_object_key(kind, key, field, check, uid_required=uid_required)
    return GroupRef(kind, existing.namespace, existing.name, existing.uid, existing.min_version)


def item_or_group(
    message: Any, check: Violations, *, prefix: str = "", uid_required: bool = False
) -> ItemRef | GroupRef:
    """Decode the oneof `what` of a message, as an existing group or else an item. `prefix` begins each field's path."""
    name = message.WhichOneof("what")
    if name in _GROUP_KINDS:
        return group_ref(_GROUP_KINDS[name], getattr(message, name), prefix + name, check, uid_required=uid_required)
    return item_ref(message.item, f"{prefix}item", check, uid_required=uid_required)


def candidate_ref(candidate: pb.CandidateRef, field: str, check: Violations) -> CandidateRef:
    """Decode the candidate of a mutating call. Both its name and its UID are required."""
    ref = CandidateRef(
        name=fields.required(candidate.name, f"{field}.name", check),
        uid=fields.bounded(candidate.uid, f"{field}.uid", check),
    )
    if not ref.uid:
        check.add_missing_uid(f"{field}.uid")
    return ref


def read_options(read: pb.ReadOptions, deadline: float | None, check: Violations) -> ReadOptions:
    """Decode the read options. `deadline` is in monotonic seconds."""
    consistency = _CONSISTENCY.get(read.consistency)
    if consistency is None:
        check.add("read.consistency", f"has the unknown value {read.consistency}")
    max_view_age = None
    if read.HasField("max_view_age"):
        max_view_age = fields.seconds(read.max_view_age, "read.max_view_age", check)
    return ReadOptions(
        profile=fields.bounded(read.profile, "read.profile", check),
        max_view_age=max_view_age,
        consistency=consistency or Consistency.LEADER,
        deadline=deadline,
    )


def hold_seconds(hold: Duration, check: Violations) -> float:
    """Decode how long a reservation is held: at most 120 seconds, and 30 if unset or 0."""
    return fields.seconds(hold, "hold", check, most=MAX_HOLD) or DEFAULT_HOLD


def owner_of(identity: str, token: str, check: Violations) -> str:
    """Return the owner of a reservation: the caller's identity, plus the optional token that the caller chose."""
    fields.bounded(token, "owner_token", check)
    escaped_identity = _escape_slashes(identity)
    return f"{escaped_identity}/{token}" if token else escaped_identity


def _escape_slashes(identity: str) -> str:
    """Escape an identity, so that the identity `a/b` differs from the identity `a` with the token `b`."""
    # An identity that only looks escaped, such as `a%2Fb`, is escaped too, so that it differs from the escaped `a/b`.
    looks_escaped = "%2F" in identity or "%25" in identity
    if "/" in identity or looks_escaped:
        return identity.replace("%", "%25").replace("/", "%2F")
    # Any other identity must stay as it is, even with a `%`. The next leader reads the owner from a Pod's status, and
    # that leader may be of another version.
    return identity


def namespace_of(namespace: str, field: str, check: Violations) -> str:
    """Validate a namespace, which may be empty."""
    return fields.bounded(namespace, field, check, most=fields.MAX_NAMESPACE)


def page_token(token: str, check: Violations) -> str:
    """Validate the token that the server returned with the previous page. It is empty for the first page."""
    return fields.bounded(token, "page_token", check, most=fields.MAX_TOKEN)


def names(values: Sequence[str], field: str, check: Violations) -> tuple[str, ...]:
    """Validate at most 1000 names, and return them in order without duplicates."""
    if len(values) > fields.MAX_ROWS:
        check.add(field, f"must have at most {fields.MAX_ROWS} entries, not {len(values)}")
        return ()
    for index, value in enumerate(values):
        if not 0 < len(value) <= fields.MAX_NAME:
            check.add(f"{field}[{index}]", f"must have 1 to {fields.MAX_NAME} characters")
    return tuple(dict.fromkeys(values))

"""Validates metadata by apimachinery's rules: names, labels, annotations, owners, finalizers and immutable fields.

The namespace is optional here, because the API server takes a missing one from the request.
"""

from collections.abc import Iterator, Mapping, Sequence

from berth.workload.errors import forbidden, frozen, invalid, required, too_long
from berth.workload.models import ObjectMeta, OwnerReference
from berth.workload.validation.case import Errors, formatted, required_name
from berth.workload.validation.formats import byte_length, label_key, label_value, long_name, short_name

MAX_ANNOTATION_BYTES = 256 * 1024
# SimpleNameGenerator uses at most 58 bytes of generateName, and adds five characters.
_MAX_PREFIX_BYTES = 58
_SAMPLE_SUFFIX = "xxxxx"
# The two finalizers that exclude each other, and the finalizers that need no domain prefix.
_EXCLUSIVE_FINALIZERS = ("orphan", "foregroundDeletion")
_STANDARD_FINALIZERS = ("kubernetes", *_EXCLUSIVE_FINALIZERS)


def new_metadata(new: ObjectMeta, path: str = "metadata") -> Errors:
    """Validate the metadata of a new object. For every kind, the name must be a DNS subdomain."""
    if new.generate_name:
        yield from formatted(new.generate_name, f"{path}.generateName", _long_name_prefix)
    name = new.name or generated_name(new.generate_name)
    yield from required_name(name, f"{path}.name", long_name)
    if new.namespace:
        yield from formatted(new.namespace, f"{path}.namespace", short_name)
    yield from _check_shared_fields(new, path)


def changed_metadata(new: ObjectMeta, old: ObjectMeta, path: str = "metadata") -> Errors:
    """Validate the metadata of an update: the checks shared with create, and the immutable fields."""
    is_being_deleted = old.deletion_timestamp is not None
    if is_being_deleted and not set(new.finalizers).issubset(old.finalizers):
        yield forbidden(f"{path}.finalizers", "no new finalizers can be added if the object is being deleted")
    if new.deletion_timestamp != old.deletion_timestamp:
        yield frozen(f"{path}.deletionTimestamp")
    if new.deletion_grace_period_seconds != old.deletion_grace_period_seconds:
        yield frozen(f"{path}.deletionGracePeriodSeconds")
    yield from _check_shared_fields(new, path)


def generated_name(prefix: str) -> str:
    """Return a sample of the names that the API server generates from `generateName`, or "" for an empty prefix."""
    if not prefix:
        return ""
    prefix_bytes = prefix.encode("utf-8", "surrogatepass")
    return prefix_bytes[:_MAX_PREFIX_BYTES].decode("utf-8", "replace") + _SAMPLE_SUFFIX


def _check_shared_fields(new: ObjectMeta, path: str) -> Errors:
    if new.generation < 0:
        yield invalid(f"{path}.generation", new.generation, "must not be negative")
    if new.labels:
        yield from _check_labels(new.labels, f"{path}.labels")
    if new.annotations:
        yield from _check_annotations(new.annotations, f"{path}.annotations")
    if new.owner_references:
        yield from _check_owners(new.owner_references, f"{path}.ownerReferences")
    if new.finalizers:
        yield from _check_finalizers(new.finalizers, f"{path}.finalizers")


def _long_name_prefix(text: str) -> Iterator[str]:
    """Check a generateName prefix. It may end in a dash, because a suffix follows."""
    if len(text) > 1 and text.endswith("-"):
        # Like apimachinery's maskTrailingDash, this replaces the last two characters, and not only the dash.
        return long_name(text[:-2] + "a")
    return long_name(text)


def _check_labels(labels: Mapping[str, str], path: str) -> Errors:
    """Validate label keys and values. Errors are reported at the path of the map."""
    for key, value in labels.items():
        yield from formatted(key, path, label_key)
        yield from formatted(value, path, label_value)


def _check_annotations(annotations: Mapping[str, str], path: str) -> Errors:
    """Validate annotations: each key must be a label key once lowercased, and the total size at most 256 KiB."""
    size = 0
    for key, value in annotations.items():
        yield from formatted(key.lower(), path, label_key)
        size += byte_length(key) + byte_length(value)
    if size > MAX_ANNOTATION_BYTES:
        yield too_long(path, MAX_ANNOTATION_BYTES)


def _check_owners(owners: Sequence[OwnerReference], path: str) -> Errors:
    """Validate each owner, and allow at most one to be the controller."""
    has_controller = False
    for index, owner in enumerate(owners):
        yield from _check_owner(owner, f"{path}[{index}]")
        if owner.controller:
            if has_controller:
                yield invalid(path, owner.name, "only one reference can have controller set to true")
            has_controller = True


def _check_owner(owner: OwnerReference, path: str) -> Errors:
    if not owner.api_version:
        yield required(f"{path}.apiVersion")
    elif owner.api_version.count("/") > 1 or owner.api_version.endswith("/"):
        yield invalid(f"{path}.apiVersion", owner.api_version, "must be <group>/<version> or <version>")

    for field, value in (("kind", owner.kind), ("name", owner.name), ("uid", owner.uid)):
        if not value:
            yield required(f"{path}.{field}")
    if owner.api_version == "v1" and owner.kind == "Event":
        yield invalid(path, "Event", "is disallowed from being an owner")


def _check_finalizers(finalizers: Sequence[str], path: str) -> Errors:
    """Validate finalizers: each is a label key, and only the standard ones may omit the prefix."""
    for index, name in enumerate(finalizers):
        yield from formatted(name, path, label_key)
        if "/" not in name and name not in _STANDARD_FINALIZERS:
            yield invalid(f"{path}[{index}]", name, "is neither a standard finalizer nor fully qualified")
    if all(name in finalizers for name in _EXCLUSIVE_FINALIZERS):
        yield invalid(path, None, f"{' and '.join(_EXCLUSIVE_FINALIZERS)} cannot be both set")

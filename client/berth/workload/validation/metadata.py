"""Validates metadata by apimachinery's rules: names, labels, annotations, owners, finalizers and immutable fields.

The namespace is optional here, because the API server takes a missing one from the request.
"""

from collections.abc import Iterator, Mapping, Sequence

from berth.workload.errors import forbidden, frozen, invalid, required, too_long
from berth.workload.models import ObjectMeta, OwnerReference
from berth.workload.validation.case import Errors, formatted, required_name
from berth.workload.validation.formats import byte_length, label_key, label_value, long_name, short_name

MAX_ANNOTATIONS = 256 * 1024
# SimpleNameGenerator uses at most 58 bytes of generateName, and adds five characters.
_GENERATED = 58
_SUFFIX = "xxxxx"
# The two finalizers that exclude each other, and the finalizers that need no domain prefix.
_EXCLUSIVE = ("orphan", "foregroundDeletion")
_STANDARD = ("kubernetes", *_EXCLUSIVE)


def new_metadata(new: ObjectMeta, path: str = "metadata") -> Errors:
    """Validate the metadata of a new object. For every kind, the name must be a DNS subdomain."""
    if new.generate_name:
        yield from formatted(new.generate_name, f"{path}.generateName", _long_name_prefix)
    yield from required_name(new.name or generated_name(new.generate_name), f"{path}.name", long_name)
    if new.namespace:
        yield from formatted(new.namespace, f"{path}.namespace", short_name)
    yield from _common(new, path)


def changed_metadata(new: ObjectMeta, old: ObjectMeta, path: str = "metadata") -> Errors:
    """Validate the metadata of an update: the checks shared with create, and the immutable fields."""
    if old.deletion_timestamp is not None and set(new.finalizers) - set(old.finalizers):
        yield forbidden(f"{path}.finalizers", "no new finalizers can be added if the object is being deleted")
    if new.deletion_timestamp != old.deletion_timestamp:
        yield frozen(f"{path}.deletionTimestamp")
    if new.deletion_grace_period_seconds != old.deletion_grace_period_seconds:
        yield frozen(f"{path}.deletionGracePeriodSeconds")
    yield from _common(new, path)


def generated_name(prefix: str) -> str:
    """Return a sample of the names that the API server generates from `generateName`, or "" for an empty prefix."""
    if not prefix:
        return ""
    return prefix.encode("utf-8", "surrogatepass")[:_GENERATED].decode("utf-8", "replace") + _SUFFIX


def _common(new: ObjectMeta, path: str) -> Errors:
    if new.generation < 0:
        yield invalid(f"{path}.generation", new.generation, "must not be negative")
    if new.labels:
        yield from _labels(new.labels, f"{path}.labels")
    if new.annotations:
        yield from _annotations(new.annotations, f"{path}.annotations")
    if new.owner_references:
        yield from _owners(new.owner_references, f"{path}.ownerReferences")
    if new.finalizers:
        yield from _finalizers(new.finalizers, f"{path}.finalizers")


def _long_name_prefix(text: str) -> Iterator[str]:
    """Check a generateName prefix. It may end in a dash, because a suffix follows."""
    # Like apimachinery's maskTrailingDash, this replaces the last two characters, and not only the dash.
    return long_name(text[:-2] + "a" if len(text) > 1 and text.endswith("-") else text)


def _labels(labels: Mapping[str, str], path: str) -> Errors:
    """Validate label keys and values. Errors are reported at the path of the map."""
    for key, value in labels.items():
        yield from formatted(key, path, label_key)
        yield from formatted(value, path, label_value)


def _annotations(annotations: Mapping[str, str], path: str) -> Errors:
    """Validate annotations: each key must be a label key once lowercased, and the total size at most 256 KiB."""
    size = 0
    for key, value in annotations.items():
        yield from formatted(key.lower(), path, label_key)
        size += byte_length(key) + byte_length(value)
    if size > MAX_ANNOTATIONS:
        yield too_long(path, MAX_ANNOTATIONS)


def _owners(owners: Sequence[OwnerReference], path: str) -> Errors:
    """Require apiVersion, kind, name and uid in each owner. At most one is the controller, and none is an Event."""
    has_controller = False
    for index, owner in enumerate(owners):
        where = f"{path}[{index}]"
        parts = owner.api_version.split("/")
        if not owner.api_version:
            yield required(f"{where}.apiVersion")
        elif len(parts) > 2 or not parts[-1]:  # more than one slash, or no version after the slash
            yield invalid(f"{where}.apiVersion", owner.api_version, "must be <group>/<version> or <version>")
        for name, value in (("kind", owner.kind), ("name", owner.name), ("uid", owner.uid)):
            if not value:
                yield required(f"{where}.{name}")
        if owner.api_version == "v1" and owner.kind == "Event":
            yield invalid(where, "Event", "is disallowed from being an owner")
        if owner.controller:
            if has_controller:
                yield invalid(path, owner.name, "only one reference can have controller set to true")
            has_controller = True


def _finalizers(finalizers: Sequence[str], path: str) -> Errors:
    """Validate finalizers: each is a label key, and only the standard ones may omit the prefix."""
    for index, name in enumerate(finalizers):
        yield from formatted(name, path, label_key)
        if "/" not in name and name not in _STANDARD:
            yield invalid(f"{path}[{index}]", name, "is neither a standard finalizer nor fully qualified")
    if set(_EXCLUSIVE) <= set(finalizers):
        yield invalid(path, None, f"{' and '.join(_EXCLUSIVE)} cannot be both set")

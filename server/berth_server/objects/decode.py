"""Decodes JSON into structs, and reports all malformed input as `DecodeError`.

Nothing that the state keeps of a decoded struct refers to its input buffer. This module checks only the shape of an
object. An invalid spec still decodes, and the adapter for Pods or Runs reports the error later.

One bad object must not hide the capacity that it uses. If an object from the API server has a field of the wrong type,
the error therefore carries its `Remains`: the object decoded without that field.
"""

import re
from collections.abc import Iterable, Sequence
from dataclasses import replace
from typing import Any, Final, Generic, Literal, TypeVar

import msgspec

from berth.manifests.metadata import no_texts
from berth_server.objects.frozen import Frozen
from berth_server.objects.nesting import MAX_DEPTH, containers, is_too_deep, without
from berth_server.objects.repair import REJECTED, repaired
from berth_server.objects.resources import Identity, Resource, is_version

ResourceT = TypeVar("ResourceT", bound=Resource)


class _Identified(msgspec.Struct):
    metadata: Identity


class _AnyMetadata(msgspec.Struct):
    metadata: dict[str, Any]


TOO_DEEP: Final = "it is nested too deeply to be read"
_METADATA_LEVEL: Final = 2
"""The nesting level of `metadata`. The object itself is level 1."""
_identified: Final = msgspec.json.Decoder(_Identified)
_PATH: Final = re.compile(r" - at `\$(?P<path>\.[^`]*)`$")
"""The end of msgspec's messages, as in ``Expected `str`, got `int` - at `$.spec.containers[0].name` ``."""
_PATH_STEP: Final = re.compile(r"\.(?P<field>\w+)|\[(?P<index>[0-9]+)\]")
_MOST_LOST_FIELDS: Final = 64
"""Each lost field costs one more decoding of the object."""


class Remains(Frozen):
    """What can be read of an object that has fields of the wrong type."""

    resource: Resource
    """The object without those fields."""
    lost: tuple[str, ...]
    """The paths of the removed fields, without the indexes of lists, such as `spec.containers.name`."""

    def lacks(self, *paths: str) -> bool:
        """Whether one of these fields is lost, alone or with a field that contains it."""
        return any(_contains(lost, path) for lost in self.lost for path in paths)

    def lacks_part_of(self, *paths: str) -> bool:
        """Whether one of these fields is lost, or any field inside one."""
        return self.lacks(*paths) or any(_contains(path, lost) for lost in self.lost for path in paths)


class Undecodable(Frozen):
    """An object that could not be decoded, with the error message in `fault`.

    `metadata` has the object's name, UID and version. It is None if any of them is unreadable too.
    """

    fault: str
    metadata: Identity | None = None
    remains: Remains | None = None
    """Set for an object from the API server, so that the capacity that it holds can still be counted."""


class Change(msgspec.Struct, Generic[ResourceT]):
    """A watch event that has an object."""

    type: Literal["ADDED", "MODIFIED", "DELETED"]
    object: ResourceT


class DecodeError(ValueError):
    """The bytes are not a valid object of this kind. The message names the object, the error and the field."""

    def __init__(self, undecodable: Undecodable) -> None:
        super().__init__(undecodable.fault)
        self.undecodable = undecodable


class Decoder:
    """Decodes the given resource types. One instance can serve a whole process."""

    __slots__ = ("_changes", "_decoders")

    def __init__(self, structs: Iterable[type[Resource]]) -> None:
        self._decoders = {struct.kind: msgspec.json.Decoder(struct) for struct in structs}
        self._changes: dict[str, msgspec.json.Decoder[Change[Resource]]] = {}  # built when a kind is first watched

    def __contains__(self, kind: str) -> bool:
        return kind in self._decoders

    def decode(self, kind: str, data: bytes | msgspec.Raw) -> Resource:
        """Decode one object, skipping the fields that its struct does not declare.

        The resourceVersion must be a decimal number or empty, because Kubernetes orders the versions of one resource as
        integers (KEP-5504). Raises DecodeError, or KeyError for an unknown kind.
        """
        decoder = self._decoders[kind]
        if is_too_deep(bytes(data)):
            raise DecodeError(_undecodable(kind, data, TOO_DEEP))
        try:
            resource = decoder.decode(data)
            resource.detach()  # copies the raw fields out of the input buffer
        except REJECTED as error:
            raise DecodeError(_undecodable(kind, data, _unquoted(data) or str(error))) from None
        text = resource.metadata.resource_version
        if text and not is_version(text):
            raise DecodeError(_undecodable(kind, data, f"metadata.resourceVersion {text!r} is not a number"))
        return resource

    def decode_served(self, kind: str, data: bytes | msgspec.Raw) -> Resource:
        """Decode an object from the API server, which accepts JSON that `decode` rejects. Raises DecodeError."""
        try:
            return self.decode(kind, data)
        except DecodeError:
            readable = repaired(bytes(data))  # for example, without bytes that are not UTF-8
        try:
            return self.decode(kind, readable)
        except DecodeError as error:
            remains = self._remains(kind, readable) if error.undecodable.metadata else None
            raise DecodeError(replace(error.undecodable, remains=remains)) from None

    def _remains(self, kind: str, data: bytes) -> Remains | None:
        """Remove each field that the decoder rejects, until it accepts the rest. Return None if it never does."""
        content = msgspec.json.decode(data)
        lost: list[str] = []
        while len(lost) < _MOST_LOST_FIELDS:
            try:
                resource = self._decoders[kind].decode(msgspec.json.encode(content))
                resource.detach()
            except msgspec.ValidationError as error:
                steps = _steps_to_field(str(error))
                if not steps:
                    return None
                # An object with a fault in each of its 500 entries loses whole sections, so that this ends soon.
                removes_single_fields = len(lost) < _MOST_LOST_FIELDS // 2
                section = steps[:2]  # such as spec.containers
                lost.append(_remove(content, steps if removes_single_fields else section))
            else:
                return Remains(resource, tuple(lost))
        return None

    def decode_change(self, kind: str, line: bytes) -> Change[Resource] | None:
        """Decode a watch event and its object in one pass. Return None for other lines, or if `decode` would fail."""
        if is_too_deep(line, MAX_DEPTH + 1):  # the event wraps the object in one more level
            return None
        if kind not in self._changes:
            struct: Any = self._decoders[kind].type
            self._changes[kind] = msgspec.json.Decoder(Change[struct])
        try:
            change = self._changes[kind].decode(line)
            change.object.detach()
        except REJECTED:
            return None
        return change if is_version(change.object.metadata.resource_version) else None

    def decode_all(
        self, kind: str, every: Iterable[bytes | msgspec.Raw | Resource]
    ) -> tuple[list[Resource], list[Undecodable]]:
        """Decode the objects of a list in order, and return (objects, failures). A `Resource` is taken as it is."""
        resources: list[Resource] = []
        failures: list[Undecodable] = []
        for data in every:
            try:
                resources.append(data if isinstance(data, Resource) else self.decode_served(kind, data))
            except DecodeError as error:
                failures.append(error.undecodable)
        return resources, failures


def version_of(resource: Resource) -> int:
    """The resourceVersion of a decoded object as an integer; 0 if it has none."""
    return resource.metadata.version


def _contains(outer: str, inner: str) -> bool:
    """Whether the dotted path `inner` is `outer` or lies below it, as `spec.containers` lies below `spec`."""
    return f"{inner}.".startswith(f"{outer}.")


def _steps_to_field(message: str) -> list[str | int]:
    """Return the keys and indexes that lead to the innermost field that an error message names."""
    found = _PATH.search(message)
    # msgspec writes `[...]` for the key of a map, so the path ends at the map.
    path = found["path"].partition("[...]")[0] if found else ""
    steps: list[str | int] = [step["field"] or int(step["index"]) for step in _PATH_STEP.finditer(path)]
    # A path that ends at an entry of a list is cut back to the field that has the list.
    while steps and isinstance(steps[-1], int):
        steps.pop()
    return steps


def _remove(content: Any, steps: Sequence[str | int]) -> str:
    """Remove a field from decoded JSON, and return its path without indexes."""
    for step in steps[:-1]:
        content = content[step]
    del content[steps[-1]]
    return ".".join(step for step in steps if isinstance(step, str))


def _unquoted(data: bytes | msgspec.Raw) -> str:
    """Describe the first label or annotation that is not a string, whose key msgspec's error omits, or return ""."""
    try:
        metadata = msgspec.json.decode(data, type=_AnyMetadata).metadata
    except REJECTED:
        return ""
    non_strings = (field for field, _ in no_texts(metadata))
    return next((f"metadata.{field} must be a string: write its value in quotes" for field in non_strings), "")


def _undecodable(kind: str, data: bytes | msgspec.Raw, fault: str) -> Undecodable:
    """Describe a decoding failure, and identify the object if its metadata is readable."""
    try:
        identity = _identity(data)
    except REJECTED:
        return Undecodable(f"{kind}: {fault}")
    path = "/".join(part for part in (identity.namespace, identity.name) if part)
    is_whole = identity.name and identity.uid and is_version(identity.resource_version)
    return Undecodable(f"{kind} {path}: {fault}" if path else f"{kind}: {fault}", identity if is_whole else None)


def _identity(data: bytes | msgspec.Raw) -> Identity:
    """Decode only the name, namespace, UID and version. Of too deep an object, the deeper levels are cut off first."""
    whole = bytes(data)
    if is_too_deep(whole):
        whole = without(whole, containers(whole, _METADATA_LEVEL + 1))
    return _identified.decode(whole).metadata

"""Decodes the JSON of Kubernetes objects into structs. All malformed input is reported as `DecodeError`.

Nothing that the state keeps of a decoded struct refers to its input buffer. This module checks only the shape of an
object. An invalid spec still decodes, and the adapter for Pods or Runs reports the error later.

One bad object must not hide the capacity that it uses. If an object from the API server has a field of the wrong type,
the error therefore carries its `Remains`: the object decoded without that field.
"""

import re
from collections.abc import Iterable
from contextlib import suppress
from dataclasses import replace
from typing import Any, Final, Generic, Literal, TypeVar

import msgspec

from berth.manifests.metadata import non_string_entries
from berth_server.objects.frozen import Frozen
from berth_server.objects.json_repair import REJECTED, containers, is_too_deep, repaired, without
from berth_server.objects.resources import Identity, Resource, is_version

ResourceT = TypeVar("ResourceT", bound=Resource)


TOO_DEEP: Final = "it is nested too deeply to be read"
_METADATA_LEVEL: Final = 2
"""The nesting level of `metadata`. The object itself is level 1."""


class Decoder:
    """Decodes the given resource types. One instance can serve a whole process."""

    __slots__ = ("_decoders", "_event_decoders")

    def __init__(self, structs: Iterable[type[Resource]]) -> None:
        self._decoders = {struct.kind: msgspec.json.Decoder(struct) for struct in structs}
        self._event_decoders: dict[str, msgspec.json.Decoder[Change[Resource]]] = {}
        """Each is built when its kind is first watched."""

    def __contains__(self, kind: str) -> bool:
        return kind in self._decoders

    def decode(self, kind: str, data: bytes | msgspec.Raw) -> Resource:
        """Decode one object, skipping the fields that its struct does not declare.

        The resourceVersion must be a decimal number or empty, because Kubernetes orders the versions of one resource as
        integers (KEP-5504). Raises DecodeError, or KeyError for an unknown kind.
        """
        if is_too_deep(bytes(data)):
            raise DecodeError(_describe_failure(kind, data, TOO_DEEP))
        return self._decode_any_depth(kind, data)

    def _decode_any_depth(self, kind: str, data: bytes | msgspec.Raw) -> Resource:
        try:
            resource = self._decoders[kind].decode(data)
            resource.detach()  # copies the raw fields out of the input buffer
        except REJECTED as error:  # all that msgspec raises for input that it cannot decode
            fault = _describe_unquoted_value(data) or str(error)
            raise DecodeError(_describe_failure(kind, data, fault)) from None

        text = resource.metadata.resource_version
        if text and not is_version(text):
            raise DecodeError(_describe_failure(kind, data, f"metadata.resourceVersion {text!r} is not a number"))
        return resource

    def decode_served(self, kind: str, data: bytes | msgspec.Raw) -> Resource:
        """Decode an object from the API server, which accepts JSON that `decode` rejects. Raises DecodeError."""
        with suppress(DecodeError, RecursionError):
            resource = self._decode_any_depth(kind, data)
            if not _keeps_too_deep(resource):
                return resource
        readable = repaired(bytes(data))  # for example, without bytes that are not UTF-8
        try:
            return self.decode(kind, readable)
        except DecodeError as error:
            remains = salvage(self._decoders[kind], readable) if error.undecodable.metadata else None
            raise DecodeError(replace(error.undecodable, remains=remains)) from None

    def decode_change(self, kind: str, line: bytes) -> "Change[Resource] | None":
        """Decode a watch event and its object in one pass. Return None for other lines, or if `decode` would fail."""
        if kind not in self._event_decoders:
            struct: Any = self._decoders[kind].type
            self._event_decoders[kind] = msgspec.json.Decoder(Change[struct])
        try:
            change = self._event_decoders[kind].decode(line)
            change.object.detach()
            if _keeps_too_deep(change.object):
                return None
        except REJECTED:
            return None
        return change if is_version(change.object.metadata.resource_version) else None

    def decode_all(
        self, kind: str, objects: Iterable[bytes | msgspec.Raw | Resource]
    ) -> "tuple[list[Resource], list[Undecodable]]":
        """Decode the objects of a list in order, and return (objects, failures). A `Resource` is taken as it is."""
        resources: list[Resource] = []
        failures: list[Undecodable] = []
        for data in objects:
            try:
                resources.append(data if isinstance(data, Resource) else self.decode_served(kind, data))
            except DecodeError as error:
                failures.append(error.undecodable)
        return resources, failures


def _keeps_too_deep(resource: Resource) -> bool:
    """Only the decoded fields matter. To scan all others would take long, such as the code in a Run's inline source."""
    return is_too_deep(msgspec.json.encode(resource))


class DecodeError(ValueError):
    """The bytes are not a valid object of this kind. The message names the object, the error and the field."""

    def __init__(self, undecodable: "Undecodable") -> None:
        super().__init__(undecodable.fault)
        self.undecodable = undecodable


class Undecodable(Frozen):
    """An object that could not be decoded, with the error message in `fault`.

    `metadata` has the object's name, UID and version. It is None if any of them is unreadable too.
    """

    fault: str
    metadata: Identity | None = None
    remains: "Remains | None" = None
    """Set for an object from the API server, so that the capacity that it holds can still be counted."""


class Change(msgspec.Struct, Generic[ResourceT]):
    """A watch event that has an object."""

    type: Literal["ADDED", "MODIFIED", "DELETED"]
    object: ResourceT


def version_of(resource: Resource) -> int:
    """The resourceVersion of a decoded object as an integer; 0 if it has none."""
    return resource.metadata.version


class _Identified(msgspec.Struct):
    metadata: Identity


class _AnyMetadata(msgspec.Struct):
    metadata: dict[str, Any]


_identified: Final = msgspec.json.Decoder(_Identified)


def _describe_unquoted_value(data: bytes | msgspec.Raw) -> str:
    """Describe the first label or annotation that is not a string, whose key msgspec's error omits, or return ""."""
    try:
        metadata = msgspec.json.decode(data, type=_AnyMetadata).metadata
    except REJECTED:
        return ""
    for field, _ in non_string_entries(metadata):
        return f"metadata.{field} must be a string: write its value in quotes"
    return ""


def _describe_failure(kind: str, data: bytes | msgspec.Raw, fault: str) -> Undecodable:
    """Describe a decoding failure, and identify the object if its metadata is readable."""
    try:
        identity = _decode_identity(data)
    except REJECTED:
        return Undecodable(f"{kind}: {fault}")

    path = "/".join(part for part in (identity.namespace, identity.name) if part)
    title = f"{kind} {path}" if path else kind
    is_identified = identity.name and identity.uid and is_version(identity.resource_version)
    return Undecodable(f"{title}: {fault}", identity if is_identified else None)


def _decode_identity(data: bytes | msgspec.Raw) -> Identity:
    """Decode only the name, namespace, UID and version. Of too deep an object, the deeper levels are cut off first."""
    whole = bytes(data)
    if is_too_deep(whole):
        # Put null in place of the maps and lists inside `metadata`, `spec` and so on.
        whole = without(whole, containers(whole, _METADATA_LEVEL + 1))
    return _identified.decode(whole).metadata


# --- salvaging an object with fields of the wrong type --------------------------------------------------------------

_Path = list[str | int]
"""The keys and indexes that lead to a field, such as ["spec", "containers", 0, "name"]."""
_PATH_IN_ERROR: Final = re.compile(r" - at `\$(?P<path>\.[^`]*)`$")
_PATH_STEP: Final = re.compile(r"\.(?P<field>\w+)|\[(?P<index>[0-9]+)\]")
_MAX_REMOVALS: Final = 64
"""Each removal costs one more decoding of the object."""
_MAX_SINGLE_REMOVALS: Final = _MAX_REMOVALS // 2
"""After this many fields, whole sections are removed. An object may have a fault in each of its 500 entries."""
_SECTION_DEPTH: Final = 2
"""The length of the path of a section, such as `spec.containers`."""


def salvage(decoder: "msgspec.json.Decoder[Resource]", data: bytes) -> "Remains | None":
    """Remove each field that the decoder rejects, until it accepts the rest. Return None if it never does.

    msgspec names the first bad field in its error, as in ``Expected `str`, got `int` - at `$.spec.containers[0].name`
    ``. That field is removed and the object is decoded again, until msgspec accepts the rest.
    """
    content = msgspec.json.decode(data)
    lost: list[str] = []
    while len(lost) < _MAX_REMOVALS:
        try:
            resource = decoder.decode(msgspec.json.encode(content))
            resource.detach()  # copies the raw fields out of the input buffer
        except msgspec.ValidationError as error:
            path = _path_of_rejected_field(str(error))
        else:
            return Remains(resource, tuple(lost))

        if not path:
            return None
        if len(lost) >= _MAX_SINGLE_REMOVALS:
            path = path[:_SECTION_DEPTH]
        _remove_field(content, path)
        lost.append(_format_without_indexes(path))
    return None


def _path_of_rejected_field(message: str) -> _Path:
    """Return the path of the innermost field that an error message names. It is empty if the message names none."""
    found = _PATH_IN_ERROR.search(message)
    if found is None:
        return []
    # msgspec writes `[...]` for the key of a map, so the path ends at the map.
    text, _, _inside_map = found["path"].partition("[...]")
    path: _Path = [step["field"] or int(step["index"]) for step in _PATH_STEP.finditer(text)]

    # A path that ends at an entry of a list is cut back to the field that has the list.
    while path and isinstance(path[-1], int):
        path.pop()
    return path


def _remove_field(content: Any, path: _Path) -> None:
    *steps_to_parent, field = path
    parent = content
    for step in steps_to_parent:
        parent = parent[step]
    del parent[field]


def _format_without_indexes(path: _Path) -> str:
    return ".".join(step for step in path if isinstance(step, str))


class Remains(Frozen):
    """What can be read of an object that has fields of the wrong type."""

    resource: Resource
    """The object without those fields."""
    lost: tuple[str, ...]
    """The paths of the removed fields, without the indexes of lists, such as `spec.containers.name`."""

    def lacks(self, *paths: str) -> bool:
        """Whether one of these fields is lost, alone or with a field that contains it."""
        return any(_is_within_any(path, self.lost) for path in paths)

    def lacks_part_of(self, *paths: str) -> bool:
        """Whether one of these fields is lost, or any field inside one."""
        if self.lacks(*paths):
            return True
        return any(_is_within_any(lost_path, paths) for lost_path in self.lost)


def _is_within_any(path: str, outer_paths: tuple[str, ...]) -> bool:
    """Whether a dotted path is one of `outer_paths` or lies below one, as `spec.containers` lies below `spec`."""
    return any(f"{path}.".startswith(f"{outer}.") for outer in outer_paths)

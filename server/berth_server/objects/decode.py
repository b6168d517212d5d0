"""Decodes JSON into structs, and reports all malformed input as `DecodeError`.

Nothing that the state keeps of a decoded struct refers to its input buffer. This module checks only the shape of an
object. An invalid spec still decodes, and the adapter for Pods or Runs reports the error later.
"""

from collections.abc import Iterable
from typing import Any, Final, Generic, Literal, TypeVar

import msgspec

from berth.manifests.metadata import no_texts
from berth_server.objects.frozen import Frozen
from berth_server.objects.nesting import MAX_DEPTH, containers, is_too_deep, without
from berth_server.objects.resources import Identity, Resource, is_version

ResourceT = TypeVar("ResourceT", bound=Resource)


class _Identified(msgspec.Struct):
    metadata: Identity


class _AnyMetadata(msgspec.Struct):
    metadata: dict[str, Any]


TOO_DEEP: Final = "it is nested too deeply to be read"
_METADATA_LEVEL: Final = 2
_identified: Final = msgspec.json.Decoder(_Identified)


class Undecodable(Frozen):
    """An object that could not be decoded, with the error message in `fault`.

    `metadata` has the object's name, UID and version. It is None if any of them is unreadable too.
    """

    fault: str
    metadata: Identity | None = None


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
            resource.detach()
        except msgspec.DecodeError as error:
            raise DecodeError(_undecodable(kind, data, _unquoted(data) or str(error))) from None
        text = resource.metadata.resource_version
        if text and not is_version(text):
            raise DecodeError(_undecodable(kind, data, f"metadata.resourceVersion {text!r} is not a number"))
        return resource

    def decode_change(self, kind: str, line: bytes) -> Change[Resource] | None:
        """Decode a watch event and its object in one pass. Return None for other lines, or if `decode` would fail."""
        if is_too_deep(line, MAX_DEPTH + 1):
            return None
        if kind not in self._changes:
            struct: Any = self._decoders[kind].type
            self._changes[kind] = msgspec.json.Decoder(Change[struct])
        try:
            change = self._changes[kind].decode(line)
            change.object.detach()
        except msgspec.DecodeError:
            return None
        return change if is_version(change.object.metadata.resource_version) else None

    def decode_all(
        self, kind: str, every: Iterable[bytes | msgspec.Raw | Resource]
    ) -> tuple[list[Resource], list[Undecodable]]:
        """Decode objects of one kind, in order, unless they are decoded. Return the objects and the failures."""
        resources: list[Resource] = []
        odd: list[Undecodable] = []
        for data in every:
            try:
                resources.append(data if isinstance(data, Resource) else self.decode(kind, data))
            except DecodeError as error:
                odd.append(error.undecodable)
        return resources, odd


def version_of(resource: Resource) -> int:
    """The resourceVersion of a decoded object as an integer; 0 if it has none."""
    return resource.metadata.version


def _unquoted(data: bytes | msgspec.Raw) -> str:
    """Describe the first label or annotation that is not a string, whose key msgspec's error omits, or return ""."""
    try:
        metadata = msgspec.json.decode(data, type=_AnyMetadata).metadata
    except msgspec.DecodeError:
        return ""
    return next(
        (f"metadata.{field} must be a string: write its value in quotes" for field, _ in no_texts(metadata)), ""
    )


def _undecodable(kind: str, data: bytes | msgspec.Raw, fault: str) -> Undecodable:
    """Describe a decoding failure, and identify the object if its metadata is readable."""
    try:
        identity = _identity(data)
    except msgspec.DecodeError:
        return Undecodable(f"{kind}: {fault}")
    path = "/".join(part for part in (identity.namespace, identity.name) if part)
    is_whole = identity.name and identity.uid and is_version(identity.resource_version)
    return Undecodable(f"{kind} {path}: {fault}" if path else f"{kind}: {fault}", identity if is_whole else None)


def _identity(data: bytes | msgspec.Raw) -> Identity:
    whole = bytes(data)
    if is_too_deep(whole):
        whole = without(whole, containers(whole, _METADATA_LEVEL + 1))
    return _identified.decode(whole).metadata

"""Parses the bytes of a watch stream into events.

The stream consists of JSON lines, and a chunk may end anywhere. Objects are decoded directly into structs that have
only the fields that Berth reads, and their bytes are not kept. Bookmarks and Status errors are never passed on as
objects.
"""

from collections.abc import Iterator
from typing import Final, Literal

import msgspec

from berth_server.api.ports import EventType, GoneError, KubeError, WatchEvent
from berth_server.kube.client.errors import UnavailableError, status_of
from berth_server.objects.decode import TOO_DEEP, DecodeError, Decoder, version_of
from berth_server.objects.json_repair import MAX_DEPTH, containers, is_too_deep, with_valid_text, without
from berth_server.objects.resources import is_version

MAX_LINE_BYTES: Final = 32 * 2**20
"""Far above etcd's limit on an object (1.5 MiB). A longer line cannot be a watch event."""
_GONE: Final = 410
_OBJECT_LEVEL: Final = 2
"""The nesting level of the object in the JSON of an event, which is level 1."""
_TYPES: Final = {member.value: member for member in EventType}  # calling an Enum is ten times as slow


class _Line(msgspec.Struct):
    type: Literal["ADDED", "MODIFIED", "DELETED", "BOOKMARK", "ERROR"]
    object: msgspec.Raw


class _VersionMetadata(msgspec.Struct, rename="camel"):
    resource_version: str = ""


class _VersionOnlyObject(msgspec.Struct):
    metadata: _VersionMetadata


_lines: Final = msgspec.json.Decoder(_Line)
VERSION_ONLY: Final = msgspec.json.Decoder(_VersionOnlyObject)
"""Decodes only the resourceVersion of an object."""


class LineSplitter:
    """Splits chunks into lines, and buffers the incomplete last line."""

    def __init__(self) -> None:
        self._unfinished_line: list[bytes] = []
        """The pieces of the line that the next chunk continues."""
        self._unfinished_bytes = 0

    @property
    def has_unfinished_line(self) -> bool:
        """Whether the last chunk has ended inside a line."""
        return bool(self._unfinished_line)

    def feed(self, chunk: bytes) -> Iterator[bytes]:
        """Yield the complete, non-empty lines without their line ends.

        Raises UnavailableError if a line exceeds MAX_LINE_BYTES.
        """
        start = 0
        # `find` searches with memchr, which is several times as fast as `split` on lines of kilobytes.
        while (end := chunk.find(b"\n", start)) >= 0:
            line = chunk[start:end]
            start = end + 1
            if self._unfinished_line:
                line = b"".join((*self._unfinished_line, line))
                self._unfinished_line = []
                self._unfinished_bytes = 0
            if line:
                yield line

        if rest := chunk[start:]:
            self._unfinished_line.append(rest)
            self._unfinished_bytes += len(rest)
        if self._unfinished_bytes > MAX_LINE_BYTES:
            raise UnavailableError(f"a line of the watch is longer than {MAX_LINE_BYTES} bytes")


def event_of(kind: str, line: bytes, decoder: Decoder) -> WatchEvent:
    """Parse a line into an event. If its object cannot be decoded, the event identifies it in `undecodable`.

    Raises GoneError for an ERROR event with code 410, and UnavailableError for other errors and invalid lines.
    """
    change = decoder.decode_change(kind, line)
    if change is None:
        return _unusual_event(kind, line, decoder)
    return WatchEvent(_TYPES[change.type], kind, version_of(change.object), change.object)


def _unusual_event(kind: str, line: bytes, decoder: Decoder) -> WatchEvent:
    """Parse a line that cannot be decoded in one pass: an error, a bookmark, or a change with a bad object."""
    parsed = _parse_line(with_valid_text(line))
    if parsed.type == "ERROR":
        raise _error_of_status(parsed.object)
    if parsed.type == "BOOKMARK":
        return WatchEvent(EventType.BOOKMARK, kind, bare_version(parsed.object))

    event_type = _TYPES[parsed.type]
    try:
        resource = decoder.decode_served(kind, parsed.object)
    except DecodeError as error:
        metadata = error.undecodable.metadata
        version = bare_version(parsed.object) if metadata is None else metadata.version
        return WatchEvent(event_type, kind, version, undecodable=error.undecodable)
    return WatchEvent(event_type, kind, version_of(resource), resource)


def _error_of_status(data: msgspec.Raw) -> KubeError:
    """Return the exception for the Status object of an ERROR event."""
    status = status_of(data)
    if status.code == _GONE:
        return GoneError(status.message or "the version to watch from is too old")
    message = status.message or "no message"
    code = status.code or "no code"
    return UnavailableError(f"the watch ended with an error: {message} ({code})", retry_after=status.retry_after)


def _parse_line(line: bytes) -> _Line:
    """Parse the type of an event, and keep its object raw. Raises UnavailableError."""
    try:
        if is_too_deep(line, MAX_DEPTH + 1):  # the event adds one level of nesting around the object
            return _parse_deep_line(line)
        return _lines.decode(line)
    except msgspec.DecodeError as error:
        raise UnavailableError(f"not a watch event: {error}") from None


def _parse_deep_line(line: bytes) -> _Line:
    """Parse an event whose object is nested too deeply for msgspec, by cutting the object out and keeping it raw."""
    spans = containers(line, _OBJECT_LEVEL)  # the start and end of each JSON object or array at that level
    if len(spans) != 1:
        raise msgspec.DecodeError(TOO_DEEP)
    without_object = _lines.decode(without(line, spans))  # `without` puts null in place of the object
    start, end = spans[0]
    return _Line(without_object.type, msgspec.Raw(line[start:end]))


def bare_version(data: bytes | msgspec.Raw) -> int:
    """Return the resourceVersion of any object as a number, or 0 if it cannot be read."""
    whole = bytes(data)
    if is_too_deep(whole):
        # Put null in place of the maps and lists inside `metadata`, `spec` and so on. The resourceVersion stays.
        whole = without(whole, containers(whole, _OBJECT_LEVEL + 1))
    try:
        text = VERSION_ONLY.decode(whole).metadata.resource_version
    except msgspec.DecodeError:
        return 0
    return int(text) if text and is_version(text) else 0

"""Edits protobuf messages without their schema. Every field that is not edited keeps its bytes."""

from collections.abc import Iterator, Mapping, Sequence
from typing import Final

_VARINT: Final = 0
_DELIMITED: Final = 2
_FIXED_BYTES: Final = {1: 8, 5: 4}
_MORE: Final = 0x80


def strings(values: Mapping[int, str]) -> bytes:
    """Encode a message of string fields, by number."""
    return b"".join(_field(number, value.encode()) for number, value in values.items())


def replaced(message: bytes, path: Sequence[int], values: Sequence[bytes]) -> bytes:
    """Replace all values of a nested string or message field. Raises ValueError if the message is malformed."""
    fields = list(_fields(message))
    if len(path) > 1:
        values = [replaced(b"".join(body for number, _, body in fields if number == path[0]), path[1:], values)]
    kept = b"".join(whole for number, whole, _ in fields if number != path[0])
    return kept + b"".join(_field(path[0], value) for value in values)


def _fields(message: bytes) -> Iterator[tuple[int, bytes, bytes]]:
    """Yield each field's number, its whole encoding and its payload."""
    start = 0
    while start < len(message):
        tag, body = _read(message, start)
        if tag & 7 == _VARINT:
            _, end = _read(message, body)
        elif tag & 7 == _DELIMITED:
            size, body = _read(message, body)
            end = body + size
        else:
            end = body + _FIXED_BYTES.get(tag & 7, len(message))
        if end > len(message):
            raise ValueError("malformed protobuf message")
        yield tag >> 3, message[start:end], message[body:end]
        start = end


def _read(message: bytes, start: int) -> tuple[int, int]:
    """Return the varint at `start`, and the position after it."""
    value = 0
    for offset, byte in enumerate(message[start : start + 10]):
        value |= (byte % _MORE) << 7 * offset
        if byte < _MORE:
            return value, start + offset + 1
    raise ValueError("malformed protobuf message")


def _field(number: int, payload: bytes) -> bytes:
    return _varint(number << 3 | _DELIMITED) + _varint(len(payload)) + payload


def _varint(value: int) -> bytes:
    return bytes([value]) if value < _MORE else bytes([value % _MORE | _MORE]) + _varint(value >> 7)

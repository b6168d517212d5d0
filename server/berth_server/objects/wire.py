"""Edits protobuf messages without their schema. Every field that is not edited keeps its bytes.

An `ExactPatch` needs this to replace one list in a ResourceClaim without encoding its raw JSON parameters again.

In the wire format, a message is a sequence of fields. Each field begins with a varint tag, whose low three bits are the
wire type and whose other bits are the field number. A varint has seven bits in each byte, lowest first.
"""

from collections.abc import Iterator, Mapping, Sequence
from typing import Final, NamedTuple

_VARINT: Final = 0
_DELIMITED: Final = 2
_FIXED_BYTES: Final = {1: 8, 5: 4}
"""The size of the payload for each wire type of fixed size."""
_MORE: Final = 0x80
"""The bit of a varint's byte which says that another byte follows."""


class _Field(NamedTuple):
    """One occurrence of a field in a message."""

    number: int
    encoding: bytes
    """All bytes of the field, with its tag."""
    payload: bytes


def strings(values: Mapping[int, str]) -> bytes:
    """Encode a message of string fields. `values` has them by field number."""
    return b"".join(_encode_field(number, value.encode()) for number, value in values.items())


def replaced(message: bytes, path: Sequence[int], values: Sequence[bytes]) -> bytes:
    """Return the message with `values` as all values of a nested string or message field.

    `path` has the field numbers that lead to that field. Raises ValueError if the message is malformed.
    """
    fields = list(_decode_fields(message))
    number, *inner_path = path

    new_payloads = values
    if inner_path:
        # A nested message may occur in several pieces, which protobuf reads as their concatenation.
        nested_message = b"".join(field.payload for field in fields if field.number == number)
        new_payloads = [replaced(nested_message, inner_path, values)]

    other_fields = b"".join(field.encoding for field in fields if field.number != number)
    new_fields = b"".join(_encode_field(number, payload) for payload in new_payloads)
    return other_fields + new_fields


def _decode_fields(message: bytes) -> Iterator[_Field]:
    start = 0
    while start < len(message):
        tag, tag_end = _read_varint(message, start)
        number = tag >> 3
        wire_type = tag & 0b111
        payload_start, end = _locate_payload(message, wire_type, tag_end)
        if end > len(message):
            raise ValueError("malformed protobuf message")
        yield _Field(number, message[start:end], message[payload_start:end])
        start = end


def _locate_payload(message: bytes, wire_type: int, tag_end: int) -> tuple[int, int]:
    """Return the start and the end of the payload that follows a tag."""
    if wire_type == _VARINT:
        _, end = _read_varint(message, tag_end)
        return tag_end, end
    if wire_type == _DELIMITED:
        size, start = _read_varint(message, tag_end)
        return start, start + size
    if wire_type in _FIXED_BYTES:
        return tag_end, tag_end + _FIXED_BYTES[wire_type]
    raise ValueError("malformed protobuf message")


def _read_varint(message: bytes, start: int) -> tuple[int, int]:
    """Return the varint at `start`, and the position after it."""
    value = 0
    for offset, byte in enumerate(message[start : start + 10]):  # 64 bits take at most ten bytes
        seven_bits = byte % _MORE
        value |= seven_bits << (7 * offset)
        if byte < _MORE:
            return value, start + offset + 1
    raise ValueError("malformed protobuf message")


def _encode_field(number: int, payload: bytes) -> bytes:
    tag = number << 3 | _DELIMITED
    return _encode_varint(tag) + _encode_varint(len(payload)) + payload


def _encode_varint(value: int) -> bytes:
    if value < _MORE:
        return bytes([value])
    seven_bits = value % _MORE
    return bytes([seven_bits | _MORE]) + _encode_varint(value >> 7)

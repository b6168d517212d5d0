"""Edits protobuf messages without their schema. Every field that is not edited keeps its bytes.

An `ExactPatch` needs this to replace one list in a ResourceClaim without encoding its raw JSON parameters again.

In the wire format, a message is a sequence of fields. Each field begins with a varint tag, whose low three bits are the
wire type and whose other bits are the field number. A varint has seven bits in each byte, lowest first.
"""

from collections.abc import Iterator, Mapping, Sequence
from typing import Final

_VARINT: Final = 0
_DELIMITED: Final = 2
_FIXED_BYTES: Final = {1: 8, 5: 4}
"""The size of the payload for each wire type of fixed size."""
_MORE: Final = 0x80
"""The bit of a varint's byte which says that another byte follows."""


def strings(values: Mapping[int, str]) -> bytes:
    """Encode a message of string fields. `values` has them by field number."""
    return b"".join(_field(number, value.encode()) for number, value in values.items())


def replaced(message: bytes, path: Sequence[int], values: Sequence[bytes]) -> bytes:
    """Return the message with `values` as all values of a nested string or message field.

    `path` has the field numbers that lead to that field. Raises ValueError if the message is malformed.
    """
    fields = list(_fields(message))
    outer, *inner_path = path
    if inner_path:
        # A nested message may occur in several pieces, which protobuf reads as their concatenation.
        nested = b"".join(payload for number, _, payload in fields if number == outer)
        values = [replaced(nested, inner_path, values)]
    kept = b"".join(whole for number, whole, _ in fields if number != outer)
    return kept + b"".join(_field(outer, value) for value in values)


def _fields(message: bytes) -> Iterator[tuple[int, bytes, bytes]]:
    """Yield each field's number, its whole encoding and its payload."""
    start = 0
    while start < len(message):
        tag, payload_start = _read(message, start)
        number = tag >> 3
        wire_type = tag & 0b111
        if wire_type == _VARINT:
            _, end = _read(message, payload_start)
        elif wire_type == _DELIMITED:
            size, payload_start = _read(message, payload_start)
            end = payload_start + size
        else:
            # An unknown wire type gets a size that fails the check below.
            end = payload_start + _FIXED_BYTES.get(wire_type, len(message))
        if end > len(message):
            raise ValueError("malformed protobuf message")
        yield number, message[start:end], message[payload_start:end]
        start = end


def _read(message: bytes, start: int) -> tuple[int, int]:
    """Return the varint at `start`, and the position after it."""
    value = 0
    for offset, byte in enumerate(message[start : start + 10]):  # 64 bits take at most ten bytes
        seven_bits = byte % _MORE
        value |= seven_bits << (7 * offset)
        if byte < _MORE:
            return value, start + offset + 1
    raise ValueError("malformed protobuf message")


def _field(number: int, payload: bytes) -> bytes:
    return _varint(number << 3 | _DELIMITED) + _varint(len(payload)) + payload


def _varint(value: int) -> bytes:
    if value < _MORE:
        return bytes([value])
    seven_bits = value % _MORE
    return bytes([seven_bits | _MORE]) + _varint(value >> 7)

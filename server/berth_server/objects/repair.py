"""Repairs JSON that the API server serves and msgspec rejects.

Most fields are decoded and encoded again by the API server, so they are plain JSON. A few are stored byte for byte:
the opaque parameters and the device data of resource.k8s.io, and `managedFields` in any metadata, also that of a
template. Go's parser accepts more in them than msgspec does:

    a byte that is not UTF-8, or half a surrogate pair    becomes U+FFFD, which is also what Go reads
    a number beyond float64, or very deep nesting         is *folded* into a string

Folding loses nothing. Berth copies opaque parameters from a claim into its allocation, so `unfolded` restores them in
the body of a write. A repair takes a pass in Python, so try it only after decoding has failed.
"""

import math
import re
from typing import Final, TypeVar

import msgspec

from berth_server.objects.nesting import STRING, containers, is_too_deep

T = TypeVar("T")

REJECTED: Final = (msgspec.DecodeError, UnicodeDecodeError, RecursionError)
"""What msgspec raises for input that it cannot decode."""
_FOLD_PREFIX: Final = b"berth.dev/folded:"
"""The prefix of a string that holds a folded value: `1e999` becomes `"berth.dev/folded:1e999"`."""
_FOLDED_LEVEL: Final = 64
"""The nesting level at which too deep an object is folded. Every field that Berth reads is far shallower."""
# The escapes of the two halves of a UTF-16 surrogate pair.
_HIGH: Final = rb"\\u[dD][89abAB][0-9a-fA-F]{2}"
_LOW: Final = rb"\\u[dD][c-fC-F][0-9a-fA-F]{2}"
# An escaped backslash and a whole pair are matched too, so that neither is mistaken for half a pair.
_ESCAPES: Final = re.compile(rb"\\\\|%b%b|(?P<half>%b|%b)" % (_HIGH, _LOW, _HIGH, _LOW))
_NUMBER: Final = rb"-?[0-9]+(?:\.[0-9]+)?(?:[eE][+-]?[0-9]+)?"
_SCALARS: Final = re.compile(rb"%b|(?P<number>%b)" % (STRING, _NUMBER), re.DOTALL)


def decode_served(decoder: "msgspec.json.Decoder[T]", data: bytes | msgspec.Raw) -> T:
    """Decode JSON from the API server, and repair it if necessary. Raises msgspec.DecodeError."""
    try:
        return decoder.decode(data)
    except REJECTED:
        return decoder.decode(repaired(bytes(data)))


def repaired(data: bytes) -> bytes:
    """Return JSON that msgspec accepts, if Go accepts `data`."""
    readable = with_valid_text(data)
    if is_too_deep(readable):
        readable = _with_deep_values_folded(readable)
    return _SCALARS.sub(_fold_if_out_of_range, readable)


def with_valid_text(data: bytes) -> bytes:
    """Replace what is not Unicode with U+FFFD. This is fast enough for a whole page of a list."""
    valid = data.decode(errors="replace").encode()
    return _ESCAPES.sub(lambda escape: rb"\ufffd" if escape["half"] else escape[0], valid)


def unfolded(data: bytes) -> bytes:
    """Restore the values that `repaired` has folded, in JSON that msgspec has encoded."""
    return _SCALARS.sub(_unfold_scalar, data) if _FOLD_PREFIX in data else data


def _with_deep_values_folded(data: bytes) -> bytes:
    parts: list[bytes] = []
    copied_up_to = 0
    for start, end in containers(data, _FOLDED_LEVEL):
        parts += (data[copied_up_to:start], _fold_into_string(data[start:end]))
        copied_up_to = end
    return b"".join((*parts, data[copied_up_to:]))


def _fold_if_out_of_range(scalar: re.Match[bytes]) -> bytes:
    number = scalar["number"]  # None if the scalar is a string
    if number and math.isinf(float(number)):
        return _fold_into_string(number)
    return scalar.group()


def _fold_into_string(value: bytes) -> bytes:
    return msgspec.json.encode((_FOLD_PREFIX + value).decode())


def _unfold_scalar(scalar: re.Match[bytes]) -> bytes:
    token = scalar.group()
    if not token.startswith(b'"' + _FOLD_PREFIX):
        return token
    text = msgspec.json.decode(token, type=str)
    value = text.encode().removeprefix(_FOLD_PREFIX)
    # A user can write the prefix too. Text such as `1},"results":[...` must not become a part of Berth's patch.
    return value if _is_one_number_or_container(value) else token


def _is_one_number_or_container(value: bytes) -> bool:
    if re.fullmatch(_NUMBER, value):
        return True
    whole_span = (0, len(value))
    return containers(value, level=1) == [whole_span]

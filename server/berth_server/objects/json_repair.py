"""Makes JSON readable that the API server accepts and msgspec does not, such as 10,000 levels of nesting.

Such a value is *folded*: wrapped in a string, from which `unfolded` restores it for a write.
"""

import math
import re
from collections.abc import Iterable
from itertools import accumulate
from typing import Final, TypeVar

import msgspec

REJECTED: Final = (msgspec.DecodeError, UnicodeDecodeError, RecursionError)
"""What msgspec raises for input that it cannot decode."""

MAX_DEPTH: Final = 500
"""The deepest nesting allowed, counting the object itself. It is far above any real API, and safe in every Python."""

STRING: Final = rb'"(?:[^"\\]|\\.)*(?:"|\Z)'
"""The pattern of a JSON string. An unterminated string runs to the end."""


T = TypeVar("T")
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


Span = tuple[int, int]
"""The start and end offsets of a JSON object or array, brackets included."""
# Matches brackets and whole strings, so that brackets in strings are skipped.
_TOKENS: Final = re.compile(STRING + rb"|[\[\]{}]", re.DOTALL)
_BRACKETS_TO_STEPS: Final = bytes.maketrans(b"[{]}", b"\x01\x01\xff\xff")
"""Maps each bracket to its change of depth, as a signed byte."""
_OTHER_BYTES: Final = bytes(set(range(256)) - set(b'"[]{}'))
"""All bytes except quotes and brackets."""


def decode_served(decoder: msgspec.json.Decoder[T], data: bytes | msgspec.Raw) -> T:
    """Decode JSON from the API server, and repair it if necessary. Raises msgspec.DecodeError."""
    try:
        return decoder.decode(data)
    except REJECTED:
        return decoder.decode(repaired(bytes(data)))


def repaired(data: bytes) -> bytes:
    """Return JSON that msgspec accepts, if Go accepts `data`.

    Most fields are decoded and encoded again by the API server, so they are plain JSON. A few are stored byte for byte:
    the opaque parameters and the device data of resource.k8s.io, and `managedFields` in any metadata, also that of a
    template. Go's parser accepts more in them than msgspec does:

        a byte that is not UTF-8, or half a surrogate pair    becomes U+FFFD, which is also what Go reads
        a number beyond float64, or very deep nesting         is *folded* into a string

    Folding loses nothing. Berth copies opaque parameters from a claim into its allocation, so `unfolded` restores them
    in the body of a write. A repair takes a pass in Python, so try it only after decoding has failed.
    """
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


def is_too_deep(data: bytes, most: int = MAX_DEPTH) -> bool:
    """Whether JSON is nested deeper than `most` levels. Input with at most `most` opening brackets is not scanned.

    An API server accepts 10,000 levels of nesting, while Python's limit varies by version. One deeply nested object
    must not make the list of a whole resource fail. Its bytes are therefore cut at a given level, without recursion,
    and only the outer levels are decoded. Truncation loses data: never write the result back.
    """
    # `replace` searches with memchr, which is twice as fast here as `count` or `translate`.
    opening_brackets = len(data) - len(data.replace(b"{", b"").replace(b"[", b""))
    if opening_brackets <= most:
        return False

    # Large objects with managedFields get here, so no step runs Python code for each token.
    # Without these escapes, each remaining quote begins or ends a string.
    unescaped = data.replace(b"\\\\", b"").replace(b'\\"', b"")
    # Keep only the quotes, and a step of +1 or -1 for each bracket.
    quotes_and_steps = unescaped.translate(_BRACKETS_TO_STEPS, _OTHER_BYTES)
    # Every second part between quotes lies outside of strings.
    parts_outside_strings = quotes_and_steps.split(b'"')[::2]
    steps = memoryview(b"".join(parts_outside_strings)).cast("b")  # "b" reads signed bytes
    depths = accumulate(steps)
    return max(depths, default=0) > most


def containers(data: bytes, level: int) -> list[Span]:
    """Return the spans of the objects and arrays at `level`, in order and in linear time. The outermost level is 1.

    If `data` is not valid JSON the result is meaningless, and decoding reports the error later.
    """
    spans: list[Span] = []
    depth = start = 0
    for token in _TOKENS.finditer(data):
        match token[0]:
            case b"{" | b"[":
                depth += 1
                if depth == level:
                    start = token.start()
            case b"}" | b"]":
                if depth == level:
                    spans.append((start, token.end()))
                depth -= 1
    return spans


def without(data: bytes, spans: Iterable[Span]) -> bytes:
    """Return the input with null in place of each span."""
    parts: list[bytes] = []
    copied_up_to = 0
    for start, end in spans:
        parts += (data[copied_up_to:start], b"null")
        copied_up_to = end
    parts.append(data[copied_up_to:])
    return b"".join(parts)

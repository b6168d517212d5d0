"""Detects and truncates JSON that is nested too deeply to decode safely.

An API server accepts 10,000 levels of nesting, while Python's limit varies by version. One deeply nested object must
not make the list of a whole resource fail. Its bytes are therefore cut at a given level, without recursion, and only
the outer levels are decoded. Truncation loses data: never write the result back.
"""

import re
from collections.abc import Iterable
from itertools import accumulate
from typing import Final

MAX_DEPTH: Final = 500
"""The deepest nesting allowed, counting the object itself. It is far above any real API, and safe in every Python."""
Span = tuple[int, int]
"""The start and end offsets of a JSON object or array, brackets included."""

STRING: Final = rb'"(?:[^"\\]|\\.)*(?:"|\Z)'
"""The pattern of a JSON string. An unterminated string runs to the end."""
# Matches brackets and whole strings, so that brackets in strings are skipped.
_TOKENS: Final = re.compile(STRING + rb"|[\[\]{}]", re.DOTALL)
_BRACKETS_TO_STEPS: Final = bytes.maketrans(b"[{]}", b"\x01\x01\xff\xff")
"""Maps each bracket to its change of depth, as a signed byte."""
_OTHER_BYTES: Final = bytes(set(range(256)) - set(b'"[]{}'))
"""All bytes except quotes and brackets."""


def is_too_deep(data: bytes, most: int = MAX_DEPTH) -> bool:
    """Whether JSON is nested deeper than `most` levels. Input with at most `most` opening brackets is not scanned."""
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

"""The exponential backoff after a failed attempt or write: 1 s, 2 s, 4 s, 8 s, and then 10 s each time."""

from collections.abc import Callable
from math import sqrt
from typing import Final

Jitter = Callable[[], float]
"""Returns a number in [0, 1)."""
BASE: Final = 1.0
"""The first backoff, in seconds."""
LIMIT: Final = 10.0
"""The longest backoff of a single item, in seconds."""
PREEMPTOR_BACKOFF: Final = 5.0
"""The backoff, in seconds, of an entry that waits for its victims to terminate.

Such an entry has its place already, but each victim that goes is an event that wakes it. It is tried at once when the
last victim has gone.
"""
_JITTER_SHARE: Final = 0.1
_DOUBLINGS: Final = 9
"""Caps the exponent, because 2.0**1024 overflows. Nine doublings are 512 s."""


def backoff(failures: int, jitter: Jitter, limit: float = LIMIT) -> float:
    """Return the seconds to wait after n consecutive failures: min(limit, 2^(n-1)), minus up to 10% of jitter."""
    full = min(limit, BASE * 2.0 ** min(failures - 1, _DOUBLINGS))
    return full * (1 - _JITTER_SHARE * jitter())


def limit_of(size: int) -> float:
    """Return the longest backoff for an entry of `size` items. Large groups wait longer, as they cost more to try."""
    return LIMIT * sqrt(max(size, 1))

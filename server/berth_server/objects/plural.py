"""Counts and lists things in messages."""

from collections.abc import Sequence
from typing import Final

_MAX_LISTED: Final = 8


def counted(count: int, noun: str) -> str:
    """Format `1 Pod` or `2 Pods`."""
    return f"{count} {noun}" if count == 1 else f"{count} {noun}s"


def joined(words: Sequence[str]) -> str:
    """List the first few words, and count the others."""
    shown = ", ".join(words[:_MAX_LISTED])
    return shown if len(words) <= _MAX_LISTED else f"{shown} and {len(words) - _MAX_LISTED} more"

"""The `Page` that each page module returns to `berth.ui.server`, and a helper for long lists."""

from collections.abc import AsyncIterator, Mapping
from dataclasses import dataclass
from typing import Any, TypeVar

from berth.ui.source import Reading

T = TypeVar("T")
Query = Mapping[str, str]
"""The parameters of the URL and of its path."""


@dataclass(frozen=True, slots=True)
class Page:
    """A template with its values.

    `reading` is the cached data from which the page was built, if any. The browser refreshes the page when it expires.
    """

    template: str
    title: str
    values: Mapping[str, Any]
    reading: Reading[Any] | None = None


async def first(rows: AsyncIterator[T], most: int) -> list[T]:
    """Return up to `most` rows, and fetch no further page."""
    collected = []
    async for row in rows:
        collected.append(row)
        if len(collected) == most:
            break
    return collected

"""The `Page` that each page module returns to `berth.ui.server`, and helpers for long lists."""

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


def page_index(asked_page: str | None, page_count: int) -> int:
    """Return the index of the page to show. The URL counts from 1, and a value that is no page shows the first."""
    for index in range(page_count):
        if str(index + 1) == asked_page:
            return index
    return 0

"""Generic helpers for writing Markdown."""

import textwrap
from collections.abc import Iterable, Sequence


def page(*blocks: str) -> str:
    """Join blocks, wrapping those that are not tables."""
    wrapped = (each if each.startswith("|") else textwrap.fill(each, 120, break_on_hyphens=False) for each in blocks)
    return "\n\n".join(filter(None, wrapped)) + "\n"


def table(head: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    """Return a table."""
    first, *rest = ("| " + " | ".join(cell.replace("|", "\\|") for cell in row) + " |" for row in (head, *rows))
    return "\n".join([first, "|---" * len(head) + "|", *rest])


def code(*words: str) -> str:
    """Return a list of words in backquotes."""
    return ", ".join(f"`{word}`" for word in words)

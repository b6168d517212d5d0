"""Lays out rows of text in aligned columns, as kubectl does, and makes text short and safe enough to print."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from itertools import zip_longest

GAP = "   "


@dataclass(frozen=True, slots=True)
class Table:
    """A table. Each row has one cell for each header in `head`."""

    head: Sequence[str]
    rows: Sequence[Sequence[str]]

    def lines(self, *, headers: bool = True) -> Iterator[str]:
        """Yield the lines. An empty cell is shown as `-`, so that tools such as awk can split the columns."""
        return RollingTable(headers=headers).lines(self)


class RollingTable:
    """Lays out a table that arrives in parts: the header comes once, and columns never get narrower."""

    def __init__(self, *, headers: bool) -> None:
        self._headers = headers
        self._widths: list[int] = []

    def lines(self, table: Table) -> Iterator[str]:
        """Yield the lines of the next part."""
        shown = [[printable(cell) or "-" for cell in row] for row in table.rows]
        if self._headers:
            shown.insert(0, list(table.head))
        needed = (max(map(len, column)) for column in zip(*shown, strict=True))
        self._headers = False
        self._widths = [max(pair) for pair in zip_longest(self._widths, needed, fillvalue=0)]
        for row in shown:
            yield GAP.join(cell.ljust(width) for cell, width in zip(row, self._widths, strict=True)).rstrip()


def printable(text: str) -> str:
    """Replace line breaks and control characters with spaces, so that untrusted text cannot control the terminal."""
    if text.isprintable():
        return text
    return "".join(char if char.isprintable() else " " for char in text)


def cut(text: str, width: int) -> str:
    """Truncate text to `width` characters, with an ellipsis."""
    return text if len(text) <= width else text[: width - 1] + "…"


def abridged_list(names: Sequence[str], width: int) -> str:
    """List the names that fit in `width`, at least one, and count the others: `a, b, +3 more`."""
    more = ""
    for left_out in range(len(names)):
        more = f", +{left_out} more" if left_out else ""
        line = ", ".join(names[: len(names) - left_out]) + more
        if len(line) <= width:
            return line
    # Even one name is too long, so it is cut. `more` counts all the other names by now.
    return cut(names[0], max(width - len(more), 1)) + more

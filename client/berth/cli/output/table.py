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
        self._needs_header = headers
        self._widths: list[int] = []

    def lines(self, table: Table) -> Iterator[str]:
        """Yield the lines of the next part."""
        rows = [_printable_cells(row) for row in table.rows]
        if self._needs_header:
            rows.insert(0, list(table.head))
            self._needs_header = False

        self._widen_columns(rows)
        for row in rows:
            padded_cells = [cell.ljust(width) for cell, width in zip(row, self._widths, strict=True)]
            yield GAP.join(padded_cells).rstrip()

    def _widen_columns(self, rows: Sequence[Sequence[str]]) -> None:
        columns = zip(*rows, strict=True)
        needed_widths = [max(map(len, column)) for column in columns]
        self._widths = [max(old, needed) for old, needed in zip_longest(self._widths, needed_widths, fillvalue=0)]


def _printable_cells(row: Sequence[str]) -> list[str]:
    return [printable(cell) or "-" for cell in row]


def printable(text: str) -> str:
    """Replace line breaks and control characters with spaces, so that untrusted text cannot control the terminal."""
    if text.isprintable():
        return text
    return "".join(char if char.isprintable() else " " for char in text)


def cut(text: str, width: int) -> str:
    """Truncate text to `width` characters, with an ellipsis."""
    return text if len(text) <= width else text[: width - 1] + "…"


def abridged_list(names: Sequence[str], width: int, *, unnamed: int = 0) -> str:
    """List the names that fit in `width`, at least one, and count the others and the `unnamed`: `a, b, +3 more`."""
    for shown_count in range(len(names), 0, -1):
        line = ", ".join(names[:shown_count]) + _more_suffix(len(names) + unnamed - shown_count)
        if len(line) <= width:
            return line

    # Even one name is too long, so it is cut.
    suffix = _more_suffix(len(names) + unnamed - 1)
    width_for_name = max(width - len(suffix), 1)
    return cut(names[0], width_for_name) + suffix


def _more_suffix(hidden_count: int) -> str:
    return f", +{hidden_count} more" if hidden_count else ""

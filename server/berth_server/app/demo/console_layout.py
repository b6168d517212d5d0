"""Fits the tables of `--show` into a fixed width, however long the names and lists in them are."""

from collections.abc import Iterator, Sequence
from typing import Final

from berth.cli.output.table import GAP, Table, abridged_list, cut
from berth_server.api.results import ItemSummary

WIDTH: Final = 110
_MAX_CELL_WIDTH: Final = 60

TableRow = Sequence[str | list[str]]
"""The cells of a row. Only the last cell may be a list of names."""


def table_lines(headings: Sequence[str], rows: Sequence[TableRow], total_rows: int) -> Iterator[str]:
    """Yield the lines of a table, a line that counts the rows left out if there are any, and an empty line.

    A table without rows has no lines.
    """
    if not rows:
        return
    for line in Table(headings, _shorten_cells(headings, rows)).lines():
        yield cut(line, WIDTH)
    left_out = total_rows - len(rows)
    yield f"and {left_out} more\n" if left_out > 0 else ""


def _shorten_cells(headings: Sequence[str], rows: Sequence[TableRow]) -> list[list[str]]:
    """Cut the cells of the leading columns, and give the last column the space that remains."""
    short_rows = [_cut_leading_cells(row) for row in rows]

    remaining_width = WIDTH
    for column in zip(headings[:-1], *short_rows, strict=True):
        remaining_width -= max(len(cell) for cell in column) + len(GAP)

    for short_row, row in zip(short_rows, rows, strict=True):
        short_row.append(abridged_list(_names_in(row[-1]), remaining_width))
    return short_rows


def _cut_leading_cells(row: TableRow) -> list[str]:
    return [cut(str(cell), _MAX_CELL_WIDTH) for cell in row[:-1]]


def _names_in(cell: str | list[str]) -> list[str]:
    """Return a cell as a list that is not empty."""
    if isinstance(cell, str):
        return [cell]
    return cell or ["-"]


def line_of_names(prefix: str, names: Sequence[str]) -> str:
    """Return the prefix, followed by as many names as fit into the line and a count of the others."""
    return prefix + abridged_list(names, WIDTH - len(prefix))


def qualified_name(item: ItemSummary) -> str:
    """Return `namespace/name`."""
    return f"{item.namespace}/{item.name}"

"""`berth get --watch`: compares successive lists and prints the rows that were added, modified or deleted.

The API has no watch on lists, so a state that lasts less than the interval between two lists may not be shown.
"""

from collections.abc import Callable, Sequence
from datetime import datetime
from typing import Any, Final, NamedTuple

from berth.cli.get.columns import Column, table_of
from berth.cli.output.printing import print_lines, print_record, to_json_dict
from berth.cli.output.table import RollingTable, Table

INTERVAL_SECONDS: Final = 2.0


class _ListedRow(NamedTuple):
    """A row of a list, with the text of the cells that are compared, by column header."""

    row: Any
    cells: dict[str, str]


class _RowEvent(NamedTuple):
    """A row that has changed. `type` is ADDED, MODIFIED or DELETED."""

    type: str
    row: Any


class Changes:
    """Compares each list with the previous one.

    A row is modified if any of its columns changed, including those that only -o wide shows. Columns that change with
    time alone (`Column.ticks`), such as AGE, are ignored.

    `name` returns the `kind/name` of a row, and `output_format` is the value of -o. `namespaces` adds the NAMESPACE
    column, and `headers` the header line.
    """

    def __init__(
        self,
        columns: Sequence[Column],
        name: Callable[[Any], str],
        output_format: str,
        *,
        namespaces: bool,
        headers: bool,
    ) -> None:
        self._columns = columns
        self._name_of = name
        self._output_format = output_format
        self._shows_namespaces = namespaces
        # This prints the header once, and keeps the widths of the columns from one list to the next.
        self._rolling_table = RollingTable(headers=headers)
        self._previous_rows: dict[tuple[str, str], _ListedRow] = {}
        """The previous list, by namespace and name."""

    def show(self, rows: Sequence[Any], now: datetime) -> None:
        """Print how `rows` differ from the previous ones."""
        events = self._compare(rows, now)
        if self._output_format in ("json", "yaml"):
            for event in events:
                print_record({"type": event.type, "object": to_json_dict(event.row)}, self._output_format)
        elif self._output_format == "name":
            print_lines(self._name_of(event.row) for event in events)
        elif events:
            print_lines(self._rolling_table.lines(self._table_of_events(events, now)))

    def _compare(self, rows: Sequence[Any], now: datetime) -> list[_RowEvent]:
        """Return an event for each changed row, and remember `rows` for the next comparison."""
        unmatched_rows = self._previous_rows
        current_rows = {}
        events = []
        for row in rows:
            cells = {column.head: column.cell(row, now) for column in self._columns if not column.ticks}
            key = cells.get("NAMESPACE", ""), self._name_of(row)
            current_rows[key] = _ListedRow(row, cells)
            previous = unmatched_rows.pop(key, None)
            if previous is None:
                events.append(_RowEvent("ADDED", row))
            elif previous.cells != cells:
                events.append(_RowEvent("MODIFIED", row))

        events += [_RowEvent("DELETED", previous.row) for previous in unmatched_rows.values()]
        self._previous_rows = current_rows
        return events

    def _table_of_events(self, events: Sequence[_RowEvent], now: datetime) -> Table:
        """Return the usual table of the changed rows, with the column EVENT in front."""
        changed_rows = [event.row for event in events]
        is_wide = self._output_format == "wide"
        table = table_of(self._columns, changed_rows, now, wide=is_wide, namespaces=self._shows_namespaces)

        # The column is as wide as the longest event from the start, so that later rows stay aligned.
        event_header = "EVENT".ljust(len("MODIFIED"))
        rows = [[event.type, *cells] for event, cells in zip(events, table.rows, strict=True)]
        return Table([event_header, *table.head], rows)

"""`berth get --watch`: compares successive lists and prints the rows that were added, modified or deleted.

The API has no watch on lists, so a state that lasts less than the interval between two lists may not be shown.
"""

from collections.abc import Callable, Sequence
from datetime import datetime
from typing import Any, Final

from berth.cli.columns import Column, table_of
from berth.cli.printing import print_lines, print_record, to_json_dict
from berth.cli.table import RollingTable, Table

INTERVAL_SECONDS: Final = 2.0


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
        self._name = name
        self._output_format = output_format
        self._namespaces = namespaces
        # This prints the header once, and keeps the widths of the columns from one list to the next.
        self._rolling = RollingTable(headers=headers)
        # The previous list: for each namespace and name, the cells by column header, and the row itself.
        self._known: dict[tuple[str, str], tuple[dict[str, str], Any]] = {}

    def show(self, rows: Sequence[Any], now: datetime) -> None:
        """Print how `rows` differ from the previous ones."""
        events = self._compare(rows, now)
        if self._output_format in ("json", "yaml"):
            for event, row in events:
                print_record({"type": event, "object": to_json_dict(row)}, self._output_format)
        elif self._output_format == "name":
            print_lines(self._name(row) for _, row in events)
        elif events:
            changed = [row for _, row in events]
            table = table_of(
                self._columns, changed, now, wide=self._output_format == "wide", namespaces=self._namespaces
            )
            cells = [[event, *cells_of_row] for (event, _), cells_of_row in zip(events, table.rows, strict=True)]
            # The column is as wide as the longest event from the start, so that later rows stay aligned.
            event_header = "EVENT".ljust(len("MODIFIED"))
            print_lines(self._rolling.lines(Table([event_header, *table.head], cells)))

    def _compare(self, rows: Sequence[Any], now: datetime) -> list[tuple[str, Any]]:
        """Return each changed row with its event (ADDED, MODIFIED or DELETED), and remember `rows`."""
        before = self._known
        self._known = {}
        events = []
        for row in rows:
            cells = {column.head: column.cell(row, now) for column in self._columns if not column.ticks}
            key = cells.get("NAMESPACE", ""), self._name(row)
            self._known[key] = cells, row
            if key not in before:
                events.append(("ADDED", row))
                continue
            earlier_cells, _ = before.pop(key)
            if earlier_cells != cells:
                events.append(("MODIFIED", row))
        # What remains of the previous list is missing from the new list.
        return [*events, *(("DELETED", row) for _, row in before.values())]

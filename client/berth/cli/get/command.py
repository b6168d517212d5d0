"""`berth get`: lists one kind of object, once or as it changes.

--watch compares successive lists, because the API has no watch on them. So a state that lasts less than the interval
between two lists may not be shown.
"""

import asyncio
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime
from typing import TYPE_CHECKING, Any, Final, NamedTuple

import click

from berth.cli.arguments import options
from berth.cli.arguments.lookup import watched_kinds
from berth.cli.connection.session import Session, now
from berth.cli.failures import CliError
from berth.cli.get import columns
from berth.cli.get.columns import Column, table_of
from berth.cli.output.printing import print_data, print_line, print_lines, print_record, to_json_dict
from berth.cli.output.table import RollingTable, Table
from berth.no_driver import NO_DRIVER, NO_DRIVER_NOTE

if TYPE_CHECKING:
    from berth.client import Client


_EXAMPLES = """\b
Examples:
  berth get runs -n team-a -l app=web -w
  berth get runs train-7 -o json
  berth get runtimes -A
  berth get candidates -A -o wide
  berth get pending -A --no-headers
"""


@dataclass(frozen=True, slots=True)
class _Listable:
    """A resource that `berth get` can list.

    Attributes:
        columns: The columns of its table.
        field: The key of the list in JSON and YAML output.
        listing: The name of the function in `berth.listing` that lists it.
        selectable_by: The fields of `_RowSelection` that the function accepts as arguments.
        fixed_arguments: Arguments that are always passed to the function.
    """

    columns: Sequence[columns.Column]
    field: str
    listing: str
    selectable_by: Sequence[str] = ("namespace", "names", "label_selector")
    fixed_arguments: Mapping[str, object] | None = None


@dataclass(frozen=True, slots=True)
class _RowSelection:
    """The rows that the user asks for. `resource` is a key of `_LISTABLES`. An empty `namespace` means all."""

    resource: str
    namespace: str
    names: tuple[str, ...]
    label_selector: str


_LISTABLES: Final = {
    "runs": _Listable(columns.RUNS, field="runs", listing="runs"),
    "pods": _Listable(columns.PODS, field="pods", listing="pods"),
    "groups": _Listable(columns.GROUPS, field="groups", listing="groups"),
    "runtimes": _Listable(columns.RUNTIMES, field="runtimes", listing="runtimes", selectable_by=("namespace", "names")),
    "candidates": _Listable(columns.CANDIDATES, field="candidates", listing="candidates"),
    # To the API, Nodes are the candidates for items of the kind Pod.
    "nodes": _Listable(
        columns.NODES,
        field="candidates",
        listing="candidates",
        selectable_by=("names", "label_selector"),
        fixed_arguments={"kind": "Pod"},
    ),
    "reservations": _Listable(
        columns.RESERVATIONS,
        field="reservations",
        listing="reservations",
        selectable_by=("namespace", "label_selector"),
    ),
    "pending": _Listable(
        columns.PENDING,
        field="items",
        listing="pending",
        selectable_by=("namespace", "label_selector"),
        fixed_arguments={"include_unqueued": True},
    ),
}
# What `--cluster kubernetes` must read for each list. "pods" means the list of Pods, and "Pod" means all that is needed
# to place a Pod, which includes the Nodes.
_SCOPE_SUBJECTS: Final = {
    "runs": ["runs"],
    "pods": ["pods"],
    "groups": ["groups"],
    "runtimes": ["Run"],
    "candidates": ["Run"],
    "nodes": ["Pod"],
}
# What each list lacks if there is no server.
_SERVER_ONLY: Final = {"reservations": "reservations", "pending": "attempts, backoff and the real order of the queue"}
_ON_BLOCKED_RUNS: Final = "note: BLOCKED Runs are Pending too, but no further Pod would help them: see `berth why`"
_ALIASES: Final = {
    "run": "runs",
    "pod": "pods",
    "po": "pods",
    "group": "groups",
    "runtime": "runtimes",
    "candidate": "candidates",
    "runtimepods": "candidates",
    "runtimepod": "candidates",
    "node": "nodes",
    "no": "nodes",
    "reservation": "reservations",
}


@click.command(epilog=_EXAMPLES)
@click.argument("what", type=click.Choice([*_LISTABLES, *_ALIASES]), metavar="|".join(_LISTABLES))
@click.argument("names", nargs=-1, metavar="[NAME]...")
@options.namespace_option
@options.all_namespaces
@click.option("-l", "--selector", default="", metavar="SELECTOR", help="Select by labels, as in app=web,tier!=db.")
@click.option("-w", "--watch", is_flag=True, help="Keep printing the rows that change.")
@options.output("table", "wide", "json", "yaml", "name", default="table")
@options.no_headers
@options.pass_read_session
def get(
    session: Session,
    what: str,
    names: tuple[str, ...],
    selector: str,
    output_format: str,
    *,
    everywhere: bool,
    watch: bool,
    no_headers: bool,
) -> None:
    """List Runs, Pods, groups, runtimes, candidates (or runtimepods), Nodes, reservations, or what is pending.

    `runtimes` has a row for each pool of Runtime Pods. PODS counts the Pods that are in order, and all Pods. The
    capacity in USE leaves out the Pods that are unavailable or draining. LACKS is how many more Pods would start the
    WAITING Runs, with ~ if estimated. The BLOCKED Runs are Pending too, but no further Pod would help them.

    `pending` lists the queue, and then the unassigned Pods and Runs that are not in it, such as those of other
    schedulers.
    """
    resource = _ALIASES.get(what, what)
    namespace = "" if everywhere else session.settings.namespace
    selection = _RowSelection(resource, namespace, names, selector)
    _check_selection(selection)
    session = _prepare_session(session, resource, watch=watch)

    if watch:
        printer = Changes(
            _LISTABLES[resource].columns,
            columns.NAMES[resource],
            output_format,
            namespaces=everywhere,
            headers=not no_headers,
        )
        session.follow(lambda client: _watch_rows(client, selection, printer))
    else:
        _list_once(session, selection, output_format, headers=not no_headers)


def _check_selection(selection: _RowSelection) -> None:
    if selection.label_selector and "label_selector" not in _LISTABLES[selection.resource].selectable_by:
        raise click.UsageError(f"{selection.resource} cannot be selected by labels; leave out -l")
    if not selection.names:
        return
    if "names" not in _LISTABLES[selection.resource].selectable_by:
        given_names = " ".join(selection.names)
        raise click.UsageError(f"{selection.resource} cannot be selected by name; leave out {given_names}")
    if selection.label_selector:
        raise click.UsageError("-l cannot be used with names")


def _prepare_session(session: Session, resource: str, *, watch: bool) -> Session:
    # Only a server has reservations and changes, so `kubectl berth` must not read the cluster in its place.
    if watch or resource == "reservations":
        session = session.requiring_server()
    if watch and session.cluster:
        raise click.UsageError("-w needs a server: --cluster reads the cluster once")
    return session.with_scope(*_SCOPE_SUBJECTS.get(resource, ()))


async def _watch_rows(client: "Client", selection: _RowSelection, printer: "Changes") -> None:
    while True:
        rows, moment = await _fetch_rows(client, selection)
        printer.show(rows, moment)
        await asyncio.sleep(INTERVAL_SECONDS)


def _list_once(session: Session, selection: _RowSelection, output_format: str, *, headers: bool) -> None:
    """Print the selected rows, and then raise CliError if a name has no row."""
    resource = selection.resource

    async def fetch(client: "Client") -> tuple[list[Any], datetime]:
        if resource == "pending" and "Pod" not in watched_kinds(await client.server_info()):
            click.echo("note: Pods are left out, because this server does not watch them", err=True)
        return await _fetch_rows(client, selection)

    rows, moment = session.call(fetch)
    if resource in _SERVER_ONLY:
        session.note_server_only(_SERVER_ONLY[resource])
    if selection.names:  # the lists of reservations and of the queue take no names
        rows = [row for row in rows if _name_of_row(resource, row) in selection.names]

    if output_format in ("json", "yaml"):
        print_data({_LISTABLES[resource].field: [to_json_dict(row) for row in rows]}, output_format)
    elif output_format == "name":
        kind_and_name = columns.NAMES[resource]
        print_lines(kind_and_name(row) for row in rows)
    else:
        _print_as_table(selection, rows, moment, wide=output_format == "wide", headers=headers)
    _check_names_were_found(selection, rows)


async def _fetch_rows(client: "Client", selection: _RowSelection) -> tuple[list[Any], datetime]:
    """Return the rows of all pages, and the time from which their ages are computed."""
    from berth import listing  # noqa: PLC0415 - used when a server is called

    listable = _LISTABLES[selection.resource]
    list_rows = getattr(listing, listable.listing)
    arguments = {field: getattr(selection, field) for field in listable.selectable_by}
    arguments.update(listable.fixed_arguments or {})

    async def all_rows() -> list[Any]:
        return [row async for row in list_rows(client, **arguments)]

    rows, moment = await asyncio.gather(all_rows(), now(client))
    return rows, moment


def _print_as_table(selection: _RowSelection, rows: list[Any], moment: datetime, *, wide: bool, headers: bool) -> None:
    listable = _LISTABLES[selection.resource]
    if not rows:
        if not selection.names:  # otherwise the error about the missing names says enough
            where = _in_namespace(selection) if "namespace" in listable.selectable_by else ""
            print_line(f"No {selection.resource} found{where}.", err=True)  # as kubectl does
        return

    table = columns.table_of(listable.columns, rows, moment, wide=wide, namespaces=not selection.namespace)
    print_lines(table.lines(headers=headers))
    if selection.resource == "runtimes" and headers and any(row.backlog.blocked for row in rows):
        lacks_driver = any(NO_DRIVER in row.backlog.blocked for row in rows)
        click.echo(f"note: {NO_DRIVER_NOTE}" if lacks_driver else _ON_BLOCKED_RUNS, err=True)


def _check_names_were_found(selection: _RowSelection, rows: list[Any]) -> None:
    found = {_name_of_row(selection.resource, row) for row in rows}
    missing = [name for name in selection.names if name not in found]
    if missing:
        raise CliError(f"there are no {selection.resource} named {', '.join(missing)}{_in_namespace(selection)}")


def _name_of_row(resource: str, row: Any) -> str:
    kind_and_name = columns.NAMES[resource](row)
    _, _, name = kind_and_name.partition("/")
    return name


def _in_namespace(selection: _RowSelection) -> str:
    return f" in namespace {selection.namespace}" if selection.namespace else ""


# --- the rows of --watch ----------------------------------------------------------------------------------------------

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

"""`berth get`: prints lists as tables, JSON, YAML or names."""

import asyncio
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime
from typing import TYPE_CHECKING, Any, Final

import click

from berth.cli import changes, columns, options
from berth.cli.failures import CliError
from berth.cli.lookup import watched_kinds
from berth.cli.printing import print_data, print_lines, print_table, to_json_dict
from berth.cli.session import Session, now

if TYPE_CHECKING:
    from berth.client import Client

_EXAMPLES = """\b
Examples:
  berth get runs -n team-a -l app=web -w
  berth get runs train-7 -o json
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
        takes: The selection arguments that the function accepts.
        fixed: Arguments that are always passed to the function.
    """

    columns: Sequence[columns.Column]
    field: str
    listing: str
    takes: Sequence[str] = ("namespace", "names", "label_selector")
    fixed: Mapping[str, object] | None = None


_LISTABLES: Final = {
    "runs": _Listable(columns.RUNS, field="runs", listing="runs"),
    "pods": _Listable(columns.PODS, field="pods", listing="pods"),
    "groups": _Listable(columns.GROUPS, field="groups", listing="groups"),
    "candidates": _Listable(columns.CANDIDATES, field="candidates", listing="candidates"),
    # To the API, Nodes are the candidates for items of the kind Pod.
    "nodes": _Listable(
        columns.NODES,
        field="candidates",
        listing="candidates",
        takes=("names", "label_selector"),
        fixed={"kind": "Pod"},
    ),
    "reservations": _Listable(
        columns.RESERVATIONS, field="reservations", listing="reservations", takes=("namespace", "label_selector")
    ),
    "pending": _Listable(
        columns.PENDING,
        field="items",
        listing="pending",
        takes=("namespace", "label_selector"),
        fixed={"include_unqueued": True},
    ),
}
# What `--cluster kubernetes` must read for each list. "pods" means the list of Pods, and "Pod" means all that is needed
# to place a Pod, which includes the Nodes.
_SUBJECTS: Final = {"runs": ["runs"], "pods": ["pods"], "groups": ["groups"], "candidates": ["Run"], "nodes": ["Pod"]}
# What each list lacks if there is no server.
_SERVER_ONLY: Final = {"reservations": "reservations", "pending": "attempts, backoff and the real order of the queue"}
_ALIASES: Final = {
    "run": "runs",
    "pod": "pods",
    "po": "pods",
    "group": "groups",
    "candidate": "candidates",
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
    """List Runs, Pods, groups, candidates (Runtime Pods), Nodes, reservations, or what is pending.

    `pending` lists the queue, and then the unassigned Pods and Runs that are not in it, such as those of other
    schedulers.
    """
    what = _ALIASES.get(what, what)
    listable = _LISTABLES[what]
    _check_selection(what, names, selector)
    # Only a server has reservations and changes, so `kubectl berth` must not read the cluster in its place.
    if watch or what == "reservations":
        session = session.requiring_server()
    if watch and session.cluster:
        raise click.UsageError("-w needs a server: --cluster reads the cluster once")
    session = session.with_scope(*_SUBJECTS.get(what, ()))
    namespace = "" if everywhere else session.settings.namespace
    selection = {"namespace": namespace, "names": names, "label_selector": selector}
    if watch:
        shown = changes.Changes(
            listable.columns, columns.NAMES[what], output_format, namespaces=everywhere, headers=not no_headers
        )
        session.follow(lambda client: _watch(client, listable, selection, shown))
        return

    async def ask(client: "Client") -> tuple[list[Any], datetime]:
        if what == "pending" and "Pod" not in watched_kinds(await client.server_info()):
            click.echo("note: Pods are left out, because this server does not watch them", err=True)
        return await _ask(client, listable, selection)

    rows, moment = session.call(ask)
    if what in _SERVER_ONLY:
        session.note_server_only(_SERVER_ONLY[what])
    _print_rows(what, rows, names, moment, output_format, namespace, headers=not no_headers)


def _check_selection(what: str, names: Sequence[str], selector: str) -> None:
    if names and "names" not in _LISTABLES[what].takes:
        raise click.UsageError(f"{what} cannot be selected by name; leave out {' '.join(names)}")
    if selector and names:
        raise click.UsageError("-l cannot be used with names")


def _print_rows(
    what: str,
    rows: list[Any],
    names: Sequence[str],
    moment: datetime,
    output_format: str,
    namespace: str,
    *,
    headers: bool,
) -> None:
    """Print the rows, and then raise CliError if a name has no row. An empty `namespace` means all namespaces."""
    listable = _LISTABLES[what]
    in_namespace = f" in namespace {namespace}" if namespace else ""
    kind_and_name = columns.NAMES[what]

    def name_of(row: Any) -> str:
        _, _, name = kind_and_name(row).partition("/")
        return name

    if names:  # an older server ignores `names` and returns all rows
        rows = [row for row in rows if name_of(row) in names]
    listed_names = {name_of(row) for row in rows}
    if output_format in ("json", "yaml"):
        print_data({listable.field: [to_json_dict(row) for row in rows]}, output_format)
    elif output_format == "name":
        print_lines(kind_and_name(row) for row in rows)
    elif rows or not names:  # if no name has a row, the error below says so
        where = in_namespace if "namespace" in listable.takes else ""
        table = columns.table_of(listable.columns, rows, moment, wide=output_format == "wide", namespaces=not namespace)
        print_table(table, f"No {what} found{where}.", headers=headers)
    missing = [name for name in names if name not in listed_names]
    if missing:
        raise CliError(f"there are no {what} named {', '.join(missing)}{in_namespace}")


async def _ask(client: "Client", listable: _Listable, selection: Mapping[str, object]) -> tuple[list[Any], datetime]:
    """Return the rows of all pages, and the time from which their ages are computed."""
    from berth import listing  # noqa: PLC0415 - used when a server is called

    async def all_rows() -> list[Any]:
        arguments = {name: selection[name] for name in listable.takes}
        list_rows = getattr(listing, listable.listing)
        return [row async for row in list_rows(client, **arguments, **(listable.fixed or {}))]

    rows, moment = await asyncio.gather(all_rows(), now(client))
    return rows, moment


async def _watch(
    client: "Client", listable: _Listable, selection: Mapping[str, object], shown: changes.Changes
) -> None:
    while True:
        shown.show(*await _ask(client, listable, selection))
        await asyncio.sleep(changes.INTERVAL_SECONDS)

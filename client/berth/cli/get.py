"""`berth get`: prints lists as tables, JSON, YAML or names."""

import asyncio
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime
from typing import TYPE_CHECKING, Any, Final

import click

from berth.cli import changes, columns, options
from berth.cli.failures import CliError
from berth.cli.lookup import listed_kinds
from berth.cli.printing import fields_of, print_data, print_lines, print_table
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
    "runs": _Listable(columns.RUNS, "runs", "runs"),
    "pods": _Listable(columns.PODS, "pods", "pods"),
    "groups": _Listable(columns.GROUPS, "groups", "groups"),
    "candidates": _Listable(columns.CANDIDATES, "candidates", "candidates"),
    "nodes": _Listable(columns.NODES, "candidates", "candidates", ("names", "label_selector"), {"kind": "Pod"}),
    "reservations": _Listable(columns.RESERVATIONS, "reservations", "reservations", ("namespace", "label_selector")),
    "pending": _Listable(
        columns.PENDING, "items", "pending", ("namespace", "label_selector"), {"include_unqueued": True}
    ),
}
# What each list needs from the cluster if there is no server; see `Scope.subjects`.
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
@options.namespaced
@options.all_namespaces
@click.option("-l", "--selector", default="", metavar="SELECTOR", help="Select by labels, as in app=web,tier!=db.")
@click.option("-w", "--watch", is_flag=True, help="Keep printing the rows that change.")
@options.output("table", "wide", "json", "yaml", "name", default="table")
@options.no_headers
@options.reads
def get(
    session: Session,
    what: str,
    names: tuple[str, ...],
    selector: str,
    form: str,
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
    if watch or what == "reservations":
        session = session.without_fallback()
    if watch and session.cluster:
        raise click.UsageError("-w needs a server: --cluster reads the cluster once")
    session = session.about(*_SUBJECTS.get(what, ()))
    namespace = "" if everywhere else session.settings.namespace
    selection = {"namespace": namespace, "names": names, "label_selector": selector}
    if watch:
        shown = changes.Changes(
            listable.columns, columns.NAMES[what], form, namespaces=everywhere, headers=not no_headers
        )
        session.follow(lambda client: _watch(client, listable, selection, shown))
        return

    async def ask(client: "Client") -> tuple[list[Any], datetime]:
        if what == "pending" and "Pod" not in listed_kinds(await client.server_info()):
            click.echo("note: Pods are left out, because this server does not watch them", err=True)
        return await _ask(client, listable, selection)

    rows, moment = session.call(ask)
    if what in _SERVER_ONLY:
        session.note_server_only(_SERVER_ONLY[what])
    _print_rows(what, rows, names, moment, form, namespace, headers=not no_headers)


def _check_selection(what: str, names: Sequence[str], selector: str) -> None:
    if names and "names" not in _LISTABLES[what].takes:
        raise click.UsageError(f"{what} cannot be selected by name; leave out {' '.join(names)}")
    if selector and names:
        raise click.UsageError("-l cannot be used with names")


def _print_rows(
    what: str, rows: list[Any], names: Sequence[str], moment: datetime, form: str, namespace: str, *, headers: bool
) -> None:
    """Print the rows, and then raise CliError if a name has no row. An empty `namespace` means all namespaces."""
    listable = _LISTABLES[what]
    in_namespace = f" in namespace {namespace}" if namespace else ""
    if names:  # an older server ignores `names` and returns all rows
        rows = [row for row in rows if columns.NAMES[what](row).partition("/")[2] in names]
    listed_names = {columns.NAMES[what](row).partition("/")[2] for row in rows}
    if form in ("json", "yaml"):
        print_data({listable.field: [fields_of(row) for row in rows]}, form)
    elif form == "name":
        print_lines(columns.NAMES[what](row) for row in rows)
    elif rows or not names:
        where = in_namespace if "namespace" in listable.takes else ""
        table = columns.table_of(listable.columns, rows, moment, wide=form == "wide", namespaces=not namespace)
        print_table(table, f"No {what} found{where}.", headers=headers)
    missing = [name for name in names if name not in listed_names]
    if missing:
        raise CliError(f"there are no {what} named {', '.join(missing)}{in_namespace}")


async def _ask(client: "Client", listable: _Listable, selection: Mapping[str, object]) -> tuple[list[Any], datetime]:
    """Return the rows of all pages, and the time from which their ages are computed."""
    from berth import listing  # noqa: PLC0415 - used when a server is called

    async def all_rows() -> list[Any]:
        arguments = {name: selection[name] for name in listable.takes}
        return [row async for row in getattr(listing, listable.listing)(client, **arguments, **listable.fixed or {})]

    rows, moment = await asyncio.gather(all_rows(), now(client))
    return rows, moment


async def _watch(
    client: "Client", listable: _Listable, selection: Mapping[str, object], shown: changes.Changes
) -> None:
    while True:
        shown.show(*await _ask(client, listable, selection))
        await asyncio.sleep(changes.INTERVAL_SECONDS)

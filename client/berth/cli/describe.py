"""`berth describe`: prints the details of one object as text.

As in `kubectl describe`, the output starts with the fields of the object. An item then gets the answer of `berth why`,
a group its plan and its members, and a candidate its resources and the items on it.
"""

import asyncio
from collections.abc import Iterator, Sequence
from datetime import datetime
from typing import TYPE_CHECKING, Any, Final

import click

from berth.amounts import listed, rounded
from berth.cli import options
from berth.cli.columns import age, group_state
from berth.cli.failures import CliError, ServerError
from berth.cli.printing import print_lines
from berth.cli.session import Session, now
from berth.cli.table import Table
from berth.durations import span

if TYPE_CHECKING:
    from berth.client import Client
    from berth.v1 import inspection_service_pb2 as inspection_pb

_EXAMPLES = """\b
Examples:
  berth describe run/train-7 -n team-a
  berth describe pod/web-1
  berth describe group/training
  berth describe candidate/gpu-2 -n team-a
  berth describe node worker-1
"""
_KINDS: Final = ("run", "pod", "group", "candidate", "node")
# For each kind, the items whose placement `--cluster kubernetes` must read the data for. A Node takes Pods, and a
# candidate takes Runs. A group needs the list of groups and the placement of its members.
_SUBJECTS: Final = {"run": ("Run",), "candidate": ("Run",), "pod": ("Pod",), "node": ("Pod",)}
_SUBJECTS_OF_GROUP: Final = ("groups", "members")
_ALIASES: Final = {f"{kind}{plural}": kind for kind in _SUBJECTS for plural in ("", "s")} | {"po": "pod", "no": "node"}


@click.command(epilog=_EXAMPLES)
@click.argument("what", nargs=-1, required=True, metavar="|".join(f"{kind}/NAME" for kind in _KINDS))
@options.namespace_option
@options.pass_read_session
def describe(session: Session, what: Sequence[str]) -> None:
    """Show the details of Runs, Pods, groups, candidates (Runtime Pods) or Nodes."""
    names = options.with_kind_prefix(what, lambda word: word in _ALIASES or word.lower() in options.GROUP_KINDS)
    named = [_parsed(name) for name in names]

    async def ask(client: "Client") -> list[str]:
        # An empty line separates the objects.
        return [line for subject in named for line in ("", *await _described(client, session, subject))][1:]

    subjects = (subject for kind, _ in named for subject in _SUBJECTS.get(kind, _SUBJECTS_OF_GROUP))
    print_lines(session.with_scope(*dict.fromkeys(subjects)).call(ask))


def _parsed(what: str) -> tuple[str, str]:
    """Split `KIND/NAME` into kind and name. Raises UsageError."""
    if named := options.group_name(what):
        return named
    kind, _, name = what.partition("/")
    if kind not in _ALIASES or not name:
        raise click.UsageError(f"{what!r}: write {', '.join(f'{kind}/NAME' for kind in _KINDS)}")
    return _ALIASES[kind], name


async def _described(client: "Client", session: Session, named: tuple[str, str]) -> list[str]:
    kind, name = named
    if options.is_group(named):
        return await _group(client, session, named)
    if kind in ("run", "pod"):
        return await _item(client, session, kind, name)
    namespace = "" if kind == "node" else session.settings.namespace
    return await _candidate(client, namespace, kind, name)


async def _item(client: "Client", session: Session, kind: str, name: str) -> list[str]:
    from berth.cli.explanation import explained  # noqa: PLC0415 - imports gRPC

    namespace = session.settings.namespace
    listing = client.list_pods if kind == "pod" else client.list_runs
    page, moment = await asyncio.gather(listing(namespace=namespace, names=[name]), now(client))
    rows = getattr(page, f"{kind}s")  # `page.pods` or `page.runs`
    summary = next((row for row in rows if row.key.name == name), None)
    if summary is None:
        raise ServerError("UNKNOWN_ITEM", f"there is no {kind.capitalize()} {namespace}/{name}")
    answer = await explained(client, session, session.item_ref(kind.capitalize(), name))
    return [*_pairs(_fields(summary, kind, moment)), "", *answer.lines]


def _fields(row: Any, kind: str, moment: datetime) -> Iterator[tuple[str, str]]:
    yield "Name", row.key.name
    yield "Namespace", row.key.namespace
    yield "UID", row.key.uid
    if kind == "run":
        yield "Runtime", row.runtime
        yield "Attempt", str(row.attempt)
    else:
        yield "Priority", str(row.priority)
    yield "Phase", row.phase
    yield "Node" if kind == "pod" else "Runtime Pod", row.assigned.name
    yield "Requests", listed(row.requests, kind.capitalize())
    yield "Age", age(row.created_at, moment)
    yield "Message", row.message
    yield "Fault", row.fault  # why the spec is invalid or unsupported


async def _group(client: "Client", session: Session, named: tuple[str, str]) -> list[str]:
    from berth.cli import group_text, groups  # noqa: PLC0415 - imports gRPC

    row, moment = await asyncio.gather(groups.look_up(client, session, named), now(client))
    plan = await client.plan_group(row)
    since = f" for {span(row.state_age.seconds)}" if row.HasField("state_age") else ""
    fields = [
        ("Name", row.key.name),
        ("Namespace", row.key.namespace),
        ("Kind", row.kind),
        ("UID", row.key.uid),
        ("Parent", row.parent),
        ("Policy", f"gang of {row.minimum}" if row.gang else "basic"),
        ("Topology", row.topology_key),
        ("Priority", str(row.priority)),
        ("State", group_state(row) + since),
        ("Members", f"{row.assigned} assigned, {row.reserved} reserved, {row.pending} pending"),
        ("Age", age(row.created_at, moment)),
        ("Message", row.message),
    ]
    lines = [*_pairs(iter(fields)), "", *group_text.paragraph(plan, most=None)]
    members = group_text.members_table(plan)
    return [*lines, "", *members.lines()] if members.rows else lines


async def _candidate(client: "Client", namespace: str, kind: str, name: str) -> list[str]:
    from berth import listing  # noqa: PLC0415 - used when a server is called

    item_kind = "Pod" if kind == "node" else "Run"  # the API selects candidates by the kind of item that they take
    page = await client.list_candidates(namespace=namespace, kind=item_kind, names=[name])
    summary = next((row for row in page.candidates if row.candidate.name == name), None)
    if summary is None:
        raise CliError(f"there is no {kind} {name}{f' in namespace {namespace}' if namespace else ''}")
    all_items: Any = listing.pods(client) if kind == "node" else listing.runs(client, namespace=namespace)
    # A Pod records only the name of its Node, so no uid is compared for a Node.
    name_and_uid = (summary.candidate.name, summary.candidate.uid if kind == "candidate" else "")
    items = [row async for row in all_items if (row.assigned.name, row.assigned.uid) == name_and_uid]
    fields = [
        ("Name", summary.candidate.name),
        ("Namespace", summary.namespace),
        ("UID", summary.candidate.uid),
        ("Runtime", summary.runtime),
        ("Node", summary.node if kind == "candidate" else ""),
        ("Available", "yes" if summary.available else f"no: {summary.reason}"),
        ("Restriction", summary.restriction),
        ("Taints", ", ".join(summary.taints)),
        ("Overcommitted", "yes" if summary.overcommitted else ""),
    ]
    lines = [*_pairs(iter(fields)), "", *_resources(summary).lines()]
    if items:
        rows = [[row.key.namespace, row.key.name, row.phase, listed(row.requests, item_kind)] for row in items]
        lines += ["", *Table(("NAMESPACE", item_kind.upper(), "PHASE", "REQUESTS"), rows).lines()]
    return lines


def _resources(row: "inspection_pb.CandidateSummary") -> Table:
    rows = [
        [name, *(rounded(row.kind, name, amount) for amount in (use.capacity, use.used, use.capacity - use.used))]
        for name, use in sorted(row.resources.items())
    ]
    return Table(("RESOURCE", "CAPACITY", "USED", "FREE"), rows)


def _pairs(fields: Iterator[tuple[str, str]]) -> Iterator[str]:
    """Yield aligned `Name:  value` lines. Fields without a value are left out."""
    shown = [(name, value) for name, value in fields if value]
    width = max(len(name) for name, _ in shown) + 1
    for name, value in shown:
        label = f"{name}:".ljust(width)
        yield f"{label}  {value}"

"""`berth watch decisions`: prints recent decisions, then new ones. It resumes after a lost connection."""

import asyncio
from datetime import UTC
from typing import TYPE_CHECKING, Final

import click

from berth.cli import columns, options
from berth.cli.printing import print_lines, print_record, to_json_dict
from berth.cli.session import Session
from berth.cli.table import RollingTable

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from berth.client import Client
    from berth.v1 import history_pb2 as pb

RECONNECT_SECONDS: Final = 1.0
_HEARTBEAT_SECONDS: Final = 15.0
"""How often the server sends a message on an idle stream. A longer silence means that the connection is lost."""
_EXAMPLES = """\b
Examples:
  berth watch decisions -n team-a
  berth watch decisions -A --since 3f9a1c2e-42 -o json
  berth watch decisions -A --once
"""


def _outcome(row: "pb.Decision", _now: object) -> str:
    from berth.v1 import history_pb2 as messages  # noqa: PLC0415 - imports protobuf

    return columns.enum_name(messages.DecisionOutcome, row.outcome)


def _detail(row: "pb.Decision", _now: object) -> str:
    """Format where the items went and whom they evict, or else why they did not fit."""
    placements = row.placements or row.nominations  # a decision to preempt has nominations instead of placements
    if not placements:
        return row.diagnosis.message
    names = sorted({placement.candidate.name for placement in placements})
    where = f"on {_first_names(names, len(names))}"
    where = where if len(placements) == 1 else f"{len(placements)} members {where}"
    if not row.nominations:
        return where
    if not row.victim_count:
        return f"{where}, after terminating Pods have gone"
    victims = [f"{victim.namespace}/{victim.name}" for victim in row.victims]
    if not victims:  # the caller may see none of them
        return f"{where}; evicts {row.victim_count} in other namespaces"
    return f"{where}; evicts {_first_names(victims, row.victim_count)}"


def _first_names(names: list[str], total: int) -> str:
    """List the first three names, and count the rest of the `total`: `a, b, c and 2 more`."""
    shown = names[:3]
    return ", ".join(shown) + (f" and {total - len(shown)} more" if total > len(shown) else "")


COLUMNS: Final = (
    columns.Column("TIME", lambda row, _: f"{row.decided_at.ToDatetime(UTC).astimezone():%H:%M:%S}"),
    columns.Column.of("ID", "id"),
    columns.Column.of("NAMESPACE", "key.namespace"),
    columns.Column("ITEM", lambda row, _: f"{row.kind.lower()}/{row.key.name}"),
    columns.Column("OUTCOME", _outcome),
    columns.Column.of("OWNER", "owner", wide=True),
    columns.Column.of("PROFILE", "profile", wide=True),
    columns.Column.of("GENERATION", "generation", wide=True),
    columns.Column("DETAIL", _detail),
)


@click.command(epilog=_EXAMPLES)
@click.argument("what", type=click.Choice(["decisions"]), metavar="decisions", expose_value=False)
@options.namespace_option
@options.all_namespaces
@click.option("--since", default="", metavar="ID", help="Start after the decision with this ID.")
@click.option("--once", is_flag=True, help="Print the decisions so far and exit.")
@options.output("table", "wide", "json", "yaml", default="table")
@options.no_headers
@options.pass_read_session
def watch(session: Session, since: str, output_format: str, *, everywhere: bool, once: bool, no_headers: bool) -> None:
    """Print the recent decisions, then each new one, until Ctrl-C."""
    session = session.requiring_server()
    namespace = "" if everywhere else session.settings.namespace
    rolling = RollingTable(headers=not no_headers)

    async def show(client: "Client") -> None:
        from berth.v1 import history_pb2 as messages  # noqa: PLC0415 - imports protobuf

        # With --cluster, the data is read once, so no further decisions can follow.
        async for event in _events(session, client, since, namespace, once=once or bool(session.cluster)):
            if event.type == messages.WATCH_EVENT_TYPE_GAP:
                lost = (
                    f"{event.missed} decisions were" if event.missed else "the leader changed; decisions may have been"
                )
                click.echo(f"warning: {lost} missed", err=True)
            if output_format in ("json", "yaml"):
                for decision in event.decisions:
                    print_record(to_json_dict(decision), output_format)
            elif rows := event.decisions:
                moment = rows[-1].decided_at.ToDatetime(UTC)
                table = columns.table_of(COLUMNS, rows, moment, wide=output_format == "wide", namespaces=everywhere)
                print_lines(rolling.lines(table))

    session.follow(show)
    session.note_server_only("decisions")


async def _events(
    session: Session, client: "Client", since: str, namespace: str, *, once: bool
) -> "AsyncIterator[pb.WatchDecisionsResponse]":
    """Yield the events of WatchDecisions. After a transient error, reconnect and resume after the last event.

    An error before the first event is raised, so that a wrong address is not retried forever.
    """
    from berth.errors import BerthError  # noqa: PLC0415 - imports gRPC

    has_answered = False  # whether any event has ever arrived
    is_connected = False  # whether one has arrived since the last error, so that each outage gets one warning
    while True:
        try:
            stream = client.watch_decisions(since_id=since, namespace=namespace, once=once)
            async for event in session.with_timeout(stream, pause=_HEARTBEAT_SECONDS):
                since = event.resume_id
                has_answered = True
                is_connected = True
                yield event
        except BerthError as error:
            is_transient = error.code.name in ("UNAVAILABLE", "DEADLINE_EXCEEDED") or error.reason == "NOT_LEADER"
            if once or not has_answered or not is_transient:
                raise
            if is_connected:
                click.echo("warning: the connection was lost; reconnecting", err=True)
            is_connected = False
            await asyncio.sleep(RECONNECT_SECONDS)
        else:
            return

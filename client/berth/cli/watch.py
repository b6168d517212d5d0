"""`berth watch decisions`: prints recent decisions, then new ones. It resumes after a lost connection."""

import asyncio
from datetime import UTC
from typing import TYPE_CHECKING, Final

import click

from berth.cli.arguments import options
from berth.cli.connection.session import Session
from berth.cli.get import columns
from berth.cli.output.printing import print_lines, print_record, to_json_dict
from berth.cli.output.table import RollingTable

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Sequence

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


def _time_cell(decision: "pb.Decision", _now: object) -> str:
    local_time = decision.decided_at.ToDatetime(UTC).astimezone()
    return f"{local_time:%H:%M:%S}"


def _item_cell(decision: "pb.Decision", _now: object) -> str:
    return f"{decision.kind.lower()}/{decision.key.name}"


def _outcome_cell(decision: "pb.Decision", _now: object) -> str:
    from berth.v1 import history_pb2 as messages  # noqa: PLC0415 - imports protobuf

    return columns.enum_name(messages.DecisionOutcome, decision.outcome)


def _detail_cell(decision: "pb.Decision", _now: object) -> str:
    """Format where the items went and whom they evict, or else why they did not fit."""
    # A decision to preempt has nominations instead of placements.
    placements = decision.placements or decision.nominations
    if not placements:
        return decision.diagnosis.message

    candidate_names = sorted({placement.candidate.name for placement in placements})
    detail = f"on {_first_names(candidate_names, len(candidate_names))}"
    if len(placements) > 1:
        detail = f"{len(placements)} members {detail}"
    if decision.nominations:
        detail += _victims_suffix(decision)
    return detail


def _victims_suffix(decision: "pb.Decision") -> str:
    if not decision.victim_count:
        return ", after terminating Pods have gone"
    visible_victims = [f"{victim.namespace}/{victim.name}" for victim in decision.victims]
    if not visible_victims:  # the user may not list them
        return f"; evicts {decision.victim_count} in other namespaces"
    return f"; evicts {_first_names(visible_victims, decision.victim_count)}"


def _first_names(names: list[str], total: int) -> str:
    """List the first three names, and count the rest of the `total`: `a, b, c and 2 more`."""
    shown = names[:3]
    text = ", ".join(shown)
    hidden_count = total - len(shown)
    return f"{text} and {hidden_count} more" if hidden_count > 0 else text


COLUMNS: Final = (
    columns.Column("TIME", _time_cell),
    columns.Column.of("ID", "id"),
    columns.Column.of("NAMESPACE", "key.namespace"),
    columns.Column("ITEM", _item_cell),
    columns.Column("OUTCOME", _outcome_cell),
    columns.Column.of("OWNER", "owner", wide=True),
    columns.Column.of("PROFILE", "profile", wide=True),
    columns.Column.of("GENERATION", "generation", wide=True),
    columns.Column("DETAIL", _detail_cell),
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
    rolling_table = RollingTable(headers=not no_headers)
    # With --cluster, the data is read once, so no further decisions can follow.
    ends_after_backlog = once or bool(session.cluster)

    def print_decisions(decisions: "Sequence[pb.Decision]") -> None:
        if output_format in ("json", "yaml"):
            for decision in decisions:
                print_record(to_json_dict(decision), output_format)
        elif decisions:
            now = decisions[-1].decided_at.ToDatetime(UTC)
            table = columns.table_of(COLUMNS, decisions, now, wide=output_format == "wide", namespaces=everywhere)
            print_lines(rolling_table.lines(table))

    async def print_events(client: "Client") -> None:
        async for event in _events_across_reconnects(session, client, since, namespace, once=ends_after_backlog):
            _warn_of_gap(event)
            print_decisions(event.decisions)

    session.follow(print_events)
    session.note_server_only("decisions")


def _warn_of_gap(event: "pb.WatchDecisionsResponse") -> None:
    from berth.v1 import history_pb2 as messages  # noqa: PLC0415 - imports protobuf

    if event.type != messages.WATCH_EVENT_TYPE_GAP:
        return
    if event.missed:
        click.echo(f"warning: {event.missed} decisions were missed", err=True)
    else:
        click.echo("warning: the leader changed; decisions may have been missed", err=True)


async def _events_across_reconnects(
    session: Session, client: "Client", since: str, namespace: str, *, once: bool
) -> "AsyncIterator[pb.WatchDecisionsResponse]":
    """Yield the events of WatchDecisions. After a transient error, reconnect and resume after the last event.

    An error before the first event is raised, so that a wrong address is not retried forever.
    """
    from berth.errors import BerthError  # noqa: PLC0415 - imports gRPC

    resume_id = since
    has_answered = False  # whether any event has ever arrived
    is_connected = False  # whether one has arrived since the last error, so that each outage gets one warning
    while True:
        try:
            stream = client.watch_decisions(since_id=resume_id, namespace=namespace, once=once)
            async for event in session.with_timeout(stream, pause=_HEARTBEAT_SECONDS):
                resume_id = event.resume_id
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

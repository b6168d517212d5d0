"""`berth doctor`: checks the path from this terminal to a working server, with reads only.

The server's own access to Kubernetes is checked by `berth-server doctor`, which runs with its credentials.
"""

from collections.abc import AsyncIterator, Sequence
from contextlib import aclosing
from dataclasses import replace
from typing import TYPE_CHECKING

import click

from berth.cli.arguments import options
from berth.cli.connection.session import Session
from berth.cli.doctor.checks import check_access, check_health, check_trouble_counts
from berth.cli.doctor.findings import Finding, State, print_findings
from berth.cli.failures import failure_of, is_leader_unreachable
from berth.cli.output.table import printable

if TYPE_CHECKING:
    from berth.client import Client

_EXAMPLES = """\b
Examples:
  berth doctor
  berth doctor --context prod -n team-a
  berth doctor --cluster kubernetes     check what you can read without a server
"""


@click.command(epilog=_EXAMPLES)
@options.namespace_option
@options.pass_read_session
def doctor(session: Session) -> None:
    """Check the connection, the server's health, clock skew, and your read access.

    With --cluster, no server is called: it checks only that the cluster or the files can be read. Exits with 1 if a
    check fails.
    """
    # With `--cluster kubernetes`, the warnings about what cannot be listed become findings instead of being printed.
    gaps: list[str] = []
    if session.kubernetes is not None:
        session = replace(session, kubernetes=replace(session.kubernetes, warn=gaps.append))

    def examine(client: "Client") -> AsyncIterator[Finding]:
        if session.cluster:
            return _examine_snapshot(session, client, gaps)
        return _examine_server(session, client)

    has_failed = session.follow(lambda client: print_findings(examine(client)))
    if has_failed:
        raise click.exceptions.Exit(1)


async def _examine_snapshot(session: Session, client: "Client", gaps: Sequence[str]) -> AsyncIterator[Finding]:
    """Check the data that --cluster has read. `gaps` are the warnings about what could not be listed.

    Version, clock, leader and rights are not checked, because they would describe only the in-process server.
    """
    info = await client.server_info()
    if session.kubernetes is None:  # --cluster names files
        yield Finding("source", State.OK, f"read {printable(session.cluster)}; no Berth server was checked")
    else:
        if session.kubernetes.is_fallback:  # `kubectl berth` reads the cluster only because it found no server
            remedy = "name it with --server; if you run none, use --cluster kubernetes"
            yield Finding("server", State.FAILED, "found no Berth server", remedy)
        yield Finding("connection", State.OK, "read the cluster with your credentials; no Berth server was checked")
        for gap in gaps:
            yield Finding("snapshot", State.WARNING, gap)
        if not gaps:
            yield Finding("snapshot", State.OK, "complete: you can list every resource that Berth reads")
    for finding in check_trouble_counts(info):
        yield finding


async def _examine_server(session: Session, client: "Client") -> AsyncIterator[Finding]:
    """Check a server: the connection, the health that the server reports, and the rights of the user."""
    from berth.errors import BerthError  # noqa: PLC0415 - imports gRPC

    settings = session.settings
    try:
        info = await client.server_info()
    except BerthError as error:
        message = failure_of(error, settings.server).message
        yield Finding("connection", State.FAILED, message, _remedy_for_failed_connection(error.reason))
        return
    yield Finding("connection", State.OK, "the server answers over TLS" if settings.ca_file else "the server answers")

    # Only the queue's statistics name the namespaces whose binds fail.
    if info.brake or not info.leader:
        try:
            info.brake = await _leaders_brake(session, client)
        except BerthError as error:  # `check_access` reports a missing leader or right
            why = "" if is_leader_unreachable(error) else f": {error.message}"
            if not info.brake:  # a standby knows by itself that another scheduler holds the Lease
                yield Finding("placement", State.OK, f"not checked, because this is not the leader{why}")
    for finding in check_health(info):
        yield finding

    watches_runs = any(view.kind == "Run" for view in info.views)
    async for finding in check_access(session, client, item_kind="Run" if watches_runs else "Pod"):
        yield finding


def _remedy_for_failed_connection(reason: str) -> str:
    if reason == "UNAUTHENTICATED":
        return "point BERTH_TOKEN_FILE at the output of `kubectl create token ACCOUNT --audience berth`"
    return "check the address; a server with TLS needs BERTH_CA_FILE"


async def _leaders_brake(session: Session, client: "Client") -> str:
    """Return why the leader has paused placement, or an empty string. A standby forwards this call to the leader."""
    async with aclosing(session.with_timeout(client.watch_queue_stats())) as updates:
        async for stats in updates:
            return stats.brake
    return ""

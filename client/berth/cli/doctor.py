"""`berth doctor`: checks the path from this terminal to a working server, with reads only.

The server's own access to Kubernetes is checked by `berth-server doctor`, which runs with its credentials.
"""

import time
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Sequence
from contextlib import aclosing
from dataclasses import replace
from functools import partial
from importlib.metadata import version as version_of
from typing import TYPE_CHECKING, Final

import click

from berth.cli import options
from berth.cli.failures import failure_of
from berth.cli.findings import SHARED_NODES_REMEDY, Finding, State, memory_warnings, print_findings
from berth.cli.session import Session
from berth.cli.table import printable

if TYPE_CHECKING:
    from berth.client import Client
    from berth.v1 import inspection_service_pb2 as pb

MAX_SKEW_SECONDS: Final = 10.0
MAX_VIEW_AGE_SECONDS: Final = 120.0
_SERVER_DOCTOR: Final = "run `berth-server doctor` with the server's flags and credentials"
_TROUBLES: Final = (
    (
        "overcommitted_candidates",
        "capacity",
        "overcommitted candidates",
        "look for a second scheduler, or for capacity that shrank",
    ),
    (
        "unguarded_candidates",
        "neighbours",
        "Nodes that Berth shares with another scheduler without a guard",
        SHARED_NODES_REMEDY,
    ),
    (
        "partly_bound_groups",
        "groups",
        "groups bound below their minimum",
        "`berth get groups -A` shows them; add capacity, or delete their members to free it",
    ),
    (
        "device_conflicts",
        "devices",
        "devices allocated to two claims",
        "the server's log names the claims; delete the Pods of one, and let one scheduler allocate from that pool",
    ),
)
"""For each count of the server that should be 0: its name, the check, what it counts, and the remedy."""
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
        return _examine_snapshot(session, client, gaps) if session.cluster else _examine(session, client)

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
    for finding in _trouble_findings(info):
        yield finding


async def _examine(session: Session, client: "Client") -> AsyncIterator[Finding]:
    """Check a server: the connection, the health that the server reports, and the rights of the user."""
    from berth.errors import BerthError  # noqa: PLC0415 - imports gRPC

    settings = session.settings
    try:
        info = await client.server_info()
    except BerthError as error:
        remedy = "check the address; a server with TLS needs BERTH_CA_FILE"
        if error.reason == "UNAUTHENTICATED":
            remedy = "point BERTH_TOKEN_FILE at the output of `kubectl create token ACCOUNT --audience berth`"
        yield Finding("connection", State.FAILED, failure_of(error, settings.server).message, remedy)
        return
    yield Finding("connection", State.OK, f"the server answers{' over TLS' if settings.ca_file else ''}")
    if not info.leader:
        try:
            info.brake = await _leaders_brake(session, client)
        except BerthError as error:  # the probes below report a missing leader or right
            yield Finding("placement", State.OK, f"not checked, because this is not the leader: {error.message}")
    for finding in health(info):
        yield finding
    # The probes ask about a kind of item that the server watches.
    kind = "Run" if any(view.kind == "Run" for view in info.views) else "Pod"
    async for finding in _probe(session, client, kind):
        yield finding


async def _leaders_brake(session: Session, client: "Client") -> str:
    """Return why the leader has paused placement, or an empty string. A standby forwards this call to the leader."""
    async with aclosing(session.with_timeout(client.watch_queue_stats())) as updates:
        async for stats in updates:
            return stats.brake
    return ""


def health(info: "pb.GetServerInfoResponse") -> Iterator[Finding]:
    """Yield findings about the version and health that a server reports."""
    client_version = version_of("berth-scheduler")
    versions = f"client {client_version}, server {info.version}"
    is_same_minor_version = client_version.split(".")[:2] == info.version.split(".")[:2]
    if is_same_minor_version:
        yield Finding("version", State.OK, versions)
    else:
        yield Finding("version", State.WARNING, versions, f"install version {info.version} of the client")
    # The server has a view of each kind that it watches, such as Nodes.
    stale = [f"{view.kind} ({view.age.seconds}s)" for view in info.views if view.age.seconds > MAX_VIEW_AGE_SECONDS]
    if not info.synced:
        yield Finding("view", State.FAILED, "the server has not read the whole cluster", _SERVER_DOCTOR)
    elif stale:
        yield Finding("view", State.FAILED, f"out of date: {', '.join(stale)}", _SERVER_DOCTOR)
    else:
        yield Finding("view", State.OK, "complete and current")
    for view in info.views:
        if view.limitation:  # what the server cannot do, because it has no list of this kind
            cannot = "cannot" if view.absent == "Unavailable" else "may not"
            message = f"the server {cannot} list {view.kind} objects, so {view.limitation}"
            yield Finding("view", State.WARNING, message, _SERVER_DOCTOR)
    if undecodable := sum(view.undecodable for view in info.views):
        yield Finding(
            "objects", State.WARNING, f"{undecodable} objects cannot be decoded", "the server's log names them"
        )
    yield from _trouble_findings(info)
    peak = info.counts.get("memory_peak_bytes", 0)
    yield from memory_warnings("the server has used", peak, info.counts.get("memory_limit_bytes", 0))
    if info.brake:
        yield Finding("placement", State.FAILED, f"paused: {info.brake}", _SERVER_DOCTOR)


def _trouble_findings(info: "pb.GetServerInfoResponse") -> Iterator[Finding]:
    for count, check, what, remedy in _TROUBLES:
        if info.counts.get(count):
            yield Finding(check, State.WARNING, f"{what}: {info.counts[count]}", remedy)


async def _probe(session: Session, client: "Client", kind: str) -> AsyncIterator[Finding]:
    """Test each read permission with one small call. Some of the calls need the leader, so it is tested too."""
    from berth.errors import BerthError  # noqa: PLC0415 - imports gRPC

    namespace = session.settings.namespace

    async def decisions() -> None:
        async for _ in session.with_timeout(client.watch_decisions(namespace=namespace, once=True)):
            pass

    list_items = client.list_runs if kind == "Run" else client.list_pods
    namespace_of_candidates = namespace if kind == "Run" else ""
    probes: dict[str, Callable[[], Awaitable[object]]] = {
        "get placements": partial(_clock, client, kind, namespace),
        "list items": partial(list_items, namespace=namespace, page_size=1),
        "list candidates": partial(client.list_candidates, kind=kind, namespace=namespace_of_candidates, page_size=1),
        "list reservations": partial(client.list_reservations, namespace=namespace, page_size=1),
        "list pending": partial(client.list_pending, namespace=namespace, page_size=1),
        "watch decisions": decisions,
    }
    denied = []
    for right, probe in probes.items():
        try:
            # Only the probe of the clock returns a finding. The other probes pass if they raise no error.
            if isinstance(result := await probe(), Finding):
                yield result
        except BerthError as error:
            if error.reason != "PERMISSION_DENIED":
                yield Finding("leader", State.FAILED, f"cannot {right}: {error.message}", _SERVER_DOCTOR)
                return
            denied.append(right)
    if denied:
        message = f"in namespace {namespace} you cannot {', '.join(denied)}"
        yield Finding(
            "rights", State.WARNING, message, "ask for a Role with these rights in the API group placement.berth.dev"
        )
    else:
        yield Finding("leader", State.OK, "reachable")
        yield Finding("rights", State.OK, f"you can read everything in namespace {namespace}")


async def _clock(client: "Client", kind: str, namespace: str) -> Finding:
    """Compare the clocks with a Filter call, whose response has the time of its evaluation."""
    sent = time.time()
    answer = await client.filter({"kind": kind, "metadata": {"namespace": namespace}}, any_replica=True)
    server_time = answer.snapshot.evaluated_at.ToMicroseconds() / 1e6
    # With equal clocks, that time lies between sending and receiving. The skew is how far outside it lies.
    skew = max(sent - server_time, server_time - time.time())
    if skew <= MAX_SKEW_SECONDS:
        return Finding("clock", State.OK, f"within {MAX_SKEW_SECONDS:.0f}s of the server's")
    return Finding(
        "clock", State.WARNING, f"{skew:.0f}s from the server's, so ages are wrong", "synchronise both by NTP"
    )

"""The checks that `berth doctor` runs once it has reached a server.

`check_health` reads what the server reports about itself, and makes no call. `check_access` finds out what the user may
read, with one small call for each right.

A *view* is the server's copy of the objects of one kind, such as Nodes.
"""

import time
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from functools import partial
from importlib.metadata import version as version_of
from typing import TYPE_CHECKING, Final, NamedTuple

from berth.cli.connection.session import Session
from berth.cli.doctor.findings import SHARED_NODES_REMEDY, Finding, State, memory_warnings
from berth.cli.failures import failure_of, is_leader_unreachable
from berth.no_driver import DRIVER_IS_MISSING, DRIVER_REMEDY

if TYPE_CHECKING:
    from berth.client import Client
    from berth.v1 import inspection_service_pb2 as pb


MAX_VIEW_AGE_SECONDS: Final = 120.0
SERVER_DOCTOR_REMEDY: Final = "run `berth-server doctor` with the server's flags and credentials"


class _TroubleCount(NamedTuple):
    """One of the server's `counts` that is 0 in a healthy cluster, and the warning if it is not."""

    name: str
    check: str
    description: str
    remedy: str


_TROUBLE_COUNTS: Final = (
    _TroubleCount(
        name="overcommitted_candidates",
        check="capacity",
        description="overcommitted candidates",
        remedy="look for a second scheduler, or for capacity that shrank",
    ),
    _TroubleCount(
        name="unguarded_candidates",
        check="neighbours",
        description="Nodes that Berth shares with another scheduler without a guard",
        remedy=SHARED_NODES_REMEDY,
    ),
    _TroubleCount(
        name="unreadable_leases",
        check="neighbours",
        description="Leases of the scheduler of kruntimes that Berth cannot read, so that both may place Runs",
        remedy=SERVER_DOCTOR_REMEDY,
    ),
    _TroubleCount(
        name="partly_bound_groups",
        check="groups",
        description="groups bound below their minimum",
        remedy="`berth get groups -A` shows them; add capacity, or delete their members to free it",
    ),
    _TroubleCount(
        name="device_conflicts",
        check="devices",
        description="devices allocated to two claims",
        remedy=(
            "the server's log names the claims; delete the Pods of one, and let one scheduler allocate from that pool"
        ),
    ),
)


def check_health(info: "pb.GetServerInfoResponse") -> Iterator[Finding]:
    """Yield findings about the version and health that a server reports."""
    yield _check_version(info.version)
    yield _check_views_are_current(info)
    yield from _check_missing_views(info)
    yield from _check_runs_are_served(info)
    yield from _check_undecodable_objects(info)
    serves_files = bool(info.cluster.name) and not info.cluster.api_server
    for trouble in check_trouble_counts(info):
        # Such as the demo, which shows trouble on purpose. No real Node is at risk.
        yield (
            Finding(trouble.check, State.OK, f"in the files that it serves, {trouble.says}")
            if serves_files
            else trouble
        )

    peak_bytes = info.counts.get("memory_peak_bytes", 0)
    limit_bytes = info.counts.get("memory_limit_bytes", 0)
    yield from memory_warnings("the server has used", peak_bytes, limit_bytes)

    if info.brake:
        remedy = DRIVER_REMEDY if DRIVER_IS_MISSING in info.brake else SERVER_DOCTOR_REMEDY
        yield Finding("placement", State.FAILED, f"paused: {info.brake}", remedy)


def _check_version(server_version: str) -> Finding:
    client_version = version_of("berth-scheduler")
    message = f"client {client_version}, server {server_version}"
    if _major_and_minor(client_version) == _major_and_minor(server_version):
        return Finding("version", State.OK, message)
    return Finding("version", State.WARNING, message, f"install version {server_version} of the client")


def _major_and_minor(version: str) -> list[str]:
    return version.split(".")[:2]


def _check_views_are_current(info: "pb.GetServerInfoResponse") -> Finding:
    """Check the server's copy of the cluster, which has a view for each kind that it watches, such as Nodes."""
    if not info.synced:
        return Finding("view", State.FAILED, "the server has not read the whole cluster", SERVER_DOCTOR_REMEDY)
    stale_views = [view for view in info.views if view.age.seconds > MAX_VIEW_AGE_SECONDS]
    if stale_views:
        kinds_with_ages = ", ".join(f"{view.kind} ({view.age.seconds}s)" for view in stale_views)
        return Finding("view", State.FAILED, f"out of date: {kinds_with_ages}", SERVER_DOCTOR_REMEDY)
    return Finding("view", State.OK, "complete and current")


def _check_missing_views(info: "pb.GetServerInfoResponse") -> Iterator[Finding]:
    """Warn of what the server cannot do because it has no list of some kind."""
    for view in info.views:
        if view.limitation:
            # `absent` says why there is no list. Unavailable means that the request fails or hangs.
            cannot_or_may_not = "cannot" if view.absent == "Unavailable" else "may not"
            message = f"the server {cannot_or_may_not} list {view.kind} objects, so {view.limitation}"
            yield Finding("view", State.WARNING, message, SERVER_DOCTOR_REMEDY)


def _check_runs_are_served(info: "pb.GetServerInfoResponse") -> Iterator[Finding]:
    """A server for Pods looks for Runs too by default, so there a cluster without kruntimes is no fault."""
    absences = {view.kind: view.absent for view in info.views}
    if absences.get("Run") != "NotServed":
        return
    message = "the cluster lacks the CRD runs.kruntimes.io, so Berth places no Run"
    handles_pods = "Namespace" in absences  # a server for Runs alone watches Pods too, but no Namespaces
    if handles_pods:
        yield Finding("runs", State.OK, message)
    else:
        yield Finding("runs", State.FAILED, message, "install kruntimes with its CRDs")


def _check_undecodable_objects(info: "pb.GetServerInfoResponse") -> Iterator[Finding]:
    count = sum(view.undecodable for view in info.views)
    if count:
        yield Finding("objects", State.WARNING, f"{count} objects cannot be decoded", "the server's log names them")


def check_trouble_counts(info: "pb.GetServerInfoResponse") -> Iterator[Finding]:
    """Warn of trouble in the cluster itself, such as overcommitted Nodes."""
    for trouble in _TROUBLE_COUNTS:
        count = info.counts.get(trouble.name)
        if count:
            yield Finding(trouble.check, State.WARNING, f"{trouble.description}: {count}", trouble.remedy)


MAX_SKEW_SECONDS: Final = 10.0

_Probe = Callable[[], Awaitable[object]]
"""A call that needs one right. It passes if it raises no error."""


async def check_access(session: Session, client: "Client", item_kind: str) -> AsyncIterator[Finding]:
    """Yield findings about the clock, the leader and the user's rights. `item_kind` is `Pod` or `Run`.

    The same calls test two more things. Some of them need the leader, and one response has the time of the server's
    clock.
    """
    from berth.errors import BerthError  # noqa: PLC0415 - imports gRPC

    denied_rights = []
    for right, probe in _probes_by_right(session, client, item_kind).items():
        try:
            result = await probe()
        except BerthError as error:
            if is_leader_unreachable(error):
                problem, _, remedy = failure_of(error, session.settings.server).message.partition(". ")
                yield Finding("leader", State.FAILED, problem, remedy)
                return
            if error.reason != "PERMISSION_DENIED":
                yield Finding("leader", State.FAILED, f"cannot {right}: {error.message}", SERVER_DOCTOR_REMEDY)
                return
            denied_rights.append(right)
            continue
        if isinstance(result, Finding):  # only the probe of the clock has a finding of its own
            yield result

    namespace = session.settings.namespace
    if denied_rights:
        message = f"in namespace {namespace} you cannot {', '.join(denied_rights)}"
        remedy = "ask for a Role with these rights in the API group placement.berth.dev"
        yield Finding("rights", State.WARNING, message, remedy)
    else:
        yield Finding("leader", State.OK, "reachable")
        yield Finding("rights", State.OK, f"you can read everything in namespace {namespace}")


def _probes_by_right(session: Session, client: "Client", kind: str) -> dict[str, _Probe]:
    namespace = session.settings.namespace
    list_items = client.list_runs if kind == "Run" else client.list_pods
    namespace_of_candidates = namespace if kind == "Run" else ""  # Nodes have no namespace
    return {
        "get placements": partial(_check_clock, client, kind, namespace),
        "list items": partial(list_items, namespace=namespace, page_size=1),
        "list candidates": partial(client.list_candidates, kind=kind, namespace=namespace_of_candidates, page_size=1),
        "list reservations": partial(client.list_reservations, namespace=namespace, page_size=1),
        "list pending": partial(client.list_pending, namespace=namespace, page_size=1),
        "watch decisions": partial(_read_past_decisions, session, client, namespace),
    }


async def _check_clock(client: "Client", kind: str, namespace: str) -> Finding:
    """Compare the clocks with a Filter call, whose response has the time of its evaluation."""
    sent_at = time.time()
    answer = await client.filter({"kind": kind, "metadata": {"namespace": namespace}}, any_replica=True)
    received_at = time.time()
    server_time = answer.snapshot.evaluated_at.ToMicroseconds() / 1e6

    # With equal clocks, the server's time lies between sending and receiving. The skew is how far outside it lies.
    skew = max(sent_at - server_time, server_time - received_at)
    if skew <= MAX_SKEW_SECONDS:
        return Finding("clock", State.OK, f"within {MAX_SKEW_SECONDS:.0f}s of the server's")
    message = f"{skew:.0f}s from the server's, so ages are wrong"
    return Finding("clock", State.WARNING, message, "synchronise both by NTP")


async def _read_past_decisions(session: Session, client: "Client", namespace: str) -> None:
    async for _ in session.with_timeout(client.watch_decisions(namespace=namespace, once=True)):
        pass

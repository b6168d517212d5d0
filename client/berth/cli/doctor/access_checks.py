"""The checks of `berth doctor` that find out what the user may read, with one small call for each right.

The same calls test two more things. Some of them need the leader, and one response has the time of the server's clock.
"""

import time
from collections.abc import AsyncIterator, Awaitable, Callable
from functools import partial
from typing import TYPE_CHECKING, Final

from berth.cli.connection.session import Session
from berth.cli.doctor.findings import Finding, State
from berth.cli.doctor.health_checks import SERVER_DOCTOR_REMEDY

if TYPE_CHECKING:
    from berth.client import Client

MAX_SKEW_SECONDS: Final = 10.0

_Probe = Callable[[], Awaitable[object]]
"""A call that needs one right. It passes if it raises no error."""


async def check_access(session: Session, client: "Client", item_kind: str) -> AsyncIterator[Finding]:
    """Yield findings about the clock, the leader and the user's rights. `item_kind` is `Pod` or `Run`."""
    from berth.errors import BerthError  # noqa: PLC0415 - imports gRPC

    denied_rights = []
    for right, probe in _probes_by_right(session, client, item_kind).items():
        try:
            result = await probe()
        except BerthError as error:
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

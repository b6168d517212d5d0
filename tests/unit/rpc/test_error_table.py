"""Triggers every error on a real service over gRPC, and checks its code, reason, details, message and CLI output."""

import asyncio
from collections.abc import Awaitable, Callable
from pathlib import Path

import grpc.aio
import pytest

from berth import items
from berth.v1 import placement_service_pb2 as pb
from berth_server.api.errors import Reason
from berth_server.api.ports import RefusedError, ThrottledError
from berth_server.auth import rights
from berth_server.objects.access import User
from testkit.builders import run
from testkit.cli import Terminal
from testkit.fakes.relay import refusing
from testkit.fakes.reviewer import FakeReviewer
from testkit.rpc.errors import details_of
from testkit.rpc.wire import Wire, wire

A_LONG_WAY = 3600.0


Provoke = Callable[[Wire], Awaitable[object]]


async def invalid_field(w: Wire) -> object:
    """Ask for too many rows."""
    return await w.stub.Filter(pb.FilterRequest(item=w.item(), page_size=5000))


async def inline_not_allowed(w: Wire) -> object:
    """Reserve for a manifest."""
    return await w.stub.Plan(pb.PlanRequest(item=items.manifest(run("new"))))


async def uid_required(w: Wire) -> object:
    """Reserve by name alone."""
    return await w.stub.Plan(pb.PlanRequest(item=w.item(uid="")))


async def not_leader(w: Wire) -> object:
    """Reserve on a read-only replica."""
    w.harness.service.reader.replica.leader = False
    return await w.reserve()


async def no_leader(w: Wire) -> object:
    """Reserve during an election."""
    w.harness.service.reader.replica.elects = True
    return await not_leader(w)


async def internal(w: Wire) -> object:
    """Reserve on a state that a bug has corrupted."""
    del w.harness.service.state.items["ns/a"]
    return await w.reserve()


async def unknown_item(w: Wire) -> object:
    """Name a Run that is not there."""
    return await w.stub.Plan(pb.PlanRequest(item=w.item("nobody")))


async def unknown_candidate(w: Wire) -> object:
    """Name a Pod that is not there."""
    return await w.reserve(pod="p9")


async def unknown_reservation(w: Wire) -> object:
    """Bind an expired reservation."""
    reservation = await w.reserve()
    await w.harness.advance(31.0)
    return await w.bind(reservation.id)


async def reservation_conflict(w: Wire) -> object:
    """Reserve a slot that is taken."""
    await w.reserve("b")
    return await w.reserve("a")


async def held_elsewhere(w: Wire) -> object:
    """Reserve a second candidate for a Run that already has a reservation."""
    await w.reserve("a", "p1")
    return await w.reserve("a", "p2")


async def conflict_at_bind(w: Wire) -> object:
    """Bind onto a Pod that is not ready any more."""
    reservation = await w.reserve()
    await w.harness.set_ready("p1", "False")
    w.harness.pump()
    return await w.bind(reservation.id)


async def stale_target(w: Wire) -> object:
    """Name a Pod by a stale UID."""
    return await w.reserve(uid="before")


async def recreated_item(w: Wire) -> object:
    """Name a Run by a stale UID."""
    return await w.stub.Plan(pb.PlanRequest(item=w.item(uid="before")))


async def changed_item(w: Wire) -> object:
    """Bind a Run that another client has modified since it was reserved."""
    reservation = await w.reserve()
    await w.harness.label("Run", "a", touched="yes")
    return await w.bind(reservation.id)


async def stale_epoch(w: Wire) -> object:
    """Request the next page after a candidate was deleted."""
    first = await w.stub.Filter(pb.FilterRequest(item=w.item(), page_size=1))
    await w.harness.delete("Pod", "p2")
    w.harness.pump()
    return await w.stub.Filter(pb.FilterRequest(item=w.item(), page_size=1, page_token=first.next_page_token))


async def not_eligible(w: Wire) -> object:
    """Reserve for a Run that has finished."""
    return await w.reserve("done")


async def already_assigned(w: Wire) -> object:
    """Reserve for a Run that is assigned elsewhere."""
    await w.bind((await w.reserve()).id)
    w.harness.pump()
    return await w.reserve("a", "p2")


async def member_of_group(w: Wire) -> object:
    """Plan a member of a group alone."""
    return await w.stub.Plan(pb.PlanRequest(item=w.item("grouped")))


async def reserved_by_other(w: Wire) -> object:
    """Plan a Run that another owner has reserved."""
    await w.reserve(by="somebody")
    return await w.stub.Plan(pb.PlanRequest(item=w.item()))


async def release_of_others(w: Wire) -> object:
    """Release another owner's reservation."""
    reservation = await w.reserve(by="somebody")
    return await w.stub.Release(pb.ReleaseRequest(reservation_id=reservation.id))


async def release_while_binding(w: Wire) -> object:
    """Release while the bind's write is in flight."""
    task = await w.binding()
    try:
        (held,) = w.harness.reservations
        return await w.stub.Release(pb.ReleaseRequest(reservation_id=held.id))
    finally:
        await w.let_go(task)


async def reserve_while_binding(w: Wire) -> object:
    """Renew while the bind's write is in flight."""
    task = await w.binding()
    try:
        return await w.reserve()
    finally:
        await w.let_go(task)


async def outcome_unknown(w: Wire) -> object:
    """Bind, and lose the connection to the API."""
    task = await w.binding()
    w.harness.store.lose(w.harness.store.writes[0])
    return await task


async def bind_refused(w: Wire) -> object:
    """Bind without RBAC permission to write."""
    w.harness.store.failures = [RefusedError("runs.kruntimes.io is forbidden", code=403, reason="Forbidden")]
    return await w.bind((await w.reserve()).id)


async def bind_throttled(w: Wire) -> object:
    """Bind while the API server is throttling requests."""
    w.harness.store.failures = [ThrottledError("too many requests", retry_after=7.0)]
    return await w.bind((await w.reserve()).id)


async def attempt_over(w: Wire) -> object:
    """Plan for an attempt whose lease has ended."""
    popped = (await w.harness.service.pop(max_items=1, wait=0))[0]
    await w.harness.advance(61.0)
    return await w.stub.Plan(pb.PlanRequest(item=w.item(popped.item.name), attempt_id=popped.attempt_id))


async def late_bind(w: Wire) -> object:
    """Bind for an attempt whose lease has expired, which also released its reservation."""
    popped = (await w.harness.service.pop(max_items=1, wait=0))[0]
    planned = await w.stub.Plan(pb.PlanRequest(item=w.item(popped.item.name), attempt_id=popped.attempt_id))
    await w.harness.advance(61.0)
    request = pb.BindRequest(reservation_id=planned.reserved.id, attempt_id=popped.attempt_id)
    return await w.stub.Bind(request)


async def view_too_old(w: Wire) -> object:
    """Set `max_view_age` below the age of the view."""
    w.harness.store.seconds_old = 20.0
    request = pb.FilterRequest(item=w.item())
    request.read.max_view_age.seconds = 5
    return await w.stub.Filter(request)


async def view_behind(w: Wire) -> object:
    """Ask for a version that the view does not reach in time."""
    task = asyncio.ensure_future(w.stub.Plan(pb.PlanRequest(item=w.item(version="999")), timeout=A_LONG_WAY))
    advanced = w.harness.service.ingest._version_advanced
    while not advanced._waiters:  # noqa: ASYNC110 - no event signals a new waiter
        await asyncio.sleep(0)
    w.harness.clock.advance(2 * A_LONG_WAY)  # gRPC rounds long times
    await w.harness.label("Pod", "p1", anything="new")
    w.harness.pump()
    return await task


async def shutting_down(w: Wire) -> object:
    """Call while the server is draining its last bind."""
    task = await w.binding()
    draining = asyncio.create_task(w.server.drain())
    try:
        while not w.server.middleware._long_lived_calls.is_draining:  # noqa: ASYNC110 - no event to await
            await asyncio.sleep(0)
        return await w.stub.Plan(pb.PlanRequest(item=w.item("b")))
    finally:
        await w.let_go(task)
        await draining


TABLE: list[tuple[Provoke, Reason, grpc.StatusCode, str, dict[str, str]]] = [
    (invalid_field, Reason.INVALID_FIELD, grpc.StatusCode.INVALID_ARGUMENT, "BadRequest", {}),
    (inline_not_allowed, Reason.INLINE_NOT_ALLOWED, grpc.StatusCode.INVALID_ARGUMENT, "BadRequest", {}),
    (uid_required, Reason.UID_REQUIRED, grpc.StatusCode.INVALID_ARGUMENT, "BadRequest", {}),
    (not_leader, Reason.NOT_LEADER, grpc.StatusCode.FAILED_PRECONDITION, "", {}),
    (no_leader, Reason.NO_LEADER, grpc.StatusCode.UNAVAILABLE, "", {}),
    (internal, Reason.INTERNAL, grpc.StatusCode.INTERNAL, "", {}),
    (unknown_item, Reason.UNKNOWN_ITEM, grpc.StatusCode.NOT_FOUND, "ResourceInfo", {"name": "nobody"}),
    (unknown_candidate, Reason.UNKNOWN_CANDIDATE, grpc.StatusCode.NOT_FOUND, "ResourceInfo", {"candidate": "p9"}),
    (unknown_reservation, Reason.UNKNOWN_RESERVATION, grpc.StatusCode.NOT_FOUND, "ResourceInfo", {}),
    (
        reservation_conflict,
        Reason.RESERVATION_CONFLICT,
        grpc.StatusCode.ABORTED,
        "RetryInfo",
        {"plugin": "RuntimePodAvailability", "reason": "InsufficientCapacity", "candidate": "p1"},
    ),
    (held_elsewhere, Reason.RESERVATION_CONFLICT, grpc.StatusCode.ABORTED, "RetryInfo", {"candidate": "p1"}),
    (
        conflict_at_bind,
        Reason.RESERVATION_CONFLICT,
        grpc.StatusCode.ABORTED,
        "RetryInfo",
        {"plugin": "RuntimePodAvailability", "reason": "RuntimePodNotReady", "candidate": "p1"},
    ),
    (stale_target, Reason.STALE_TARGET, grpc.StatusCode.ABORTED, "RetryInfo", {"uid": "ns/p1", "asked_uid": "before"}),
    (recreated_item, Reason.STALE_ITEM, grpc.StatusCode.ABORTED, "RetryInfo", {"uid": "ns/a", "asked_uid": "before"}),
    (changed_item, Reason.STALE_ITEM, grpc.StatusCode.ABORTED, "RetryInfo", {"uid": "ns/a"}),
    (stale_epoch, Reason.STALE_EPOCH, grpc.StatusCode.ABORTED, "RetryInfo", {}),
    (not_eligible, Reason.NOT_ELIGIBLE, grpc.StatusCode.FAILED_PRECONDITION, "", {"why": "Terminal"}),
    (already_assigned, Reason.NOT_ELIGIBLE, grpc.StatusCode.FAILED_PRECONDITION, "", {"why": "AlreadyAssigned"}),
    (member_of_group, Reason.MEMBER_OF_GROUP, grpc.StatusCode.FAILED_PRECONDITION, "", {"group": "g"}),
    (reserved_by_other, Reason.RESERVED_BY_OTHER, grpc.StatusCode.FAILED_PRECONDITION, "", {"state": "HELD"}),
    (release_of_others, Reason.RESERVED_BY_OTHER, grpc.StatusCode.FAILED_PRECONDITION, "", {"candidate": "p1"}),
    (release_while_binding, Reason.BIND_IN_PROGRESS, grpc.StatusCode.FAILED_PRECONDITION, "", {"state": "BINDING"}),
    (reserve_while_binding, Reason.BIND_IN_PROGRESS, grpc.StatusCode.FAILED_PRECONDITION, "", {"state": "BINDING"}),
    (outcome_unknown, Reason.BIND_IN_PROGRESS, grpc.StatusCode.FAILED_PRECONDITION, "", {"state": "UNCONFIRMED"}),
    (bind_refused, Reason.BIND_REFUSED, grpc.StatusCode.FAILED_PRECONDITION, "", {"reason": "Forbidden"}),
    (bind_throttled, Reason.BIND_REFUSED, grpc.StatusCode.FAILED_PRECONDITION, "RetryInfo", {"reason": "Throttled"}),
    (attempt_over, Reason.ATTEMPT_OVER, grpc.StatusCode.FAILED_PRECONDITION, "", {}),
    (late_bind, Reason.ATTEMPT_OVER, grpc.StatusCode.FAILED_PRECONDITION, "", {}),
    (view_too_old, Reason.VIEW_TOO_OLD, grpc.StatusCode.UNAVAILABLE, "", {"age_seconds": "20.000"}),
    (view_behind, Reason.VIEW_BEHIND, grpc.StatusCode.UNAVAILABLE, "", {"version": "999"}),
    (shutting_down, Reason.SHUTTING_DOWN, grpc.StatusCode.UNAVAILABLE, "", {}),
]


@pytest.mark.one_in(3)
@pytest.mark.parametrize(
    ("provoke", "want_reason", "want_code", "want_detail", "want_metadata"),
    [pytest.param(*row, id=row[0].__name__) for row in TABLE],
)
async def test_error(
    tmp_path: Path,
    provoke: Provoke,
    want_reason: Reason,
    want_code: grpc.StatusCode,
    want_detail: str,
    want_metadata: dict[str, str],
) -> None:
    """The error has the reason, code, metadata and detail type of its row in the table."""
    async with wire(tmp_path) as running:
        with pytest.raises(grpc.aio.AioRpcError) as caught:
            await provoke(running)
    await check(caught.value, want_reason, want_code, want_detail, want_metadata)


async def test_not_synced(tmp_path: Path) -> None:
    """Calls fail with NOT_SYNCED until the initial sync completes."""
    async with wire(tmp_path, synced=False) as running:
        with pytest.raises(grpc.aio.AioRpcError) as caught:
            await running.stub.Filter(pb.FilterRequest(item=running.item()))
    await check(caught.value, Reason.NOT_SYNCED, grpc.StatusCode.UNAVAILABLE, "", {})


async def test_over_limit(tmp_path: Path) -> None:
    """At the concurrency limit, the next call fails with OVER_LIMIT and reserves nothing."""
    async with wire(tmp_path, call_limit=1) as running:
        task = await running.binding()
        with pytest.raises(grpc.aio.AioRpcError) as caught:
            await running.reserve("b", "p2")
        await running.let_go(task)
    assert [each.item.name for each in running.harness.reservations] == ["a"]
    await check(caught.value, Reason.OVER_LIMIT, grpc.StatusCode.RESOURCE_EXHAUSTED, "QuotaFailure", {"limit": "1"})
    assert "RetryInfo" in details_of(caught.value)


OF_CALLERS = (
    (Reason.UNAUTHENTICATED, "forged", grpc.StatusCode.UNAUTHENTICATED, ""),
    (Reason.PERMISSION_DENIED, "guest", grpc.StatusCode.PERMISSION_DENIED, ""),
    (Reason.ACCESS_UNKNOWN, "tenant", grpc.StatusCode.UNAVAILABLE, ""),
    (Reason.TOO_MANY_HELD, "tenant", grpc.StatusCode.RESOURCE_EXHAUSTED, "QuotaFailure"),
)


@pytest.mark.parametrize(
    ("want_reason", "token", "want_code", "want_detail"), [pytest.param(*row, id=row[0].name) for row in OF_CALLERS]
)
async def test_error_about_the_caller(
    tmp_path: Path, want_reason: Reason, token: str, want_code: grpc.StatusCode, want_detail: str
) -> None:
    """Authentication, authorization and quota errors. The tenant already holds half of the pool."""
    users = {name: User(name) for name in ("guest", "tenant")}
    reviewer = FakeReviewer(users, {("tenant", rights.RESERVE)}, away=want_reason is Reason.ACCESS_UNKNOWN)
    async with wire(tmp_path, reviewer=reviewer) as running:
        await running.harness.reserve("b", owner="user:tenant")
        with pytest.raises(grpc.aio.AioRpcError) as caught:
            await running.stub.Plan(
                pb.PlanRequest(item=running.item()), metadata=(("authorization", f"Bearer {token}"),)
            )
    await check(caught.value, want_reason, want_code, want_detail, {})


def test_every_reason_is_provoked() -> None:
    """A new reason needs a case in this file."""
    provoked = {row[1] for row in TABLE} | {row[0] for row in OF_CALLERS}
    assert provoked | {Reason.NOT_SYNCED, Reason.OVER_LIMIT} == set(Reason)


async def check(
    error: grpc.aio.AioRpcError, reason: Reason, code: grpc.StatusCode, detail: str, metadata: dict[str, str]
) -> None:
    """Compare an error with its row, then replay its status to the CLI, which cannot trigger every error itself."""
    details = details_of(error)
    info = details.pop("ErrorInfo")
    assert (info.reason, error.code(), info.domain) == (reason.value, code, "berth.dev")
    assert metadata.items() <= dict(info.metadata).items()
    assert (detail in details) if detail else not details
    sentence = error.details() or ""
    assert sentence.endswith(".") or reason is Reason.PERMISSION_DENIED  # that one has kubectl's wording
    assert "\n" not in sentence
    assert len(sentence) < 300
    async with refusing(error) as address:
        result = await Terminal(address)("bind", "--reservation", "any")
    assert (result.exit_code, result.stdout, result.stderr) == (
        1,
        "",
        f"Error from server ({reason.value}): {sentence}\n",
    )

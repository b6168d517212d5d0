"""The calls of a hold: their terms, their pace, and the error with which the holder learns of a loss."""

import asyncio
from contextlib import AsyncExitStack, nullcontext

import grpc
import pytest

import berth
from berth import errors
from berth.client import renewing
from berth.v1 import group_service_pb2 as group_pb
from berth.v1 import placement_service_pb2 as placement_pb
from berth.v1 import resources_pb2 as pb
from testkit.fakes.scripted_server import SILENCE, Late, refusal

A, B, C = (berth.pod(name, namespace="ns", uid=name) for name in "abc")
TERMS = {"hold": 6, "owner_token": "me"}
BUSY = refusal("RESOURCE_EXHAUSTED", "OVER_LIMIT", retry_after=60)
"""A passing error that the transport does not repeat, because the pause would outlast the deadline."""
DENIED = refusal("PERMISSION_DENIED", "PERMISSION_DENIED")
either = pytest.mark.parametrize("method", ["hold", "hold_group"])


def place(name="r", item=A, node="n1"):
    return pb.Reservation(id=name, kind="Pod", item=item.pod, candidate={"name": node, "uid": node})


def grants(server, *reservations):
    """Let every call that reserves answer with these."""
    first = reservations[0]
    server.on("Plan", placement_pb.PlanResponse(reserved=first))
    server.on("Reserve", placement_pb.ReserveResponse(reservation=first))
    server.on("ReserveGroup", group_pb.ReserveGroupResponse(held=len(reservations), reservations=reservations))
    server.on("WaitForReservation", placement_pb.WaitForReservationResponse(reservations=reservations))


def ended(cause):
    return refusal("NOT_FOUND", "UNKNOWN_RESERVATION", cause=cause)


def reports(server, error):
    """Let the next batch and each single renewal say that the reservation `r` has failed."""
    failure = placement_pb.Failure(code=error.code.value[0], reason=error.reason, metadata=error.metadata)
    server.on("RenewReservations", placement_pb.RenewReservationsResponse(failures={"r": failure}))
    server.on("RenewReservation", error)


def moved(item):
    return placement_pb.TransferReservationResponse(reservation=place(f"to {item.pod.name}", item))


def bound(*names, **lost):
    """Build the answer of BindGroup. `lost` has the metadata of each member that has failed."""
    rows = [{"item": {"uid": name}, "bound": {}} for name in names]
    rows += [{"item": {"uid": name}, "failure": {"metadata": metadata}} for name, metadata in lost.items()]
    return group_pb.BindGroupResponse(members=rows, failed=len(lost))


def now():
    return round(asyncio.get_running_loop().time(), 3)


async def kept_for(seconds, hold):
    async with hold:
        await asyncio.sleep(seconds)


async def error_of(call):
    with pytest.raises(berth.BerthError) as raised:
        await call
    return raised.value


@pytest.fixture(autouse=True)
def _granting(server, monkeypatch):
    # A RenewalState takes its first time from the real clock, which the fixture `server` cannot replace.
    real = renewing.RenewalState
    monkeypatch.setattr("berth.client.holding.RenewalState", lambda *fields: real(*fields, renewed_at=now()))
    grants(server, place())
    server.on("BindGroup", bound("a"))


# --- terms ------------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("method", "more", "end", "want_methods"),
    [
        ("hold", {"profile": "p"}, "bind", ["Plan", "Bind"]),
        ("hold", {"profile": "p", "candidate": place().candidate}, "release", ["Reserve", "Release"]),
        ("hold", {"wait": 5}, "release", ["WaitForReservation", "Release"]),
        ("hold_group", {"profile": "p"}, "bind", ["ReserveGroup", "BindGroup"]),
        ("hold_group", {"wait": 5}, "release", ["WaitForReservation", "ReleaseGroup"]),
    ],
)
async def test_every_call_of_a_hold_has_its_terms(server, client, method, more, end, want_methods):
    reports(server, DENIED)  # so that the hold also renews alone
    server.on("RenewReservation", placement_pb.RenewReservationResponse())
    async with getattr(client, method)(A, **TERMS, **more) as held:
        await asyncio.sleep(1.5)
        await getattr(held, end)()
        await asyncio.sleep(5)
    assert server.methods == [want_methods[0], "RenewReservations", "RenewReservation", want_methods[1]]
    first, batch, single, last = (call.request for call in server.calls)
    assert {(one.hold.seconds, one.owner_token) for one in (first, *batch.renewals, single)} == {(6, "me")}
    assert last.owner_token == "me"  # noqa: S105
    assert getattr(last, "only_own", True)
    if "wait" in more:
        scope = placement_pb.WAIT_SCOPE_ITEM if method == "hold" else placement_pb.WAIT_SCOPE_GROUP
        assert (first.wait.seconds, first.scope) == (5, scope)
    else:
        assert getattr(first, "read", first).profile == "p"


async def test_a_reservation_that_exists_is_renewed_at_once(server, client):
    server.on("Plan", placement_pb.PlanResponse(already_reserved=place(node="n2")))
    await kept_for(0, client.hold(A, **TERMS))
    [request] = server.sent("Reserve")
    assert (request.item, request.candidate.name, request.hold.seconds) == (A, "n2", 6)


@pytest.mark.parametrize(
    ("method", "named", "dry_run", "want"),
    [
        pytest.param("hold", berth.pod("a", namespace="ns"), "Plan", A, id="a Pod"),
        pytest.param("hold", berth.run("a"), "Plan", berth.run("a", uid="a"), id="a Run"),
        pytest.param("hold_group", berth.pod("a", namespace="ns"), "PlanGroup", A, id="a member"),
        pytest.param("hold_group", berth.pod_group("g"), "PlanGroup", berth.pod_group("g", uid="a").pod_group, id="g"),
    ],
)
async def test_a_name_gets_its_uid_once_the_server_has_seen_it(server, client, method, named, dry_run, want):
    unseen = refusal("NOT_FOUND", "UNKNOWN_ITEM")
    server.on(dry_run, unseen, unseen, refusal("ABORTED", "STALE_TARGET", uid="a"))
    await kept_for(0, getattr(client, method)(named, wait=1))
    assert server.times(dry_run) == [0, 0.1, 0.2]
    assert all(getattr(request, "dry_run", True) for request in server.sent(dry_run))
    [request] = server.sent("WaitForReservation")
    assert getattr(request, request.WhichOneof("what")) == want


async def test_a_name_that_the_server_never_sees_fails_after_a_second(server, client):
    server.on("Plan", refusal("NOT_FOUND", "UNKNOWN_ITEM"))
    assert (await error_of(kept_for(0, client.hold("pod/ns/a")))).reason == "UNKNOWN_ITEM"
    assert 1 <= now() <= 1.1


# --- nothing fits -----------------------------------------------------------------------------------------------------


@either
@pytest.mark.parametrize(
    ("wait", "line", "want_times"),
    [
        pytest.param(None, None, [0], id="no wait"),
        pytest.param(
            2.5, Late(2.5, placement_pb.WaitForReservationResponse(reason="Full", message="no")), [], id="line"
        ),
        pytest.param(
            2.5, refusal("FAILED_PRECONDITION", "NOT_ELIGIBLE", why="NoDriver"), [0, 1, 2, 2.5], id="no driver"
        ),
    ],
)
async def test_a_hold_that_gets_no_place_says_why(server, client, method, wait, line, want_times):
    server.on("Plan", placement_pb.PlanResponse(verdict={"reason": "Full", "message": "no"}))
    server.on("ReserveGroup", group_pb.ReserveGroupResponse(plan={"verdict": {"reason": "Full"}, "message": "no"}))
    server.on("WaitForReservation", line)
    error = await error_of(kept_for(0, getattr(client, method)(A, wait=wait)))
    assert (type(error), error.code) == (errors.NotPlacedError, grpc.StatusCode.FAILED_PRECONDITION)
    assert (error.reason, error.message, error.metadata) == ("NOT_PLACED", "no", {"why": "Full"})
    assert (server.times("Plan") + server.times("ReserveGroup"), now()) == (want_times, wait or 0)
    assert server.methods[-1].startswith("Release") == isinstance(line, Late), "only a turn in line is left to end"


@pytest.mark.parametrize(("error", "want_waits"), [(BUSY, [3, 2, 1, 0]), (DENIED, [3])], ids=["passing", "final"])
async def test_a_wait_goes_on_after_a_passing_error_and_gives_up_its_turn(server, client, error, want_waits):
    server.on("WaitForReservation", error)
    assert await error_of(kept_for(0, client.hold(A, wait=3, **TERMS))) is error
    assert [request.wait.seconds for request in server.sent("WaitForReservation")] == want_waits
    assert server.sent("Release") == [placement_pb.ReleaseRequest(item=A, owner_token=TERMS["owner_token"])] * (
        error is BUSY
    )


async def test_a_call_without_an_answer_is_made_once_more_and_then_released_by_name(server, client):
    server.on("Plan", SILENCE)
    server.on("Release", SILENCE)
    assert isinstance(await error_of(kept_for(0, client.hold(A))), errors.DeadlineExceededError)
    assert [(call.method, call.at) for call in server.calls] == [("Plan", 0), ("Plan", 10), ("Release", 12)]
    assert now() == 14


async def test_a_release_in_good_order_gets_its_whole_deadline(server, client):
    server.on("Release", Late(9))
    await kept_for(0, client.hold(A))
    assert (server.methods, now()) == (["Plan", "Release"], 9)


# --- renewing ---------------------------------------------------------------------------------------------------------


async def test_every_hold_is_renewed_however_many_there_are(server, client, monkeypatch):
    monkeypatch.setattr(renewing, "_MAX_BATCH_SIZE", 2)
    async with AsyncExitStack() as holds:
        for name in "abcde":
            grants(server, place(name))
            await holds.enter_async_context(client.hold(A, hold=9 if name == "b" else None))
        await asyncio.sleep(1.5)
    batches = [
        [(list(renewal.reservation_ids), renewal.hold.seconds) for renewal in request.renewals]
        for request in server.sent("RenewReservations")
    ]
    assert batches == [[(["a"], 30), (["b"], 9)], [(["c", "d"], 30)], [(["e"], 30)]]


@pytest.mark.costly
async def test_a_batch_is_as_large_as_the_server_allows(server, client):
    await asyncio.gather(*(kept_for(1.5, client.hold(A)) for _ in range(1001)))
    assert [len(request.renewals[0].reservation_ids) for request in server.sent("RenewReservations")] == [1000, 1]


@pytest.mark.parametrize(
    ("term", "answer", "want_times"),
    [
        pytest.param(30, None, [1, 2, 3, 4, 5, 6], id="each second"),
        pytest.param(2.25, None, [0.75, 1.5, 2.25, 3, 3.75, 4.5, 5.25, 6], id="three times in a short term"),
        pytest.param(30, Late(1.5), [1, 3, 5], id="a slow server gets no more calls"),
        pytest.param(9, SILENCE, [1, 4], id="a lost call is replaced after a third of the term"),
    ],
)
async def test_the_pace_of_renewals(server, client, term, answer, want_times):
    server.on("RenewReservations", answer)
    await kept_for(6.5, client.hold(A, hold=term))
    await asyncio.sleep(5)
    assert server.times("RenewReservations") == want_times


@pytest.mark.parametrize(
    ("answer", "want_calls"),
    [pytest.param(Late(1.5), [5], id="slow"), pytest.param(SILENCE, [3, 1], id="silent")],
)
async def test_a_renewal_that_follows_a_lost_one_gets_a_new_connection(server, client, answer, want_calls):
    server.on("RenewReservations", answer)
    async with client.hold(A, hold=9):
        await asyncio.sleep(6.5)
        assert [channel.calls for channel in server.channels] == want_calls


async def test_a_short_term_does_not_wait_for_the_period_of_a_longer_one(server, client):
    async with client.hold(A):
        await asyncio.sleep(0.1)
        await kept_for(0.5, client.hold(A, hold=0.6))
    assert server.times("RenewReservations") == [0.1, 0.3, 0.5]


async def test_one_lost_hold_does_not_keep_the_others_from_being_renewed(server, client):
    reports(server, BUSY)
    lost = asyncio.create_task(kept_for(100, client.hold(A, hold=3)))
    await asyncio.sleep(0.1)
    grants(server, place("other"))
    await asyncio.gather(kept_for(40, client.hold(A, hold=3)), kept_for(40, client.hold(A, hold=3)))
    assert (await error_of(lost)).cause == "Expired"


@pytest.mark.parametrize(
    ("answer", "want_code", "want_reason", "want_last", "want_metadata"),
    [
        pytest.param(Late(99), "DEADLINE_EXCEEDED", "DEADLINE_EXCEEDED", "Deadline Exceeded", {}, id="deadlines pass"),
        pytest.param(
            refusal("INTERNAL", "KUBE", retry_after=60, passing="true", why="slow"),
            "INTERNAL",
            "KUBE",
            "refused",
            {"why": "slow"},
            id="errors",
        ),
    ],
)
async def test_a_holder_gives_up_30_seconds_after_its_term(
    server, client, answer, want_code, want_reason, want_last, want_metadata
):
    server.on("RenewReservations", None, answer)
    error = await error_of(kept_for(100, client.hold(A, hold=6)))
    assert (now(), error.code.name, error.reason, error.passing) == (37, want_code, want_reason, False)
    assert error.message == f"the reservation could not be renewed for 36 s: {want_last}"
    assert error.metadata == want_metadata | {"cause": "Expired"}


async def test_a_holder_gives_up_before_a_long_deadline(server):
    server.on("RenewReservations", BUSY, None, SILENCE)
    async with berth.Client(deadline=50) as client:
        error = await error_of(kept_for(100, client.hold(A, hold=6)))
    assert isinstance(error, errors.DeadlineExceededError)
    assert error.message.endswith("for 36 s: the server does not answer")


async def test_a_bind_in_progress_outlasts_the_time_to_give_up(server):
    server.on("RenewReservations", BUSY)
    server.on("Bind", Late(45))
    async with berth.Client(deadline=50) as client, client.hold(A, hold=6) as held:
        await held.bind()
        await asyncio.sleep(1)
    assert held.lost is None


# --- losing -----------------------------------------------------------------------------------------------------------


@either
async def test_a_loss_ends_the_block_and_every_later_call(server, client, method):
    reports(server, ended("Taken"))
    hold = getattr(client, method)(A)
    with pytest.raises(errors.NotFoundError) as raised:
        async with hold as held:
            await asyncio.sleep(100)
    assert (now(), raised.value.cause, held.lost) == (1, "Taken", raised.value)
    assert await error_of(held.bind()) is await error_of(held.transfer(B)) is held.lost
    assert server.methods[1:] == ["RenewReservations"]


async def test_a_timeout_of_the_block_is_not_taken_for_a_loss(client):
    with pytest.raises(TimeoutError):
        async with client.hold(A), asyncio.timeout(2):
            await asyncio.sleep(3)


async def test_a_renewal_that_finds_the_item_bound_ends_the_renewals_and_not_the_block(server, client):
    reports(server, ended("Bound"))
    await kept_for(100, client.hold(A))
    assert server.methods == ["Plan", "RenewReservations"]


@either
async def test_the_same_place_is_reserved_again(server, client, method):
    async with getattr(client, method)(A) as held:
        reports(server, ended("NewLeader"))
        grants(server, place("again"))
        await asyncio.sleep(100)
        assert (held.reservation.id, held.candidate.name) == ("again", "n1")
    assert server.times("Reserve") + server.times("ReserveGroup")[1:] == [1]


@pytest.mark.parametrize(
    ("answer", "want_end", "want_releases"),
    [
        pytest.param(placement_pb.ReserveResponse(reservation=place(node="n2")), 1, 1, id="another place"),
        pytest.param(refusal("ABORTED", "RESERVATION_CONFLICT"), 1, 0, id="it is taken"),
        pytest.param(BUSY, 36, 2, id="the leader stays busy"),
    ],
)
async def test_a_place_that_a_new_leader_does_not_grant_is_lost(server, client, answer, want_end, want_releases):
    reports(server, ended("NewLeader"))
    server.on("Reserve", answer)
    error = await error_of(kept_for(100, client.hold(A, hold=6)))
    assert (now(), error.cause) == (want_end, "Expired" if answer is BUSY else "NewLeader")
    assert len(server.sent("Release")) == want_releases


@pytest.mark.parametrize(
    ("act", "want_metadata"),
    [
        pytest.param(lambda _: asyncio.sleep(100), {"cause": "Released"}, id="in the block"),
        pytest.param(lambda held: held.bind(), {}, id="in a bind, which may still succeed"),
    ],
)
async def test_closing_the_client_ends_a_hold(server, client, act, want_metadata):
    async def holder():
        async with client.hold(A) as held:
            await act(held)

    server.on("Bind", SILENCE)
    server.on("Release", SILENCE)
    holding = asyncio.create_task(holder())
    await asyncio.sleep(0.5)
    closing = asyncio.create_task(client.close())
    await asyncio.sleep(0.5)
    too_late = await error_of(kept_for(0, client.hold(B)))
    await closing
    error = await error_of(holding)
    assert (now(), server.times("Release")) == (2.5, [0.5])
    assert (error.code, error.passing, error.metadata) == (grpc.StatusCode.CANCELLED, False, want_metadata)
    assert (too_late.message, too_late.metadata) == ("the client was closed during the hold", {})


async def test_a_release_that_outlasts_its_client_raises_nothing(server, client):
    async def holder():
        async with client.hold(A) as held:
            await error_of(held.transfer(B))

    server.on("TransferReservation", BUSY)
    server.on("Release", Late(3))
    holding = asyncio.create_task(holder())
    await asyncio.sleep(0.5)
    await client.close()
    await holding
    assert server.methods == ["Plan", "TransferReservation", "Release"]


async def test_a_client_holds_again_once_it_is_reopened(server, client):
    await client.close()
    async with client:
        await kept_for(1.5, client.hold(A))
    assert server.methods == ["Plan", "RenewReservations", "Release"]


# --- transferring -----------------------------------------------------------------------------------------------------


async def test_a_transfer_has_the_terms_and_is_repeated_before_its_term_ends(server, client):
    server.on("TransferReservation", SILENCE, moved(B))
    async with client.hold(A, **TERMS) as held:
        await held.transfer(B)
    want = placement_pb.TransferReservationRequest(
        reservation_id="r", item=B, hold={"seconds": 6}, owner_token=TERMS["owner_token"]
    )
    assert (server.sent("TransferReservation"), server.times("TransferReservation")) == ([want, want], [0, 3.6])
    assert [request.reservation_id for request in server.sent("Release")] == ["to b"]


@pytest.mark.parametrize(
    ("answers", "want_released"),
    [
        pytest.param([DENIED, DENIED], ["r"], id="both were refused"),
        pytest.param([BUSY, BUSY, moved(B)], ["r", "to b"], id="the first has worked"),
        pytest.param([BUSY, BUSY, ended("Transferred"), moved(C)], ["r", "to c"], id="the second has worked"),
        pytest.param([DENIED, BUSY, moved(C)], ["r", "to c"], id="only the second may have worked"),
    ],
)
async def test_a_place_is_released_wherever_an_unanswered_transfer_has_left_it(server, client, answers, want_released):
    server.on("TransferReservation", *answers)
    async with client.hold(A) as held:
        await error_of(held.transfer(B))
        await error_of(held.transfer(C))
    assert [request.reservation_id for request in server.sent("Release")] == want_released
    assert len(server.sent("TransferReservation")) == len(answers)


@pytest.mark.parametrize("cause", ["Transferred", "NewLeader"])
@pytest.mark.parametrize(("answer", "want"), [(moved(B), None), (ended("Taken"), "Taken")], ids=["kept", "lost since"])
async def test_a_renewal_follows_an_unanswered_transfer(server, client, cause, answer, want):
    async def holder():
        async with client.hold(A) as held:
            await error_of(held.transfer(B))
            await asyncio.sleep(100)
            assert held.reservation.id == "to b"

    server.on("TransferReservation", BUSY, answer)
    reports(server, ended(cause))
    [result] = await asyncio.gather(holder(), return_exceptions=True)
    assert (result and result.cause) == want
    assert "Reserve" not in server.methods


# --- groups -----------------------------------------------------------------------------------------------------------

NEW_LEADER = {"cause": "NewLeader"}


@pytest.mark.parametrize(
    ("again", "want"),
    [
        pytest.param([place("b", B)], bound("a", "b"), id="its place is free"),
        pytest.param([place("b", B, "n2")], bound("a", b=NEW_LEADER), id="only another place is"),
        pytest.param(BUSY, bound("a", b=NEW_LEADER), id="the leader is busy"),
    ],
)
async def test_the_rest_of_a_gang_is_bound_by_a_new_leader(server, client, again, want):
    grants(server, place(), place("b", B))
    server.on("BindGroup", bound("a", b=NEW_LEADER), bound("b"))
    with pytest.raises(errors.BerthError, match="1 of 2 members are not bound") if want.failed else nullcontext():
        async with client.hold_group(A, **TERMS) as held:
            if again is BUSY:
                server.on("ReserveGroup", again)
            else:
                grants(server, *again)
            assert await held.bind() == want
    assert {request.owner_token for request in server.sent("BindGroup")} == {"me"}
    assert len(server.sent("ReleaseGroup")) == want.failed


async def test_a_part_of_a_gang_is_of_no_use_before_its_bind(server, client):
    grants(server, place(), place("b", B))
    holding = asyncio.create_task(kept_for(100, client.hold_group(A)))
    await asyncio.sleep(0.5)
    grants(server, place("b", B))
    reports(server, ended("NewLeader"))
    assert (await error_of(holding)).cause == "NewLeader"


async def test_an_answer_about_other_members_is_no_bind(server, client):
    server.on("BindGroup", bound("earlier"))
    async with client.hold_group(A) as held:
        error = await error_of(held.bind())
    assert type(error) is errors.NotFoundError
    assert (error.reason, error.message) == ("UNKNOWN_RESERVATION", "the group has no hold.")


async def test_members_that_stay_reserved_are_renewed_and_released(server, client):
    server.on("BindGroup", bound(a={"kept": "true"}))
    with pytest.raises(errors.BerthError, match="1 of 1 members are not bound"):  # noqa: PT012 - raised at the block's end
        async with client.hold_group(A) as held:
            assert (await held.bind()).failed == 1
            await asyncio.sleep(2.5)
    assert (server.times("RenewReservations")[-1], server.methods[-1]) == (11, "ReleaseGroup")


@pytest.mark.parametrize("kind", [berth.pod, berth.run])
@pytest.mark.parametrize(("named", "want"), [("c", "c"), ("replaced", "b")])
async def test_a_gang_is_named_by_a_member_that_has_a_place(server, client, kind, named, want):
    keys = [pb.ObjectKey(name=name, uid=name) for name in "bc"]
    grants(server, *(pb.Reservation(id=key.uid, kind=kind.__name__.title(), item=key) for key in keys))
    await kept_for(0, client.hold_group(kind(named, uid=named)))
    assert server.sent("ReleaseGroup")[0].member == kind(want, uid=want)

"""When a failed call is repeated, where it goes, and how much of its deadline is left."""

import asyncio

import grpc
import pytest

import berth
from berth import errors
from berth.channel import NAME_OVERRIDE
from berth.v1 import group_service_pb2 as group_pb
from berth.v1 import history_pb2 as history_pb
from berth.v1 import placement_service_pb2 as placement_pb
from berth.v1 import resources_pb2 as pb
from testkit.fakes.scripted_server import SILENCE, Late, refusal

POD = berth.pod("a", namespace="ns", uid="u")
NODE = pb.CandidateRef(name="n1", uid="node")
BUSY = refusal("RESOURCE_EXHAUSTED", "OVER_LIMIT")
NO_LEADER = refusal("UNAVAILABLE", "NO_LEADER")
BROKEN = refusal("UNAVAILABLE")
UNKNOWN = refusal("NOT_FOUND", "UNKNOWN_RESERVATION")
CHUNK = history_pb.DumpResponse(chunk=b"x")


def go_to(address, **metadata):
    return refusal("FAILED_PRECONDITION", "NOT_LEADER", leader_address=address, **metadata)


def now():
    return round(asyncio.get_running_loop().time(), 3)


async def dump(client):
    return [message async for message in client.dump()]


@pytest.mark.parametrize(
    ("error", "want_times"),
    [
        pytest.param(BUSY, [0, 0.25, 0.75, 1.5, 2.5, 3.75, 5.25, 7, 9], id="the pauses grow"),
        pytest.param(refusal("RESOURCE_EXHAUSTED", "OVER_LIMIT", retry_after=4), [0, 4, 8], id="the server's pause"),
        pytest.param(refusal("RESOURCE_EXHAUSTED", "OVER_LIMIT", retry_after=9), [0, 9], id="just in time"),
        pytest.param(Late(8.5, BUSY), [0, 8.75], id="little time is left"),
        pytest.param(Late(4, BUSY), [0, 4.25, 8.75], id="slow answers"),
        pytest.param(Late(8.8, BUSY), [0], id="too little time is left"),
        pytest.param(UNKNOWN, [0], id="a final error"),
    ],
)
async def test_a_write_is_repeated_within_one_deadline(server, client, error, want_times):
    server.on("Release", error)
    with pytest.raises(berth.BerthError):
        await client.release("r")
    assert [(call.at, call.timeout) for call in server.calls] == [(at, 10 - at) for at in want_times]


@pytest.mark.parametrize("last", [BUSY, SILENCE], ids=["refused", "cut short"])
async def test_a_refused_read_is_repeated_within_a_short_deadline(server, last):
    server.on("Score", BUSY, BUSY, last)
    async with berth.Client(deadline=1) as client:
        with pytest.raises(errors.ResourceExhaustedError):
            await client.score(POD)
    assert [(call.at, call.timeout) for call in server.calls] == [(0, 1), (0.25, 0.75), (0.75, 0.25)]


async def test_a_wait_extends_the_deadline_and_a_repeated_one_asks_only_for_the_rest(server, client):
    server.on("WaitForReservation", Late(19.75, BUSY), None)
    await client.pop(wait=5)
    await client.wait_for_reservation(POD, wait=60)
    assert [(call.request.wait.seconds, call.timeout) for call in server.calls] == [(5, 15), (60, 70), (40, 50)]


@pytest.mark.parametrize(
    ("error", "is_repeated"),
    [
        pytest.param(NO_LEADER, True, id="no leader"),
        pytest.param(refusal("UNAVAILABLE", "SHUTTING_DOWN"), True, id="a stopping leader"),
        pytest.param(BROKEN, True, id="a broken connection"),
        pytest.param(refusal("CANCELLED"), True, id="cancelled by the server"),
        pytest.param(refusal("UNAVAILABLE", "VIEW_TOO_OLD"), False, id="a server that is behind"),
        pytest.param(refusal("FAILED_PRECONDITION", "NOT_LEADER"), False, id="a leader without an address"),
        pytest.param(refusal("INTERNAL"), False, id="a bug"),
    ],
)
async def test_a_read_and_a_stream_outlast_only_a_failover(server, client, error, is_repeated):
    server.on("Score", Late(2.75, error))
    server.on("Dump", [Late(2.75, error)])
    results = await asyncio.gather(client.score(POD), dump(client), return_exceptions=True)
    assert results == [error, error]
    want_times = [0, 3, 6] if is_repeated else [0]
    assert server.times("Score") == server.times("Dump") == want_times
    assert [call.timeout for call in server.calls if call.timeout] == [10 - at for at in want_times]


async def test_a_stream_that_has_begun_is_not_repeated(server, client):
    server.on("Dump", [CHUNK, BROKEN])
    with pytest.raises(errors.UnavailableError):
        await dump(client)
    assert server.methods == ["Dump"]


@pytest.mark.parametrize(
    ("is_connected", "first", "is_repeated"),
    [
        pytest.param(False, Late(1, BROKEN), False, id="never connected"),
        pytest.param(True, Late(1, BROKEN), True, id="connected"),
        pytest.param(False, BUSY, True, id="answered"),
    ],
)
async def test_a_first_write_is_repeated_only_if_it_has_reached_a_server(server, is_connected, first, is_repeated):
    server.is_connected = is_connected
    server.on("Release", first, None)
    async with berth.Client() as client:
        await asyncio.gather(client.release("r"), return_exceptions=True)
    assert len(server.calls) == 1 + is_repeated


async def test_a_message_of_a_stream_shows_that_the_address_is_right(server):
    server.on("Dump", [CHUNK])
    server.on("Score", BROKEN, None)
    async with berth.Client() as client:
        assert await dump(client) == [CHUNK]
        await client.score(POD)


@pytest.mark.parametrize(
    ("error", "want_calls"), [(NO_LEADER, 1), (BUSY, 1), (refusal("UNAVAILABLE", "KUBE", kept="true"), 2)]
)
async def test_an_impatient_client_repeats_only_a_bind_whose_reservation_stays(server, client, error, want_calls):
    client.waits_for_leader = False
    server.on("Bind", error, None)
    await asyncio.gather(client.bind("r"), return_exceptions=True)
    assert len(server.calls) == want_calls


@pytest.mark.parametrize("error", [BUSY, NO_LEADER], ids=["busy", "no leader"])
async def test_a_client_that_is_closed_in_a_pause_sends_nothing_more(server, client, error):
    server.on("Release", error)
    call = asyncio.create_task(client.release("r"))
    await asyncio.sleep(0.1)
    await client.close()
    with pytest.raises(berth.BerthError, match="the client was closed"):
        await call
    assert server.methods == ["Release"]


async def test_the_channel_to_the_leader_is_reused_until_another_leads(server, client):
    server.on("Score", go_to("a:1"), None, go_to("a:1"), None, go_to("b:1"), go_to("b:1"), go_to("b:1"), None)
    for _ in range(3):
        await client.score(POD)
    assert [call.target for call in server.calls] == ["berth:1", "a:1"] * 2 + ["berth:1", "b:1"] * 2
    assert [channel.is_closed for channel in server.channels] == [False, True, False]
    await client.close()
    assert all(channel.is_closed for channel in server.channels)


@pytest.mark.parametrize(
    ("target", "has_tls", "metadata", "want_name"),
    [
        pytest.param("berth:1", True, {"leader_tls_name": "told"}, "berth", id="the host that the caller has named"),
        pytest.param("unix:///s", True, {"leader_tls_name": "told"}, "told", id="the name from the sidecar"),
        pytest.param("unix:///s", True, {}, "leader", id="a sidecar that knows no name"),
        pytest.param("berth:1", False, {}, None, id="no TLS"),
    ],
)
async def test_the_name_that_the_certificate_of_the_leader_must_have(server, target, has_tls, metadata, want_name):
    credentials = grpc.ssl_channel_credentials() if has_tls else None
    own = ("grpc.primary_user_agent", "mine")
    server.on("Score", go_to("leader:1", **metadata), None)
    async with berth.Client(target, credentials=credentials, options=[own]) as client:
        await client.score(POD)
    want_options = [[own], [(NAME_OVERRIDE, want_name), own] if want_name else [own]]
    assert [channel.settings for channel in server.channels] == [
        {"credentials": credentials, "options": options} for options in want_options
    ]


# --- a leader whose own address is out of reach -----------------------------------------------------------------------

UNREACHABLE = [
    pytest.param(grpc.ChannelConnectivity.CONNECTING, SILENCE, id="dropped"),
    pytest.param(grpc.ChannelConnectivity.TRANSIENT_FAILURE, BROKEN, id="refused"),
    pytest.param(grpc.ChannelConnectivity.READY, BROKEN, id="refused by a proxy"),
]


@pytest.mark.parametrize("is_patient", [True, False], ids=["SDK", "command line"])
@pytest.mark.parametrize("state", [grpc.ChannelConnectivity.CONNECTING, grpc.ChannelConnectivity.TRANSIENT_FAILURE])
async def test_the_target_is_connected_again_until_it_leads_to_the_leader(server, client, state, is_patient):
    client.waits_for_leader = is_patient
    server.states["leader:1"] = state
    server.on("Score", *[go_to("leader:1")] * 15, None)
    await client.score(POD)
    assert [call.target for call in server.calls] == ["berth:1"] * 16
    assert len(channels_to(server, "berth:1")) == 16
    assert now() < 1.5
    assert not client.notices.troubles


def channels_to(server, address):
    return [channel for channel in server.channels if channel.target == address]


@pytest.mark.parametrize("deadline", [0.5, 10])
@pytest.mark.parametrize("call", ["score", "release"])
@pytest.mark.parametrize(("state", "answer"), UNREACHABLE)
async def test_a_leader_that_stays_out_of_reach_is_named(server, state, answer, call, deadline):
    server.states["leader:1"] = state
    server.answers_at = {"berth:1": go_to("leader:1"), "leader:1": answer}
    async with berth.Client("berth:1", deadline=deadline) as client:
        with pytest.raises(errors.UnavailableError, match=r"leader at leader:1 .* allow connections") as raised:
            await getattr(client, call)("a")
    assert (raised.value.metadata, raised.value.passing) == ({"leader_address": "leader:1"}, True)
    assert now() <= deadline
    assert 1 < len(channels_to(server, "berth:1")) < 40
    assert all(channel.is_closed for channel in server.channels)


async def test_concurrent_calls_search_together(server, client):
    server.states["leader:1"] = grpc.ChannelConnectivity.CONNECTING
    server.on("Score", *[go_to("leader:1")] * 50, None)
    await asyncio.gather(*(client.score(POD) for _ in range(50)))
    assert len(channels_to(server, "berth:1")) == 2


async def test_a_slow_leader_is_not_called_unreachable(server, client):
    server.on("Score", go_to("leader:1"), SILENCE)
    with pytest.raises(errors.DeadlineExceededError):
        await client.score(POD)
    assert len(channels_to(server, "berth:1")) == 1


# --- a bind whose reservation has ended -------------------------------------------------------------------------------


def assigned(name, uid=""):
    return placement_pb.PlanResponse(already_assigned={"candidate": {"name": name, "uid": uid}})


@pytest.mark.parametrize("kind", ["Pod", "Run"])
@pytest.mark.parametrize(
    ("error", "plan", "want_error"),
    [
        pytest.param(refusal("NOT_FOUND", "UNKNOWN_RESERVATION", cause="Bound"), None, None, id="the cause says so"),
        pytest.param(UNKNOWN, assigned("n1"), None, id="on a Node of that name"),
        pytest.param(UNKNOWN, assigned("n1", "node"), None, id="on that very candidate"),
        pytest.param(UNKNOWN, assigned("n1", "other"), "UNKNOWN_RESERVATION", id="on a namesake"),
        pytest.param(UNKNOWN, assigned("n2"), "UNKNOWN_RESERVATION", id="elsewhere"),
        pytest.param(UNKNOWN, refusal("NOT_FOUND", "UNKNOWN_ITEM"), "UNKNOWN_RESERVATION", id="deleted since"),
        pytest.param(UNKNOWN, BUSY, "OVER_LIMIT", id="not known yet"),
        pytest.param(refusal("NOT_FOUND", "UNKNOWN_ITEM"), assigned("n1"), "UNKNOWN_ITEM", id="another error"),
    ],
)
async def test_a_repeated_bind_succeeds_only_if_the_item_is_in_its_place(server, client, kind, error, plan, want_error):
    server.on("Bind", error)
    server.on("Plan", plan)
    reservation = pb.Reservation(id="r", kind=kind, item=POD.pod, candidate=NODE)
    [result] = await asyncio.gather(client.bind(reservation), return_exceptions=True)
    if want_error:
        assert result.reason == want_error
    else:
        assert result == placement_pb.BindResponse(outcome="BIND_OUTCOME_ALREADY_BOUND", candidate=NODE)
    assert all(request.dry_run and request.item.HasField(kind.lower()) for request in server.sent("Plan"))
    assert now() == (9.95 if plan is BUSY else 0)


async def test_a_bind_by_its_id_alone_cannot_look_for_the_item(server, client):
    server.on("Bind", refusal("NOT_FOUND", "UNKNOWN_RESERVATION", cause="Bound"))
    with pytest.raises(errors.NotFoundError):
        await client.bind("r")


# --- a group of which one member is still reserved --------------------------------------------------------------------

KEPT = {"failure": {"reason": "KUBE", "metadata": {"kept": "true"}}}
BOUND = {"bound": {"outcome": "BIND_OUTCOME_BOUND"}}
ALREADY = {"bound": {"outcome": "BIND_OUTCOME_ALREADY_BOUND"}}


def members(failed=0, **results):
    rows = [{"item": {"uid": uid}} | result for uid, result in results.items()]
    return group_pb.BindGroupResponse(members=rows, failed=failed)


def failure(code, reason, message="refused", **metadata):
    number = grpc.StatusCode[code].value[0]
    return {"failure": {"code": number, "reason": reason, "message": message, "metadata": metadata}}


NOT_RESERVED = "it is not bound, and its reservation has ended: if it still exists, reserve the group again."


@pytest.mark.parametrize(
    ("answers", "want", "want_calls"),
    [
        pytest.param([members(b=BOUND)], members(a=BOUND, b=BOUND), 2, id="it is bound"),
        pytest.param([BUSY, members(b=KEPT), members(b=BOUND)], members(a=BOUND, b=BOUND), 4, id="in the end"),
        pytest.param([members(b=KEPT)], members(1, a=BOUND, b=KEPT), 9, id="until the deadline"),
        pytest.param([SILENCE], members(1, a=BOUND, b=KEPT), 2, id="no answer"),
        pytest.param([refusal("PERMISSION_DENIED", "DENIED")], members(1, a=BOUND, b=KEPT), 2, id="no right"),
        pytest.param(
            [UNKNOWN],
            members(1, a=BOUND, b=failure("NOT_FOUND", "UNKNOWN_RESERVATION", cause="NewLeader")),
            2,
            id="a leader that knows no cause",
        ),
        pytest.param(
            [refusal("NOT_FOUND", "UNKNOWN_RESERVATION", cause="Taken")],
            members(1, a=BOUND, b=failure("NOT_FOUND", "UNKNOWN_RESERVATION", cause="Taken")),
            2,
            id="a known cause",
        ),
        pytest.param(
            [refusal("ABORTED", "STALE_TARGET")],
            members(1, a=BOUND, b=failure("ABORTED", "STALE_TARGET")),
            2,
            id="the group has changed",
        ),
        pytest.param(
            [members(a=ALREADY)],
            members(1, a=ALREADY, b=failure("NOT_FOUND", "UNKNOWN_RESERVATION", NOT_RESERVED)),
            2,
            id="the answer omits it",
        ),
    ],
)
async def test_a_member_that_is_still_reserved_is_tried_again(server, client, answers, want, want_calls):
    server.on("BindGroup", members(1, a=BOUND, b=KEPT), *answers)
    assert await client.bind_group(POD) == want
    want_times = [0, 0.25, 0.75, 1.5, 2.5, 3.75, 5.25, 7, 9][:want_calls]
    assert [(call.at, call.timeout) for call in server.calls] == [(at, 10 - at) for at in want_times]

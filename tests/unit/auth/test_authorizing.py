"""Authorization of every RPC on a real server: the required permission, its namespace, and redaction."""

from dataclasses import replace
from pathlib import Path
from typing import Any

import grpc
import pytest
from google.protobuf.json_format import ParseDict
from grpc_reflection.v1alpha import reflection_pb2_grpc

from berth.stream import VERBS
from berth.v1.queue_service_pb2 import DriveRequest
from berth_server.api.requests import ReleaseGroupRequest
from berth_server.api.verdict import FITS, NO_NAMED_CANDIDATE_FITS
from berth_server.objects.access import Right, User
from berth_server.rpc.method_rights import RIGHTS
from testkit.rpc.errors import details_of
from testkit.rpc.guarded import ITEM, READ, RESERVE, TOKEN, guarded
from testkit.rpc.methods import methods
from testkit.rpc.rig import ANY_PORT, Rig, socket_in

MANIFEST = {"manifest": {"kind": "Run", "metadata": {"namespace": "a"}}}
CANDIDATE = {"name": "py-1", "uid": "uid-1"}
BIND, DELETE = Right("create", "bindings", "a"), Right("delete", "reservations", "a")
QUEUE = Right("update", "queue")

CALLS: tuple[tuple[str, str, dict[str, Any], Right | None], ...] = (
    ("Filter", "", {"item": ITEM}, READ),
    ("Filter", "manifest", {"item": MANIFEST}, READ),
    ("Filter", "pod", {"item": {"pod": ITEM["run"]}}, READ),
    ("Filter", "no-namespace", {"item": {"run": {"name": "x"}}}, READ.within("default")),
    ("Score", "", {"item": ITEM}, READ),
    ("Plan", "", {"item": ITEM}, RESERVE),
    ("Plan", "dry-run", {"item": ITEM, "dryRun": True}, READ),
    ("PlanBatch", "", {"plans": [{"item": ITEM}]}, RESERVE),
    ("PlanBatch", "mixed", {"plans": [{"item": ITEM, "dryRun": True}, {"item": MANIFEST, "dryRun": True}]}, READ),
    ("Reserve", "", {"item": ITEM, "candidate": CANDIDATE}, RESERVE),
    ("RenewReservation", "", {"reservationId": "own"}, RESERVE),
    ("GetReservation", "", {"reservationId": "own"}, RESERVE),
    ("RenewReservations", "", {"renewals": [{"reservationIds": ["own"]}]}, RESERVE),
    ("WaitForReservation", "", {"item": ITEM}, RESERVE),
    ("WaitForReservation", "group", {"podGroup": ITEM["run"]}, RESERVE),
    ("TransferReservation", "", {"reservationId": "own", "item": ITEM}, RESERVE),
    ("Release", "own", {"reservationId": "own"}, None),
    ("Release", "own-by-another-token", {"reservationId": "own", "ownerToken": "t"}, DELETE),
    ("Release", "own-by-item", {"item": ITEM}, None),
    ("Release", "of-others", {"reservationId": "others"}, DELETE),
    ("Bind", "", {"target": {"item": ITEM, "candidate": CANDIDATE}}, BIND),
    ("Bind", "by-reservation", {"reservationId": "own"}, BIND),
    ("Bind", "of-nothing", {"reservationId": "none"}, None),
    ("PlanGroup", "", {"podGroup": {"name": "g", "namespace": "a"}}, READ),
    ("PlanGroup", "composite", {"compositePodGroup": {"name": "c"}}, READ.within("default")),
    ("PlanGroup", "member", {"member": ITEM}, READ),
    ("PlanGroup", "inline", {"inlineGroup": {"objects": [MANIFEST]}}, READ),
    ("ReserveGroup", "", {"member": ITEM}, RESERVE),
    ("BindGroup", "", {"member": ITEM}, BIND),
    ("ReleaseGroup", "", {"member": ITEM}, RESERVE),
    ("ListGroups", "", {"namespace": "a"}, Right("list", "items", "a")),
    ("Pop", "", {}, Right("update", "queue")),
    ("Done", "", {"attemptId": "x"}, Right("update", "queue")),
    ("WatchQueueStats", "", {}, Right("list", "pending")),
    ("ListRuns", "", {"namespace": "a"}, Right("list", "items", "a")),
    ("ListRuns", "everywhere", {}, Right("list", "items")),
    ("ListPods", "", {"namespace": "a"}, Right("list", "items", "a")),
    ("ListRuntimes", "", {"namespace": "a"}, Right("list", "candidates", "a")),
    ("ListCandidates", "", {"namespace": "a"}, Right("list", "candidates", "a")),
    ("ListCandidates", "nodes", {"kind": "Pod"}, Right("list", "candidates")),
    ("ListReservations", "", {"namespace": "a"}, Right("list", "reservations", "a")),
    ("ListPending", "", {"namespace": "a"}, Right("list", "pending", "a")),
    ("Simulate", "", {"steps": [{"item": MANIFEST}]}, READ),
    ("Explain", "", {"item": ITEM}, READ),
    ("PreviewPreemption", "", {"item": ITEM}, READ),
    ("GetServerInfo", "", {}, None),
    ("WatchDecisions", "", {"namespace": "a", "once": True}, Right("watch", "decisions", "a")),
    ("WatchDecisions", "everywhere", {"once": True}, Right("watch", "decisions")),
    ("Dump", "", {}, Right("get", "dumps")),
)
"""Each entry is an RPC, the name of the case, the request, and the permission that it requires."""
DRIVE = "Drive"
"""The RPC that carries other calls, each of which requires its own permission."""


def test_every_rpc_says_which_right_it_takes() -> None:
    """A new RPC needs a row in rpc/method_rights.py and an entry in CALLS."""
    assert set(RIGHTS) == set(methods())
    assert {path.rpartition("/")[2] for path in RIGHTS} == {DRIVE, "ExplainPending", *(rpc for rpc, *_ in CALLS)}


@pytest.mark.one_in(5)
@pytest.mark.parametrize(
    ("rpc", "form", "request_", "right"), [pytest.param(*each, id=f"{each[0]}-{each[1]}") for each in CALLS]
)
async def test_a_call_takes_its_right_and_no_other(
    rpc: str, form: str, request_: dict[str, Any], right: Right | None
) -> None:
    """The one permission is enough. With all others, or that one in another namespace, the service is not called."""
    all_rights = {each.within("a") for _, _, _, each in CALLS if each is not None}
    async with guarded() as server:
        if right is not None:
            elsewhere = right.within("b")
            server.may(*all_rights - {right.within("a")}, elsewhere)
            with pytest.raises(grpc.aio.AioRpcError) as caught:
                await server.call(rpc, request_)
            assert caught.value.code() is grpc.StatusCode.PERMISSION_DENIED
            info = details_of(caught.value)["ErrorInfo"]
            want_namespace = "" if form in ("of-others", "own-by-another-token") else right.namespace
            assert (info.reason, dict(info.metadata)) == (
                "PERMISSION_DENIED",
                {"verb": right.verb, "resource": right.resource, "namespace": want_namespace},
            )
            assert not server.rig.service.asked
            server.may(right)
        await server.call(rpc, request_)
        assert server.rig.service.asked


@pytest.mark.parametrize(
    ("rpc", "form", "request_", "right"),
    [pytest.param(*each, id=f"{each[0]}-{each[1]}") for each in CALLS if each[0] in VERBS and each[3] is not None],
)
async def test_a_call_on_a_stream_takes_the_same_right(
    rpc: str, form: str, request_: dict[str, Any], right: Right
) -> None:
    """Without the permission the call fails as the RPC would, the service is not called, and the stream stays open."""
    asked = {"calls": [{"id": "7", VERBS[rpc]: request_}]}
    async with guarded() as server:
        server.may(*({each.within("a") for *_, each in CALLS if each is not None} - {right.within("a")}))
        call: Any = server.rig.queue.Drive(metadata=TOKEN, timeout=10)
        await call.write(ParseDict(asked, DriveRequest()))
        (refused,) = (await call.read()).answers
        assert (refused.id, refused.failure.code) == (7, grpc.StatusCode.PERMISSION_DENIED.value[0])
        assert refused.failure.reason == "PERMISSION_DENIED"
        assert not server.rig.service.asked
        server.may(right)
        await call.write(ParseDict(asked, DriveRequest()))
        (answered,) = (await call.read()).answers
        assert answered.WhichOneof("answer") == VERBS[rpc]
        assert server.rig.service.asked
        call.cancel()


@pytest.mark.one_in(3)
@pytest.mark.parametrize("rpc", sorted({DRIVE, "ExplainPending", *(rpc for rpc, *_ in CALLS)}))
async def test_strangers_are_told_nothing(rpc: str) -> None:
    """With a missing or bad token every RPC fails with UNAUTHENTICATED, before the request is validated."""
    async with guarded() as server:
        for metadata in ((), (("authorization", "Bearer bad"),)):
            with pytest.raises(grpc.aio.AioRpcError) as caught:
                await server.call(rpc, {}, metadata)
            assert caught.value.code() is grpc.StatusCode.UNAUTHENTICATED
        assert not server.rig.service.asked


async def test_explain_pending_takes_two_rights_and_is_redacted() -> None:
    """It lists items and explains them. Only a caller who may list candidates learns what they lack."""
    items = Right("list", "items", "a")
    async with guarded() as server:
        for rights in ((READ,), (items,), (READ.within("b"), items.within("b"))):
            server.may(*rights)
            with pytest.raises(grpc.aio.AioRpcError) as caught:
                await server.call("ExplainPending", {"namespace": "a"})
            assert caught.value.code() is grpc.StatusCode.PERMISSION_DENIED
        assert not server.rig.service.asked
        for more, want in (
            ((), "InsufficientCapacity"),
            ((Right("list", "candidates", "default"),), "insufficient gpu"),
        ):
            server.may(READ, items, *more)
            (cause,) = (await server.call("ExplainPending", {"namespace": "a"})).causes
            assert (cause.summary, cause.example.HasField("nearest")) == (want, bool(more))


async def test_a_batch_is_refused_as_a_whole() -> None:
    """If one Run is in a namespace that the caller may not use, no Run is planned."""
    other = {"run": {"namespace": "b", "name": "x", "uid": "u"}}
    async with guarded() as server:
        server.may(RESERVE)
        with pytest.raises(grpc.aio.AioRpcError) as caught:
            await server.call("PlanBatch", {"plans": [{"item": ITEM}, {"item": other}]})
        assert caught.value.code() is grpc.StatusCode.PERMISSION_DENIED
        assert not server.rig.service.asked


async def test_names_are_told_to_those_who_may_list_them() -> None:
    """Other callers get only counts, without rows, nearest misses or details."""
    listing = Right("list", "candidates", "default")  # where the fake's candidates are
    async with guarded() as server:
        for rights, want in (((READ,), False), ((READ, listing), True)):
            server.may(*rights)
            filtered = await server.call("Filter", {"item": ITEM})
            scored = await server.call("Score", {"item": ITEM, "candidates": ["py-1"]})
            planned = await server.call("Plan", {"item": ITEM, "dryRun": True})
            for answer in (filtered, scored, planned):
                assert answer.diagnosis.considered == 3
                assert [each.count for each in answer.diagnosis.reasons] == [2]
                assert bool(answer.diagnosis.reasons[0].nearest_miss) is want
                assert answer.diagnosis.reasons[0].HasField("nearest") is want
            assert bool(filtered.rows) is bool(filtered.next_page_token) is want
            assert bool(scored.rows) is bool(scored.unknown_candidates) is scored.HasField("chosen") is want
            assert bool(planned.best) is want
            assert filtered.missing_right == scored.missing_right == ("" if want else str(listing))
            # The caller may always see the candidate that was chosen for its own item.
            assert planned.fits.candidate.name == "py-1"
            (result,) = (await server.call("Simulate", {"steps": [{"item": ITEM}]})).results
            assert bool(result.placements) is bool(result.diagnosis.reasons[0].nearest_miss) is want
            assert (result.placed, bool(result.group.root.children[0].domains)) == (2, want)
            told = await server.call("Explain", {"item": ITEM, "matrixRows": 3})
            assert told.reason == "InsufficientCapacity"
            assert bool(told.plan.best) is bool(told.would_fit_if) is told.HasField("matrix") is want
            assert told.HasField("nearest") is want
            assert bool(told.plan.diagnosis.reasons[0].nearest_miss) is want


@pytest.mark.parametrize(
    ("more", "right"),
    [
        pytest.param(
            {"steps": [{"item": ITEM}, {"podGroup": {"name": "g"}}]}, READ.within("default"), id="second-step"
        ),
        pytest.param({"changes": [{"withoutItem": {"pod": {"name": "x"}}}]}, READ.within("default"), id="item"),
        pytest.param(
            {"changes": [{"cordon": {"kind": "Pod", "namespace": "a", "name": "n"}}]},
            Right("list", "candidates"),
            id="node",
        ),
    ],
)
async def test_a_simulation_takes_a_right_for_all_that_it_names(more: dict[str, Any], right: Right) -> None:
    """A tenant cannot probe another tenant's workloads by removing them in a simulation."""
    request = {"steps": [{"item": ITEM}], **more}
    async with guarded() as server:
        server.may(READ, Right("list", "candidates", "a"))
        with pytest.raises(grpc.aio.AioRpcError, match="PERMISSION_DENIED"):
            await server.call("Simulate", request)
        server.may(READ, right)
        await server.call("Simulate", request)


async def test_domains_are_told_to_those_who_may_list_candidates() -> None:
    """Every authorized caller sees where members would go. Other domains need permission to list candidates."""
    listing = Right("list", "candidates", "default")
    async with guarded() as server:
        for rights, want in (((READ,), False), ((READ, listing), True)):
            server.may(*rights)
            root = (await server.call("PlanGroup", {"podGroup": {"name": "g", "namespace": "a"}})).root
            (leaf,) = root.children
            placed, refused = leaf.members
            assert bool(leaf.domains) is bool(refused.diagnosis.reasons[0].nearest_miss) is want
            assert [each.count for each in refused.diagnosis.reasons] == [3]
            assert (placed.candidate.name, leaf.domain) == ("py-1", "r1")
            assert leaf.HasField("nearest_miss") is want
            server.may(RESERVE, *rights)
            assert (await server.call("ReserveGroup", {"member": ITEM})).plan.root == root


async def test_the_group_of_another_owner_is_released_with_the_right_to_delete() -> None:
    """Without that permission, the service releases only the caller's own reservations. So it does with `only_own`."""
    cases = (((RESERVE,), False, False), ((RESERVE, DELETE), False, True), ((RESERVE, DELETE), True, False))
    async with guarded() as server:
        for rights, only_own, want in cases:
            server.may(*rights)
            await server.call("ReleaseGroup", {"member": ITEM, "onlyOwn": only_own})
            question = server.rig.service.asked[-1]
            assert isinstance(question, ReleaseGroupRequest)
            assert question.of_others is want


async def test_what_a_caller_reserves_is_its_own() -> None:
    """The owner is the authenticated user. A crafted user name or owner token cannot impersonate another owner."""
    async with guarded() as server:
        server.may(RESERVE)
        await server.call("Plan", {"item": ITEM})
        await server.call("Plan", {"item": ITEM, "ownerToken": "t"})
        assert [each.owner for each in server.rig.service.asked] == ["user:me", "user:me/t"]
        server.reviewer.users["me"] = User("me/t")
        server.reviewer.rights = {("me/t", RESERVE)}
        await server.call("Plan", {"item": ITEM})
        assert server.rig.service.asked[-1].owner == "user:me%2Ft"


async def test_a_release_for_another_says_so() -> None:
    """`of_others` is set for another owner's reservation, so that the service releases it."""
    async with guarded() as server:
        server.may(DELETE)
        await server.call("Release", {"reservationId": "own"})
        await server.call("Release", {"reservationId": "others"})
        assert [each.of_others for each in server.rig.service.asked] == [False, True]


async def test_a_socket_needs_no_token(tmp_path: Path) -> None:
    """Callers on a unix socket are not reviewed."""
    async with guarded(address=socket_in(tmp_path)) as server:
        await server.call("Bind", {"reservationId": "own"}, ())
        assert not server.reviewer.asked


async def test_reflection_and_health_are_guarded() -> None:
    """Reflection always needs authentication. Health needs it only if probes have their own port."""
    for probes, want in ((None, "SERVING"), (ANY_PORT, grpc.StatusCode.UNAUTHENTICATED)):
        async with guarded(health_address=probes) as server:
            stub = reflection_pb2_grpc.ServerReflectionStub(server.rig.channel)
            # Send nothing: the rejection may arrive first, and the failed write would then hide the status code.
            asking = stub.ServerReflectionInfo()
            assert await asking.code() is grpc.StatusCode.UNAUTHENTICATED
            assert await _health(server.rig) == want


async def _health(rig: Rig) -> str | grpc.StatusCode:
    try:
        return await rig.health("")
    except grpc.aio.AioRpcError as error:
        return error.code()


async def test_a_drain_takes_the_right_to_list_items() -> None:
    """Its answer names the evicted items of every tenant."""
    request = {"steps": [{"item": ITEM}], "changes": [{"drain": {"kind": "Pod", "name": "n"}}]}
    async with guarded() as server:
        server.may(READ, Right("list", "candidates"))
        with pytest.raises(grpc.aio.AioRpcError, match="PERMISSION_DENIED"):
            await server.call("Simulate", request)
        server.may(READ, Right("list", "candidates"), Right("list", "items"))
        await server.call("Simulate", request)


@pytest.mark.parametrize(
    ("rpc", "fields", "rights"),
    [
        pytest.param("Filter", {"item": ITEM}, {READ, RESERVE, QUEUE}, id="Filter"),
        pytest.param("Plan", {"item": ITEM}, {RESERVE, QUEUE}, id="Plan"),
        pytest.param("PlanBatch", {"item": ITEM}, {RESERVE, QUEUE}, id="PlanBatch"),
        pytest.param("Reserve", {"item": ITEM, "candidate": CANDIDATE}, {RESERVE, QUEUE}, id="Reserve"),
        pytest.param("Bind", {"reservationId": "own"}, {BIND, QUEUE}, id="Bind"),
        pytest.param("ReserveGroup", {"member": ITEM}, {RESERVE, QUEUE}, id="ReserveGroup"),
        pytest.param("BindGroup", {"member": ITEM}, {BIND, QUEUE}, id="BindGroup"),
    ],
)
async def test_an_attempt_takes_a_drivers_rights(rpc, fields, rights):
    request = {"attemptId": "x", **fields}
    if rpc == "PlanBatch":
        request = {"plans": [fields, request]}
    async with guarded() as server:
        for lacking in rights:
            server.may(*rights - {lacking})
            with pytest.raises(grpc.aio.AioRpcError, match="PERMISSION_DENIED"):
                await server.call(rpc, request)
        assert not server.rig.service.asked
        server.may(*rights)
        await server.call(rpc, request)
        assert server.rig.service.asked


async def test_the_reasons_of_a_score_are_withheld_with_its_rows(monkeypatch):
    async with guarded() as server:
        score = server.rig.service.score

        async def with_reasons(request):
            verdict = replace(FITS, reason=NO_NAMED_CANDIDATE_FITS, message="secret")
            return replace(await score(request), chosen_because="secret", verdict=verdict)

        monkeypatch.setattr(server.rig.service, "score", with_reasons)
        server.may(READ)
        assert "secret" not in str(await server.call("Score", {"item": ITEM, "brief": True}))

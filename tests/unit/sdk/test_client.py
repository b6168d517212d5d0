"""The async client against a real server."""

import asyncio
import inspect
import json
import time
from collections.abc import AsyncIterator, Callable, Iterator
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any, cast

import grpc
import pytest
from msgspec import Struct, structs

import berth
from berth.v1 import resources_pb2
from berth_server.api.errors import PlacementError, Reason
from berth_server.api.paging import ListQuery
from berth_server.api.requests import (
    Consistency,
    ExistingItem,
    FilterRequest,
    GroupRef,
    HypotheticalItem,
    PlanRequest,
    ReadOptions,
    ScoreRequest,
)
from berth_server.api.results import PoppedItem
from testkit.rpc.errors import not_leader
from testkit.rpc.rig import Rig, serving, socket_in

NEXT, MINE = "t", "o"
TRAIN = ExistingItem("Run", "default", "train")


@pytest.fixture
async def rig(tmp_path: Path) -> AsyncIterator[Rig]:
    """A server on a unix socket."""
    async with serving(socket_in(tmp_path)) as running:
        yield running


@pytest.fixture(params=["async", "sync"])
async def client(rig: Rig, request: pytest.FixtureRequest) -> AsyncIterator[berth.Client]:
    """A client of that server. SyncClient must pass the same tests as Client."""
    target = str(rig.server.addresses[0])
    if request.param == "async":
        async with berth.Client(target) as opened:
            yield opened
        return
    blocking = await asyncio.to_thread(berth.SyncClient(target).__enter__)
    yield cast("berth.Client", InThreads(blocking))
    await asyncio.to_thread(blocking.close)


class InThreads:
    """Calls the blocking client from threads, so that it does not block the server's event loop."""

    def __init__(self, client: berth.SyncClient) -> None:
        self._client = client

    def __getattr__(self, name: str) -> Any:
        method = getattr(self._client, name)
        if not inspect.iscoroutinefunction(getattr(berth.Client, name)):
            return partial(_rows_in_threads, method)
        return partial(asyncio.to_thread, method)


async def _rows_in_threads(method: Callable[..., Iterator[Any]], **arguments: Any) -> AsyncIterator[Any]:
    rows = method(**arguments)
    while (row := await asyncio.to_thread(next, rows, None)) is not None:
        yield row


@pytest.mark.parametrize(
    ("item", "want"),
    [
        pytest.param("train", TRAIN, id="name"),
        pytest.param("a/train", ExistingItem("Run", "a", "train"), id="namespace-and-name"),
        pytest.param(
            berth.run("train", namespace="a", uid="u", min_resource_version="7"),
            ExistingItem("Run", "a", "train", "u", 7),
            id="run",
        ),
        pytest.param(
            {"kind": "Run", "spec": {"runtime": "py", "resources": {"requests": {"gpu": 2}}}},
            HypotheticalItem(
                "Run",
                b'{"spec":{"resources":{"requests":{"gpu":2}},"runtime":"py"},"kind":"Run",'
                b'"metadata":{"name":"hypothetical","namespace":"default"}}',
            ),
            id="manifest",
        ),
        pytest.param(resources_pb2.Item(run=resources_pb2.ObjectKey(name="train")), TRAIN, id="message"),
    ],
)
async def test_takes_an_item_in_every_form(rig: Rig, client: berth.Client, item: Any, want: Any) -> None:
    """An item is a name, a manifest, or a message such as the helpers build."""
    await client.score(item)
    asked = rig.service.asked[0].item
    if isinstance(want, HypotheticalItem):
        assert _json(asked.manifest) == _json(want.manifest)
    else:
        assert asked == want


async def test_filter_passes_everything_on(rig: Rig, client: berth.Client) -> None:
    """Every argument of Filter reaches the service."""
    answer = await client.filter(
        "train",
        all_plugins=True,
        page_size=5,
        page_token=NEXT,
        profile="p",
        max_view_age=1.5,
        any_replica=True,
    )
    assert [row.candidate.name for row in answer.rows] == ["py-1", "py-2"]
    want = ReadOptions("p", 1.5, Consistency.ANY)
    assert _asked(rig) == FilterRequest(TRAIN, want, all_plugins=True, page_size=5, page_token=NEXT)


async def test_score_passes_everything_on(rig: Rig, client: berth.Client) -> None:
    """Every argument of Score reaches the service, and consistency defaults to LEADER."""
    answer = await client.score("train", limit=5, candidates=["py-1"], profile="p", max_view_age=0)
    assert answer.chosen.name == "py-1"
    assert _asked(rig) == ScoreRequest(TRAIN, ReadOptions("p", 0.0, Consistency.LEADER), 5, ("py-1",))


async def test_plan_passes_everything_on(rig: Rig, client: berth.Client) -> None:
    """Every argument of Plan reaches the service."""
    answer = await client.plan(
        berth.run("train", uid="u"),
        hold=1.25,
        attempt_id="a",
        owner_token=MINE,
        profile="p",
        max_view_age=2,
    )
    assert answer.fits.candidate.name == "py-1"
    want = PlanRequest(
        ExistingItem("Run", "default", "train", "u"), "unix/o", ReadOptions("p", 2.0), 1.25, attempt_id="a"
    )
    assert _asked(rig) == want
    await client.plan("train", dry_run=True)
    assert _asked(rig) == PlanRequest(TRAIN, "unix", dry_run=True)


@pytest.mark.parametrize(
    ("group", "want"),
    [
        pytest.param("g", GroupRef("PodGroup", "default", "g"), id="name"),
        pytest.param("a/g", GroupRef("PodGroup", "a", "g"), id="namespace-and-name"),
        pytest.param(
            berth.pod_group("g", namespace="a", uid="u", min_resource_version="7"),
            GroupRef("PodGroup", "a", "g", "u", 7),
            id="pod-group",
        ),
        pytest.param(
            berth.composite_pod_group("c", namespace="a"), GroupRef("CompositePodGroup", "a", "c"), id="composite"
        ),
        pytest.param(berth.pod("p", namespace="a"), ExistingItem("Pod", "a", "p"), id="a-member"),
    ],
)
async def test_plan_group_takes_a_group_in_every_form(rig: Rig, client: berth.Client, group: Any, want: Any) -> None:
    """Read options reach the service, and the caller's message is not modified."""
    await client.plan_group(group, profile="p", any_replica=True)
    (question,) = rig.service.asked
    assert (question.what, question.read.profile, question.read.consistency) == (want, "p", Consistency.ANY)
    await client.plan_group(group)
    assert rig.service.asked[1].read.profile == ""


async def test_lists_pass_everything_on(rig: Rig, client: berth.Client) -> None:
    """Every argument of the lists reaches the service."""
    page = ListQuery(namespace="a", page_size=5, page_token=NEXT)
    running = replace(page, phases=frozenset({"Running"}))
    runs = await client.list_runs(namespace="a", phases=["Running"], names=["b"], page_size=5, page_token=NEXT)
    assert [run.key.name for run in runs.runs] == ["train"]
    assert rig.service.asked[-1] == replace(running, kind="Run", names=frozenset("b"))
    await client.list_pods(namespace="a", phases=["Running"], page_size=5, page_token=NEXT)
    assert rig.service.asked[-1] == replace(running, kind="Pod")
    await client.list_candidates(kind="Pod", page_size=5)
    assert rig.service.asked[-1] == ListQuery(kind="Pod", page_size=5)
    candidates = await client.list_candidates(namespace="a", runtime="py", names=["c"], page_size=5, page_token=NEXT)
    assert [row.candidate.name for row in candidates.candidates] == ["py-1", "py-2"]
    assert rig.service.asked[-1] == replace(page, kind="Run", pool="py", names=frozenset("c"))
    assert (await client.server_info()).version == "0.1.0"


async def test_the_queue_passes_everything_on(rig: Rig, client: berth.Client) -> None:
    """Every argument of Pop and Done reaches the service, and the popped items reach the caller."""
    item = ExistingItem("Run", "default", "train", "u")
    rig.service.popped = [PoppedItem("attempt", item, 1, time.monotonic() + 5)]
    (popped,) = await client.pop(max_items=3, wait=0.5, lease=5)
    assert (popped.attempt_id, popped.item.run.name) == ("attempt", "train")
    assert rig.service.asked[-1] == (3, 0.5, 5.0)
    await client.done(popped.attempt_id)
    assert rig.service.asked[-1] == "attempt"
    async for stats in client.watch_queue_stats(interval=0.001):
        assert dict(stats.items) == {"active": 1}
        if stats.popped == 2:
            break


async def test_an_error_carries_what_the_server_said(rig: Rig, client: berth.Client) -> None:
    """The reason, message, metadata and retry delay are attributes, so the caller parses no protobuf."""
    rig.service.failure = PlacementError(
        Reason.STALE_TARGET, "The candidate is gone: plan again.", metadata={"name": "py-1"}, retry_after=0.5
    )
    with pytest.raises(berth.BerthError) as caught:
        await client.score("train")
    error = caught.value
    assert str(error) == error.message == "The candidate is gone: plan again."
    assert error.code is grpc.StatusCode.ABORTED
    assert error.reason == "STALE_TARGET"
    assert error.metadata == {"name": "py-1"}
    assert error.retry_after == 0.5
    assert error.violations == ()


async def test_an_error_carries_every_wrong_field(client: berth.Client) -> None:
    with pytest.raises(berth.BerthError) as caught:
        await client.score("", limit=-1)
    assert caught.value.reason == "INVALID_FIELD"
    assert caught.value.violations == (
        berth.FieldViolation("item.run.name", "must not be empty"),
        berth.FieldViolation("limit", "must be 0 to 1000, not -1"),
    )


async def test_retries_a_server_that_is_not_ready(rig: Rig, client: berth.Client) -> None:
    """UNAVAILABLE is tried four times in all; the caller sees the last answer."""
    rig.service.failure = PlacementError(Reason.NOT_SYNCED, "Not in sync yet.")
    with pytest.raises(berth.BerthError) as caught:
        await client.score("train")
    assert caught.value.reason == "NOT_SYNCED"
    assert len(rig.service.asked) == 4


@pytest.mark.parametrize("reason", [Reason.TOO_MANY_HELD, Reason.STALE_ITEM, Reason.UNKNOWN_ITEM, Reason.INTERNAL])
async def test_retries_nothing_else(rig: Rig, client: berth.Client, reason: Reason) -> None:
    """The other status codes describe the request or the state, so a retry would not help."""
    rig.service.failure = PlacementError(reason, "No.")
    with pytest.raises(berth.BerthError):
        await client.score("train")
    assert len(rig.service.asked) == 1


async def test_a_server_that_is_not_there_is_a_berth_error(tmp_path: Path) -> None:
    """A connection failure has a status code and a message, but no reason."""
    async with berth.Client(f"unix://{tmp_path}/nobody.sock", deadline=5) as client:
        with pytest.raises(berth.BerthError) as caught:
            await client.server_info()
    assert caught.value.code is grpc.StatusCode.UNAVAILABLE
    assert caught.value.reason == ""
    assert str(caught.value)


async def test_a_call_ends_by_its_deadline(rig: Rig) -> None:
    rig.service.gate = asyncio.Event()
    async with berth.Client(str(rig.server.addresses[0]), deadline=0.05) as client:
        with pytest.raises(berth.BerthError) as caught:
            await client.score("train")
    assert caught.value.code is grpc.StatusCode.DEADLINE_EXCEEDED


async def test_a_client_is_open_inside_its_block_only(rig: Rig) -> None:
    """Using a closed client raises an error that explains how to open it. Closing twice is harmless."""
    client = berth.Client(str(rig.server.addresses[0]))
    with pytest.raises(RuntimeError, match="async with"):
        await client.server_info()
    async with client:
        await client.server_info()
        await client.close()
        await client.close()
        with pytest.raises(RuntimeError, match="async with"):
            await client.server_info()


@pytest.mark.parametrize(
    "content",
    [
        pytest.param({"spec": {"n": 10**400}}, id="a-number-beyond-doubles"),
        pytest.param({"spec": {"n": {1, 2}}}, id="a-set"),
    ],
)
def test_refuses_a_manifest_that_json_cannot_hold(content: dict[str, Any]) -> None:
    """The error is raised when the manifest is built, not when it is sent."""
    with pytest.raises(ValueError, match=r"."):
        berth.manifest(content)


@pytest.mark.parametrize(
    ("content", "want"),
    [
        pytest.param({"metadata": {"name": "a\ud83d"}}, "metadata.name: a lone surrogate", id="value"),
        pytest.param({"metadata": {"\udc00": 1}}, r"metadata\[\\udc00\]: a lone surrogate", id="key"),
    ],
)
def test_half_a_surrogate_pair_is_refused_with_its_path(content: dict[str, Any], want: str) -> None:
    """No Unicode encoding can represent a lone surrogate."""
    with pytest.raises(ValueError, match=f"^{want} is not a valid character$"):
        berth.manifest(content)


def _asked(rig: Rig) -> Any:
    """Return the last request without its deadline, which depends on the time of the call."""
    question = rig.service.asked[-1]
    assert question.read.deadline is not None
    read = structs.replace(question.read, deadline=None)
    return structs.replace(question, read=read) if isinstance(question, Struct) else replace(question, read=read)


def _json(data: bytes) -> Any:
    return json.loads(data)


async def test_closing_ends_calls_with_an_error_of_ours(rig: Rig) -> None:
    """The waiting tasks were not cancelled, so they get a BerthError rather than CancelledError."""
    rig.service.gate = asyncio.Event()
    client = berth.Client(str(rig.server.addresses[0]))
    async with client:
        calls = [asyncio.create_task(client.score("train")) for _ in range(3)]
        await rig.service.entered.wait()
    for call in calls:
        with pytest.raises(berth.BerthError, match="the client was closed") as caught:
            await call
        assert caught.value.code is grpc.StatusCode.CANCELLED


async def test_a_caller_that_is_cancelled_is_told_so(rig: Rig) -> None:
    """It gets CancelledError even if the client is closed in the same event loop step."""
    rig.service.gate = asyncio.Event()
    client = berth.Client(str(rig.server.addresses[0]))
    async with client:
        call = asyncio.create_task(client.score("train"))
        await rig.service.entered.wait()
        call.cancel()
    with pytest.raises(asyncio.CancelledError):
        await call


async def test_follows_to_the_leader_once(tmp_path: Path, rig: Rig, client: berth.Client) -> None:
    """Each call that fails with NOT_LEADER is sent again, to the leader's address."""
    (tmp_path / "leader").mkdir()
    async with serving(socket_in(tmp_path / "leader")) as leader:
        rig.service.failure = not_leader(str(leader.server.addresses[0]))
        for _ in range(3):
            await client.plan(berth.run("train", uid="u"))
        assert (len(rig.service.asked), len(leader.service.asked)) == (3, 3)


async def test_does_not_follow_for_ever(rig: Rig) -> None:
    """The client follows one redirect in each attempt, so a loop ends in an error when no time is left."""
    rig.service.failure = not_leader(str(rig.server.addresses[0]))
    async with berth.Client(str(rig.server.addresses[0]), deadline=1.2) as client:
        with pytest.raises(berth.BerthError) as caught:
            await client.plan(berth.run("train", uid="u"))
    assert caught.value.reason == "NOT_LEADER"
    assert len(rig.service.asked) == 2


async def test_a_leader_without_an_address_is_an_error(rig: Rig, client: berth.Client) -> None:
    rig.service.failure = not_leader("")
    with pytest.raises(berth.BerthError) as caught:
        await client.plan(berth.run("train", uid="u"))
    assert (caught.value.reason, len(rig.service.asked)) == ("NOT_LEADER", 1)

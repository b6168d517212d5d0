"""The client's writing calls against a whole server in process: plan, reserve, renew, release, bind, and the lists."""

import asyncio
from collections.abc import AsyncIterator
from datetime import timedelta
from pathlib import Path

import pytest

import berth
from berth.errors import InvalidArgumentError, NotFoundError
from berth.v1 import placement_service_pb2 as placement_pb
from berth.v1 import resources_pb2 as pb
from berth_server.app.wiring import build_parts
from berth_server.config.addresses import UnixAddress
from berth_server.config.file import Config
from berth_server.config.settings import Settings
from berth_server.rpc.deadlines import CallDeadlines
from berth_server.rpc.server import build_server
from testkit.fakes.log import NullLog
from testkit.paths import QUICKSTART
from testkit.pods import pod_json

WAITING = "data/etl-orders"
OWNER = "me"


@pytest.fixture
async def client(tmp_path: Path) -> AsyncIterator[berth.Client]:
    """A client of a server on the quickstart cluster whose driver is off."""
    parts = build_parts(Settings(cluster=str(QUICKSTART), driver="off"), Config(), NullLog())
    address = UnixAddress(tmp_path / "b.sock")
    deadlines = CallDeadlines(clock=parts.service.clock)
    server = build_server([address], parts.service, parts.inspector, parts.metrics, deadlines=deadlines)
    await server.start()
    await parts.service.start()
    await server.set_synced(synced=True)
    async with berth.Client(str(address)) as opened:
        yield opened
    await server.stop(0)
    await parts.service.stop()


async def item_of(client: berth.Client, name: str) -> pb.Item:
    """Return the Run of that `namespace/name`, with its uid."""
    namespace, _, short = name.partition("/")
    listed = await client.list_runs(namespace=namespace, page_size=1000)
    return next(pb.Item(run=row.key) for row in listed.runs if row.key.name == short)


async def test_plan_then_bind_assigns_where_the_plan_said(client: berth.Client) -> None:
    """A reservation is listed while it is held. Binding it assigns the Run to its candidate, and is idempotent."""
    item = await item_of(client, WAITING)
    planned = await client.plan(item, hold=60, owner_token=OWNER)
    assert planned.WhichOneof("result") == "reserved"
    listed = await client.list_reservations(namespace="data")
    assert [row.id for row in listed.reservations] == [planned.reserved.id]
    bound = await client.bind(planned.reserved.id, owner_token=OWNER)
    assert bound.outcome == placement_pb.BIND_OUTCOME_BOUND
    again = await client.bind((item, planned.reserved.candidate), owner_token=OWNER)
    assert again.outcome == placement_pb.BIND_OUTCOME_ALREADY_BOUND
    assert again.candidate == planned.reserved.candidate


async def reserved(client, kind):
    """Return an item of that kind, and its reservation."""
    if kind == "Run":
        item = await item_of(client, WAITING)
    else:
        item = next(pod for pod in (await client.list_pods(namespace="shop")).pods if pod.key.name == "web-1")
    return item, await client.reserve(item, (await client.score(item)).chosen)


async def until_ended(client):
    async with asyncio.timeout(5):
        while (await client.list_reservations()).reservations:  # noqa: ASYNC110 - the server has no event for it
            await asyncio.sleep(0.01)


@pytest.mark.parametrize("kind", ["Pod", "Run"])
async def test_a_repeated_bind_succeeds_after_the_reservation_has_ended(client, kind):
    _, response = await reserved(client, kind)
    first = await client.bind(response)
    await until_ended(client)
    for given in (response, response.reservation):
        again = await client.bind(given)
        assert (again.outcome, again.candidate) == (placement_pb.BIND_OUTCOME_ALREADY_BOUND, first.candidate)
    with pytest.raises(NotFoundError, match="any more: it was bound"):
        await client.bind(response.reservation.id)


@pytest.mark.parametrize("then", ["waits", "bound elsewhere", "gone"])
async def test_a_bind_of_a_lost_reservation_fails_and_reserves_nothing(client, then):
    item, response = await reserved(client, "Pod")
    lost = response.reservation
    await client.release(lost)
    if then == "bound elsewhere":
        other = next(row for row in (await client.score(item)).rows if row.candidate != lost.candidate)
        await client.bind((item, other))
        await until_ended(client)
    elif then == "gone":
        lost.item.name = "deleted"
    with pytest.raises(NotFoundError) as caught:
        await client.bind(lost)
    assert caught.value.reason == "UNKNOWN_RESERVATION"
    assert not (await client.list_reservations()).reservations


async def test_an_empty_choice_is_named(client):
    item, chosen = await item_of(client, WAITING), (await client.score(pod_json(cpu="999"))).chosen
    for call in (client.reserve(item, chosen), client.reserve(item, chosen.name), client.bind((item, chosen))):
        with pytest.raises(InvalidArgumentError, match="no Node or Runtime Pod was chosen"):
            await call


async def test_reserve_renews_and_release_gives_back(client: berth.Client) -> None:
    """Reserving again renews the same reservation. A second release finds nothing."""
    item = await item_of(client, WAITING)
    chosen = (await client.score(item)).chosen
    first = await client.reserve(item, chosen, hold=10)
    second = await client.reserve(item, chosen, hold=60)
    assert second.reservation.id == first.reservation.id
    assert second.reservation.held_until.ToDatetime() > first.reservation.held_until.ToDatetime()
    assert await client.release(first.reservation.id)
    assert not await client.release(first.reservation.id)


async def test_a_batch_plans_one_after_another(client: berth.Client) -> None:
    """A failed plan keeps its position in the results, and does not affect the others."""
    good = placement_pb.PlanRequest(item=await item_of(client, WAITING))
    bad = placement_pb.PlanRequest(item=berth.run("nobody", uid="u"))
    batch = await client.plan_batch([good, bad, good])
    assert [each.WhichOneof("result") for each in batch.results] == ["response", "failure", "response"]
    assert batch.results[1].failure.reason == "UNKNOWN_ITEM"
    assert batch.results[2].response.WhichOneof("result") == "already_reserved"


async def test_pending_lists_what_waits(client: berth.Client) -> None:
    """With the driver off, the quickstart's Pending Runs stay in the queue, and are listed in queue order."""
    listed = await client.list_pending(namespace="web", page_size=1000)
    positions = [row.position for row in listed.items]
    assert positions == sorted(positions)
    assert {row.item.name for row in listed.items} >= {"render-news", "cdn-warmer"}


async def _by_name(client, item):
    return await client.reserve(item, "python-1", hold="60s")


async def _by_row(client, item):
    return (await client.reserve(item, (await client.score(item)).rows[0], hold=timedelta(minutes=1))).reservation


async def _by_plan(client, item):
    return await client.plan(item, hold="1m", max_view_age="1h")


async def _by_outcome(client, item):
    return berth.outcome(await client.plan(item, hold=60))


@pytest.mark.one_in(3)
@pytest.mark.parametrize("reserve", [_by_name, _by_row, _by_plan, _by_outcome])
async def test_what_one_call_returns_is_an_argument_of_the_next(client, reserve):
    (row,) = (await client.list_runs(namespace="data", names=["etl-orders"])).runs
    assert await client.release(await reserve(client, row))
    reserved = await reserve(client, row)
    (held,) = (await client.list_reservations()).reservations
    assert held.held_until.seconds - held.created_at.seconds == pytest.approx(60, abs=1)
    assert (await client.bind(reserved)).candidate == held.candidate


MISTAKES = {
    "hold": (lambda client, item: client.plan(item, hold="soon"), ValueError, "hold must be seconds"),
    "hold-type": (lambda client, item: client.plan(item, hold=[1]), TypeError, "hold must be seconds"),
    "candidate": (lambda client, item: client.reserve(item, "gone"), ValueError, "no Node or Runtime Pod named 'gone'"),
    "item-alone": (lambda client, item: client.bind(item), TypeError, "expected a reservation"),
    "no-reservation": (
        lambda client, _: client.bind(placement_pb.PlanResponse(fits={})),
        ValueError,
        "reserved nothing",
    ),
}


@pytest.mark.one_in(3)
@pytest.mark.parametrize(("call", "error", "want"), MISTAKES.values(), ids=MISTAKES)
async def test_a_wrong_argument_says_what_is_wanted(client, call, error, want):
    with pytest.raises(error, match=want):
        await call(client, await item_of(client, WAITING))

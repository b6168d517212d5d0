"""The four calls that share a message still get their own rights, audit lines and metrics."""

import asyncio
from collections import Counter
from contextlib import asynccontextmanager
from functools import partial

import pytest

import berth
from berth_server.api.errors import PlacementError, Reason
from berth_server.auth import rights
from berth_server.driver import loop
from berth_server.driver.four_calls import FourCallDriver
from berth_server.objects.access import User
from berth_server.rpc.deadlines import CallDeadlines
from berth_server.rpc.remote import RemotePlacing
from berth_server.rpc.server import build_server
from testkit.builders import run, runtime_pod
from testkit.cluster.berth import until
from testkit.fakes.reviewer import FakeReviewer, access_control
from testkit.harness import Harness
from testkit.rpc.guarded import TOKEN
from testkit.rpc.remote_driver import LEASE, drive, nothing_open
from testkit.rpc.rig import ANY_PORT
from testkit.rpc.served_harness import connected

RIGHTS = (rights.READ, rights.CANDIDATES, rights.RESERVE, rights.BIND)


class WithToken(berth.StreamClient):
    """gRPC sends a token only over TLS, so this client adds it by hand."""

    def _connection_over(self, channel):
        connection = super()._connection_over(channel)
        connection._pipe._open_stream = partial(connection._pipe._open_stream, metadata=TOKEN)
        return connection


@asynccontextmanager
async def driver_of(harness, granted=RIGHTS):
    """Yield a driver with a token and these rights. The server shares the harness's metrics and log."""
    reviewer = FakeReviewer({"me": User("me")}, {("me", right) for right in (rights.QUEUE, *granted)})
    options = {"deadlines": CallDeadlines(clock=harness.clock), "audit": harness.log}
    access = access_control(reviewer, harness.clock, harness.log)
    server = build_server([ANY_PORT], harness.service, harness.inspector, harness.metrics, access=access, **options)
    await server.start()
    try:
        async with WithToken(str(server.addresses[0]), deadline=60) as client:
            placing = RemotePlacing(client, harness.clock, harness.log, lease=LEASE)
            yield FourCallDriver(placing, harness.log, pipelined=True)
    finally:
        await server.stop(0)


def counted_calls(harness):
    samples = (sample for metric in harness.metrics._registry.collect() for sample in metric.samples)
    return {
        (each.labels["grpc_method"], each.labels["grpc_code"]): each.value
        for each in samples
        if each.name.endswith("grpc_server_handled_total") and each.labels["grpc_method"] not in ("Pop", "Drive")
    }


@pytest.mark.parametrize(
    ("others", "fields"),
    [
        pytest.param(0, {}, id="all fit"),
        pytest.param(1, {"requests": {"runs": 99}}, id="one fits nowhere"),
        pytest.param(1, {"runtime": "unknown"}, id="one has no pool"),
        pytest.param(1, {"requests": {"runs": -1}}, id="one is invalid"),
    ],
)
async def test_each_call_that_runs_is_counted_and_a_skipped_one_is_no_error(others, fields):
    runs = [run("a"), *(run(f"b{n}", **fields) for n in range(others)), run("c")]
    harness = await Harness(runtime_pod(capacity={"runs": 4}), *runs).start()
    async with driver_of(harness) as driver:
        await drive(harness, driver)

    assert set(harness.placements()) == {"ns/a", "ns/c"}
    of_all = dict.fromkeys([("Filter", "OK"), ("Score", "OK"), ("Done", "OK")], len(runs))
    assert counted_calls(harness) == of_all | {("Reserve", "OK"): 2, ("Bind", "OK"): 2}
    audited = Counter(fields["verb"] for event, fields in harness.log.lines if event == "call")
    assert (audited["reserve"], audited["bind"], audited["done"]) == (2, 2, len(runs))
    assert {event for event, _ in harness.log.lines} == {"call"}


@pytest.mark.parametrize("missing", RIGHTS, ids=str)
async def test_a_right_in_one_namespace_is_not_taken_for_the_next(missing):
    objects = [make(name, namespace=space) for space in "abc" for make, name in ((runtime_pod, "p"), (run, "r"))]
    granted = [right.within(space) for right in RIGHTS for space in "abc" if (right, space) != (missing, "b")]
    harness = await Harness(*objects).start()
    async with driver_of(harness, granted) as driver:
        await drive(harness, driver)
    assert set(harness.placements()) == {"a/r", "c/r"}
    assert not harness.reservations


async def test_nothing_is_reserved_after_a_filter_that_has_failed(monkeypatch):
    async def give_way(_request):
        raise PlacementError(Reason.RESERVATION_CONFLICT, "another Run goes first")

    harness = await Harness(runtime_pod(), run("r")).start()
    monkeypatch.setattr(harness.service, "filter", give_way)
    async with driver_of(harness) as driver:
        await driver.step(wait=0)
        await driver.wait_for_attempts()
    assert set(counted_calls(harness)) == {("Filter", "ABORTED"), ("Score", "OK"), ("Done", "OK")}


@pytest.mark.parametrize("verb", ["filter", "score", "reserve"])
@pytest.mark.parametrize("reason", [Reason.OVER_LIMIT, Reason.RESERVATION_CONFLICT])
async def test_a_call_that_fails_once_costs_no_run_its_place(verb, reason, monkeypatch):
    """The SDK repeats a call after OVER_LIMIT, and by then the server has skipped the calls behind it."""
    harness = await Harness(runtime_pod(), run("r")).start()

    async def fail_once(_request):
        monkeypatch.undo()
        raise PlacementError(reason, "not now")

    monkeypatch.setattr(harness.service, verb, fail_once)
    async with driver_of(harness) as driver:
        await drive(harness, driver)
        if reason is not Reason.OVER_LIMIT:
            await harness.advance(2)
            await drive(harness, driver)
    assert harness.placements() == {"ns/r": "ns/p1"}
    assert nothing_open(harness)


@pytest.mark.parametrize("channel", [berth.Client, berth.StreamClient], ids=["unary", "another stream"])
async def test_only_the_stream_of_the_pop_passes_a_choice_on(channel):
    harness = await Harness(runtime_pod(), run("r")).start()
    (popped,) = await harness.service.pop(max_items=1, wait=0)
    item = berth.run("r", namespace="ns", uid=popped.item.uid)
    async with connected(harness, channel) as client:
        await client.filter(item, attempt_id=popped.attempt_id)
        await client.score(item)
        with pytest.raises(berth.BerthError, match="candidate"):
            await client.reserve(item, attempt_id=popped.attempt_id)
    assert not harness.reservations


@pytest.mark.costly
async def test_a_batch_is_decided_beside_as_many_stalled_binds_as_a_driver_allows():
    most = loop.MAX_BINDS + loop.MAX_STALLED_PIPELINED
    harness = await Harness(runtime_pod(capacity={"runs": 999}), *(run(f"r{n:03}") for n in range(most + 9))).start()
    has_stalled = asyncio.Event()
    bind = harness.service.bind

    async def stall(request):
        await has_stalled.wait()
        return await bind(request)

    harness.service.bind = stall
    async with connected(harness, berth.StreamClient) as client:
        placing = RemotePlacing(client, harness.clock, harness.log, lease=LEASE)
        driver = FourCallDriver(placing, harness.log, pipelined=True)
        for _ in range(most // loop.BATCH + 1):
            await driver.step(wait=0)
        await until(lambda: len(harness.reservations) == most + 9, "all Runs are reserved")
        has_stalled.set()
        await driver.wait_for_attempts()
    assert len(harness.placements()) == most + 9

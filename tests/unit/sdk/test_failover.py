"""Every call outlasts a failover. A call that reserves outlasts every passing error, and no other."""

import asyncio

import pytest

import berth
from berth.client import transport
from berth_server.api.errors import PlacementError, Reason
from testkit.rpc.errors import not_leader
from testkit.rpc.rig import serving, socket_in

RUN = berth.run("train", uid="u")
PATIENT = {"deadline": 250, "options": [("grpc.enable_retries", 0), ("grpc.initial_reconnect_backoff_ms", 100)]}


@pytest.fixture(autouse=True)
def short_pauses(monkeypatch):
    monkeypatch.setattr(transport, "_RETRY_PAUSE_SECONDS", 0.001)


async def plan(kind, target):
    def blocking():
        with kind(target, **PATIENT) as client:
            return client.plan(RUN)

    if kind is berth.SyncClient:
        return await asyncio.to_thread(blocking)
    async with kind(target, **PATIENT) as client:
        return await client.plan(RUN)


@pytest.mark.one_in(3)
@pytest.mark.parametrize("kind", [berth.Client, berth.StreamClient, berth.SyncClient])
@pytest.mark.parametrize("phase", ["NO_LEADER", "SHUTTING_DOWN", "dead-leader", "restarted-leader"])
async def test_a_call_is_repeated_until_a_replica_leads(tmp_path, kind, phase):
    async with serving() as rig:
        target = str(rig.server.addresses[0])
        named = {"dead-leader": str(socket_in(tmp_path)), "restarted-leader": target}.get(phase)
        rig.service.failure = not_leader(named) if named else PlacementError(Reason(phase), "wait.")
        call = asyncio.create_task(plan(kind, target))
        while len(rig.service.asked) < 6:
            assert not (await asyncio.wait([call], timeout=0.005))[0]
        rig.service.failure = None
        await call


@pytest.mark.parametrize("kind", [berth.Client, berth.StreamClient])
async def test_only_a_server_that_has_answered_is_waited_for(tmp_path, kind):
    address = socket_in(tmp_path)
    with pytest.raises(berth.errors.UnavailableError):
        await asyncio.wait_for(plan(kind, f"{address}2"), 30)
    async with kind(str(address), **PATIENT) as client:
        async with serving(address):
            await client.plan(RUN)
        call = asyncio.create_task(client.plan(RUN))
        assert not (await asyncio.wait([call], timeout=0.05))[0]
        async with serving(address):
            await call


async def test_a_write_that_meets_the_end_of_its_stream_is_repeated(tmp_path):
    address = socket_in(tmp_path)
    async with serving(address) as rig, berth.StreamClient(str(address), **PATIENT) as client:
        await client.plan(RUN)
        rig.service.gate = asyncio.Event()
        rig.service.entered.clear()
        call = asyncio.create_task(client.plan(RUN))
        await rig.service.entered.wait()
        # This is what grpc.aio does when the failure of a write arrives before the status of the stream.
        client._to_target.connection._pipe._stream._grpc_call._cython_call.set_internal_error("the write has failed")
        await rig.server.stop(0)
        async with serving(address):
            await call


async def test_a_first_call_that_has_reached_the_server_outlasts_its_crash(tmp_path):
    address = socket_in(tmp_path)
    async with berth.Client(str(address), **PATIENT) as client:
        async with serving(address) as rig:
            rig.service.gate = asyncio.Event()
            call = asyncio.create_task(client.plan(RUN))
            await rig.service.entered.wait()
            await asyncio.sleep(2 * transport.LOOK_SECONDS)
            await rig.server.stop(0)
        async with serving(address):
            await call


@pytest.mark.parametrize(
    ("reason", "dry_run", "want_passing"),
    [
        pytest.param(Reason.VIEW_TOO_OLD, True, True, id="a passing error of a read"),
        pytest.param(Reason.RESERVATION_CONFLICT, False, False, id="a final error"),
        pytest.param(Reason.TOO_MANY_HELD, False, False, id="a final error with a retry delay"),
    ],
)
async def test_other_errors_are_answers(reason, dry_run, want_passing):
    async with serving() as rig, berth.Client(str(rig.server.addresses[0]), **PATIENT) as client:
        rig.service.failure = PlacementError(reason, "no.")
        with pytest.raises(berth.BerthError) as raised:
            await client.plan(RUN, dry_run=dry_run)
        assert (len(rig.service.asked), raised.value.passing) == (1, want_passing)


async def test_closing_ends_the_pause_before_a_repeat():
    async with serving() as rig:
        async with berth.Client(str(rig.server.addresses[0]), **PATIENT) as client:
            rig.service.failure = PlacementError(Reason.OVER_LIMIT, "wait.", retry_after=200)
            call = asyncio.create_task(client.plan(RUN))
            await rig.counted("Plan", "RESOURCE_EXHAUSTED")
            await asyncio.sleep(0.02)
        with pytest.raises(berth.BerthError, match="closed") as raised:
            await call
        assert not raised.value.passing

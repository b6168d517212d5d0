"""A caller that has gone silent loses its call in the time that the manual states, and delays no shutdown."""

import asyncio
from contextlib import aclosing

import grpc.aio
import pytest

import berth
from berth.v1.placement_service_pb2 import PlanRequest, WaitForReservationRequest
from berth.v1.queue_service_pb2 import DriveCall, DriveRequest
from berth_server.rpc.server import OPTIONS
from testkit.cluster.tcp_proxy import TcpProxy, running_proxy
from testkit.rpc.rig import serving

SPEED_UP = 100
STATED_SECONDS = 80
HASTY_OPTIONS = [
    (name, value // SPEED_UP if name.endswith(("_time_ms", "_timeout_ms")) else value) for name, value in OPTIONS
]


def test_the_options_add_up_to_the_stated_time():
    options = dict(OPTIONS)
    assert options["grpc.keepalive_time_ms"] + options["grpc.http2.ping_timeout_ms"] == STATED_SECONDS * 1000


@pytest.mark.costly
async def test_a_call_that_has_been_open_for_long_ends_once_its_caller_is_silent():
    """A proxy stops passing bytes after several pings. With gRPC's own timeout, the call would last a minute more."""
    has_ended = asyncio.Event()

    async def wait(_request, _context):
        try:
            await asyncio.Event().wait()
        finally:
            has_ended.set()

    handler = grpc.method_handlers_generic_handler("test", {"Wait": grpc.unary_unary_rpc_method_handler(wait)})
    server = grpc.aio.server(handlers=[handler], options=HASTY_OPTIONS)
    port = server.add_insecure_port("127.0.0.1:0")
    await server.start()
    try:
        async with (
            running_proxy(TcpProxy(lambda: port)) as proxy,
            grpc.aio.insecure_channel(f"127.0.0.1:{proxy.port}") as channel,
        ):
            call = channel.unary_unary("/test/Wait")(b"")
            await asyncio.sleep(3 * STATED_SECONDS / SPEED_UP)
            proxy.cut()
            async with asyncio.timeout(20):
                await has_ended.wait()
            call.cancel()
    finally:
        await server.stop(0)


@pytest.mark.costly
@pytest.mark.parametrize("state", ["idle", "watching", "driving"])
async def test_a_shutdown_waits_for_a_bind_but_not_for_a_silent_caller(state):
    """By itself, gRPC would wait 20 s for that caller."""
    async with (
        serving() as rig,
        running_proxy(TcpProxy(lambda: rig.server.addresses[0].port)) as proxy,
        (berth.StreamClient if state == "driving" else berth.Client)(f"127.0.0.1:{proxy.port}") as silent,
        berth.Client(str(rig.server.addresses[0])) as binder,
        aclosing(silent.watch_queue_stats()) as watch,
    ):
        await (anext(watch) if state == "watching" else silent.score("a"))
        proxy.cut()
        rig.service.gate = asyncio.Event()
        rig.service.entered.clear()
        bind = asyncio.create_task(binder.bind("r"))
        await rig.service.entered.wait()

        finishing = asyncio.create_task(rig.server.finish_calls())
        stopping = asyncio.create_task(rig.server.stop(60))
        ended, _ = await asyncio.wait([bind, finishing, stopping], timeout=1.5)
        assert not ended
        rig.service.gate.set()
        await asyncio.wait_for(asyncio.gather(bind, finishing, stopping), 10)


@pytest.mark.parametrize("call", ["wait in line", "drive"])
async def test_no_call_begins_once_the_last_has_ended(call):
    """The leader then stores the reservations for its successor, and would miss a new one."""
    async with serving() as rig:
        await rig.server.finish_calls()
        if call == "drive":
            plan = DriveCall(id=1, plan=PlanRequest(item=berth.run("a")))
            answer = rig.queue.Drive(iter([DriveRequest(calls=[plan])])).read()
        else:
            answer = rig.placement.WaitForReservation(WaitForReservationRequest(item=berth.run("a", uid="u")))
        with pytest.raises(grpc.aio.AioRpcError, match="shutting down"):
            await answer
        assert not rig.service.asked

"""An open call ends without an effect when its caller loses the right or the account."""

import asyncio
from contextlib import suppress

import grpc
import pytest
from google.protobuf.json_format import ParseDict

from berth import BerthError
from berth_server.api.errors import PlacementError
from berth_server.api.ports import KubeError, RefusedError
from berth_server.auth.access import RIGHT_SECONDS, TOKEN_SECONDS
from berth_server.auth.review_cache import MAX_PENDING, ReviewCache
from berth_server.objects.access import User
from berth_server.objects.item import PLACED_BY
from berth_server.rpc.deadlines import CallDeadlines
from berth_server.rpc.method_rights import RIGHTS
from berth_server.rpc.server import build_server
from testkit.cluster.berth import until
from testkit.fakes.clock import FakeClock, rest
from testkit.fakes.log import NullLog
from testkit.fakes.reviewer import FakeReviewer, access_control
from testkit.pods import node_json, node_of, pod_json
from testkit.rpc.guarded import TOKEN
from testkit.rpc.methods import method_of, methods
from testkit.rpc.rig import ANY_PORT
from testkit.victims.preempting import Preempting

MINE = pod_json("mine", cpu="2", priority=10, labels={PLACED_BY: "me"})
NODE = node_json(cpu="2")
KEY = {"namespace": "ns", "name": "mine", "uid": MINE["metadata"]["uid"]}
# The test creates the Node last, and then changes Pods until the view has reached this version.
LATER = 30
TARGET = {
    "item": {"pod": KEY | {"min_resource_version": str(LATER)}},
    "candidate": {"name": "n1", "uid": NODE["metadata"]["uid"]},
}
CASES = {
    "WaitForReservation": {"item": {"pod": KEY}, "wait": "300s"},
    "Pop": {"wait": "60s"},
    "Drive": {"calls": [{"timeout": "300s", "bind": {"target": TARGET}}]},
    "WatchQueueStats": {"interval": "60s"},
    "WatchDecisions": {},
    "Dump": {},
    # Every call that names an object can wait for its version. They share one mechanism, and these stand for all.
    "Reserve": TARGET,
    "Bind": {"target": TARGET},
}


def test_every_streaming_or_waiting_rpc_has_a_case():
    for method in methods().values():
        if method.server_streaming or method.client_streaming or "wait" in method.input_type.fields_by_name:
            assert method.name in CASES


class Site:
    """A leader without Nodes, and a caller with every right."""

    async def open(self, rpc):
        """Start a call, and return once it is authorized."""
        self.call = asyncio.create_task(self._call(rpc))
        await until(lambda: len(self.reviewer.asked) > 1, "the call is authorized")
        await rest()

    async def _call(self, rpc):
        """Return the reason with which the call ends."""
        method = method_of(rpc)
        request = ParseDict(CASES[rpc], method.input_type._concrete_class()).SerializeToString()
        call = self.channel.unary_stream(f"/{method.containing_service.full_name}/{rpc}")
        try:
            async for data in call(request, metadata=TOKEN, timeout=600):
                for answer in getattr(method.output_type._concrete_class.FromString(data), "answers", ()):
                    return answer.failure.reason
        except grpc.aio.AioRpcError as error:
            return BerthError.from_rpc_error(error).reason
        return ""

    async def add_node(self, *pods):
        """Give the call what it waits for, and return all that has happened for the Pod."""
        h = self.h
        for thing in (NODE, *pods):
            h.put(thing)
        for number in range(LATER):
            await h.change("Pod", "mine", {"metadata": {"annotations": {"change": str(number)}}})
        h.pump()
        await h.run_for(3)
        return h.evicted, list(h.reservations), node_of(h, "mine") or ""


async def _stalled_dump(*, redact):
    """Stands for a dump that its client reads slowly."""

    async def chunks():
        yield "{"
        await asyncio.Future()

    return chunks()


@pytest.fixture
async def site():
    site = Site()
    h = site.h = await Preempting(MINE).start()
    await h.drive()
    h.inspector.dump = _stalled_dump
    site.reviewer = FakeReviewer({"me": User("me")}, {("me", right) for rights in RIGHTS.values() for right in rights})
    options = {"deadlines": CallDeadlines(clock=h.clock), "access": access_control(site.reviewer, h.clock, h.log)}
    server = build_server([ANY_PORT], h.service, h.inspector, h.metrics, **options)
    await server.start()
    async with grpc.aio.insecure_channel(str(server.addresses[0])) as site.channel:
        yield site
    await server.stop(0)


@pytest.mark.parametrize("rpc", CASES)
@pytest.mark.parametrize(
    ("lost", "seconds", "want"),
    [("rights", RIGHT_SECONDS, "PERMISSION_DENIED"), ("users", TOKEN_SECONDS, "UNAUTHENTICATED")],
    ids=["the right", "the account"],
)
async def test_a_call_ends_before_its_review_expires(site, rpc, lost, seconds, want):
    await site.open(rpc)
    getattr(site.reviewer, lost).clear()
    await site.h.clock.run_for(seconds - 0.1)
    assert await asyncio.wait_for(site.call, 10) == want
    victims = [pod_json("victim", cpu="2", on="n1")] if rpc == "WaitForReservation" else []
    assert await site.add_node(*victims) == ([], [], "")


@pytest.mark.parametrize("rpc", ["WaitForReservation", "Drive", "Reserve", "Bind"])
async def test_a_call_that_keeps_its_access_outlasts_many_reviews_and_a_failed_one(site, rpc):
    await site.open(rpc)
    site.reviewer.away = True
    await site.h.clock.run_for(6.5)
    site.reviewer.away = False
    await site.h.clock.run_for(2 * TOKEN_SECONDS)
    assert any(await site.add_node())
    assert await asyncio.wait_for(site.call, 10) == ""


@pytest.mark.parametrize("chunks_before", [0, 1], ids=["the first write", "a later write"])
async def test_a_stream_that_ends_during_a_write_gets_its_status(site, chunks_before):
    async def chunks():
        for _ in range(chunks_before):
            yield "{"
        site.reviewer.rights.clear()
        site.h.clock.advance(RIGHT_SECONDS)
        yield "x" * 4_000_000
        await asyncio.Future()

    site.h.inspector.dump = lambda **_: asyncio.sleep(0, result=chunks())
    assert await asyncio.wait_for(site._call("Dump"), 10) == "PERMISSION_DENIED"


async def test_a_wait_ends_if_its_review_cannot_be_repeated(site):
    await site.open("WaitForReservation")
    site.reviewer.away = True
    await site.h.clock.run_for(RIGHT_SECONDS)
    assert await asyncio.wait_for(site.call, 10) == "ACCESS_UNKNOWN"
    assert await site.add_node() == ([], [], "")


@pytest.mark.parametrize(
    ("error", "pending", "want_served"),
    [
        pytest.param(KubeError("no answer"), 0, True, id="no answer"),
        pytest.param(RefusedError("refused", code=0, reason="Unreachable"), 0, True, id="no connection"),
        pytest.param(RefusedError("forbidden", code=403, reason="Forbidden"), 0, False, id="403"),
        pytest.param(RefusedError("unknown", code=401, reason="Unauthorized"), 0, False, id="401"),
        pytest.param(None, MAX_PENDING, False, id="too many pending"),
    ],
)
async def test_an_old_review_serves_only_in_an_outage(error, pending, want_served):
    async def fail():
        raise error

    clock = FakeClock()
    cache = ReviewCache(RIGHT_SECONDS, clock, NullLog(), is_leader=lambda: False)
    await cache.ask("me", lambda: asyncio.sleep(0, result=True))
    clock.advance(RIGHT_SECONDS)
    answered = asyncio.Event()
    others = asyncio.gather(*(cache.ask(number, answered.wait) for number in range(pending)))
    await rest()
    is_served = False
    with suppress(PlacementError):
        is_served = await cache.ask("me", fail, stale_seconds=600)
    answered.set()
    await others
    assert is_served is want_served

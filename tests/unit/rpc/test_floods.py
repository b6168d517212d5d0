"""One caller floods a server through a real connection, and another caller is served all the same."""

import asyncio
from collections import Counter
from contextlib import asynccontextmanager
from functools import partial

import pytest

import berth
from berth.v1.resources_pb2 import CandidateRef
from berth_server.auth import rights
from berth_server.auth.rate_limiter import RateLimiter
from berth_server.objects.access import User
from berth_server.rpc.read_throttle import MOST_RUNNING, MOST_WAITING
from testkit.cluster.berth import until
from testkit.fakes.clock import FakeClock
from testkit.fakes.log import NullLog
from testkit.fakes.reviewer import FakeReviewer, access_control
from testkit.rpc.rig import ANY_PORT, serving, socket_in
from testkit.rpc.tls import TlsFolder

pytestmark = pytest.mark.costly
RUN = berth.run("train", uid="u")
POD = CandidateRef(name="py-1", uid="p")


@asynccontextmanager
async def two_clients(folder, way):
    """Yield a server, and two clients that repeat no refused call."""
    files, options, credentials = TlsFolder(folder), {}, [None, None]
    if names := {"tokens": "ab", "one account": "aa"}.get(way):
        files.write()
        granted = {(name, right) for name in names for right in (rights.READ, rights.RESERVE)}
        access = access_control(FakeReviewer({name: User(name) for name in names}, granted), FakeClock(), NullLog())
        options = {"certificates": files.certificates(mutual=False), "access": access}
        for name in names:
            files.put(name, name.encode())
        credentials = [berth.with_token_file(files.caller(), folder / name) for name in names]

    async with serving(socket_in(folder) if way == "socket" else ANY_PORT, **options) as rig:
        settings = {"deadline": 120, "options": [("grpc.use_local_subchannel_pool", 1)]}
        first, second = (berth.Client(str(rig.server.addresses[0]), credentials=c, **settings) for c in credentials)
        async with first, second:
            first.waits_for_leader = second.waits_for_leader = False
            await second.reserve(RUN, POD)
            await second.score(RUN)
            yield rig, first, second


@pytest.mark.parametrize(
    ("way", "is_dry_run"),
    [("plain", False), ("plain", True), ("socket", False), ("tokens", False), ("one account", False)],
)
async def test_a_bystander_overtakes_a_burst_and_the_whole_burst_is_served(tmp_path, way, is_dry_run):
    async with two_clients(tmp_path, way) as (rig, asker, bystander):
        rig.service.gate = asyncio.Event()
        burst = asyncio.gather(*(asker.plan(RUN, dry_run=True) if is_dry_run else asker.score(RUN) for _ in range(600)))

        def waiting():
            return rig.registry.get_sample_value("berth_waiting_reads")

        await until(lambda: waiting() == 600 - MOST_RUNNING, "the burst is in line", patience=60)
        rig.service.gate.set()
        await asyncio.gather(bystander.reserve(RUN, POD), bystander.score(RUN))
        overtaken = waiting()
        await burst
    assert overtaken > 100


@pytest.mark.slow
@pytest.mark.parametrize("way", ["plain", "tokens"])
async def test_what_the_line_cannot_take_is_refused_with_a_delay(monkeypatch, tmp_path, way):
    # With the usual burst, a fast machine would reach the caller's rate limit before the line is full.
    monkeypatch.setattr("berth_server.rpc.middleware.RateLimiter", partial(RateLimiter, burst=2 * MOST_WAITING))
    async with two_clients(tmp_path, way) as (rig, asker, bystander):
        gate = rig.service.gate = asyncio.Event()
        calls = [asyncio.create_task(asker.score(RUN)) for _ in range(MOST_RUNNING + MOST_WAITING + 50)]
        await until(lambda: sum(call.done() for call in calls) >= 50, "reads are refused", patience=60)
        rig.service.gate = None
        await bystander.reserve(RUN, POD)
        await bystander.score(RUN)
        gate.set()
        results = await asyncio.gather(*calls, return_exceptions=True)
        errors = Counter((each.reason, each.retry_after) for each in results if isinstance(each, Exception))
        assert errors == {("OVER_LIMIT", 0.1): rig.handled("Score", "RESOURCE_EXHAUSTED")}
        assert len(calls) - errors.total() >= MOST_WAITING

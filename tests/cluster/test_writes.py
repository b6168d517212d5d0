"""Binds whose writes fail: each item is assigned once, no candidate is overcommitted, and no reservation leaks."""

import asyncio

import pytest

from berth_server.kube import cluster
from berth_server.kube.write_timeout import SHORT_SECONDS, WriteTimeout
from berth_server.state.reservation_records import State
from testkit.cluster.berth import until
from testkit.cluster.faults import LANDED, LOST, HeldRequest, answering, resetting
from testkit.cluster.processes import Cluster
from testkit.cluster.proxy import Exchange, Request, passing
from testkit.cluster.watch_faults import Withheld, watching
from testkit.cluster.write_world import write_world

pytestmark = pytest.mark.cluster


def assignment(request: Request) -> bool:
    return request.is_assignment


def fence(request: Request) -> bool:
    """Return whether the request invalidates a write of unknown outcome."""
    return request.is_fence


@pytest.fixture
def impatient(monkeypatch: pytest.MonkeyPatch) -> None:
    """Make Berth time out a write after 0.5 s, long before the API server does."""
    monkeypatch.setattr(WriteTimeout, "seconds", lambda *_: 30)
    monkeypatch.setattr(cluster, "CLIENT_MARGIN_SECONDS", 0.5 - 30)


both_kinds = pytest.mark.parametrize("kind", ["Run", "Pod"])


@both_kinds
@pytest.mark.parametrize("fault", [*LANDED, *LOST])
async def test_an_outcome_that_nobody_knows(shared_cluster: Cluster, kind: str, fault: str) -> None:
    """Two items compete for one slot while the watch is stalled. One gets it, whether or not the write was applied."""
    async with write_world(shared_cluster, kind) as here:
        lag = Withheld()
        here.proxy.always(lambda request: request.is_watch_of(f"{kind.lower()}s"), watching(lag))
        here.proxy.on(assignment, {**LANDED, **LOST}[fault])
        for name in ("a", "b"):
            await here.create(name)
        async with here.serving() as berth:
            await until(lambda: berth.scheduled > 0, "a write is known to have landed")
            lag.release()
            await here.check(berth)
        assert len(here.proxy.seen) == 1


@both_kinds
async def test_a_write_that_lands_late_is_kept_out(shared_cluster: Cluster, kind: str, impatient: None) -> None:
    """The proxy delays the write's last byte until Berth has invalidated it, so the write gets a conflict."""
    async with write_world(shared_cluster, kind) as here:
        held = HeldRequest()
        here.proxy.on(assignment, held)
        await here.create("a")
        async with here.serving() as berth:
            await until(lambda: berth.scheduled == 1, "the item is placed by another write")
            assert await held.release() == 409
            await here.check(berth)


@both_kinds
async def test_a_write_that_lands_before_the_fence(shared_cluster: Cluster, kind: str, impatient: None) -> None:
    """The capacity stays reserved while the write is in flight. When it is applied, Berth detects the assignment."""
    async with write_world(shared_cluster, kind) as here:
        held, fenced = HeldRequest(), HeldRequest()
        here.proxy.on(assignment, held)
        here.proxy.on(fence, fenced)
        here.proxy.always(fence, resetting)
        created = await here.create("a")
        async with here.serving() as berth:
            await fenced.reached()
            assert [each.state for each in berth.service.reservations] == [State.UNCONFIRMED]
            assert await here.get("a") == created
            await here.create("b")
            await here.until_waits(berth, "b")
            assert await held.release() in {200, 201}
            assert await fenced.release() == 409
            await here.check(berth)


@both_kinds
@pytest.mark.slow
async def test_the_server_kills_a_late_write(shared_cluster: Cluster, kind: str) -> None:
    """A write that is delayed beyond its `?timeout` gets a 504 and is never applied."""
    async with write_world(shared_cluster, kind) as here:
        held = HeldRequest()
        here.proxy.on(assignment, held)
        # Block the invalidating write, so that only the server's timeout stops the late one.
        here.proxy.on(fence, resetting, times=3)
        created = await here.create("a")
        async with here.serving() as berth:
            await held.reached()
            await asyncio.sleep(SHORT_SECONDS + 1)
            assert await held.release() == 504
            assert await here.get("a") == created
            await here.check(berth)


async def test_throttling_is_honoured(shared_cluster: Cluster) -> None:
    """After a 429, Berth does not repeat that write until Retry-After has passed."""
    async with write_world(shared_cluster) as here:
        sent: list[float] = []
        clock = asyncio.get_running_loop().time

        async def throttle(exchange: Exchange) -> None:
            sent.append(clock())
            await answering(429, {"kind": "Status", "code": 429}, retry_after="2")(exchange)

        async def note_time(exchange: Exchange) -> None:
            sent.append(clock())
            await passing(exchange)

        here.proxy.on(assignment, throttle)
        here.proxy.on(assignment, note_time)
        await here.create("a")
        async with here.serving() as berth:
            await here.check(berth)
        assert sent[1] - sent[0] >= 2.0


@pytest.mark.parametrize("code", [400, 401, 403, 405, 413, 415, 422])
async def test_a_refusal_gives_the_room_back(shared_cluster: Cluster, code: int) -> None:
    """These codes prove that nothing was written, so Berth invalidates nothing. The Run is placed on a retry."""
    async with write_world(shared_cluster) as here:
        # A request that was not authenticated is sent once more with fresh credentials.
        here.proxy.on(assignment, answering(code, {"kind": "Status", "code": code}), times=2 if code == 401 else 1)
        here.proxy.on(fence, passing)
        await here.create("a")
        async with here.serving() as berth:
            await here.check(berth)
        assert not [each for each in here.proxy.seen if each.is_fence]

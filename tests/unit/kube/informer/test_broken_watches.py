"""The informer checks the API server's latest resource version before it resumes a watch, but only a broken one."""

import asyncio
import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass, field
from types import SimpleNamespace
from typing import TYPE_CHECKING, Any, cast

import pytest

from berth_server.api.ports import GoneError, KubeError
from berth_server.kube.client.errors import DisconnectedError
from berth_server.kube.client.exchange import Response
from berth_server.kube.informer.informer import WATCH_SECONDS, Informer
from testkit.builders import SCHEME, run
from testkit.fakes.clock import FakeClock
from testkit.fakes.log import NullLog
from testkit.harness import new_metrics

if TYPE_CHECKING:
    from berth_server.kube.client.connection import Connection

SEEN = 7
FULL = float(WATCH_SECONDS)


def bookmark(version: int) -> bytes:
    """Build the line of a bookmark."""
    return json.dumps({"type": "BOOKMARK", "object": {"metadata": {"resourceVersion": str(version)}}}).encode() + b"\n"


@dataclass(frozen=True)
class Watch:
    """A scripted watch: its lines, its duration, and whether it ends with a lost connection."""

    lines: list[bytes] = field(default_factory=list)
    lives: float = FULL
    lost: bool = False
    is_answered: bool = True


class Server:
    """Serves the scripted watches and then an endless one. Its latest resource version is `newest`."""

    def __init__(self, clock: FakeClock, watches: list[Watch], newest: int) -> None:
        self._clock = clock
        self._watches = watches
        self._newest = newest
        self.asked: list[str] = []

    async def request(self, _method: str, _path: str, *, params: dict[str, str], **_: Any) -> Response:
        """See Connection."""
        assert params == {"limit": "1"}
        self.asked.append("newest")
        return Response(200, json.dumps({"metadata": {"resourceVersion": str(self._newest)}, "items": []}).encode())

    @asynccontextmanager
    async def stream(self, _path: str, *, params: dict[str, str], **_: Any) -> AsyncIterator[Any]:
        """See Connection."""
        self.asked.append(params["resourceVersion"])
        watch = self._watches.pop(0) if self._watches else Watch(lives=1e9)
        lines = list(watch.lines)

        async def readany() -> bytes:
            if lines:
                return lines.pop(0)
            await self._clock.sleep(watch.lives)
            if watch.lost:
                raise DisconnectedError("the connection was lost")
            return b""

        if not watch.is_answered:
            await readany()
        yield SimpleNamespace(status=200, content=SimpleNamespace(readany=readany), connection=None)


@pytest.mark.parametrize(
    ("watches", "newest", "want"),
    [
        pytest.param([Watch([bookmark(9)])], 9, ["7", "9"], id="it lived out its time and moved on: not asked"),
        pytest.param([Watch()], 9, ["7", "newest", "7"], id="it told nothing in all its time"),
        pytest.param([Watch([bookmark(9)], 5.0)], 9, ["7", "newest", "9"], id="it was closed early"),
        pytest.param([Watch([bookmark(9)], 5.0, lost=True)], 9, ["7", "newest", "9"], id="the connection was lost"),
        pytest.param([Watch(lives=5.0, lost=True)], 6, ["7", "newest", "gone"], id="the store is older"),
        pytest.param([Watch([bookmark(9)], 5.0)], 8, ["7", "newest", "gone"], id="older than what it told last"),
        pytest.param([Watch()], 6, ["7", "newest", "gone"], id="older, and nothing but silence shows it"),
    ],
)
async def test_asks_before_it_goes_on(
    monkeypatch: pytest.MonkeyPatch, watches: list[Watch], newest: int, want: list[str]
) -> None:
    """A watch from a version that the store has not reached stays silent, so the informer would miss events."""
    clock = FakeClock()
    monkeypatch.setattr("berth_server.kube.informer.informer.asyncio", SimpleNamespace(sleep=clock.sleep))
    server = Server(clock, watches, newest)
    informer = Informer(
        SCHEME.followed["Run"],
        SCHEME.decoder,
        cast("Connection", server),
        new_metrics(),
        NullLog(),
        clock,
    )

    async def follow() -> None:
        try:
            async for _ in informer.watch(SEEN):
                pass
        except GoneError:
            server.asked.append("gone")

    following = asyncio.create_task(follow())
    await clock.run_for(2 * FULL)
    following.cancel()
    assert server.asked == want


def modified(version: int) -> bytes:
    """Build the line of a change."""
    return json.dumps({"type": "MODIFIED", "object": run("a", version=version)}).encode() + b"\n"


@pytest.mark.parametrize(
    ("since", "watch", "want"),
    [
        pytest.param(SEEN, Watch([bookmark(20)]), SEEN, id="no change"),
        pytest.param(SEEN, Watch([modified(9), bookmark(10), modified(12), bookmark(25)]), 12, id="changes"),
        pytest.param(SEEN, Watch([modified(9), modified(21)]), 9, id="a later change ends the wait"),
        pytest.param(SEEN, Watch([modified(20)]), 20, id="the newest write"),
        pytest.param(SEEN, Watch([modified(9), bookmark(19)], lives=0), 20, id="a lagging server"),
        pytest.param(SEEN, Watch([modified(9)], lives=0, lost=True), 20, id="a lost connection"),
        pytest.param(SEEN, Watch([b'{"type":"ERROR","object":{"code":410}}\n']), 20, id="too old"),
        pytest.param(SEEN, Watch([b'{"type":"ADDED","object":{}}\n', bookmark(20)]), 20, id="an unknown version"),
        pytest.param(0, Watch([bookmark(20)]), 20, id="after a restore"),
    ],
)
async def test_the_last_change_is_earlier_than_the_newest_version_only_with_proof(since, watch, want) -> None:
    clock = FakeClock()
    connection = cast("Connection", Server(clock, [watch], 20))
    informer = Informer(SCHEME.followed["Run"], SCHEME.decoder, connection, new_metrics(), NullLog(), clock)
    await clock.run_for(20)
    asking = asyncio.create_task(informer.last_change(since, 20))
    await clock.run_for(0.1)
    assert await asking == want
    assert informer.age() >= 20, "the short watch does not feed the view"


@pytest.mark.parametrize(
    ("since", "watches", "want"),
    [
        pytest.param(20, [], 20, id="already there"),
        pytest.param(SEEN, [Watch(lives=1)], SEEN, id="a quiet resource"),
        pytest.param(SEEN, [Watch([bookmark(19)], lives=1)], SEEN, id="a cache that does not get to the list"),
        pytest.param(SEEN, [Watch([modified(9), bookmark(20)])], 9, id="a cache that does"),
        pytest.param(SEEN, [Watch([modified(9), modified(21)])], 20, id="a later change"),
        pytest.param(
            SEEN,
            [Watch([modified(9)], 1), Watch([modified(12)], 1), Watch(lives=1)],
            12,
            id="more than one watch shows",
        ),
        pytest.param(SEEN, [Watch(lives=0.1)], 20, id="closed early"),
        pytest.param(SEEN, [Watch(lives=1, lost=True)], None, id="a lost connection"),
        pytest.param(SEEN, [Watch([b'{"type":"ERROR","object":{"code":410}}\n'])], None, id="too old"),
        pytest.param(SEEN, [Watch([b'{"type":"ADDED","object":{}}\n'], lives=1)], 20, id="an unknown version"),
        pytest.param(0, [Watch(lives=1)], 20, id="during a list"),
    ],
)
async def test_only_a_watch_that_runs_out_without_a_change_shows_that_none_is_left(since, watches, want):
    clock = FakeClock()
    server = Server(clock, watches, 20)
    informer = Informer(SCHEME.followed["Run"], SCHEME.decoder, server, new_metrics(), NullLog(), clock)
    asking = asyncio.create_task(informer.last_served_change(since))
    await clock.run_for(4)
    assert isinstance(asking.exception(), KubeError) if want is None else asking.result() == want


@pytest.mark.parametrize(
    ("watch", "want_warning"),
    [
        pytest.param(Watch(lives=4.0, lost=True), False, id="a short idle timeout"),
        pytest.param(Watch(lives=20.0, lost=True), False, id="a long idle timeout"),
        pytest.param(Watch(lives=0.1, lost=True), True, id="cut at once"),
        pytest.param(Watch(lives=4.0, lost=True, is_answered=False), True, id="cut without an answer"),
    ],
)
async def test_an_idle_timeout_causes_no_warning_and_no_backoff(monkeypatch, watch, want_warning):
    clock, log = FakeClock(), NullLog()
    monkeypatch.setattr("berth_server.kube.informer.informer.asyncio", SimpleNamespace(sleep=clock.sleep))
    server = Server(clock, [watch] * 5, SEEN)
    informer = Informer(SCHEME.followed["Run"], SCHEME.decoder, server, new_metrics(), log, clock)
    clock.advance(1)
    following = asyncio.ensure_future(anext(informer.watch(SEEN)))
    await clock.run_for(5 * watch.lives)
    following.cancel()
    await asyncio.gather(following, return_exceptions=True)
    has_backed_off = server.asked.count(str(SEEN)) < 6
    assert (bool(log.lines), has_backed_off) == (want_warning, want_warning)


@pytest.mark.parametrize(("cost", "want_yields"), [(0.0, 0), (0.1, 39)], ids=["cheap events", "costly events"])
async def test_a_busy_watch_yields_by_elapsed_time(cost, want_yields):
    clock, turns, seen = FakeClock(), [], set()
    server = Server(clock, [Watch([modified(9) * 40 + b'{"type":"ERROR","object":{"code":410}}\n'])], SEEN)
    informer = Informer(SCHEME.followed["Run"], SCHEME.decoder, server, new_metrics(), NullLog(), clock)
    with suppress(GoneError):
        async for _ in informer.watch(SEEN):
            seen.add(len(turns))
            asyncio.get_running_loop().call_soon(turns.append, None)
            clock.advance(cost)
    assert len(seen) - 1 == want_yields


ERROR = b'{"type":"ERROR","object":{"code":500}}\n'
FAILING = Watch([ERROR])


@pytest.mark.parametrize(
    ("watches", "want_list"),
    [
        pytest.param([FAILING] * 2, True, id="an error"),
        pytest.param([Watch([bookmark(SEEN), ERROR])] * 2, True, id="an error after an old bookmark"),
        pytest.param([Watch([b"<html>\n"])] * 2, True, id="no event"),
        pytest.param([Watch(lives=0.1)] * 2, True, id="closed at once"),
        pytest.param([Watch(lives=0.1, lost=True)] * 2, True, id="cut at once"),
        pytest.param([Watch([modified(9)[:20]], 4.0, lost=True)] * 2, True, id="cut inside an event"),
        pytest.param([FAILING, Watch(lives=1, lost=True, is_answered=False), FAILING], True, id="beside an outage"),
        pytest.param([FAILING, Watch(), FAILING], False, id="single errors"),
        pytest.param([Watch([modified(8), ERROR]), Watch([modified(9), ERROR])], False, id="errors after progress"),
        pytest.param([Watch(lives=4.0, lost=True)] * 3, False, id="an idle timeout"),
        pytest.param([Watch(lives=1, lost=True, is_answered=False)] * 3, False, id="an outage"),
    ],
)
async def test_watches_that_fail_without_advancing_keep_the_age_and_cause_a_list(monkeypatch, watches, want_list):
    clock = FakeClock()
    monkeypatch.setattr("berth_server.kube.informer.informer.asyncio", SimpleNamespace(sleep=clock.sleep))
    informer = Informer(
        SCHEME.followed["Run"], SCHEME.decoder, Server(clock, [*watches], 9), new_metrics(), NullLog(), clock
    )

    async def follow():
        with suppress(GoneError):
            async for _ in informer.watch(SEEN):
                pass

    clock.advance(100)
    following = asyncio.create_task(follow())
    await clock.run_for(2 * FULL)
    assert (following.done(), informer.age() > 100) == (want_list, want_list)
    following.cancel()

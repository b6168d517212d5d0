"""The informer checks the API server's latest resource version before it resumes a watch, but only a broken one."""

import asyncio
import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from types import SimpleNamespace
from typing import TYPE_CHECKING, Any, cast

import pytest

from berth_server.api.ports import GoneError
from berth_server.kube.client.api_errors import UnavailableError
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
                raise UnavailableError("the connection was lost")
            return b""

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
        clock.monotonic,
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
    informer = Informer(SCHEME.followed["Run"], SCHEME.decoder, connection, new_metrics(), NullLog(), clock.monotonic)
    asking = asyncio.create_task(informer.last_change(since, 20))
    await clock.run_for(0.1)
    assert await asking == want

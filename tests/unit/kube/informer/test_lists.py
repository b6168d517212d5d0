"""Malformed list responses are discarded and retried, without a crash or a hot loop."""

import asyncio
import json
from types import SimpleNamespace
from typing import TYPE_CHECKING, Any, cast

import pytest

from berth_server.api.ports import Listing
from berth_server.kube.client.exchange import Response
from berth_server.kube.informer.informer import Informer
from berth_server.kube.informer.pages import MAX_EMPTY_PAGES, PART, listings_of, page_of, pages_of
from testkit.builders import SCHEME, run
from testkit.fakes.clock import FakeClock
from testkit.fakes.log import NullLog
from testkit.fakes.paging_server import PagingServer
from testkit.harness import new_metrics

if TYPE_CHECKING:
    from berth_server.kube.client.connection import Connection

TOKEN = "more"  # noqa: S105 -- where the next page begins
GOOD = {"metadata": {"resourceVersion": "7"}, "items": [run("a")]}


class Server:
    """Returns `answers` in order to list requests, and then repeats the last one."""

    def __init__(self, *answers: Any) -> None:
        self.answers = [json.dumps(each).encode() for each in answers]
        self.asked = 0

    async def request(self, _method: str, _path: str, **_: Any) -> Response:
        """See Connection."""
        self.asked += 1
        await asyncio.sleep(0)
        return Response(200, self.answers.pop(0) if len(self.answers) > 1 else self.answers[0])


def informer_of(server: Server, log: NullLog, clock: FakeClock) -> Informer:
    """Build an informer of Runs on that server."""
    connection = cast("Connection", server)
    return Informer(SCHEME.followed["Run"], SCHEME.decoder, connection, new_metrics(), log, clock)


def listing(version: Any = "7", token: str = "", items: Any = ()) -> dict[str, Any]:
    """Build a list response."""
    return {"metadata": {"resourceVersion": version, "continue": token}, "items": list(items)}


@pytest.mark.parametrize(
    "answer",
    [
        pytest.param(listing(""), id="an empty version"),
        pytest.param(listing("abc"), id="a word"),
        pytest.param(listing("-3"), id="a negative one"),
        pytest.param(listing("\uff13"), id="full-width digits"),
        pytest.param(listing("1" * 5000), id="more digits than there are"),
        pytest.param(listing(7), id="a number"),
        pytest.param(listing(None), id="null"),
        pytest.param({"metadata": {}}, id="no version"),
        pytest.param({"items": []}, id="no metadata"),
        pytest.param([], id="no object"),
    ],
)
async def test_a_list_without_a_version_is_none(answer: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    """The list is retried after a delay, and the failure is logged once."""
    log, clock = NullLog(), FakeClock()
    monkeypatch.setattr("berth_server.kube.informer.informer.asyncio", SimpleNamespace(sleep=clock.sleep))
    server = Server(answer, GOOD)

    async def first() -> Listing:
        return await anext(informer_of(server, log, clock).list())

    listed = asyncio.create_task(first())
    await clock.run_for(0.0)
    assert (server.asked, len(log.lines)) == (1, 1)
    await clock.run_for(30.0)
    assert (await listed).version == 7
    assert server.asked == 2


@pytest.mark.one_in(3)
@pytest.mark.parametrize(
    "pages",
    [
        pytest.param([listing(token=TOKEN, items=[run("a")])], id="one token for ever"),
        pytest.param([listing(token=token, items=[run("a")]) for token in "ab" * 10_000], id="two tokens by turns"),
        pytest.param([listing(token=f"t{number}") for number in range(20_000)], id="empty pages for ever"),
    ],
)
async def test_a_list_that_does_not_end(pages: list[Any], monkeypatch: pytest.MonkeyPatch) -> None:
    """The list is abandoned after a few pages, and restarted with the normal backoff."""
    log, clock = NullLog(), FakeClock()
    monkeypatch.setattr("berth_server.kube.informer.informer.asyncio", SimpleNamespace(sleep=clock.sleep))
    server = Server(*pages)

    async def follow() -> None:
        async for _ in informer_of(server, log, clock).list():
            pass

    task = asyncio.create_task(follow())
    await clock.run_for(60.0)
    task.cancel()
    assert server.asked < 200
    assert "does not end" in log.lines[0][1]["reason"]


async def test_empty_pages_between_others_are_pages(monkeypatch: pytest.MonkeyPatch) -> None:
    """The API server may return an empty page if all its items were filtered out."""
    log, clock = NullLog(), FakeClock()
    monkeypatch.setattr("berth_server.kube.informer.informer.asyncio", SimpleNamespace(sleep=clock.sleep))
    empty = [listing(token=f"t{number}") for number in range(MAX_EMPTY_PAGES)]
    server = Server(*empty, listing(token=TOKEN, items=[run("a")]), listing(token=f"t{MAX_EMPTY_PAGES}"), GOOD)

    async def collect() -> list[Listing]:
        return [page async for page in informer_of(server, log, clock).list()]

    collecting = asyncio.create_task(collect())
    await clock.run_for(0.0)
    pages = await collecting
    assert (pages[0].first, pages[-1].last, len(pages)) == (True, True, MAX_EMPTY_PAGES + 3)


@pytest.mark.parametrize("fails", [False, True], ids=["unanswered", "failed"])
async def test_the_next_page_is_fetched_ahead_and_dropped_with_the_list(fails) -> None:
    """The API server encodes one page while Berth applies the one before. No request outlives an abandoned list."""
    fetches = []

    async def fetch(token):
        fetches.append(asyncio.current_task())
        if token and not fails:
            await asyncio.Future()
        return page_of(Response(500 if token else 200, json.dumps(listing(token=TOKEN, items=[run("a")])).encode()))

    pages = pages_of(fetch)
    await anext(pages)
    await asyncio.sleep(0)
    assert len(fetches) == 2
    await pages.aclose()
    await asyncio.sleep(0)
    assert fetches[1].done()


@pytest.mark.parametrize(
    ("count", "rest", "want_parts"),
    [
        pytest.param(0, "", [(0, True, True)], id="an empty list"),
        pytest.param(PART, "", [(PART, True, True)], id="one part"),
        pytest.param(PART + 1, "", [(PART, True, False), (1, False, True)], id="two parts"),
        pytest.param(PART + 1, TOKEN, [(PART, True, False), (1, False, False)], id="another page follows"),
    ],
)
def test_a_page_is_taken_in_parts(count: int, rest: str, want_parts: list[tuple[int, bool, bool]]) -> None:
    """Small parts keep the event loop responsive. `first` and `last` mark the start and end of the whole list."""
    answer = Response(
        200, json.dumps(listing(token=rest, items=[run(f"r{number}") for number in range(count)])).encode()
    )

    parts = list(listings_of(page_of(answer), "Run", SCHEME.decoder, first=True))

    assert [(len(each.resources), each.first, each.last) for each in parts] == want_parts
    assert {each.version for each in parts} == {7}


@pytest.mark.parametrize(
    ("sizes", "most_requests"),
    [
        pytest.param([0] * 1200, 3, id="small objects"),
        pytest.param([2_000] * 1200, 7, id="pages that are a little too large"),
        pytest.param([10_000] * 300, 12, id="large objects"),
        pytest.param([20_000] * 62 + [0] * 2000, 25, id="the pages grow again after the large objects"),
        pytest.param([0, 2_000_000, 0], 8, id="one object beyond the limit"),
    ],
)
async def test_a_page_is_limited_in_bytes(sizes, most_requests, monkeypatch):
    limit = 2**20
    monkeypatch.setattr("berth_server.kube.informer.endpoint.MAX_PAGE_BYTES", limit)
    server = PagingServer(run(f"r{number}", source={"inline": "x" * size}) for number, size in enumerate(sizes))
    log = NullLog()

    parts = [part async for part in informer_of(server, log, FakeClock()).list()]

    assert [each.metadata.name for part in parts for each in part.resources] == [f"r{n}" for n in range(len(sizes))]
    assert server.largest <= limit
    assert server.asked <= most_requests
    assert not log.lines

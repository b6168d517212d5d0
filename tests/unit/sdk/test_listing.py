"""`async for` over lists yields the rows of all pages, and holds nothing open."""

from types import SimpleNamespace
from typing import Any

import grpc
import pytest

from berth import listing
from berth.errors import BerthError
from berth.v1 import inspection_service_pb2 as pb


class Pages:
    """A fake client whose lists have three pages. `asked` records the arguments of each call."""

    def __init__(self, field: str) -> None:
        self.asked: list[dict[str, Any]] = []
        self._field = field

    def __getattr__(self, name: str) -> Any:
        async def page(*items: Any, page_token: str, **arguments: Any) -> Any:
            self.asked.append({"method": name, "items": items, "page_token": page_token, **arguments})
            number = int(page_token or 0)
            following = str(number + 1) if number < 2 else ""
            return type("Page", (), {self._field: [number * 2, number * 2 + 1], "next_page_token": following})()

        return page


@pytest.mark.parametrize(
    ("rows", "field", "method", "selection"),
    [
        pytest.param(listing.runs, "runs", "list_runs", {"namespace": "a", "phases": ["x"], "names": ["y"]}, id="runs"),
        pytest.param(listing.pods, "pods", "list_pods", {"namespace": "a", "phases": ["x"], "names": ["y"]}, id="pods"),
        pytest.param(
            listing.candidates,
            "candidates",
            "list_candidates",
            {"namespace": "a", "runtime": "py", "kind": "Run", "names": ["y"]},
            id="candidates",
        ),
        pytest.param(listing.reservations, "reservations", "list_reservations", {"namespace": "a"}, id="reservations"),
    ],
)
async def test_all_rows_of_all_pages(rows: Any, field: str, method: str, selection: dict[str, Any]) -> None:
    """In order, with the same selection on every page."""
    client = Pages(field)
    assert [row async for row in rows(client, **selection)] == [0, 1, 2, 3, 4, 5]
    assert [each["page_token"] for each in client.asked] == ["", "1", "2"]
    for each in client.asked:
        assert each["method"] == method
        assert {name: each[name] for name in selection} == selection


@pytest.mark.parametrize(
    ("pages", "tokens"),
    [
        pytest.param([("ab", "1"), ("cd", "")], ["", "1"], id="one leader"),
        pytest.param([("ab", "1"), None, ("cb", "2"), ("ad", "")], ["", "1", "", "2"], id="a new leader"),
    ],
)
async def test_the_queue_is_listed_once(pages, tokens):
    asked = []

    async def list_pending(*, page_token, namespace, **_):
        asked.append((namespace, page_token))
        if (page := pages[len(asked) - 1]) is None:
            raise BerthError(grpc.StatusCode.ABORTED, "start again", reason="STALE_EPOCH")
        return pb.ListPendingResponse(items=[{"item": {"uid": uid}} for uid in page[0]], next_page_token=page[1])

    rows = listing.pending(SimpleNamespace(list_pending=list_pending), namespace="a")
    assert [row.item.uid async for row in rows] == list("abcd")
    assert asked == [("a", token) for token in tokens]


async def test_verdicts() -> None:
    client = Pages("rows")
    found = listing.verdicts(client, "train", all_plugins=True, profile="p")  # type: ignore[arg-type]  # a fake
    assert [row async for row in found] == [0, 1, 2, 3, 4, 5]
    assert client.asked[2]["items"] == ("train",)
    assert (client.asked[0]["all_plugins"], client.asked[0]["profile"]) == (True, "p")


async def test_a_page_is_asked_for_when_it_is_needed() -> None:
    """Leaving the loop early fetches no more pages."""
    client = Pages("runs")
    rows = listing.runs(client)  # type: ignore[arg-type]  # a fake
    async for row in rows:
        if row == 2:
            break
    assert len(client.asked) == 2

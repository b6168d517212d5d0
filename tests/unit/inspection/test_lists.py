"""Lists are ordered, complete across pages, and built in steps that yield to other tasks."""

import asyncio
from collections.abc import Callable, Coroutine
from typing import Any

import pytest

from berth_server.api.errors import PlacementError
from berth_server.api.paging import ListQuery
from berth_server.api.results import Page
from testkit.builders import run, runtime_pod
from testkit.harness import Harness
from testkit.pods import node_json, stage

MANY = 3000
Listing = Callable[[Harness, str], Coroutine[Any, Any, Page[Any]]]


def _runs(harness: Harness, token: str) -> Coroutine[Any, Any, Page[Any]]:
    return harness.inspector.list_items(ListQuery(kind="Run", page_size=1000, page_token=token))


def _pending(harness: Harness, token: str) -> Coroutine[Any, Any, Page[Any]]:
    return harness.inspector.list_pending(ListQuery(page_size=1000, page_token=token))


def _candidates(harness: Harness, token: str) -> Coroutine[Any, Any, Page[Any]]:
    return harness.inspector.list_candidates(ListQuery(kind="Run", page_size=1000, page_token=token))


async def _all(harness: Harness, listing: Listing) -> list[str]:
    names: list[str] = []
    token = ""
    while True:
        page = await listing(harness, token)
        names += [getattr(row, "name", "") or row.candidate.name for row in page.rows]
        token = page.next_page_token
        if not token:
            return names


@pytest.mark.one_in(3)
@pytest.mark.parametrize("listing", [_runs, _pending, _candidates])
async def test_pages_are_the_whole_in_order(listing: Listing) -> None:
    """Each row appears once, even if a page ends at a step boundary."""
    runs = [run(f"r{number:04}", runtime="none") for number in range(MANY)]
    pods = [runtime_pod(f"r{number:04}") for number in range(MANY)]
    harness = await Harness(*(pods if listing is _candidates else runs)).start()
    assert await _all(harness, listing) == [f"r{number:04}" for number in range(MANY)]


async def test_only_what_is_named() -> None:
    """The name filter works across namespaces and pages. A page token is valid only for the same names."""
    runs = [run(name, namespace=namespace) for namespace in ("a", "b") for name in ("x", "y", "z")]
    harness = await Harness(*runs, runtime_pod("x"), runtime_pod("y")).start()
    inspector = harness.inspector
    named: dict[str, Any] = {"kind": "Run", "page_size": 3}
    first = await inspector.list_items(ListQuery(**named, names=frozenset({"z", "x"})))
    rest = await inspector.list_items(ListQuery(**named, names=frozenset({"x", "z"}), page_token=first.next_page_token))
    assert [f"{row.namespace}/{row.name}" for row in [*first.rows, *rest.rows]] == ["a/x", "a/z", "b/x", "b/z"]
    with pytest.raises(PlacementError, match="start again"):
        await inspector.list_items(ListQuery(**named, names=frozenset({"x"}), page_token=first.next_page_token))
    pods = await inspector.list_candidates(ListQuery(kind="Run", names=frozenset({"y"}), page_size=9))
    assert [row.candidate.name for row in pods.rows] == ["y"]


@pytest.mark.costly
@pytest.mark.parametrize("listing", [_runs, _pending])
async def test_others_go_on_meanwhile(listing: Listing, monkeypatch: pytest.MonkeyPatch) -> None:
    """A long list takes several turns of the event loop, and tolerates changes between them."""
    harness = await Harness(*(run(f"r{number:04}", runtime="none") for number in range(MANY))).start()
    monkeypatch.setattr("berth_server.objects.steps.STEP_SECONDS", 0)
    task = asyncio.create_task(listing(harness, ""))
    await asyncio.sleep(0)
    assert not task.done()
    for number in range(0, MANY, 7):
        await harness.delete("Run", f"r{number:04}")
    harness.pump()
    assert len((await task).rows) >= 800


async def test_the_waiting_are_listed_by_state_across_steps() -> None:
    """Positions count from 1 within each state, across pages."""
    harness = await Harness(*(run(f"r{number:04}") for number in range(1200))).start()
    await harness.driver.step(wait=0)
    await harness.driver.wait_for_attempts()
    page = await harness.inspector.list_pending(ListQuery(page_size=1000))
    rest = await harness.inspector.list_pending(ListQuery(page_size=1000, page_token=page.next_page_token))
    rows = [*page.rows, *rest.rows]
    by_state: dict[str, list[int]] = {}
    for row in rows:
        by_state.setdefault(row.state.name, []).append(row.position)
    assert {state: positions == list(range(1, len(positions) + 1)) for state, positions in by_state.items()} == {
        "ACTIVE": True,
        "UNSCHEDULABLE": True,
    }
    assert len(rows) == 1200


@pytest.mark.parametrize(
    ("spec", "want"),
    [
        pytest.param({}, "", id="ready"),
        pytest.param({"unschedulable": True}, "Cordoned", id="cordoned"),
        pytest.param(
            {"taints": [{"key": "node.kubernetes.io/not-ready", "effect": "NoExecute"}]}, "NotReady", id="down"
        ),
        pytest.param(
            {"taints": [{"key": "node.kubernetes.io/not-ready", "effect": "PreferNoSchedule"}]}, "", id="soft"
        ),
        pytest.param({"taints": [{"key": "dedicated", "effect": "NoSchedule"}]}, "", id="dedicated"),
    ],
)
async def test_the_status_of_a_node(spec, want) -> None:
    harness = await stage(node_json() | {"spec": spec})
    page = await harness.inspector.list_candidates(ListQuery(kind="Pod", page_size=9))
    assert [(each.reason, each.restriction) for each in page.rows] == [("", want)]


async def test_the_taints_of_a_node_are_written_as_kubectl_writes_them() -> None:
    taints = [{"key": "gpu", "value": "a100", "effect": "NoSchedule"}, {"key": "spot", "effect": "PreferNoSchedule"}]
    harness = await stage(node_json(taints=taints))
    page = await harness.inspector.list_candidates(ListQuery(kind="Pod", page_size=9))
    assert list(page.rows[0].taints) == ["gpu=a100:NoSchedule", "spot:PreferNoSchedule"]

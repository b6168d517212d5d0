"""A listing repeats and skips nothing that stays, whatever else changes, and Explain agrees with its positions."""

import random
from collections import Counter
from contextvars import ContextVar
from dataclasses import replace
from functools import partial
from unittest.mock import AsyncMock

import pytest

from berth_server.api.errors import PlacementError, Reason
from berth_server.api.explanation import ExplainRequest
from berth_server.api.paging import ListQuery
from berth_server.inspection import kept_listings, lists
from berth_server.inspection.kept_listings import KeptListings
from berth_server.objects import steps
from berth_server.objects.priority_classes import PRIORITY_LABEL
from berth_server.objects.selectors import Operator, Requirement, Selector
from berth_server.state.item_indexes import SortedNames
from testkit.builders import run, runtime_pod
from testkit.harness import Harness
from testkit.queueing.shares import BY_TEAM, priority_class

LISTS = pytest.mark.parametrize("method", ["list_items", "list_pending"])


def waiting_run(name, rng):
    labels = {"team": rng.choice("abc")} | ({PRIORITY_LABEL: "urgent"} if rng.random() < 0.3 else {})
    return run(name, runtime=rng.choice("xyz"), labels=labels)


async def backlog(seed, count=20):
    rng = random.Random(seed)
    runs = [waiting_run(f"r{number:02}", rng) for number in range(count)]
    return await Harness(priority_class("urgent", 1000), *runs, kinds=BY_TEAM).start()


async def page_of(harness, method, token="", size=3):
    return await getattr(harness.inspector, method)(ListQuery(kind="Run", page_size=size, page_token=token))


@LISTS
@pytest.mark.parametrize("seed", range(4))
async def test_two_callers_get_each_run_that_stays_once(method, seed):
    rng = random.Random(seed)
    harness = await backlog(seed)
    staying = {f"r{number:02}" for number in range(20)}
    tokens = {"first": "", "second": ""}
    seen = {caller: Counter() for caller in tokens}
    for step in range(100):
        if not tokens:
            break
        caller = rng.choice(list(tokens))
        page = await page_of(harness, method, tokens.pop(caller))
        seen[caller].update(row.name for row in page.rows)
        if page.next_page_token:
            tokens[caller] = page.next_page_token

        if step % 3 == 0:
            staying.remove(gone := rng.choice(sorted(staying)))
            await harness.delete("Run", gone)
        harness.put(waiting_run(f"{rng.choice('az')}{step}", rng))
        harness.pump()
        if rng.random() < 0.5:
            await harness.drive()

    assert not tokens
    for counts in seen.values():
        assert staying <= counts.keys()
        assert set(counts.values()) == {1}


@LISTS
@pytest.mark.parametrize("is_other_server", [True, False], ids=["after a failover", "a repeated call"])
async def test_a_token_works_without_the_kept_listing(method, is_other_server):
    harness = await backlog(seed=1)
    token = ""
    for _ in range(4):
        page = await page_of(harness, method, token)
        again = await page_of(await backlog(seed=1) if is_other_server else harness, method, token)
        assert [row.name for row in again.rows] == [row.name for row in page.rows]
        token = page.next_page_token


async def test_a_new_leader_with_another_order_refuses_the_token():
    first = await page_of(await backlog(seed=1), "list_pending")
    successor = await backlog(seed=1)
    await successor.delete("Run", first.rows[0].name)
    successor.pump()
    with pytest.raises(PlacementError) as raised:
        await page_of(successor, "list_pending", first.next_page_token)
    assert raised.value.reason is Reason.STALE_EPOCH


async def test_a_run_that_was_bound_since_the_first_page_is_not_listed_as_waiting():
    harness = await Harness(*(run(f"r{number}") for number in range(9))).start()
    second = await page_of(harness, "list_pending", (await page_of(harness, "list_pending")).next_page_token)
    harness.put(runtime_pod(capacity={"runs": 8}))
    harness.pump()
    await harness.drive()
    assert [row.name for row in (await page_of(harness, "list_pending", second.next_page_token)).rows] == ["r8"]


async def queue_and_others():
    """Four queued Runs, and four that wait outside the queue because they name no runtime."""
    others = [run(f"o{number}", runtime="") for number in range(4)]
    return await Harness(*(run(f"q{number}", labels={"team": "a"}) for number in range(4)), *others).start()


async def third_page(harness, **changes):
    """Read two pages of one row with the unqueued items, and return a call that reads all the rest."""
    query = ListQuery(page_size=1, include_unqueued=True)
    for _ in range(2):
        query = replace(query, page_token=(await harness.inspector.list_pending(query)).next_page_token)
    return partial(harness.inspector.list_pending, replace(query, page_size=100, **changes))


@pytest.mark.parametrize(
    ("changes", "want"),
    [
        pytest.param({}, "q2 q3 o0 o1 o2 o3", id="the same query"),
        pytest.param({"include_unqueued": False}, "q2 q3", id="a caller who may see only the queue"),
        pytest.param({"selector": Selector((Requirement("team", Operator.EXISTS),))}, "q2 q3", id="another selector"),
    ],
)
async def test_a_token_gives_no_row_that_its_query_does_not_select(changes, want):
    read_rest = await third_page(await queue_and_others(), **changes)
    assert [row.name for row in (await read_rest()).rows] == want.split()


async def test_an_item_that_has_joined_the_queue_is_not_listed_as_outside_it():
    harness = await queue_and_others()
    read_rest = await third_page(harness)
    await harness.change("Run", "o1", {"spec": {"runtime": "py"}})
    harness.pump()
    assert harness.item("o1").uid in harness.service.queue
    assert [row.name for row in (await read_rest()).rows if not row.position] == ["o0", "o2", "o3"]


async def test_passing_over_unwanted_runs_yields_to_the_event_loop(monkeypatch):
    harness = await Harness(*(run(f"r{number}") for number in range(9))).start()
    monkeypatch.setattr(steps, "STEP_SECONDS", 0)
    monkeypatch.setattr(steps, "NEXT_STEP", ContextVar("next step", default=(next_step := AsyncMock())))
    assert not (await harness.inspector.list_items(ListQuery(kind="Run", pool="other"))).rows
    assert next_step.await_count == 9 + 9  # each name is sorted, and then passed over


def test_names_may_change_while_two_callers_sort_them():
    a, b, c, d = (("Run", "ns", name) for name in "abcd")
    names = SortedNames()
    for name in (d, c, b, a):
        names.add(name)
    first = names.sort()
    next(first)
    names.remove(d)
    names.remove(b)
    list(names.sort())
    list(first)
    assert names.after("Run", "", "", 9) == [a, c]


@pytest.mark.parametrize("size", [1, 2, 100])
@pytest.mark.parametrize(
    ("query", "want"),
    [
        pytest.param({}, "a-b/x a/x a/x-1 a/y ab/x b/x", id="all"),
        pytest.param({"namespace": "a"}, "a/x a/x-1 a/y", id="a namespace with which others begin"),
        pytest.param({"namespace": "b"}, "b/x", id="the last namespace"),
        pytest.param({"namespace": "aa"}, "", id="an empty namespace"),
        pytest.param({"names": frozenset({"y"})}, "a/y", id="few of many"),
    ],
)
async def test_items_are_listed_by_namespace_and_name(query, want, size, monkeypatch):
    monkeypatch.setattr(lists, "_NAMES_AT_ONCE", 2)
    names = [name.split("/") for name in ("b/x", "a/y", "a-b/x", "ab/x", "a/x-1", "a/x")]
    harness = await Harness(*(run(name, namespace=namespace) for namespace, name in names)).start()
    listed = []
    token = ""
    while token or not listed:
        page = await harness.inspector.list_items(ListQuery(kind="Run", page_size=size, page_token=token, **query))
        listed.append([f"{row.namespace}/{row.name}" for row in page.rows])
        token = page.next_page_token
    assert [name for names in listed for name in names] == want.split()


def test_the_oldest_listings_are_dropped(monkeypatch):
    monkeypatch.setattr(kept_listings, "MAX_KEPT_ROWS", 250)
    kept = KeptListings()
    handles = [kept.keep("scope", range(size)) for size in (100, 100, 100)]
    assert kept.take("other", handles[2]) is None
    assert [kept.take("scope", handle) for handle in handles] == [None, range(100), range(100)]
    assert kept.take("scope", kept.keep("scope", range(999))) == range(999)


@pytest.mark.parametrize("seed", range(3))
@pytest.mark.parametrize("is_tried", [True, False], ids=["unschedulable", "active"])
async def test_explain_has_the_positions_of_the_list(seed, is_tried):
    harness = await backlog(seed, count=12)
    if is_tried:
        await harness.drive()
    rows = (await page_of(harness, "list_pending", size=100)).rows
    assert [row.position for row in rows] == list(range(1, 13))
    pools = Counter(harness.item(row.name).pool for row in rows)
    for row in rows:
        place = (await harness.inspector.explain(ExplainRequest(harness.run(row.name)))).queue
        want = row.position, row.pool_position, 12, pools[harness.item(row.name).pool]
        assert (place.item.position, place.item.pool_position, place.of, place.pool_of) == want


@pytest.mark.parametrize("seed", range(12))
@pytest.mark.one_in(3)
async def test_explain_has_the_positions_of_the_list_if_shares_use_their_pools(seed):
    """An entry's key then grows with each turn of its share, and by another amount in each pool."""
    rng = random.Random(seed)
    pods = [runtime_pod(f"pod-{name}", runtime=name, capacity={"runs": rng.choice([1, 2, 4])}) for name in "xy"]
    harness = await Harness(priority_class("urgent", 1000), *pods, kinds=BY_TEAM).start()
    for number in range(24):
        harness.put(waiting_run(f"r{number:02}", rng))
        harness.pump()
        await harness.drive()
        await harness.advance(rng.choice([0, 0, 60]))  # the oldest of a share becomes due
    rows = (await page_of(harness, "list_pending", size=100)).rows
    assert len(rows) >= 16
    for row in rows:
        place = (await harness.inspector.explain(ExplainRequest(harness.run(row.name)))).queue
        assert (place.item.position, place.item.pool_position) == (row.position, row.pool_position)

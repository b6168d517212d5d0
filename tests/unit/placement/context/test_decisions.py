"""Which decisions are recorded, where their ids appear, and what a watcher sees."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import pytest

from berth_server.api.decisions import DecisionsRequest, DecisionsResult, Gap
from berth_server.api.errors import PlacementError, Reason
from berth_server.app.decision_log import log_decisions
from berth_server.inspection.watch import watch
from berth_server.placement.context import decisions
from testkit.builders import run, runtime_pod
from testkit.groups.group_objects import member_run, pod_group, stage
from testkit.harness import Harness


async def decided(count: int) -> Harness:
    """Start a service and record `count` unschedulable decisions for one Run."""
    harness = await Harness(run("a"), run("b", namespace="other")).start()
    for _ in range(count):
        await harness.plan("a")
    return harness


@asynccontextmanager
async def watching(harness: Harness, namespace: str = "") -> AsyncIterator[list[DecisionsResult]]:
    """Collect what a watcher is sent."""
    seen: list[DecisionsResult] = []

    async def collect() -> None:
        async for each in watch(harness.inspector, DecisionsRequest(namespace=namespace), harness.clock):
            seen.append(each)  # noqa: PERF401 - the stream has no end

    task = asyncio.create_task(collect())
    await harness.rest()
    yield seen
    assert task.cancel()
    await harness.rest()
    assert not len(harness.service.decisions._news)


@pytest.mark.parametrize(
    ("since_id", "want_numbers", "want_gap"),
    [
        pytest.param("", [3, 4, 5], None, id="from-the-oldest"),
        pytest.param("test-4", [5], None, id="resumes"),
        pytest.param("test-5", [], None, id="up-to-date"),
        pytest.param("test-2", [3, 4, 5], None, id="just-in-time"),
        pytest.param("test-1", [3, 4, 5], Gap(1, "test-2"), id="one-lost"),
        pytest.param("other-4", [3, 4, 5], Gap(0, "test-2"), id="another-process"),
        pytest.param("test-6", [3, 4, 5], Gap(0, "test-2"), id="never-issued"),
    ],
)
async def test_no_loss_is_silent(
    monkeypatch: pytest.MonkeyPatch, since_id: str, want_numbers: list[int], want_gap: Gap | None
) -> None:
    """A ring of three after five decisions."""
    monkeypatch.setattr(decisions, "CAPACITY", 3)
    answer = await (await decided(5)).inspector.decisions(DecisionsRequest(since_id))
    assert [each.id for each in answer.decisions] == [f"test-{number}" for number in want_numbers]
    assert (answer.gap, answer.resume_id) == (want_gap, "test-5")


async def test_large_gangs_evict_older_decisions(monkeypatch: pytest.MonkeyPatch) -> None:
    """The total number of placements is also bounded, but the newest decision is always kept."""
    monkeypatch.setattr(decisions, "MAX_PLACEMENTS", 2)
    members = [member_run(f"{group}{number}", group) for group in "gh" for number in range(3)]
    harness = await stage(runtime_pod(capacity={"runs": 6}), pod_group("g"), pod_group("h"), *members)
    await harness.drive()
    assert [(each.id, len(each.result.placements)) for each in harness.service.decisions] == [("test-2", 3)]


async def test_reads_and_repeats_are_not_decisions() -> None:
    """Only the call that reserves capacity is recorded, and its reservation carries the decision id."""
    harness = await Harness(run("a"), runtime_pod()).start()
    await harness.plan("a", dry_run=True)
    await harness.plan("a")
    await harness.plan("a")
    assert [each.id for each in harness.service.decisions] == [(await harness.reserve("a")).decision_id]


async def test_events_and_the_log_have_the_id(monkeypatch: pytest.MonkeyPatch) -> None:
    """This holds for placed and unschedulable items, and for the members of placed and unschedulable groups."""
    groups = [pod_group("g", 1), member_run("g1"), pod_group("h", 1), member_run("h1", "h", requests={"gpu": 1})]
    harness = await stage(runtime_pod(), run("a"), run("b", requests={"gpu": 2}), *groups)
    events: dict[str, str] = {}
    monkeypatch.setattr(
        harness.service.telemetry.recorder,
        "record",
        lambda ref, *_, decision_id="", **__: events.setdefault(ref.name, decision_id),
    )
    logging = asyncio.create_task(log_decisions(harness.service, harness.log))
    await harness.drive()
    await harness.advance(0.1)
    logging.cancel()
    names = {each.id: each.name for each in harness.service.decisions}
    assert [names[events[name]] for name in ("a", "b", "g1", "h1")] == ["a", "b", "g", "h"]
    assert [values["decision_id"] for event, values in harness.log.lines if event == "decision"] == list(names)


async def test_a_watcher_gets_each_decision_once() -> None:
    """The watcher gets the backlog immediately, then new decisions in batches."""
    harness = await decided(1)
    async with watching(harness) as seen:
        await harness.advance(1)
        for _ in range(3):
            await harness.plan("a")
            await harness.rest()
        await harness.advance(1)
    assert [[each.id for each in answer.decisions] for answer in seen] == [["test-1"], ["test-2"], ["test-3", "test-4"]]


async def test_other_namespaces_cause_only_heartbeats() -> None:
    """A heartbeat is sent at the start and every 15 seconds, each with an up-to-date cursor."""
    harness = await decided(0)
    async with watching(harness, "other") as seen:
        for _ in range(8):
            await harness.plan("a")
            await harness.advance(4)
    assert seen == [DecisionsResult([], each, namespace="other") for each in ("test-0", "test-4", "test-8")]


async def test_a_follower_refuses() -> None:
    """A follower has neither decisions nor reservations."""
    inspector = (await Harness(run("a"), leader=False).start()).inspector
    for call in (inspector.decisions(DecisionsRequest()), inspector.dump(redact=True)):
        with pytest.raises(PlacementError) as caught:
            await call
        assert caught.value.reason is Reason.NOT_LEADER

"""Remedies: every reason has one, and each suggested remedy is sufficient by itself."""

from typing import Any
from unittest.mock import AsyncMock

import pytest

from berth_server.framework.profile import build
from berth_server.inspection.remedies import backlog
from berth_server.kinds.pod.eligibility import Ownership
from berth_server.kinds.run.kind import run_kind
from testkit.builders import ago, avoids, run, runtime_pod, term
from testkit.explaining.asking import explain
from testkit.harness import Harness
from testkit.kinds import pod_kind
from testkit.queueing.shares import BY_TEAM, priority_class, team_run

OF_LACKS = {
    "Run": {"InsufficientCapacity"},
    "Pod": {
        "InsufficientCPU",
        "InsufficientMemory",
        "InsufficientEphemeralStorage",
        "InsufficientResource",
        "TooManyPods",
    },
}
"""Reasons whose remedy is derived from the missing resources."""
SMALL, LARGE = {"runs": 9, "gpu": 2}, {"runs": 9, "gpu": 8}
WANTS = run("r", requests={"gpu": 4})
ANOTHER = "1 more Runtime Pod like p1 (spec.replicas of Runtime py)"
LARGER = "1 more Runtime Pod of capacity gpu=4, runs={} (spec.replicas and spec.capacity.resources of Runtime py)"
LESS_OR_LARGER = ["a request for gpu=2 in place of gpu=4, in a new Run", LARGER.format(9)]


@pytest.mark.parametrize("kind", [run_kind(), pod_kind(Ownership())], ids=["Run", "Pod"])
def test_every_reason_has_a_remedy(kind) -> None:
    words = {reason for _, reason in build("default", (), kind.plugins).reasons}
    assert words == {*kind.messages.remedies, *OF_LACKS[kind.name]}


@pytest.mark.parametrize(
    ("objects", "want"),
    [
        pytest.param([], [LARGER.format(2)], id="nobody"),
        pytest.param(
            [runtime_pod("p1", capacity=LARGE), run("a", on=runtime_pod("p1"), requests={"gpu": 5})],
            [ANOTHER, "the end of 1 Run on p1"],
            id="one-that-ends",
        ),
        pytest.param(
            [
                runtime_pod("p1", capacity=LARGE),
                *(run(name, on=runtime_pod("p1"), requests={"gpu": 2}) for name in "abcd"),
            ],
            [ANOTHER, "the end of 2 Runs on p1"],
            id="several-that-end",
        ),
        pytest.param(
            [runtime_pod("p1", capacity=SMALL)],
            LESS_OR_LARGER,
            id="larger-than-any",
        ),
        pytest.param(
            [runtime_pod("p1", capacity=LARGE, stamp=ago(60)), runtime_pod("p2", capacity=SMALL, stamp=ago(60))],
            ["a fresh heartbeat from p1 (check the runtimed)", ANOTHER],
            id="silent",
        ),
        pytest.param(
            [runtime_pod("p1", capacity=SMALL, stamp=ago(60)), runtime_pod("p2", capacity=SMALL)],
            LESS_OR_LARGER,
            id="silent-and-too-small",
        ),
    ],
)
async def test_each_is_enough(objects: list[Any], want: list[str]) -> None:
    """A heartbeat is not suggested for a stale candidate that is also too small."""
    told = await explain(await Harness(WANTS, *objects).start())
    assert list(told.would_fit_if) == want


async def test_what_must_go_together() -> None:
    """If every candidate has several reasons, each remedy removes all of them."""
    there = runtime_pod("p1", capacity=SMALL)
    other = run("other", on=there, labels={"app": "loud"}, requests={"gpu": 1})
    asks = run("r", requests={"gpu": 2}, affinity=avoids(term(app="loud")))
    told = await explain(await Harness(asks, there, other).start())
    assert list(told.would_fit_if) == [ANOTHER, "the end of 1 Run on p1"]


@pytest.mark.parametrize(
    ("team", "priority", "want"),
    [
        pytest.param("a", (), 4, id="last-in-line"),
        pytest.param("b", (), 1, id="smaller-share"),
        pytest.param("a", ("urgent",), 1, id="higher-priority"),
    ],
)
async def test_the_count_of_pods_follows_the_order_of_the_queue(team, priority, want) -> None:
    pod = runtime_pod(capacity={"runs": 1})
    others = [team_run("busy", "a", on=pod), *(team_run(name, "a", age=900) for name in "xyz")]
    harness = Harness(priority_class("urgent", 9), pod, *others, team_run("r", team, *priority), kinds=BY_TEAM)
    remedy = (await explain(await harness.start())).remedies[0]
    assert (remedy.count, remedy.steps) == (want, ["4 more Runtime Pods would start all 4 waiting Runs."])


async def test_a_run_that_ends_leaves_its_share() -> None:
    """Without its running Run, team a is level with team b, and has the older Run."""
    pod = runtime_pod(capacity={"runs": 1})
    harness = Harness(pod, team_run("busy", "a", on=pod), team_run("r", "a", age=90), team_run("x", "b"), kinds=BY_TEAM)
    assert "the end of 1 Run on p1" in (await explain(await harness.start())).would_fit_if


@pytest.mark.parametrize(
    ("capacity", "want", "most_plays"),
    [
        pytest.param({"runs": 1, "memory": 1000}, 31, 4, id="one slot each"),
        pytest.param({"runs": 4, "memory": 1000}, 8, 5, id="four slots each"),
        pytest.param({"runs": 9, "memory": 290}, 16, 13, id="memory is wasted"),
    ],
)
async def test_a_backlog_of_different_runs_is_played_a_few_times(capacity, want, most_plays, monkeypatch) -> None:
    full = runtime_pod("p1", capacity=capacity)
    busy = [run(f"busy{number}", on=full) for number in range(capacity["runs"])]
    waiting = [run(f"r{number:02}", requests={"memory": 100 + number}) for number in range(40)]
    harness = await Harness(full, *busy, *waiting).start()
    monkeypatch.setattr(backlog, "fill", cycles := AsyncMock(wraps=backlog.fill))
    assert (await explain(harness, "r30")).remedies[0].count == want
    assert cycles.await_count <= most_plays * len(waiting)

    for number in range(want):
        harness.put(runtime_pod(f"new{number}", capacity=capacity))
    harness.pump()
    await harness.drive()
    assert harness.item("r30").assigned


@pytest.mark.parametrize("slots", [1, 2])
async def test_a_run_ahead_that_fits_nowhere_takes_nothing_from_a_remedy(slots) -> None:
    full = runtime_pod("p1", capacity={"runs": slots})
    busy = run("busy", on=full, requests={"runs": slots})
    harness = await Harness(full, busy, run("a", requests={"gpu": 1}), run("r", requests={"runs": slots})).start()
    assert (await explain(harness, "r")).remedies[0].count == 1

"""Remedies: every reason has one, and each suggested remedy is sufficient by itself."""

from typing import Any

import pytest

from berth_server.framework.profile import build
from berth_server.kinds.pod.eligibility import Ownership
from berth_server.kinds.run.kind import run_kind
from testkit.builders import ago, avoids, run, runtime_pod, term
from testkit.explaining.asking import explain
from testkit.harness import Harness
from testkit.kinds import pod_kind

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


@pytest.mark.parametrize("kind", [run_kind(), pod_kind(Ownership())], ids=["Run", "Pod"])
def test_every_reason_has_a_remedy(kind) -> None:
    words = {reason for _, reason in build("default", (), kind.plugins).reasons}
    assert words == {*kind.messages.remedies, *OF_LACKS[kind.name]}


@pytest.mark.parametrize(
    ("objects", "want"),
    [
        pytest.param([], ["a Runtime Pod of runtime py"], id="nobody"),
        pytest.param(
            [runtime_pod("p1", capacity=LARGE), run("a", on=runtime_pod("p1"), requests={"gpu": 5})],
            ["1 more gpu free on p1 (one Run there uses that much)", "another Runtime Pod like p1"],
            id="one-that-ends",
        ),
        pytest.param(
            [
                runtime_pod("p1", capacity=LARGE),
                *(run(name, on=runtime_pod("p1"), requests={"gpu": 2}) for name in "abcd"),
            ],
            ["4 more gpu free on p1", "another Runtime Pod like p1"],
            id="several-that-end",
        ),
        pytest.param(
            [runtime_pod("p1", capacity=SMALL)],
            ["another Runtime Pod of runtime py with gpu=4"],
            id="larger-than-any",
        ),
        pytest.param(
            [runtime_pod("p1", capacity=LARGE, stamp=ago(60)), runtime_pod("p2", capacity=SMALL, stamp=ago(60))],
            ["a fresh heartbeat from a stale Runtime Pod (check its runtimed)"],
            id="silent",
        ),
        pytest.param(
            [runtime_pod("p1", capacity=SMALL, stamp=ago(60)), runtime_pod("p2", capacity=SMALL)],
            ["another Runtime Pod of runtime py with gpu=4"],
            id="silent-and-too-small",
        ),
    ],
)
async def test_each_is_enough(objects: list[Any], want: list[str]) -> None:
    """A heartbeat is not suggested for a stale candidate that is also too small."""
    told = await explain(await Harness(WANTS, *objects).start())
    assert list(told.would_fit_if) == want


async def test_what_must_go_together() -> None:
    """If every candidate has several reasons, the remedies for the one with the fewest are combined."""
    there = runtime_pod("p1", capacity=SMALL)
    other = run("other", on=there, labels={"app": "loud"}, requests={"gpu": 1})
    asks = run("r", requests={"gpu": 2}, affinity=avoids(term(app="loud")))
    told = await explain(await Harness(asks, there, other).start())
    assert list(told.would_fit_if) == [
        (
            "1 more gpu free on p1 (one Run there uses that much)"
            " and a Runtime Pod without the Runs that match its anti-affinity"
        )
    ]

"""RuntimePodAvailability checks the Pod's state first, and then its capacity for each resource."""

from dataclasses import replace
from typing import Any

import numpy as np
import pytest

from berth_server.framework.cycle import Cycle
from berth_server.framework.extension_points import NearestRejectedRow
from berth_server.objects.candidate import Candidate, Lack
from berth_server.objects.quantity import MAX_UNITS
from testkit.builders import candidate, cycle_of, item, reasons_in, state_of

FULL = {"runs": 2}


def cycle_on(*things: Any, **requests: Any) -> Cycle:
    """Build a cycle for a Run with these requests, in a state that holds `things`."""
    return cycle_of(state_of(*things), item("judged", requests=requests))


@pytest.mark.parametrize(
    ("pod", "requests", "want"),
    [
        pytest.param(candidate(), {}, "", id="room"),
        pytest.param(candidate(terminating=True), {}, "RuntimePodTerminating", id="terminating"),
        pytest.param(candidate(ready=False), {}, "RuntimePodNotReady", id="not ready"),
        pytest.param(candidate(age=15.1), {}, "StaleHeartbeat", id="stale"),
        pytest.param(candidate(age=-31.0), {}, "SkewedClock", id="skewed"),
        pytest.param(candidate(invalid=True), {}, "InvalidCapacity", id="capacity that can't be read"),
        pytest.param(candidate(), {"gpu": 1}, "ResourceNotAdvertised", id="not advertised by anybody"),
        pytest.param(candidate(), {"runs": 3}, "InsufficientCapacity", id="more than there is"),
        pytest.param(candidate(), {"runs": 2}, "", id="exactly what there is"),
        pytest.param(candidate(capacity={"runs": 0}), {}, "InsufficientCapacity", id="drained"),
        pytest.param(candidate(capacity={"gpu": 0}), {"gpu": 1}, "InsufficientCapacity", id="none left is not absent"),
        pytest.param(candidate(capacity={"gpu": 0}), {"gpu": 0}, "", id="0 asks for nothing"),
        pytest.param(candidate(), {"gpu": 1, "runs": 9}, "ResourceNotAdvertised", id="absent before short"),
        pytest.param(
            candidate(ready=False, age=99.0), {"gpu": 1}, "RuntimePodNotReady", id="its own state before capacity"
        ),
        pytest.param(candidate(invalid=True), {"gpu": 1}, "InvalidCapacity", id="unreadable before absent"),
        pytest.param(candidate(capacity={"mem": MAX_UNITS}), {"mem": MAX_UNITS}, "", id="2^62 fits into 2^62"),
        pytest.param(
            candidate(capacity={"mem": MAX_UNITS + 5}), {"mem": MAX_UNITS + 1}, "InsufficientCapacity", id="never fits"
        ),
        pytest.param(
            candidate(capacity={"mem": 1}),
            {"mem": 2**63 - 1},
            "InsufficientCapacity",
            id="the largest request there is",
        ),
    ],
)
def test_one_pod(pod: Candidate, requests: dict[str, int], want: str) -> None:
    """The first check that fails gives the reason."""
    assert reasons_in(cycle_on(pod, **requests)) == {"p1": want}


@pytest.mark.parametrize(
    ("used", "requests", "want"),
    [
        pytest.param({"runs": 1}, {}, "", id="one of two taken"),
        pytest.param({"runs": 2}, {}, "InsufficientCapacity", id="full"),
        pytest.param({"runs": 1, "gpu": 5}, {}, "", id="overcommitted in what is not asked for"),
        pytest.param(
            {"runs": 1, "gpu": 5}, {"gpu": 1}, "InsufficientCapacity", id="overcommitted in what is asked for"
        ),
        pytest.param({"gpu": MAX_UNITS}, {"gpu": 2**63 - 1}, "InsufficientCapacity", id="sums would wrap"),
        pytest.param({"ghost": 7}, {"ghost": 1}, "ResourceNotAdvertised", id="used but not advertised"),
    ],
)
def test_use_counts(used: dict[str, int], requests: dict[str, int], want: str) -> None:
    """Only requested resources are checked, and `runs` is always requested."""
    pod = candidate(capacity={"gpu": 4})
    assert reasons_in(cycle_on(pod, item("other", on="p1", requests=used), **requests)) == {"p1": want}


def test_rows_of_one_pool_differ() -> None:
    """ResourceNotAdvertised applies only to the Pods that lack the resource."""
    cycle = cycle_on(
        candidate("with", capacity={"gpu": 1}),
        candidate("without"),
        candidate("short", capacity={"gpu": 1}),
        candidate("down", ready=False),
        item("other", on="short", requests={"gpu": 1}),
        gpu=1,
    )
    assert reasons_in(cycle) == {
        "down": "RuntimePodNotReady",
        "short": "InsufficientCapacity",
        "with": "",
        "without": "ResourceNotAdvertised",
    }


@pytest.mark.parametrize(
    ("pod", "requests", "want"),
    [
        pytest.param(candidate(ready=False), {}, "", id="the reason says it all"),
        pytest.param(candidate(), {"gpu": 1}, "gpu: not advertised", id="absent"),
        pytest.param(candidate(), {"zap": 1, "gpu": 1}, "gpu: not advertised", id="the first that is absent"),
        pytest.param(candidate(), {"runs": 3}, "runs: needs 3, 1 free", id="short"),
        pytest.param(
            candidate(capacity={"gpu": 1, "mem": 9}), {"gpu": 2, "mem": 10}, "gpu: needs 2, 1 free", id="first short"
        ),
        pytest.param(candidate(capacity={"runs": 0}), {}, "runs: needs 1, 0 free", id="never less than none"),
    ],
)
def test_details(pod: Candidate, requests: dict[str, int], want: str) -> None:
    """The detail names the first missing or insufficient resource, with amounts."""
    cycle = cycle_on(pod, item("other", on="p1"), **requests)
    assert cycle.detail(0, int(cycle.filter()[0])) == want


def test_nearest_miss() -> None:
    """The nearest miss has the fewest insufficient resources, then the smallest shortfall, then the first name."""
    cycle = cycle_on(
        candidate("a", capacity={"gpu": 1, "mem": 1}),
        candidate("b", capacity={"gpu": 8, "mem": 1}),
        candidate("c", capacity={"gpu": 8, "mem": 3}),
        candidate("d", capacity={"gpu": 8, "mem": 3}),
        candidate("e", capacity={"gpu": 3, "mem": 3}),
        gpu=4,
        mem=4,
    )
    code = int(cycle.filter()[0])
    assert cycle.nearest(np.arange(5), code) == NearestRejectedRow(2, lacks=(Lack("mem", 4, 3),))
    least = NearestRejectedRow(1, lacks=(Lack("mem", 4, 1),))
    assert cycle.nearest(np.array([0, 1]), code) == least
    assert cycle.nearest(np.array([1, 4]), code) == least, "short of one thing, if of more of it"
    assert cycle.nearest(np.array([0, 1]), code - 2) is None, "an unavailable Pod has no nearest miss"


@pytest.mark.parametrize(
    ("capacity", "held", "want"),
    [
        pytest.param(
            8, 7, NearestRejectedRow(1, lacks=(Lack("gpu", 4, 2),)), id="the hold makes the larger Pod the worse one"
        ),
        pytest.param(3, 2, NearestRejectedRow(1, lacks=(Lack("gpu", 4, 2),)), id="the hold adds to a shortfall"),
        pytest.param(8, 5, NearestRejectedRow(0, lacks=(Lack("gpu", 4, 3),)), id="nearest in spite of the hold"),
    ],
)
def test_nearest_miss_counts_held_capacity(capacity: int, held: int, want: NearestRejectedRow) -> None:
    """Capacity that is held for a nominated Run is not free."""
    nominee = replace(item("nominee", requests={"gpu": held}), nominated="a")
    cycle = cycle_on(candidate("a", capacity={"gpu": capacity}), candidate("b", capacity={"gpu": 2}), nominee, gpu=4)
    assert reasons_in(cycle) == {"a": "InsufficientCapacity", "b": "InsufficientCapacity"}
    assert cycle.nearest(np.arange(2), int(cycle.filter()[0])) == want

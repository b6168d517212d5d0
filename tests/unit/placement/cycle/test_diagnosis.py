"""The diagnosis: reasons ordered by count, then by filter order, in a message with only reasons and counts."""

from typing import Any

import numpy as np
import pytest

from berth_server.framework.engine import Engine
from berth_server.kinds.run.kind import run_kind
from berth_server.objects.candidate import Candidate, CandidateRef
from berth_server.objects.item import Item
from berth_server.placement.cycle.diagnosis import diagnose_rows, invalid_spec_diagnosis, summarize
from testkit.builders import DEFAULT_PROFILE, candidate, cycle_of, item, joins, state_of, term

STALE = [candidate(f"stale{number}", age=99.0) for number in range(3)]
DOWN = [candidate(f"down{number}", ready=False) for number in range(3)]
FULL = [candidate(f"full{number}", capacity={"runs": 0}) for number in range(4)]
JUDGED = item("judged")


@pytest.mark.parametrize(
    ("things", "judged", "want"),
    [
        pytest.param([], JUDGED, "0/0 runtime pods: NoRuntimePods", id="an empty pool"),
        pytest.param([candidate()], JUDGED, "", id="something is feasible"),
        pytest.param([candidate(), *FULL], JUDGED, "", id="something is feasible among others"),
        pytest.param(STALE[:1], JUDGED, "0/1 runtime pods: 1 StaleHeartbeat", id="one"),
        pytest.param(
            [*STALE, *FULL, *DOWN],
            JUDGED,
            "0/10 runtime pods: 4 InsufficientCapacity, 3 RuntimePodNotReady, 3 StaleHeartbeat",
            id="by count, then in filter-chain order",
        ),
        pytest.param(
            [candidate("free1"), candidate("free2"), *FULL[:1], *DOWN[:1]],
            item("judged", affinity=joins(term(app="web"))),
            "0/4 runtime pods: 2 UnsatisfiedRunAffinity, 1 RuntimePodNotReady, 1 InsufficientCapacity",
            id="reasons of several plugins",
        ),
    ],
)
def test_the_text_of_a_run_that_waits(things: list[Candidate], judged: Item, want: str) -> None:
    """The full diagnosis and the summary of a decision agree."""
    state = state_of(*things)
    cycle = cycle_of(state, judged)
    found = diagnosed(cycle)
    assert found.message == want
    decision = Engine(DEFAULT_PROFILE).decide(cycle_of(state, judged))
    summary = summarize(cycle, decision.counts, run_kind())
    assert (summary.considered, summary.feasible, summary.message) == (found.considered, found.feasible, found.message)
    assert [(one.reason, one.count) for one in summary.reasons] == [(one.reason, one.count) for one in found.reasons]


def diagnosed(cycle):
    codes = cycle.filter()
    return diagnose_rows(cycle, np.arange(len(codes)), codes, run_kind())


def test_counts_add_up() -> None:
    """Every candidate is feasible or has exactly one reason, even when some candidate is feasible."""
    cycle = cycle_of(state_of(candidate(), *STALE, *FULL), JUDGED)
    found = diagnosed(cycle)
    assert (found.considered, found.feasible) == (8, 1)
    assert [(one.plugin, one.reason, one.count) for one in found.reasons] == [
        ("RuntimePodAvailability", "InsufficientCapacity", 4),
        ("RuntimePodAvailability", "StaleHeartbeat", 3),
    ]


def test_names_and_numbers_stand_beside_the_text() -> None:
    """The nearest miss is reported with its reason, but never in the status message."""
    near = candidate("near", capacity={"gpu": 3})
    cycle = cycle_of(state_of(near, candidate("far", capacity={"gpu": 1})), item("judged", requests={"gpu": 4}))
    found = diagnosed(cycle)
    (reason,) = found.reasons
    assert (reason.nearest_miss, reason.nearest) == ("gpu: needs 4, 3 free", CandidateRef("near", "ns/near"))
    assert found.message == "0/2 runtime pods: 2 InsufficientCapacity"


def test_the_summary_of_a_decision_has_counts_alone() -> None:
    """The nearest miss is not computed on the hot path."""
    cycle = cycle_of(state_of(*FULL), JUDGED)
    (reason,) = summarize(cycle, [0] * 8 + [4], run_kind()).reasons
    assert (reason.reason, reason.count, reason.nearest_miss, reason.nearest) == ("InsufficientCapacity", 4, "", None)


def test_the_text_is_bounded() -> None:
    """The message contains only reason names and counts, so user input cannot make it longer."""
    longest = sum(len(f", 1000000 {reason}") for _, reason in DEFAULT_PROFILE.reasons)
    assert longest < 1024
    names: Any = [candidate(f"{'n' * 200}{number}", age=99.0) for number in range(5)]
    cycle = cycle_of(state_of(*names), item("judged", requests={"r" * 60: 1}))
    assert diagnosed(cycle).message == "0/5 runtime pods: 5 StaleHeartbeat"


def test_a_fault_of_the_item_itself() -> None:
    """No candidate is evaluated, and the reason carries the validation error."""
    found = invalid_spec_diagnosis("InvalidResources", "spec.resources: is odd")
    assert (found.considered, found.feasible, found.message) == (0, 0, "InvalidResources")
    assert [(one.reason, one.nearest_miss) for one in found.reasons] == [("InvalidResources", "spec.resources: is odd")]

"""Tests the oracle's scores and choice on hand-computed cases."""

from fractions import Fraction

import pytest

from testkit.oracle.build import active, asks, avoids, decide, joins, run, runtime_pod, term
from testkit.oracle.rules import Verdict
from testkit.oracle.scores import normalize_load, normalize_preference


def column(verdict: Verdict, plugin: str) -> dict[str, tuple[int, int, int]]:
    """Return one plugin's scores by Pod name."""
    return {name: score.plugins[plugin] for name, score in verdict.scores.items()}


@pytest.mark.parametrize(
    ("ratios", "want_scores"),
    [
        pytest.param([], [], id="none"),
        pytest.param([3], [100], id="alone"),
        pytest.param([1, 1], [100, 100], id="two equal"),
        pytest.param([1, 2], [100, 0], id="two"),
        pytest.param([0, 0, 0], [100, 100, 100], id="all equal"),
        pytest.param([3, 2, 2, 1, 1], [0, 50, 50, 100, 100], id="groups take their first position"),
        pytest.param([1, 2, 2, 2], [100, 66, 66, 66], id="a group at the end"),
        pytest.param([1, 2, 3, 4], [100, 66, 33, 0], id="rounded down"),
    ],
)
def test_ranks(ratios: list[int], want_scores: list[int]) -> None:
    """Tied Pods whose first position is s of n all score (n-1-s)*100 // (n-1)."""
    loads = {str(i): (Fraction(ratio), Fraction(ratio)) for i, ratio in enumerate(ratios)}
    assert list(normalize_load(loads).values()) == want_scores


@pytest.mark.parametrize(
    ("wishes", "want_scores"),
    [
        pytest.param([0, 0], [0, 0], id="nothing satisfied"),
        pytest.param([1, 3, 0], [33, 100, 0], id="scaled to the largest"),
        pytest.param([200, 150], [100, 75], id="above 100"),
    ],
)
def test_preference_is_scaled(wishes: list[int], want_scores: list[int]) -> None:
    """The largest sum of weights scores 100, and the others raw*100 // max."""
    assert list(normalize_preference({str(i): wish for i, wish in enumerate(wishes)}).values()) == want_scores


def test_load_looks_at_every_advertised_resource() -> None:
    """The load is the largest ratio of any resource, requested or not. The raw score is in millionths, rounded down."""
    p1, p2, p3 = (
        runtime_pod("p1", runs="3"),
        runtime_pod("p2", runs="10", gpu="4", tpu="0"),
        runtime_pod("p3", runs="10"),
    )
    holders = [active("b", p2, resources=asks(gpu="3")), active("c", p3, resources=asks(runs="2"))]
    want_scores = {"p1": (333_333, 50, 50), "p2": (750_000, 0, 0), "p3": (300_000, 100, 100)}
    assert column(decide(run(), p1, p2, p3, *holders), "LeastLoaded") == want_scores


def test_equal_largest_ratios_are_told_apart_by_their_sum() -> None:
    """The sum of ratios decides between Pods whose largest ratio is the same."""
    p1, p2 = runtime_pod("p1", runs="2", gpu="4"), runtime_pod("p2", runs="2", gpu="4")
    verdict = decide(run(), p1, p2, active("b", p1, resources=asks(gpu="1")), active("c", p2), active("d", p1))
    assert verdict.chosen == "p2"
    verdict = decide(run(), p1, p2, run("b", resources=asks(gpu="1"), status={"phase": "Ready", "assignedPod": "p1"}))
    assert column(verdict, "LeastLoaded") == {"p1": (1_000_000, 0, 0), "p2": (500_000, 100, 100)}
    gpus = [runtime_pod("p1", runs="2", gpu="4"), runtime_pod("p2", runs="2", gpu="5")]
    verdict = decide(run(resources=asks(gpu="1")), *gpus)
    assert column(verdict, "LeastLoaded") == {"p1": (500_000, 0, 0), "p2": (500_000, 100, 100)}


def test_load_is_exact_where_doubles_are_not() -> None:
    """Capacities of 2^53 and 2^53+1 differ, and the raw score of an overcommitted Pod saturates at the int64 limit."""
    pods = [runtime_pod("p1", mem=str(2**53)), runtime_pod("p2", mem=str(2**53 + 1))]
    assert decide(run(resources=asks(mem=str(2**53))), *pods).chosen == "p2"
    tiny = runtime_pod("p1", mem="1")
    holder = active("b", tiny, resources=asks(mem=str(2**62)))
    assert column(decide(run(), tiny, holder), "LeastLoaded") == {"p1": (2**63 - 1, 100, 100)}


def test_capacity_above_the_limit_counts_as_the_limit() -> None:
    """Pods that advertise 2^62 and 10E are equally loaded."""
    pods = [runtime_pod("p1", mem=str(2**62)), runtime_pod("p2", mem="10E")]
    verdict = decide(run(resources=asks(mem=str(2**61))), *pods)
    assert column(verdict, "LeastLoaded") == dict.fromkeys(("p1", "p2"), (500_000, 100, 100))


def test_ranks_are_taken_over_feasible_pods() -> None:
    """A rejected Pod does not count in the ranking."""
    full = runtime_pod("p0", runs="1")
    verdict = decide(run(), full, runtime_pod("p1", runs="4"), active("b", full))
    assert column(verdict, "LeastLoaded") == {"p1": (250_000, 100, 100)}


def test_preference_sums_the_weights_that_a_pod_satisfies() -> None:
    """A Pod satisfies a preferred affinity term if it has a target, and an anti-affinity term if it has none."""
    p1, p2, p3 = (runtime_pod(name, runs="9") for name in ("p1", "p2", "p3"))
    affinity = joins(preferred=[(10, term(app="web"))]) | avoids(preferred=[(30, term(app="db"))])
    others = [active("b", p1, labels={"app": "web"}), active("c", p2, labels={"app": "db"})]
    verdict = decide(run(affinity=affinity), p1, p2, p3, *others)
    want_scores = {"p1": (40, 100, 100), "p2": (0, 0, 0), "p3": (30, 75, 75)}
    assert column(verdict, "PreferredRunAffinity") == want_scores
    assert {name: score.total for name, score in verdict.scores.items()} == {"p1": 150, "p2": 50, "p3": 175}
    assert verdict.chosen == "p3"


def test_tie_goes_to_the_smallest_name() -> None:
    """Ties are broken by name in string order, so p10 comes before p9."""
    assert decide(run(), runtime_pod("p9"), runtime_pod("p10"), runtime_pod("p11", runs="1")).chosen == "p10"

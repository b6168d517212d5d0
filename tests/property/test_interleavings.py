"""Every interleaving around a bind preserves CAP, ONE and SAME, requeues each item that fits, and leaks nothing."""

from itertools import combinations
from random import Random

import pytest

from testkit.property.interleavings import CHANGES, ONE_RUN, TWO_RUNS, Search
from testkit.sampling import sampled
from tests.conftest import base_seed

DRIVER = ("driver",)
BOTH = ("driver", "client")
LEAST_STATES = 80
PAIRS = 8
"""How many of the 45 pairs of changes are sampled, using the seed."""


def pairs() -> list[tuple[str, str]]:
    """Sample pairs of changes to API objects."""
    return Random(base_seed()).sample(list(combinations(CHANGES, 2)), PAIRS)


@pytest.mark.parametrize("change", sampled(CHANGES))
async def test_one_run_and_one_change(change: str) -> None:
    """The driver binds one Run while one external change happens, at any point."""
    search = Search(ONE_RUN, DRIVER, [change], most=8)
    await search.go()
    assert search.states >= LEAST_STATES


@pytest.mark.slow
async def test_one_run_and_two_owners() -> None:
    """The driver and a client compete for the same Run."""
    search = Search(ONE_RUN, BOTH, [], most=8)
    await search.go()
    assert search.states >= LEAST_STATES


@pytest.mark.slow
async def test_two_runs_and_one_slot() -> None:
    """The driver and a client compete for one slot, each with either of two Runs."""
    search = Search(TWO_RUNS, BOTH, [], most=5)
    await search.go()
    assert search.states >= LEAST_STATES


@pytest.mark.slow
@pytest.mark.parametrize("changes", pairs(), ids=" + ".join)
async def test_one_run_and_two_changes(changes: tuple[str, str]) -> None:
    """The driver binds one Run while two external changes happen."""
    search = Search(ONE_RUN, DRIVER, changes, most=7)
    await search.go()
    assert search.states >= LEAST_STATES


@pytest.mark.slow
async def test_two_runs_and_one_slot_for_longer() -> None:
    search = Search(TWO_RUNS, BOTH, [], most=6)
    await search.go()
    assert search.states >= LEAST_STATES

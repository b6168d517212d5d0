"""Every order of what can happen around a bind keeps CAP, ONE and SAME, wakes whoever fits, and leaves nothing over."""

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
"""Of the 45 pairs of changes, drawn with the seed."""


def pairs() -> list[tuple[str, str]]:
    """Draw pairs of changes of the API."""
    return Random(base_seed()).sample(list(combinations(CHANGES, 2)), PAIRS)


@pytest.mark.parametrize("change", sampled(CHANGES))
async def test_one_run_and_one_change(change: str) -> None:
    """The driver binds one Run, and somebody changes the API once, at any moment."""
    search = Search(ONE_RUN, DRIVER, [change], most=8)
    await search.go()
    assert search.states >= LEAST_STATES


@pytest.mark.slow
async def test_one_run_and_two_owners() -> None:
    """The driver and a client want the same Run."""
    search = Search(ONE_RUN, BOTH, [], most=8)
    await search.go()
    assert search.states >= LEAST_STATES


@pytest.mark.slow
async def test_two_runs_and_one_slot() -> None:
    """The driver and a client want the slot, each for any of two Runs."""
    search = Search(TWO_RUNS, BOTH, [], most=5)
    await search.go()
    assert search.states >= LEAST_STATES


@pytest.mark.slow
@pytest.mark.parametrize("changes", pairs(), ids=" + ".join)
async def test_one_run_and_two_changes(changes: tuple[str, str]) -> None:
    """The driver binds one Run, and two things happen meanwhile."""
    search = Search(ONE_RUN, DRIVER, changes, most=7)
    await search.go()
    assert search.states >= LEAST_STATES


@pytest.mark.slow
async def test_two_runs_and_one_slot_for_longer() -> None:
    """The same as above, one step further."""
    search = Search(TWO_RUNS, BOTH, [], most=6)
    await search.go()
    assert search.states >= LEAST_STATES

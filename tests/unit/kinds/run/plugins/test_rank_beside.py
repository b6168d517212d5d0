"""`best_beside`, which combines LeastLoaded with other scores, is compared with a full ranking."""

from random import Random

import numpy as np
import pytest

from berth_server.kinds.run.plugins.least_loaded import best_beside
from testkit.seeds import base_seed


def by_ranking(loads: list[tuple[int, int]], others: list[int], weight: int) -> int:
    """Return the first row with the highest total, computing every rank by brute force."""
    count = len(loads)
    totals = []
    for load, other in zip(loads, others, strict=True):
        rank = sum(each < load for each in loads)
        own = (count - 1 - rank) * 100 // (count - 1) if count > 1 else 100
        totals.append(own * weight + other)
    return totals.index(max(totals))


@pytest.mark.one_in(3)
@pytest.mark.parametrize("number", range(300))
def test_the_best_row_is_that_of_ranking_all(number: int) -> None:
    """Covers many ties in loads and scores, small and large pools, and several weights."""
    rng = Random(base_seed() + number)
    count = rng.choice((1, 2, 3, 7, 60, 250))
    spread = rng.choice((1, 3, 1000))
    loads = [(rng.randrange(spread), rng.randrange(spread)) for _ in range(count)]
    others = [rng.choice((0, 1, 50, 99, 100, 300)) for _ in range(count)]
    weight = rng.choice((0, 1, 2, 10))
    columns = (np.array([load[0] for load in loads]), np.array([load[1] for load in loads]))

    found = best_beside(columns, np.array(others), weight)

    assert found == by_ranking(loads, others, weight)


def test_too_many_groups_are_left_to_a_sort() -> None:
    """If the other scores differ in nearly every row, sorting is cheaper."""
    loads = (np.arange(200), np.zeros(200, np.int64))

    assert best_beside(loads, np.arange(200), 10) is None

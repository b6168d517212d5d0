"""The limits that the searches for victims share.

A search cannot try everything, so it must stop at some point. The limits count *work* instead of time, so that the same
cluster gives the same victims on every machine and in a replay. Reading one unit of victims is a work of 1, and so is
trying one partial set of victims. The other charges are in proportion to their time in a profile.
"""

from typing import Final

import numpy as np

SEARCH_WORK: Final = 12_000
"""The work of one search for a group, which is about a quarter of a second. Greedy passes may need more."""
SUBSET_WORK: Final = SEARCH_WORK // 5
"""The work of a second search, among the victims of the first."""
BUDGET_WORK: Final = 4 * SEARCH_WORK
"""The work of a further search, if the first has found no victims within the disruption budgets."""
STEP_WORK: Final = 10
"""The work of choosing a row or a domain, which takes several array operations."""
FILTER_WORK: Final = 30
"""The work of running the filters once, with a new view and PreFilter."""
SKIP_WORK: Final = STEP_WORK // 2
"""The work of looking at a row and passing it over."""
MAX_TIE_WORK: Final = 300
"""The work for solutions that only tie with the best. A uniform cluster has thousands, and they gain little."""

ROWS_PER_BATCH: Final = 6
"""For how many rows the real victims are read before the cheapest row is tried.

The index ranks the rows only roughly, and reading the victims of all rows is slow.
"""
MAX_ALIKE_ROWS: Final = 4
"""How many rows with items of the same templates are tried for a tie.

The victims on such rows differ in little but age, so the work is better spent on other rows.
"""
MAX_PRIORITIES: Final = 12
"""How many distinct priorities are tried. Each needs its own search, and few clusters have more PriorityClasses."""


def sample_priorities(ascending: list[int]) -> list[int]:
    """Return at most MAX_PRIORITIES of the priorities, evenly spaced and including the first and the last."""
    if len(ascending) <= MAX_PRIORITIES:
        return ascending
    positions = np.linspace(0, len(ascending) - 1, MAX_PRIORITIES)
    return [ascending[round(position)] for position in positions]

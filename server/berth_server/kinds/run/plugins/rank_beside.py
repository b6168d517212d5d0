"""Finds the best row (Runtime Pod) when the LeastLoaded score is added to other scores. Uses two passes, not a sort.

The first pass groups the rows by the sum of their other scores. Within a group, the least loaded row has the best
total. That row's rank, and thus its score, follows from the number of rows with a smaller load.

Scores are rounded down, so rows of different ranks can share the best total. That tie must be broken by name, which is
the order of the rows. The second pass therefore finds the largest load that still gets the winning score, and takes the
group's first row whose load is no larger.
"""

from typing import Final

import numpy as np

from berth_server.framework.contracts import MAX_NODE_SCORE
from berth_server.state.pool import Int64s
from berth_server.state.view import Rows

Loads = tuple[Int64s, Int64s]
"""The largest utilization and the sum of utilizations of each row, compared in that order."""
_SEEN: Final = -1
_MAX_GROUPS: Final = 24
"""With more groups than this, sorting is cheaper."""


def best_beside(loads: Loads, others: Int64s, weight: int) -> int | None:
    """Return the first row with the highest total, or None if the caller should sort. `others` must be at least 0."""
    count = len(others)
    if count == 1:
        return 0
    best = -1
    winners: list[tuple[int, Rows]] = []
    left = others.copy()
    for number in range(count):
        value = left.item(left.argmax())
        if value == _SEEN or value + MAX_NODE_SCORE * weight < best:
            break
        if number == _MAX_GROUPS:
            return None
        (members,) = (left == value).nonzero()
        left[members] = _SEEN
        total = value + weight * _score(_rank_of_least(loads, members), count)
        if total > best:
            best = total
            winners = []
        if total == best:
            winners.append((value, members))
    return min(_first(loads, members, (best - value) // weight if weight else 0) for value, members in winners)


def _score(rank: int, count: int) -> int:
    return (count - 1 - rank) * MAX_NODE_SCORE // (count - 1)


def _rank_of_least(loads: Loads, group: Rows) -> int:
    """Count the rows whose load is below the smallest load in the group."""
    largest, total = loads
    row = group.item(0)
    if len(group) > 1:
        own = largest[group]
        ties = group[own == own.item(own.argmin())]
        row = ties.item(total[ties].argmin())
    least = largest.item(row)
    second = total.item(row)
    return int(np.count_nonzero(largest < least) + np.count_nonzero((largest == least) & (total < second)))


def _first(loads: Loads, group: Rows, score: int) -> int:
    """Return the first row of the group whose LeastLoaded score is at least `score`."""
    if len(group) == 1:
        return int(group[0])
    largest, total = loads
    count = len(largest)
    # (n - 1 - rank) * 100 // (n - 1) >= score, solved for the largest rank.
    rank = count - 1 - -(-score * (count - 1) // MAX_NODE_SCORE)
    bound = largest.min() if rank == 0 else np.partition(largest, rank)[rank]
    below = largest < bound
    ties = largest == bound
    among = rank - int(np.count_nonzero(below))
    second = np.partition(total[ties], among)[among]
    among_best = below | (ties & (total <= second))
    return int(group[among_best[group]][0])

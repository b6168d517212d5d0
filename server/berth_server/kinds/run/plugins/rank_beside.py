"""Finds the best row (Runtime Pod) when the LeastLoaded score is added to other scores, without sorting the rows.

A row's LeastLoaded score follows from its *rank*: the number of rows with a smaller load. Ranking all rows needs a
sort. But the other scores usually have few distinct sums, such as 100 with a preferred affinity and 0 without. So:

1. Split the rows into *tiers* with equal sums of the other scores. Within a tier, the least loaded row has the best
   total, and one count gives that row's rank. Go through the tiers from the highest sum down, until no further tier can
   win.
2. Scores are rounded down, so rows of different ranks can share the best total. That tie must be broken by name, which
   is the order of the rows. So for each winning tier, find the largest load that still gets the winning score, and take
   the tier's first row whose load is no larger.
"""

from typing import Final

import numpy as np

from berth_server.framework.contracts import MAX_NODE_SCORE
from berth_server.state.pool import Int64s
from berth_server.state.view import Rows

Loads = tuple[Int64s, Int64s]
"""The largest utilization and the sum of utilizations of each row, compared in that order."""
_SEEN: Final = -1
"""Replaces the other scores of the rows whose tier has been handled."""
_MAX_TIERS: Final = 24
"""With more tiers than this, sorting is cheaper."""


def best_beside(loads: Loads, others: Int64s, weight: int) -> int | None:
    """Return the first row with the highest total, or None if the caller should sort.

    A row's total is its entry in `others`, which must be at least 0, plus `weight` times its LeastLoaded score.
    """
    count = len(others)
    if count == 1:
        return 0
    best_total = -1
    winners: list[tuple[int, Rows]] = []  # the other score and the rows of each tier that reaches `best_total`
    unseen = others.copy()
    for tiers_seen in range(count):
        other_score = unseen.item(unseen.argmax())
        if other_score == _SEEN:
            break  # no tier is left
        if other_score + MAX_NODE_SCORE * weight < best_total:
            break  # not even the best LeastLoaded score would let this tier, or a later one, win
        if tiers_seen == _MAX_TIERS:
            return None
        (tier_rows,) = (unseen == other_score).nonzero()
        unseen[tier_rows] = _SEEN
        total = other_score + weight * _score(_rank_of_least(loads, tier_rows), count)
        if total > best_total:
            best_total = total
            winners = []
        if total == best_total:
            winners.append((other_score, tier_rows))
    # In each winning tier, a row needs the LeastLoaded score that makes up the rest of `best_total`.
    return min(
        _first_with_score(loads, tier_rows, (best_total - other_score) // weight if weight else 0)
        for other_score, tier_rows in winners
    )


def _score(rank: int, count: int) -> int:
    """Return the LeastLoaded score of a rank among `count` rows, as `LeastLoaded.normalize` does."""
    return (count - 1 - rank) * MAX_NODE_SCORE // (count - 1)


def _rank_of_least(loads: Loads, tier: Rows) -> int:
    """Count the rows, of all tiers, whose load is below the smallest load in this tier."""
    largest, total = loads
    row = tier.item(0)
    if len(tier) > 1:
        tier_largest = largest[tier]
        ties = tier[tier_largest == tier_largest.item(tier_largest.argmin())]
        row = ties.item(total[ties].argmin())
    least_largest = largest.item(row)
    least_total = total.item(row)
    return int(
        np.count_nonzero(largest < least_largest) + np.count_nonzero((largest == least_largest) & (total < least_total))
    )


def _first_with_score(loads: Loads, tier: Rows, score: int) -> int:
    """Return the first row of the tier whose LeastLoaded score is at least `score`."""
    if len(tier) == 1:
        return int(tier[0])
    largest, total = loads
    count = len(largest)
    # `_score` is the percentage of the other rows that a row's rank leaves behind. Find how many rows that must be,
    # rounded up, and from that the largest rank that still gets `score`.
    other_rows = count - 1
    rows_behind = (score * other_rows + MAX_NODE_SCORE - 1) // MAX_NODE_SCORE
    worst_rank = other_rows - rows_behind
    # Select the load at that rank: first its largest utilization, then its sum among the rows that tie in the first.
    largest_bound = largest.min() if worst_rank == 0 else np.partition(largest, worst_rank)[worst_rank]
    below = largest < largest_bound
    ties = largest == largest_bound
    rank_in_ties = worst_rank - int(np.count_nonzero(below))
    total_bound = np.partition(total[ties], rank_in_ties)[rank_in_ties]
    has_score = below | (ties & (total <= total_bound))
    return int(tier[has_score[tier]][0])

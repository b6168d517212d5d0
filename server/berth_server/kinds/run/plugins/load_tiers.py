"""Finds the best Runtime Pod when other scores are added to LeastLoaded, without sorting all Pods by their load."""

from typing import Final

import numpy as np

from berth_server.framework.extension_points import MAX_NODE_SCORE
from berth_server.kinds.run.plugins.loads import Loads
from berth_server.objects.frozen import Frozen
from berth_server.state.pool import Int64s
from berth_server.state.view import Rows

_VISITED: Final = -1
"""Replaces the other scores of the rows whose tier has been visited. Real scores are at least 0."""
_MAX_TIERS: Final = 24
"""With more tiers than this, sorting is cheaper."""


class _Tier(Frozen):
    """The rows that have the same sum of the other scores."""

    rows: Rows
    best_load_score: int
    """The LeastLoaded score of the tier's least loaded row."""
    best_total: int
    """The total score of that row."""


def best_beside(loads: Loads, other_scores: Int64s, weight: int) -> int | None:
    """Return the first row with the highest total, or None if the caller should sort.

    A row's total is its entry in `other_scores` plus `weight` times its LeastLoaded score.

    A row's LeastLoaded score follows from its *rank*: the number of rows with a smaller load. Ranking all rows needs a
    sort. But the other scores usually have few distinct sums, such as 100 with a preferred affinity and 0 without. So:

    1. Split the rows into *tiers* with equal sums of the other scores. Within a tier, the least loaded row has the best
       total, and one count gives that row's rank. Go through the tiers from the highest sum down, until no further tier
       can win.
    2. Scores are rounded down, so rows of different ranks can share the best total. That tie must be broken by name,
       which is the order of the rows. So for each winning tier, find the largest load that still gets the winning
       score, and take the tier's first row whose load is no larger.
    """
    if len(other_scores) == 1:
        return 0
    winning_tiers = _find_winning_tiers(loads, other_scores, weight)
    if winning_tiers is None:
        return None

    first_rows = []
    for tier in winning_tiers:
        # With the weight 0 the load does not matter, and every row of the tier has the best total.
        needed_score = tier.best_load_score if weight else 0
        first_rows.append(_first_row_with_score(loads, tier.rows, needed_score))
    return min(first_rows)


def _find_winning_tiers(loads: Loads, other_scores: Int64s, weight: int) -> list[_Tier] | None:
    """Return the tiers that reach the highest total, or None if that takes a visit to too many tiers."""
    winners: list[_Tier] = []
    unvisited_scores = other_scores.copy()
    for visited_count in range(len(other_scores)):
        other_score = unvisited_scores.item(unvisited_scores.argmax())
        if other_score == _VISITED:
            break  # no tier is left
        if winners and other_score + weight * MAX_NODE_SCORE < winners[0].best_total:
            break  # not even the best LeastLoaded score would let this tier, or a later one, win
        if visited_count == _MAX_TIERS:
            return None

        (rows,) = (unvisited_scores == other_score).nonzero()
        unvisited_scores[rows] = _VISITED
        load_score = _best_load_score(loads, rows)
        tier = _Tier(rows, load_score, best_total=other_score + weight * load_score)

        if not winners or tier.best_total > winners[0].best_total:
            winners = [tier]
        elif tier.best_total == winners[0].best_total:
            winners.append(tier)
    return winners


def _best_load_score(loads: Loads, rows: Rows) -> int:
    """Return the LeastLoaded score of the least loaded of `rows`. It depends on the rows of all tiers."""
    largest, sums = loads
    row = _least_loaded_row(loads, rows)
    has_smaller_largest = largest < largest.item(row)
    wins_tie_by_sum = (largest == largest.item(row)) & (sums < sums.item(row))
    rank = int(np.count_nonzero(has_smaller_largest) + np.count_nonzero(wins_tie_by_sum))

    # As in `LeastLoaded.normalize`, the score is the percentage of the other rows whose load is no smaller.
    other_row_count = len(largest) - 1
    return (other_row_count - rank) * MAX_NODE_SCORE // other_row_count


def _least_loaded_row(loads: Loads, rows: Rows) -> int:
    if len(rows) == 1:
        return int(rows.item(0))
    largest, sums = loads
    largest_of_rows = largest[rows]
    minimum = largest_of_rows.item(largest_of_rows.argmin())
    tied_rows = rows[largest_of_rows == minimum]
    return int(tied_rows.item(sums[tied_rows].argmin()))


def _first_row_with_score(loads: Loads, rows: Rows, score: int) -> int:
    """Return the first of `rows` whose LeastLoaded score is at least `score`."""
    if len(rows) == 1:
        return int(rows[0])
    largest, sums = loads
    worst_rank = _worst_rank_with_score(score, row_count=len(largest))

    # Find the load at that rank: first its largest utilization, then its sum among the rows that tie in the largest.
    largest_bound = largest.min() if worst_rank == 0 else _nth_smallest(largest, worst_rank)
    is_below = largest < largest_bound
    is_tied = largest == largest_bound
    rank_among_tied = worst_rank - int(np.count_nonzero(is_below))
    sum_bound = _nth_smallest(sums[is_tied], rank_among_tied)

    has_score = is_below | (is_tied & (sums <= sum_bound))
    rows_with_score = rows[has_score[rows]]
    return int(rows_with_score[0])


def _worst_rank_with_score(score: int, row_count: int) -> int:
    """Return the largest rank that still gets `score`, which is the percentage of the other rows that are behind."""
    other_row_count = row_count - 1
    rows_behind = (score * other_row_count + MAX_NODE_SCORE - 1) // MAX_NODE_SCORE  # rounded up
    return other_row_count - rows_behind


def _nth_smallest(values: Int64s, index: int) -> int:
    """Return `sorted(values)[index]`, in linear time."""
    return int(np.partition(values, index)[index])

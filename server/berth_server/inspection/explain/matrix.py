"""Builds the matrix of every plugin's result for every candidate. Each filter runs over the whole pool."""

from collections.abc import Iterator, Sequence

import numpy as np
from numpy.typing import NDArray

from berth_server.api.explanation import Matrix, MatrixRow
from berth_server.api.results import ScoredCandidate
from berth_server.framework.cycle import Cycle
from berth_server.placement.cycle.rows import best_rows, candidate_at, rejection_at


def matrix(cycle: Cycle, limit: int) -> Matrix:
    """Return at most `limit` candidates: the best first, then those that the fewest filters reject."""
    verdicts = cycle.verdicts()
    against = np.count_nonzero(verdicts, axis=0)
    rows = [MatrixRow(scored) for scored in best_rows(cycle, cycle.score(np.flatnonzero(against == 0)), limit)]
    rejected = np.flatnonzero(against)
    order = rejected[np.argsort(against[rejected], kind="stable")]
    rows += _rejected(cycle, verdicts, order[: limit - len(rows)].tolist())
    profile = cycle.profile
    return Matrix(
        [plugin.NAME for plugin in profile.filters],
        [plugin.NAME for plugin, _ in profile.scores],
        rows,
        len(cycle.view.columns) - len(rows),
    )


def _rejected(cycle: Cycle, verdicts: NDArray[np.uint8], rows: Sequence[int]) -> Iterator[MatrixRow]:
    for row in rows:
        rejections = [rejection_at(cycle, row, code) for code in verdicts[:, row].tolist() if code]
        yield MatrixRow(ScoredCandidate(candidate_at(cycle, row)), rejections)

"""Builds the matrix of Explain: a table with each plugin's result for each of the most relevant candidates."""

import numpy as np
from numpy.typing import NDArray

from berth_server.api.explanation import Matrix, MatrixRow
from berth_server.api.results import ScoredCandidate
from berth_server.framework.cycle import Cycle
from berth_server.framework.steering import ranking
from berth_server.placement.cycle.rows import best_rows, candidate_at, rejection_at


def build_matrix(cycle: Cycle, limit: int) -> Matrix:
    """Return each plugin's result for at most `limit` candidates: the best, then those with the fewest rejections."""
    verdicts = cycle.verdicts()  # a code for each filter and candidate; 0 is no rejection
    rejection_counts = np.count_nonzero(verdicts, axis=0)

    feasible_rows = np.flatnonzero(rejection_counts == 0)
    best = best_rows(cycle, ranking(cycle, feasible_rows), limit)
    matrix_rows = [MatrixRow(scored) for scored in best]

    rejected_rows = np.flatnonzero(rejection_counts)
    fewest_rejections_first = np.argsort(rejection_counts[rejected_rows], kind="stable")
    space_left = limit - len(matrix_rows)
    shown_rows = rejected_rows[fewest_rejections_first[:space_left]]
    matrix_rows += [_describe_rejected_row(cycle, verdicts, row) for row in shown_rows.tolist()]

    filter_names = [plugin.NAME for plugin in cycle.profile.filters]
    score_names = [plugin.NAME for plugin, _weight in cycle.profile.scores]
    omitted_count = len(cycle.view.columns) - len(matrix_rows)
    return Matrix(filter_names, score_names, matrix_rows, omitted_count)


def _describe_rejected_row(cycle: Cycle, verdicts: NDArray[np.uint8], row: int) -> MatrixRow:
    codes = verdicts[:, row].tolist()
    rejections = [rejection_at(cycle, row, code) for code in codes if code != 0]
    return MatrixRow(ScoredCandidate(candidate_at(cycle, row)), rejections)

"""Builds the three matrices of `berth explain` (filters, raw scores, weighted scores). It prints nothing.

Each matrix has one row for each candidate and one column for each plugin.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

from berth.amounts import shortage

if TYPE_CHECKING:
    from berth.v1 import inspection_service_pb2 as inspection_pb

PASSES: Final = "ok"
TOTAL: Final = "TOTAL"


@dataclass(frozen=True, slots=True)
class Cell:
    """One cell, with two fields that only the web pages show.

    `detail` explains the text. `share` is the length of a score's bar, from 0 to 1, and None for a filter result.
    """

    text: str
    detail: str = ""
    share: float | None = None


@dataclass(frozen=True, slots=True)
class Matrix:
    """The results of several plugins for several candidates.

    Attributes:
        title: The heading.
        candidates: The candidate names, one for each row.
        columns: For each plugin, one cell per candidate.
        neutral: A note that names the plugins that are hidden because they had no effect.
    """

    title: str
    candidates: Sequence[str]
    columns: dict[str, list[Cell]]
    neutral: str

    def rows(self) -> Iterator[tuple[str, list[Cell]]]:
        """Yield each candidate with its cells."""
        for number, name in enumerate(self.candidates):
            yield name, [cells[number] for cells in self.columns.values()]


def matrices(matrix: "inspection_pb.Matrix", kind: str, *, wide: bool) -> Iterator[Matrix]:
    """Yield the filter, raw score and weighted score matrices for an item of `kind`.

    Plugins without effect are hidden unless `wide`.
    """
    if matrix.rows:
        columns = _filter_columns(matrix, kind)
        yield _build_matrix("Filters", matrix.rows, columns, neutral_text=PASSES, wide=wide)

    feasible_rows = [row for row in matrix.rows if not row.rejections]
    if feasible_rows:
        columns = _raw_score_columns(matrix.scores, feasible_rows)
        yield _build_matrix("Raw scores", feasible_rows, columns, neutral_text="0", wide=wide)
        columns = _weighted_score_columns(matrix.scores, feasible_rows)
        yield _build_matrix("Weighted scores", feasible_rows, columns, neutral_text="0", wide=wide)


def _filter_columns(matrix: "inspection_pb.Matrix", kind: str) -> dict[str, list[Cell]]:
    columns = {}
    for plugin in matrix.filters:
        columns[plugin] = [_filter_cell(row, plugin, kind) for row in matrix.rows]
    return columns


def _filter_cell(row: "inspection_pb.MatrixRow", plugin: str, kind: str) -> Cell:
    for rejection in row.rejections:
        if rejection.plugin == plugin:
            shortages = [shortage(kind, lack.resource, lack.needs, lack.free) for lack in rejection.lacks]
            return Cell(rejection.reason, detail=", ".join(shortages) or rejection.detail)
    return Cell(PASSES)


def _raw_score_columns(plugins: Sequence[str], rows: "Sequence[inspection_pb.MatrixRow]") -> dict[str, list[Cell]]:
    columns = {}
    for position, plugin in enumerate(plugins):  # the scores of a row are in the order of the plugins
        scores = [row.scores[position] for row in rows]
        # Raw scores have no common unit or direction, so a bar would mislead.
        columns[plugin] = [Cell(str(score.raw), detail=score.detail, share=0) for score in scores]
    return columns


def _weighted_score_columns(plugins: Sequence[str], rows: "Sequence[inspection_pb.MatrixRow]") -> dict[str, list[Cell]]:
    best_total = max(row.total for row in rows)
    full_bar = best_total or 1  # 1 avoids a division by 0

    columns = {}
    for position, plugin in enumerate(plugins):
        scores = [row.scores[position] for row in rows]
        columns[plugin] = [
            Cell(str(score.weighted), detail=f"{score.normalized} x {score.weight}", share=score.weighted / full_bar)
            for score in scores
        ]
    columns[TOTAL] = [Cell(str(row.total), share=row.total / full_bar) for row in rows]
    return columns


def _build_matrix(
    title: str,
    rows: "Sequence[inspection_pb.MatrixRow]",
    columns: dict[str, list[Cell]],
    *,
    neutral_text: str,
    wide: bool,
) -> Matrix:
    """Build a matrix. Unless `wide`, a column in which every cell has `neutral_text` is only named in a note."""
    shown = {}
    hidden = []
    for plugin, cells in columns.items():
        has_effect = any(cell.text != neutral_text for cell in cells)
        if has_effect or wide:
            shown[plugin] = cells
        else:
            hidden.append(plugin)

    note = f"{neutral_text} for all: {', '.join(hidden)}" if hidden else ""
    candidates = [row.candidate.name for row in rows]
    return Matrix(title, candidates, shown, note)


def left_out(matrix: "inspection_pb.Matrix") -> str:
    """Return a note on the candidates that --limit hides, or an empty string if all are shown."""
    shown = len(matrix.rows)
    return f"Showing {shown} of {shown + matrix.left_out} candidates; see --limit." if matrix.left_out else ""

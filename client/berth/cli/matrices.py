"""Builds the three matrices of `berth explain` (filters, raw scores, weighted scores). It prints nothing.

Each matrix has one row for each candidate and one column for each plugin.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from functools import partial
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
    build = partial(_matrix, wide=wide)
    if matrix.rows:
        verdicts = {plugin: [_filter_cell(row, plugin, kind) for row in matrix.rows] for plugin in matrix.filters}
        yield build("Filters", matrix.rows, verdicts, idle=PASSES)
    feasible = [row for row in matrix.rows if not row.rejections]
    if not feasible:
        return
    # The scores of a row are in the order of the plugin names in `matrix.scores`.
    scores = {plugin: [row.scores[number] for row in feasible] for number, plugin in enumerate(matrix.scores)}
    # Raw scores have no common unit or direction, so the bar shows the normalized score.
    raw = {
        plugin: [Cell(str(score.raw), share=score.normalized / 100) for score in plugin_scores]
        for plugin, plugin_scores in scores.items()
    }
    yield build("Raw scores", feasible, raw, idle="0")
    best = max(row.total for row in feasible) or 1  # the best total gets a full bar; 1 avoids a division by 0
    weighted = {
        plugin: [
            Cell(str(score.weighted), detail=f"{score.normalized} x {score.weight}", share=score.weighted / best)
            for score in plugin_scores
        ]
        for plugin, plugin_scores in scores.items()
    }
    weighted[TOTAL] = [Cell(str(row.total), share=row.total / best) for row in feasible]
    yield build("Weighted scores", feasible, weighted, idle="0")


def _matrix(
    title: str, rows: "Sequence[inspection_pb.MatrixRow]", columns: dict[str, list[Cell]], idle: str, *, wide: bool
) -> Matrix:
    """Build a matrix. Unless `wide`, a column in which every cell has the text `idle` is only named below it."""
    hidden = [name for name, cells in columns.items() if not wide and all(cell.text == idle for cell in cells)]
    shown = {name: cells for name, cells in columns.items() if name not in hidden}
    neutral = f"{idle} for all: {', '.join(hidden)}" if hidden else ""
    return Matrix(title, [row.candidate.name for row in rows], shown, neutral)


def left_out(matrix: "inspection_pb.Matrix") -> str:
    """Return a note on the candidates that --limit hides, or an empty string if all are shown."""
    shown = len(matrix.rows)
    return f"Showing {shown} of {shown + matrix.left_out} candidates; see --limit." if matrix.left_out else ""


def _filter_cell(row: "inspection_pb.MatrixRow", plugin: str, kind: str) -> Cell:
    rejection = next((entry for entry in row.rejections if entry.plugin == plugin), None)
    if rejection is None:
        return Cell(PASSES)
    shortages = (shortage(kind, lack.resource, lack.needs, lack.free) for lack in rejection.lacks)
    return Cell(rejection.reason, ", ".join(shortages) or rejection.detail)

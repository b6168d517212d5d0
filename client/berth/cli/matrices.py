"""The three matrices of an Explain, plugins by candidates, as cells for a table or a page. It prints nothing."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from berth.v1 import inspection_service_pb2 as inspection_pb

PASSES: Final = "ok"
TOTAL: Final = "TOTAL"


@dataclass(frozen=True, slots=True)
class Cell:
    """`share`: a score as a part of the largest that it is compared with, 0 to 1; None for a filter's verdict."""

    text: str
    detail: str = ""
    share: float | None = None


@dataclass(frozen=True, slots=True)
class Matrix:
    """`columns`: by plugin, a cell for each candidate. `neutral`: a sentence on the plugins that have no column."""

    title: str
    candidates: Sequence[str]
    columns: dict[str, list[Cell]]
    neutral: str

    def rows(self) -> Iterator[tuple[str, list[Cell]]]:
        """Yield each candidate with its cells."""
        for number, name in enumerate(self.candidates):
            yield name, [cells[number] for cells in self.columns.values()]


def matrices(matrix: "inspection_pb.Matrix", *, wide: bool) -> Iterator[Matrix]:
    """Yield verdicts, raw scores and weighted scores. Unless `wide`, a plugin with nothing to say has no column."""

    def built(
        title: str, rows: "Sequence[inspection_pb.MatrixRow]", columns: dict[str, list[Cell]], idle: str
    ) -> Matrix:
        hidden = [name for name, cells in columns.items() if not wide and all(cell.text == idle for cell in cells)]
        shown = {name: cells for name, cells in columns.items() if name not in hidden}
        neutral = f"{idle} for all: {', '.join(hidden)}" if hidden else ""
        return Matrix(title, [row.candidate.name for row in rows], shown, neutral)

    if matrix.rows:
        verdicts = {plugin: [_verdict(row, plugin) for row in matrix.rows] for plugin in matrix.filters}
        yield built("Filters", matrix.rows, verdicts, PASSES)
    feasible = [row for row in matrix.rows if not row.rejections]
    if not feasible:
        return
    scores = {plugin: [row.scores[number] for row in feasible] for number, plugin in enumerate(matrix.scores)}
    # Raw scores have no common unit or direction: the normalized score tells how good one is.
    raw = {plugin: [Cell(str(each.raw), share=each.normalized / 100) for each in of] for plugin, of in scores.items()}
    yield built("Raw scores", feasible, raw, "0")
    best = max(row.total for row in feasible) or 1
    weighted = {
        plugin: [Cell(str(each.weighted), f"{each.normalized} x {each.weight}", each.weighted / best) for each in of]
        for plugin, of in scores.items()
    }
    weighted[TOTAL] = [Cell(str(row.total), share=row.total / best) for row in feasible]
    yield built("Weighted scores", feasible, weighted, "0")


def left_out(matrix: "inspection_pb.Matrix") -> str:
    """Return a sentence on the candidates beyond the limit; empty if there are none."""
    shown = len(matrix.rows)
    return f"Showing {shown} of {shown + matrix.left_out} candidates; see --limit." if matrix.left_out else ""


def _verdict(row: "inspection_pb.MatrixRow", plugin: str) -> Cell:
    return next((Cell(each.reason, each.detail) for each in row.rejections if each.plugin == plugin), Cell(PASSES))

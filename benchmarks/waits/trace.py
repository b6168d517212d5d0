"""Reads the history of a training cluster from a CSV file, in the format of Microsoft's ElasticFlow traces."""

import csv
import io
import math
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Final, NamedTuple

from benchmarks.waits.work import DAY, GPUS_OF_NODE, Work, training_job
from berth.manifests.limits import problem_of, read_utf8

_COLUMNS: Final = ("submission_time", "duration", "num_gpu")
_LOAD: Final = 0.65
_FEWEST_NODES: Final = 4
_MOST_NODES: Final = 5000
_LONGEST_SPAN: Final = 3650 * DAY


class TraceError(Exception):
    """The file cannot be played. The message says why."""


class _Row(NamedTuple):
    submitted: float
    seconds: float
    gpus: int


def read_trace(path: Path, nodes: int | None) -> tuple[Work, int]:
    """Return the work, and how many jobs were left out as too large. Raises TraceError.

    Without `nodes`, the work fills 65 % of the cluster, and no job may need more than half of it.
    """
    rows = sorted(_read_rows(path), key=lambda row: row.submitted)
    if not rows:
        raise TraceError(f"{path} has no jobs; add a line for each job below the header")
    first = rows[0].submitted
    if rows[-1].submitted - first > _LONGEST_SPAN:
        raise TraceError(f"{path}: submission_time spans more than ten years; give it in seconds")
    count = nodes or _nodes_for(rows)
    most_gpus = count * GPUS_OF_NODE // (1 if nodes else 2)
    jobs = [training_job(row.submitted - first, row.seconds, row.gpus) for row in rows if row.gpus <= most_gpus]
    if not jobs:
        raise TraceError(f"{path}: every job is too large for {count} Nodes; set NODES to the size of the cluster")
    return Work(jobs, "a" * count), len(rows) - len(jobs)


def _nodes_for(rows: list[_Row]) -> int:
    last = rows[-1].submitted
    gpu_seconds = sum(row.gpus * min(row.seconds, last - row.submitted) for row in rows)
    mean_gpus = gpu_seconds / max(last - rows[0].submitted, 1)
    return max(round(min(mean_gpus / GPUS_OF_NODE / _LOAD, _MOST_NODES)), _FEWEST_NODES)


def _read_rows(path: Path) -> Iterator[_Row]:
    try:
        text = read_utf8(path).decode(errors="replace")  # only a column that is not read can have other letters
    except OSError as error:
        raise TraceError(f"{path}: {problem_of(error)}") from None
    first_line = text.lstrip().partition("\n")[0]
    reader = csv.reader(io.StringIO(text, newline=""), delimiter=max(",;\t", key=first_line.count), strict=True)
    lines = (cells for cells in reader if any(map(str.strip, cells)))
    try:
        header = [cell.strip().lower() for cell in next(lines, [])]
        for column in _COLUMNS:
            if header.count(column) != 1:
                raise TraceError(f"{path}: the first line needs one column {column}, as in job_id,{','.join(_COLUMNS)}")
        for cells in lines:
            where = f"{path}, line {reader.line_num}"
            if any(cells[len(header) :]):
                raise TraceError(f"{where} has more values than the header; quote or remove the extra separator")
            if cells[0].strip().lower() == "total":
                raise TraceError(f"{where} is a total, and not a job; remove that line")
            row = dict(zip(header, cells, strict=False))
            if reader.dialect.delimiter == ";":
                _refuse_points(row, where)
            yield _row_of(row, where)
    except csv.Error as error:
        raise TraceError(f"{path}, line {reader.line_num}: {error}; save the file as CSV") from None


def _refuse_points(cells: Mapping[str, str], where: str) -> None:
    """A spreadsheet that separates values by semicolons writes 7200 as 7.200."""
    for column in _COLUMNS:
        if "." in cells.get(column, ""):
            raise TraceError(f"{where}: the point in {column} may separate thousands; give a plain whole number")


def _row_of(cells: Mapping[str, str], where: str) -> _Row:
    numbers = []
    for column in _COLUMNS:
        text = cells.get(column, "")
        try:
            number = float(text)
        except ValueError:
            number = math.nan
        if column == "num_gpu" and not (number >= 1 and number.is_integer()):
            raise TraceError(f"{where}: {column} is {text[:40]!r}; give a whole number of at least 1")
        if not 0 <= number < math.inf:
            raise TraceError(f"{where}: {column} is {text[:40]!r}; give seconds, such as 3600")
        numbers.append(round(number))
    submitted, seconds, gpus = numbers
    return _Row(submitted, max(seconds, 1), gpus)

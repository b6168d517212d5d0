"""Reads a history of training jobs or of Runs from a CSV file, with the columns of Microsoft's ElasticFlow traces."""

import csv
import io
import math
import re
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from datetime import UTC, datetime
from itertools import product
from pathlib import Path
from statistics import median
from typing import Final, NamedTuple

from benchmarks.waits.work import DAY, GPUS_OF_NODE, HOUR, SLOTS_OF_POD, Job, Work, training_job
from berth.manifests.limits import problem_of, read_text

_ADVICE_BY_COLUMN: Final = {
    "submission_time": "give seconds, or a date such as 2026-11-02T09:30:00Z",
    "duration": "give seconds, such as 3600",
    "num_gpu": "give a whole number, such as 8",
    "slots": "give a whole number of at least 1",
    "priority": "give the value of its PriorityClass, such as 1000",
}
_HEADER: Final = "job_id,submission_time,duration,num_gpu (for Runs, slots in place of num_gpu)"
_LINES_FOR_HEADER: Final = 20
_LOAD: Final = 0.65
_FEWEST_HOSTS: Final = 4
_MOST_HOSTS: Final = 5000
_LONGEST_SPAN: Final = 3650 * DAY
_LARGEST_INT32: Final = 2**31 - 1
_DATE_FORMS: Final = ("%Y/%m/%d", "%Y.%m.%d", "%d.%m.%Y", "%d %b %Y", "%d %B %Y", "%d-%b-%Y", "%b %d, %Y", "%B %d, %Y")
"""Besides ISO 8601. Each has one meaning, unlike 01/02/2026."""
_TIME_FORMS: Final = (" %H:%M:%S", " %H:%M:%S.%f", " %H:%M", " %I:%M:%S %p", " %I:%M %p", "")
_SPREADSHEET_DAYS: Final = range(36_526, 73_051)
"""The numbers that a spreadsheet has for the days of this century."""


class TraceError(Exception):
    """The file cannot be played. The message says why."""


class _Row(NamedTuple):
    submitted: int
    seconds: int
    units: int
    priority: int
    owner: str
    is_run: bool


def read_trace(path: Path, hosts: int | None) -> tuple[Work, str]:
    """Return the work, and some lines on its span and size, and on what was left out. Raises TraceError.

    Without `hosts`, the work fills 65 % of the cluster, and no job may need more than half of it.
    """
    all_rows = sorted(_read_rows(path), key=lambda row: row.submitted)
    if not all_rows:
        raise TraceError(f"{path} has no jobs; add a line for each job below the header")
    rows = [row for row in all_rows if row.units]
    if not rows:
        raise TraceError(f"{path}: num_gpu is 0 in every line; give a history of jobs with GPUs")
    first = rows[0]
    if rows[-1].submitted - first.submitted > _LONGEST_SPAN:
        raise TraceError(f"{path}: submission_time spans more than ten years; give it in seconds, or only as dates")

    if first.is_run:
        count = hosts or _hosts_for(rows, SLOTS_OF_POD)
        most_units = SLOTS_OF_POD
        advice = f"scale the slots to a Runtime Pod of {SLOTS_OF_POD}"
    else:
        count = hosts or _hosts_for(rows, GPUS_OF_NODE)
        most_units = count * GPUS_OF_NODE // (1 if hosts else 2)
        advice = f"set NODES to the size of the cluster, which is now {count}"
    jobs = [_job_of(row, first.submitted) for row in rows if row.units <= most_units]
    if not jobs:
        raise TraceError(f"{path}: every job is too large; {advice}")

    summary = [_describe(rows)]
    if first.submitted in _SPREADSHEET_DAYS and rows[-1].submitted - first.submitted < HOUR:
        summary.append(
            "Warning: submission_time looks like a spreadsheet's day numbers, but was read as seconds."
            " If so, format that column as dates."
        )
    if without_gpus := len(all_rows) - len(rows):
        summary.append(f"Jobs left out because they have no GPUs: {without_gpus}.")
    if too_large := len(rows) - len(jobs):
        summary.append(f"Jobs left out as too large: {too_large}. To play them, {advice}.")
    return Work(jobs, "a" * count, is_of_runs=first.is_run), "\n".join(summary)


def _hosts_for(rows: Sequence[_Row], units_of_host: int) -> int:
    last = rows[-1].submitted
    unit_seconds = sum(row.units * min(row.seconds, last - row.submitted) for row in rows)
    mean_units = unit_seconds / max(last - rows[0].submitted, 1)
    return max(round(min(mean_units / units_of_host / _LOAD, _MOST_HOSTS)), _FEWEST_HOSTS)


def _job_of(row: _Row, start: int) -> Job:
    build = Job if row.is_run else training_job
    job = build(row.submitted - start, row.seconds, row.units)
    return replace(job, priority=row.priority, team=row.owner)


def _describe(rows: Sequence[_Row]) -> str:
    """Name the figures in which a wrong unit would show."""
    span = _format_time(rows[-1].submitted - rows[0].submitted)
    duration = _format_time(median(row.seconds for row in rows))
    jobs, units = ("Runs", "slots") if rows[0].is_run else ("Jobs", "GPUs")
    largest = max(row.units for row in rows)
    return f"The trace spans {span}. {jobs}: {len(rows)}. Median duration: {duration}. Most {units}: {largest}."


def _format_time(seconds: float) -> str:
    for unit, name in ((DAY, "days"), (HOUR, "hours"), (60, "minutes")):
        if seconds >= unit:
            return f"{seconds / unit:.1f} {name}"
    return f"{seconds:.0f} s"


# --- the file -----------------------------------------------------------------------------------------------------


def _read_rows(path: Path) -> Iterator[_Row]:
    try:
        text = read_text(path)
    except OSError as error:
        raise TraceError(f"{path}: {problem_of(error)}") from None
    lines = io.StringIO(text, newline="").readlines()
    skipped, separator = _find_header(lines, path)
    reader = csv.reader(lines[skipped:], delimiter=separator, skipinitialspace=True, strict=True)
    try:
        header = next(reader)
        positions = _find_columns(header, f"{path}, line {skipped + 1}")
        for cells in reader:
            if not any(map(str.strip, cells)):
                continue
            where = f"{path}, line {skipped + reader.line_num}"
            if any(cells[len(header) :]):
                raise TraceError(f"{where} has more values than the header; quote or remove the extra separator")
            if cells[0].strip().lower() == "total":
                raise TraceError(f"{where} is a total, and not a job; remove that line")
            padded = cells + [""] * len(header)
            named = {column: padded[position].strip() for column, position in positions.items()}
            yield _Line(named, where, separator).parse()
    except csv.Error as error:
        raise TraceError(f"{path}, line {skipped + reader.line_num}: {error}; save the file as CSV") from None


def _find_header(lines: Sequence[str], path: Path) -> tuple[int, str]:
    """Return how many lines stand above the header, such as a title or Excel's `sep=;`, and the separator."""
    for index, line in enumerate(lines[:_LINES_FOR_HEADER]):
        for separator in ",;\t|":
            if _plain("submission_time") in map(_plain, line.split(separator)):
                return index, separator
    raise TraceError(f"{path}: the header needs one column submission_time, as in {_HEADER}")


def _find_columns(header: Sequence[str], where: str) -> dict[str, int]:
    titles = [_plain(title) for title in header]
    is_of_runs = "slots" in titles and _plain("num_gpu") not in titles
    required = ("submission_time", "duration", "slots" if is_of_runs else "num_gpu")
    optional = [column for column in ("priority", "owner") if column in titles]
    positions = {}
    for column in (*required, *optional):
        if _plain(column) not in titles:
            raise TraceError(f"{where}: the header needs one column {column}, as in {_HEADER}")
        if titles.count(_plain(column)) > 1:
            raise TraceError(f"{where}: the header has several columns {column}; keep one")
        positions[column] = titles.index(_plain(column))
    return positions


def _plain(title: str) -> str:
    """Return the same for `submission_time`, `Submission Time` and `submissionTime`."""
    return re.sub(r"[\W_]", "", title.lower())


def _parse_date(text: str) -> datetime | None:
    if re.fullmatch(r"\d*\.?\d*", text):  # `fromisoformat` would also take some plain numbers
        return None
    with suppress(ValueError):
        return datetime.fromisoformat(text)
    for date_form, time_form in product(_DATE_FORMS, _TIME_FORMS):
        with suppress(ValueError):
            return datetime.strptime(text, date_form + time_form).replace(tzinfo=UTC)
    return None


class _Line(NamedTuple):
    """The cells of one job, by column."""

    cells: Mapping[str, str]
    where: str
    separator: str

    def parse(self) -> _Row:
        is_run = "slots" in self.cells
        return _Row(
            submitted=self._time("submission_time"),
            seconds=max(self._seconds("duration"), 1),
            units=self._whole("slots", least=1) if is_run else self._whole("num_gpu", least=0),
            priority=self._whole("priority", least=-_LARGEST_INT32 - 1) if self.cells.get("priority") else 0,
            owner=self.cells.get("owner", ""),
            is_run=is_run,
        )

    def _time(self, column: str) -> int:
        text = self.cells[column]
        date = _parse_date(text)
        if date is None:
            return self._seconds(column)
        return round(date.replace(tzinfo=date.tzinfo or UTC).timestamp())

    def _seconds(self, column: str) -> int:
        number = self._number(column)
        if not 0 <= number < math.inf:
            raise self._error(column)
        return round(number)

    def _whole(self, column: str, *, least: int) -> int:
        number = self._number(column)
        if not (least <= number <= _LARGEST_INT32 and number.is_integer()):
            raise self._error(column)
        return int(number)

    def _number(self, column: str) -> float:
        text = self.cells[column]
        try:
            number = float(text)
        except ValueError:
            raise self._error(column) from None
        if self.separator == ";" and "." in text:  # such a spreadsheet writes 7200 as 7.200
            raise TraceError(f"{self.where}: the point in {column} may separate thousands; give a plain whole number")
        return number

    def _error(self, column: str) -> TraceError:
        return TraceError(f"{self.where}: {column} is {self.cells[column][:40]!r}; {_ADVICE_BY_COLUMN[column]}")

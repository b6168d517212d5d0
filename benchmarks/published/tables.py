"""Formats the results of `measurements`, and puts each table between its two markers in the performance page."""

import re
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from math import floor, log10
from typing import Any, Final, NamedTuple

from benchmarks.lived_in import full_size, headline
from benchmarks.real_cluster import programs, runs, sizing

Results = Mapping[str, Any]

_MARKED: Final = re.compile(r"(<!-- measured: ([a-z-]+) -->\n).*?(<!-- end -->)", re.DOTALL)
_KUBE: Final = "kube-scheduler 1.38"


class _Row(NamedTuple):
    """One figure of a race. `unit` is 1000 for a time that is measured in seconds, and shown in ms."""

    title: str
    measurement: str
    figure: str = ""
    more_is_better: bool = True
    unit: float = 1


_RUNS: Final = (
    _Row("Runs a second, in a burst in one pool", "one-pool"),
    _Row("in ten namespaces", "ten-namespaces"),
    _Row("with affinity, in groups of five", "affinity"),
    _Row("when only a tenth fit at a time, and each ends at once", "a-tenth-fits"),
    _Row("median wait in a stream of 25 Runs a second, ms", "stream", more_is_better=False, unit=1000),
)
_DRIVERS: Final = (
    *(row._replace(measurement=f"four-calls-{row.measurement}", figure=row.measurement) for row in _RUNS),
    _Row("Runs a second in one pool, with Plan in place of the first three calls", "driver-with-plan", "one-pool"),
)
_PODS: Final = (
    _Row("1,000 Nodes: varied Pods bound per second", "varied-pods", headline.RATE),
    _Row("CPU for each of these Pods, ms", "varied-pods", headline.CPU, more_is_better=False),
    _Row("peak memory, MiB", "varied-pods", headline.MEMORY, more_is_better=False),
    _Row("start-up, seconds", "varied-pods", headline.START_UP, more_is_better=False),
    _Row("the same cluster: plain Pods bound per second", "plain-pods", headline.RATE),
    _Row("1,000 empty Nodes: plain Pods bound per second", "plain"),
    _Row("5,000 Nodes: varied Pods bound per second", "full-size", headline.RATE),
    _Row("median wait of a single Pod, ms", "full-size", full_size.WAIT, more_is_better=False),
    _Row("median wait of a Pod that preempts, seconds", "full-size", full_size.PREEMPTION, more_is_better=False),
    _Row("start-up, seconds", "full-size", headline.START_UP, more_is_better=False),
    _Row("1,000 Nodes: a DaemonSet's Pods bound per second", "daemons"),
    _Row("200 Nodes: Pods that each evict four others, per second", "preempt"),
    _Row("96 GPU Nodes with 30 waiting jobs: jobs started", "waiting-gangs", "jobs started"),
    _Row("CPU for each finished job, ms", "waiting-gangs", "CPU for a finished job", more_is_better=False, unit=1000),
)


def filled(page: str, results: Results) -> str:
    """Return the page with new tables. Raises ValueError if its markers are not those of `TABLES`."""
    marked = sorted(match[2] for match in _MARKED.finditer(page))
    if marked != sorted(TABLES):
        raise ValueError(f"the page must mark each of {', '.join(TABLES)} once, but marks {', '.join(marked)}")
    return _MARKED.sub(lambda match: "\n".join([match[1], *TABLES[match[2]](results), "", match[3]]), page)


def _race(heading: str, peer: str, rows: Sequence[_Row], results: Results) -> Iterator[str]:
    return _table((heading, "Berth", peer, "Berth's lead"), (_cells(row, results) for row in rows))


def _cells(row: _Row, results: Results) -> Sequence[str]:
    ours, theirs, ratio = results[row.measurement][row.figure or row.measurement]
    lead = ratio if row.more_is_better else 1 / ratio
    return row.title, _rounded(ours * row.unit), _rounded(theirs * row.unit), _rounded(lead, digits=2)


def _drivers(results: Results) -> Iterator[str]:
    rows = []
    for row in _DRIVERS:
        round_trips = results[row.measurement][runs.ROUND_TRIPS][0]
        # The table of Runs has the built-in driver's figures.
        title, separate, _built_in, relative_speed = _cells(row, results)
        rows.append((title, separate, relative_speed, _rounded(round_trips, digits=2)))
    speed = "speed relative to the built-in driver"
    heads = ("2,000 Runs on 100 Runtime Pods", "separate driver", speed, "round trips")
    return _table(heads, rows)


def _extender(results: Results) -> Iterator[str]:
    with_extender, without, _ratio = results["extender"]["extender"]
    rows = [("without an extender", _rounded(without)), ("with Berth's extender", _rounded(with_extender))]
    return _table(("kube-scheduler", "Pods bound per second"), rows)


def _sizing_of_programs(results: Results) -> Iterator[str]:
    rows = []
    for name, finished in programs.CASES.items():
        peaks = programs.Peaks(*results[f"programs-{name}"])
        rows.append((finished.title, *(f"{peak:,.0f}" for peak in (*peaks, peaks.default_install))))
    return _table(("finished Runs", "server", "separate driver", "guard", "default install"), rows)


def _sizing_for_runs(results: Results) -> Iterator[str]:
    rows = []
    for size in sizing.SIZES:
        off, schedule = (sizing.Use(*results[f"sizing-{size}"][mode]) for mode in sizing.MODES)
        rows.append((f"{size:,}", f"{off.mebibytes:.0f} MiB", f"{schedule.mebibytes:.0f} MiB", f"{off.run_ms:.1f} ms"))
    heads = ("running Runs, and as many uniform Pods", "peak memory with `kinds.pod.mode: off`", "with `schedule`")
    return _table((*heads, "CPU to place a Run"), rows)


def _sizing_for_pods(results: Results) -> Iterator[str]:
    peaks = {20: results["memory-20"], 200: results["memory-200"], 1_000: results["varied-pods"][headline.MEMORY][0]}
    rows = [(f"{nodes:,}", f"{20 * nodes:,}", f"{peak:.0f} MiB") for nodes, peak in peaks.items()]
    return _table(("Nodes", "Pods", "peak memory"), rows)


def _setting(results: Results) -> Iterator[str]:
    setting = results["setting"]
    yield f"The tables describe Berth {setting['berth']} on Python {setting['python']}, built with PGO and LTO."
    yield f"The machine has {setting['cores']} cores: {setting['processor']}."


def _table(heads: Sequence[str], rows: Iterable[Sequence[str]]) -> Iterator[str]:
    yield f"| {' | '.join(heads)} |"
    yield "|---" * len(heads) + "|"
    for row in rows:
        yield f"| {' | '.join(row)} |"


def _rounded(value: float, digits: int = 3) -> str:
    """Keep so many significant digits, and all digits before the point."""
    decimals = max(digits - 1 - floor(log10(value)), 0)
    text = f"{value:,.{decimals}f}"
    return text.rstrip("0").rstrip(".") if decimals else text


TABLES: Final[Mapping[str, Callable[[Results], Iterable[str]]]] = {
    "runs": lambda results: _race("2,000 Runs on 100 Runtime Pods", "the least scheduler", _RUNS, results),
    "pods": lambda results: _race("case", _KUBE, _PODS, results),
    "sizing-of-programs": _sizing_of_programs,
    "sizing-for-runs": _sizing_for_runs,
    "sizing-for-pods": _sizing_for_pods,
    "calls": lambda results: results["calls"],
    "drivers": _drivers,
    "extender": _extender,
    "setting": _setting,
}

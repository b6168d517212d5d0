"""The measurements of the performance page. Each returns data that JSON can store."""

import os
import platform
import re
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from importlib.metadata import version
from pathlib import Path
from statistics import median
from typing import Any, Final

import uvloop

from benchmarks.lived_in import calls, full_size, headline, loads
from benchmarks.lived_in.track import Load
from benchmarks.peers import gang_backlog
from benchmarks.peers.__main__ import cases, compare
from benchmarks.real_cluster import programs, runs, sizing
from testkit.lived_in.cluster import LivedIn

Race = dict[str, Sequence[float]]
"""For each figure: Berth's value, the peer's, and the ratio of the two."""

_ROUNDS: Final = 3
_NODES: Final = 1_000
_WAITING_JOBS: Final = 30


def setting() -> dict[str, str]:
    """Return what is measured, and on what."""
    model = re.search(r"model name\s*: (.*)", Path("/proc/cpuinfo").read_text(encoding="utf-8"))
    return {
        "berth": version("berth-scheduler"),
        "python": platform.python_version(),
        "cores": str(os.cpu_count()),
        "processor": model[1] if model else platform.machine(),
    }


def _race(ours: Sequence[Mapping[str, float]], theirs: Sequence[Mapping[str, float]]) -> Race:
    """Combine rounds. A ratio is the median of the rounds' ratios, because a machine's speed drifts."""
    race: Race = {}
    for title in ours[0]:
        own = [figures[title] for figures in ours]
        other = [figures[title] for figures in theirs]
        race[title] = median(own), median(other), median(a / b for a, b in zip(own, other, strict=True))
    return race


def _runs(case: str, rounds: int = 1) -> Race:
    turns = [[{case: runs.measure(case, who)} for who in (runs.BERTH, runs.LEAST)] for _ in range(rounds)]
    return _race(*zip(*turns, strict=True))


def _separate_driver(case: str, driver: str) -> Race:
    """Race a separate driver against the built-in one. The round trips have no peer."""
    separate = []
    built_in = []
    round_trips = []
    for _ in range(_ROUNDS):
        figures = runs.figures_of(case, driver)
        separate.append({case: figures[0].value})
        round_trips += [figure.value for figure in figures if figure.name == runs.ROUND_TRIPS]
        built_in.append({case: runs.measure(case, runs.BERTH)})
    return _race(separate, built_in) | {runs.ROUND_TRIPS: [median(round_trips)]}


def _bursts_of_pods(burst: Callable[[LivedIn], Load]) -> Race:
    with headline.loaded(_NODES) as (cluster, world):
        return _race(*uvloop.run(headline.race(cluster, world, burst)))


def _memory_on(nodes: int) -> float:
    with headline.loaded(nodes) as (cluster, world):
        return uvloop.run(headline.peak_mebibytes(cluster, world))


def _calls() -> list[str]:
    with headline.loaded(_NODES) as (cluster, world):
        return list(uvloop.run(calls.table(cluster, world, (calls.SECURED,))))


def _full_size() -> Race:
    ours, theirs = full_size.race(full_size.NODES)
    return _race([ours], [theirs])


def _uniform_pods(key: str) -> Race:
    case = next(case for case in cases(_NODES) if case.key == key)
    (row,) = compare(case, scale=1, rounds=_ROUNDS)
    return {key: (row.ours.rate, row.theirs.rate, row.rate_ratio)}


def _waiting_gangs() -> Race:
    both = gang_backlog.race(_WAITING_JOBS, gang_backlog.SECONDS, seed=1)
    ours, theirs = ({figure.name: figure.value for figure in figures} for figures in both)
    return _race([ours], [theirs])


MEASUREMENTS: Final[Mapping[str, Callable[[], Any]]] = {
    **{case: partial(_runs, case) for case in runs.CASES},
    "stream": partial(_runs, runs.STREAM, runs.ROUNDS),
    **{f"four-calls-{case}": partial(_separate_driver, case, runs.FOUR_CALLS) for case in (*runs.CASES, runs.STREAM)},
    "driver-with-plan": partial(_separate_driver, "one-pool", runs.WITH_PLAN),
    "varied-pods": partial(_bursts_of_pods, loads.burst),
    "plain-pods": partial(_bursts_of_pods, loads.plain_burst),
    **{key: partial(_uniform_pods, key) for key in ("plain", "daemons", "preempt", "extender")},
    "calls": _calls,
    **{f"memory-{nodes}": partial(_memory_on, nodes) for nodes in (20, 200)},
    **{f"sizing-{size}": partial(sizing.measure, size) for size in sizing.SIZES},
    **{f"programs-{name}": partial(programs.measure, finished) for name, finished in programs.CASES.items()},
    "waiting-gangs": _waiting_gangs,
    "full-size": _full_size,
}

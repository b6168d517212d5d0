"""Runs the benchmarks and prints a table. Exits with 1 if a limit is violated. `--only SUITE` selects suites."""

import argparse
import sys
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Any

import yaml

from benchmarks.commands.linting import linting
from benchmarks.commands.reading import reading
from benchmarks.commands.starting import starting
from benchmarks.in_process.backlog import backlogs
from benchmarks.in_process.decisions import decisions
from benchmarks.in_process.freeing import freeing
from benchmarks.in_process.gang_steps import gang_steps
from benchmarks.in_process.gangs import gangs
from benchmarks.in_process.history import history
from benchmarks.in_process.memory import memory
from benchmarks.in_process.plugins import plugins
from benchmarks.in_process.pool_gauges import pool_gauges
from benchmarks.in_process.previews import previews
from benchmarks.in_process.simulating import simulating
from benchmarks.in_process.starvation import starvation
from benchmarks.in_process.waiting_gangs import waiting_gangs
from benchmarks.lived_in.holds import holds
from benchmarks.lived_in.leader import leader
from benchmarks.lived_in.steering import steering
from benchmarks.processes.asking import asking
from benchmarks.processes.crowding import crowding
from benchmarks.processes.serving import serving
from benchmarks.processes.streaming import streaming
from benchmarks.processes.watching import watching
from benchmarks.real_cluster.cluster import cluster
from benchmarks.real_cluster.hopeless_gang import hopeless_gang
from benchmarks.real_cluster.latency import latency
from benchmarks.real_cluster.remote_driving import remote_driving
from benchmarks.support.measure import Figure, yardstick

LIMITS = Path(__file__).parent / "limits.yaml"
SUITES: dict[str, Callable[[], Iterable[Figure]]] = {
    "decisions": decisions,
    "plugins": plugins,
    "gangs": gangs,
    "gang-steps": gang_steps,
    "waiting-gangs": waiting_gangs,
    "starvation": starvation,
    "serving": serving,
    "streaming": streaming,
    "freeing": freeing,
    "backlog": backlogs,
    "pool-gauges": pool_gauges,
    "memory": memory,
    "history": history,
    "simulating": simulating,
    "previews": previews,
    "watching": watching,
    "cluster": cluster,
    "remote": remote_driving,
    "latency": latency,
    "asking": asking,
    "crowding": crowding,
    "hopeless-gang": hopeless_gang,
    "busy-leader": leader,
    "holds": holds,
    "steering": steering,
    "linting": linting,
    "reading": reading,
    "starting": starting,
}


def main() -> int:
    """Run the selected suites, print their figures, and check the limits."""
    parser = argparse.ArgumentParser(prog="make bench")
    parser.add_argument("--only", choices=sorted(SUITES), action="append", help="run this suite alone; repeatable")
    chosen = parser.parse_args().only or list(SUITES)
    entries: list[dict[str, Any]] = yaml.safe_load(LIMITS.read_text())
    figures: dict[str, float] = {}
    width = max(len(entry["name"]) for entry in entries)
    print(f"{'case':<{width}} {'figure':>12}  limit", flush=True)
    broken = 0
    limits = {entry["name"]: entry.get("limit") for entry in entries}
    for suite in chosen:
        before = yardstick()
        # A limit may refer to a later figure of its suite.
        measured = list(SUITES[suite]())
        figures["yardstick"] = (before + yardstick()) / 2
        figures.update((figure.name, figure.value) for figure in measured)
        for figure in measured:
            verdict, holds = _judge(figure, limits[figure.name], figures)
            broken += not holds
            print(f"{figure.name:<{width}} {figure.text:>12}  {verdict}", flush=True)
    return 1 if broken else 0


def _judge(figure: Figure, limit: dict[str, Any] | None, figures: dict[str, float]) -> tuple[str, bool]:
    if limit is None:
        return "", True
    of = limit.get("of")
    if of and of not in figures:
        return f"not checked: needs {of}", True
    value = figure.value / figures[of] if of else figure.value
    holds = limit.get("at_least", value) <= value <= limit.get("at_most", value)
    wanted = ", ".join(f"{name.replace('_', ' ')} {limit[name]}" for name in ("at_least", "at_most") if name in limit)
    return f"{'ok' if holds else 'BROKEN'}: {value:.3g}{f' of {of}' if of else ''}, {wanted}", holds


if __name__ == "__main__":
    sys.exit(main())

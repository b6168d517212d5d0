"""Runs the benchmarks and prints a table. Exits with 1 if a limit is violated. `--only SUITE` selects suites."""

import argparse
import sys
from collections.abc import Callable, Iterable
from pathlib import Path

from benchmarks.commands.linting import linting
from benchmarks.commands.past_runs import past_runs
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
from benchmarks.support.limits import judge, read_entries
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
    "past-runs": past_runs,
    "starting": starting,
}


def main() -> int:
    """Run the selected suites, print their figures, and check the limits."""
    parser = argparse.ArgumentParser(prog="make bench")
    parser.add_argument("--only", choices=sorted(SUITES), action="append", help="run this suite alone; repeatable")
    chosen = parser.parse_args().only or list(SUITES)
    entries = read_entries(LIMITS)
    figures: dict[str, float] = {}
    width = max(map(len, entries))
    print(f"{'case':<{width}} {'figure':>12}  limit", flush=True)
    broken = 0
    for suite in chosen:
        before = yardstick()
        # A limit may refer to a later figure of its suite.
        measured = list(SUITES[suite]())
        figures["yardstick"] = (before + yardstick()) / 2
        figures.update((figure.name, figure.value) for figure in measured)
        for figure in measured:
            verdict = judge(entries[figure.name], figures)
            broken += not verdict.holds
            print(f"{figure.name:<{width}} {figure.text:>12}  {verdict.text}", flush=True)
    return 1 if broken else 0


if __name__ == "__main__":
    sys.exit(main())

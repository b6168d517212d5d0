"""`make bench NAME=runs`: times Runs on a real API server, beside `least_scheduler`, which decides nothing.

Each scheduler is a process with its defaults, and gets a new API server. The Runs of a burst exist before the scheduler
starts, and one watch times them from the first assignment to the last. All Runtime Pods send heartbeats.

In the case `stream`, Runs arrive at random, and their waits are compared. Berth runs each case twice: with its built-in
driver, and with the separate driver that makes the four calls, as the chart installs it.
"""

import argparse
import asyncio
import sys
import time
from collections import Counter
from collections.abc import Callable, Sequence
from contextlib import ExitStack, suppress
from dataclasses import dataclass
from functools import partial
from random import Random
from statistics import median
from typing import Final

from benchmarks.peers import schedulers
from benchmarks.real_cluster import separate_driver
from benchmarks.real_cluster.live import on_api_server
from benchmarks.support.measure import Figure
from berth_server.kinds.run.objects import Run
from testkit.builders import joins, term
from testkit.cluster.api import JSON, Api, admin
from testkit.cluster.kruntimes import add_pod, beating, in_parallel, run_manifest
from testkit.cluster.observer import changes
from testkit.cluster.processes import Cluster
from testkit.cluster.rate import AT_ONCE, PODS, RUNS, assign

BARE: Final = "bare loop"
"""This program itself, which writes the assignments without watching anything."""
BERTH: Final = "Berth"
LIMIT_SECONDS: Final = 120
"""A slower scheduler is stopped, and gets the rate that it has had so far."""
SINGLES: Final = 60
GOAL: Final = 0.5
"""Berth's least rate in one pool, as a multiple of the bare loop's."""
LEAST: Final = "least scheduler"
STREAM: Final = "stream"
STREAM_RATE: Final = 25
"""Runs a second."""
ROUNDS: Final = 3
"""The schedulers take turns, because a machine's speed drifts within minutes."""
STREAM_RUNS: Final = 800
STREAM_WARM_UP: Final = 200
"""The first Runs of a stream, which do not count."""
STREAM_GOAL: Final = 1.7
"""Berth's longest median wait in a stream, as a multiple of the least scheduler's."""
FOUR_CALLS: Final = "separate driver with four calls"
WITH_PLAN: Final = "separate driver with Plan"
DRIVER_FLAGS: Final = {FOUR_CALLS: ("--four-calls",), WITH_PLAN: ()}
FOUR_CALLS_GOAL: Final = 0.75
"""The least rate with the four calls in each burst, as a multiple of the built-in driver's."""
FOUR_CALLS_LIMIT: Final = 0.55
"""Some bursts miss that goal. The benchmark fails below this."""
FOUR_CALLS_STREAM_GOAL: Final = 1.6
"""The longest median wait with the four calls in a stream, as a multiple of the built-in driver's."""
FOUR_CALLS_STREAM_LIMIT: Final = 1.9
ROUND_TRIPS: Final = "round trips"


@dataclass(frozen=True)
class Case:
    """The shape of a burst."""

    namespaces: int = 1
    capacity: int = RUNS
    """Of each Runtime Pod. If not all Runs fit at once, each Run ends as soon as it is assigned."""
    fields_of: Callable[[int], JSON] = lambda _: {}


def _in_fives(number: int) -> JSON:
    labels = {"set": str(number // 5)}
    return {"labels": labels, "affinity": joins(term(**labels))}


CASES: Final = {
    "one-pool": Case(),
    "ten-namespaces": Case(namespaces=10),
    "affinity": Case(fields_of=_in_fives),
    "a-tenth-fits": Case(capacity=RUNS // PODS // 10),
}


class Assignments:
    """Notes when the watch shows each assignment, and fails if a Runtime Pod is overfilled."""

    def __init__(self, api: Api, capacity: int, tasks: asyncio.TaskGroup, *, ends_runs: bool) -> None:
        self._ends_runs = ends_runs
        self.times: dict[str, float] = {}
        self._api = api
        self._capacity = capacity
        self._tasks = tasks
        self._use: Counter[str | None] = Counter()
        self._changed = asyncio.Event()

    async def follow(self, cluster: Cluster, since: int) -> None:
        """Watch until cancelled."""
        async for event in changes(cluster, "Run", since):
            assert isinstance(event.resource, Run)
            self._note(event.resource)

    def _note(self, run: Run) -> None:
        if run.status is None:
            return
        pod = run.status.assigned_pod
        if run.status.phase == "Succeeded":
            self._use[pod] -= 1
        elif run.status.phase == "Scheduled" and run.metadata.name not in self.times:
            self.times[run.metadata.name] = time.monotonic()
            self._changed.set()
            self._use[pod] += 1
            assert self._use[pod] <= self._capacity, f"{pod} is overfilled"
            if self._ends_runs:
                ended = {"status": {"phase": "Succeeded"}}
                self._tasks.create_task(self._api.patch("Run", run.metadata.namespace, run.metadata.name, ended))

    async def reach(self, count: int) -> None:
        """Wait for so many assignments. Raises TimeoutError."""
        async with asyncio.timeout(LIMIT_SECONDS):
            while len(self.times) < count:
                self._changed.clear()
                await self._changed.wait()


async def _race(case: Case, who: str, cluster: Cluster) -> list[Figure]:
    """Time one burst. `who` is BARE, LEAST, BERTH, a key of DRIVER_FLAGS, or the program of kruntimes' scheduler."""
    async with admin(cluster) as api:
        namespaces = [await api.new_namespace() for _ in range(case.namespaces)]
        runs = await in_parallel(
            api.create(run_manifest(namespaces[number % len(namespaces)], f"r{number}", **case.fields_of(number)))
            for number in range(RUNS)
        )
        pods = await in_parallel(
            add_pod(api, namespaces[number % len(namespaces)], f"p{number}", {"runs": case.capacity})
            for number in range(PODS)
        )
        async with beating(api, pods), asyncio.TaskGroup() as tasks:
            capacity = RUNS + SINGLES if who == LEAST else case.capacity  # it puts all Runs on one name
            seen = Assignments(api, capacity, tasks, ends_runs=case.capacity * PODS < RUNS)
            following = tasks.create_task(seen.follow(cluster, cluster.revision()))
            with ExitStack() as stack:
                pids = _start(who, cluster, stack)
                if who == BARE:
                    await in_parallel((assign(api, run) for run in runs), AT_ONCE)
                figures = [await _rate(seen, must_finish=who in (BERTH, *DRIVER_FLAGS))]
                if who in DRIVER_FLAGS:
                    figures.append(await _round_trips(cluster, pids, RUNS))
                if pids:
                    mebibytes = schedulers.peak_bytes(pids) / 2**20
                    figures.append(Figure("memory", mebibytes, f"{mebibytes:.0f} MiB"))
                if pids and len(seen.times) == RUNS:
                    figures.append(await _single_wait(api, namespaces[0], seen))
            following.cancel()
    return figures


async def _stream(who: str, cluster: Cluster) -> list[Figure]:
    """Time each Run of a stream from the answer to its POST. A Run ends as soon as it is assigned."""
    created_at = {}
    async with admin(cluster) as api:
        namespace = await api.new_namespace()
        pods = await in_parallel(add_pod(api, namespace, f"p{number}", {"runs": RUNS}) for number in range(PODS))

        async def create(name: str) -> None:
            await api.create(run_manifest(namespace, name))
            created_at[name] = time.monotonic()

        async with beating(api, pods), asyncio.TaskGroup() as tasks:
            seen = Assignments(api, RUNS, tasks, ends_runs=True)
            following = tasks.create_task(seen.follow(cluster, cluster.revision()))
            with ExitStack() as stack:
                pids = _start(who, cluster, stack)
                await create("first")
                await seen.reach(1)
                draw = Random(1)
                due = time.monotonic()
                for number in range(1, STREAM_RUNS):
                    due += draw.expovariate(STREAM_RATE)
                    await asyncio.sleep(due - time.monotonic())
                    tasks.create_task(create(f"r{number}"))
                await seen.reach(STREAM_RUNS)
                of_driver = [await _round_trips(cluster, pids, STREAM_RUNS)] if who in DRIVER_FLAGS else []
            following.cancel()
    waits = [seen.times[name] - at for name, at in created_at.items()]
    wait = median(waits[STREAM_WARM_UP:])
    return [Figure("wait", wait, f"the median Run waits {1000 * wait:.1f} ms"), *of_driver]


def _start(who: str, cluster: Cluster, stack: ExitStack) -> Sequence[int]:
    if who == BARE:
        return ()
    if who == BERTH:
        return stack.enter_context(schedulers.berth(cluster, {"kinds": {}, "groups": {}}))
    if who in DRIVER_FLAGS:
        return stack.enter_context(separate_driver.running(cluster, *DRIVER_FLAGS[who]))
    if who == LEAST:
        command = [sys.executable, "-m", "benchmarks.real_cluster.least_scheduler", str(cluster.kubeconfig())]
        return [stack.enter_context(schedulers.running(command, cluster.folder / "least.log"))]
    command = [who, f"--kubeconfig={cluster.kubeconfig()}", "--metrics-bind-address=0", "--health-probe-bind-address=0"]
    return [stack.enter_context(schedulers.running(command, cluster.folder / "kruntimes.log"))]


async def _rate(seen: Assignments, *, must_finish: bool) -> Figure:
    await seen.reach(1)
    with suppress(TimeoutError):
        await seen.reach(RUNS)
    count = len(seen.times)
    assert count == RUNS or not must_finish, f"only {count} Runs were placed"
    rate = count / (time.monotonic() - min(seen.times.values()))
    return Figure("rate", rate, f"{count} Runs, {rate:.0f}/s")


async def _round_trips(cluster: Cluster, pids: Sequence[int], runs: int) -> Figure:
    _server, driver = pids
    for_each_run = await separate_driver.round_trips(cluster, driver) / runs
    return Figure(ROUND_TRIPS, for_each_run, f"{for_each_run:.2f} round trips in sequence for each Run")


async def _single_wait(api: Api, namespace: str, seen: Assignments) -> Figure:
    """Time single Runs after the burst, each from the start of its POST."""
    waits = []
    for number in range(1, SINGLES + 1):
        await asyncio.sleep(0.1)
        sent_at = time.monotonic()
        await api.create(run_manifest(namespace, f"single-{number}"))
        await seen.reach(RUNS + number)
        waits.append(seen.times[f"single-{number}"] - sent_at)
    return Figure("wait", median(waits), f"a single Run waits {1000 * median(waits):.0f} ms")


def measure(name: str, who: str) -> float:
    """Print the figures of one race, and return its rate, or for a stream its median wait."""
    return figures_of(name, who)[0].value


def figures_of(name: str, who: str) -> list[Figure]:
    """Print and return the figures of one race. The first is the one that `measure` returns."""
    figures = on_api_server(partial(_stream, who) if name == STREAM else partial(_race, CASES[name], who))
    print(f"{name}, {who}: {', '.join(figure.text for figure in figures)}", flush=True)
    return figures


def main() -> int:
    """Return 1 if Berth misses a goal."""
    names = [*CASES, STREAM]
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("cases", nargs="*", help=f"some of {', '.join(names)}")
    parser.add_argument("--kruntimes", metavar="PROGRAM", help="also race this scheduler of kruntimes")
    arguments = parser.parse_args()
    if unknown := set(arguments.cases) - set(names):
        parser.error(f"there is no case {min(unknown)}: choose from {', '.join(names)}")

    chosen = arguments.cases or names
    bursts = [name for name in chosen if name in CASES]
    are_bursts_fast = not bursts or _race_bursts(bursts, arguments.kruntimes)
    is_stream_fast = STREAM not in chosen or _race_stream()
    return int(not (are_bursts_fast and is_stream_fast))


def _race_stream() -> bool:
    rounds = [{who: measure(STREAM, who) for who in (LEAST, BERTH, FOUR_CALLS)} for _ in range(ROUNDS)]
    built_in = median(waits[BERTH] / waits[LEAST] for waits in rounds)
    print(f"  A Run waits {built_in:.2f} times as long under Berth, and the limit is {STREAM_GOAL}")
    four_calls = median(waits[FOUR_CALLS] / waits[BERTH] for waits in rounds)
    bounds = f"goal {FOUR_CALLS_STREAM_GOAL}, limit {FOUR_CALLS_STREAM_LIMIT}"
    print(f"  It waits {four_calls:.2f} times as long again with four calls ({bounds})")
    return built_in <= STREAM_GOAL and four_calls <= FOUR_CALLS_STREAM_LIMIT


def _race_bursts(names: Sequence[str], kruntimes: str | None) -> bool:
    bare_rate = measure("one-pool", BARE)
    are_goals_met = True
    for name in names:
        rounds = [(measure(name, BERTH), measure(name, FOUR_CALLS)) for _ in range(ROUNDS)]
        rate = median(built_in for built_in, _ in rounds)
        four_calls_rate = median(separate for _, separate in rounds)
        kept = median(separate / built_in for built_in, separate in rounds)
        print(
            f"  The four calls keep {kept:.2f} of the built-in rate (goal {FOUR_CALLS_GOAL}, limit {FOUR_CALLS_LIMIT})"
        )
        print(f"  Berth is {rate / bare_rate:.2f} times as fast as the bare loop")
        print(f"  Berth is {rate / measure(name, LEAST):.2f} times as fast as the least scheduler")
        if kruntimes:
            peer_rate = measure(name, kruntimes)
            print(f"  Berth is {rate / peer_rate:.1f} times as fast as kruntimes")
            print(f"  With four calls, it is {four_calls_rate / peer_rate:.1f} times as fast")

        are_goals_met &= kept >= FOUR_CALLS_LIMIT
        if name == "one-pool":
            are_goals_met &= rate >= GOAL * bare_rate
    return are_goals_met


if __name__ == "__main__":
    sys.exit(main())

"""Plays a stream of Runs through the real service and driver, one virtual second at a time.

kruntimes is that of the test kit. The Runs of a Pod that is deleted fail, because they have no retry policy.
"""

import math
from collections import deque
from dataclasses import dataclass
from random import Random
from statistics import fmean
from typing import Final, NamedTuple

from benchmarks.operations.pool import Pool
from benchmarks.operations.scenarios import Scenario
from berth_server.config.file import Config
from testkit.kruntimes import manifests
from testkit.kruntimes.controller import JSON
from testkit.kruntimes.virtual import virtual_cluster

_WARM_UP_SECONDS: Final = 60
_MEDIAN_SECONDS: Final = 23
_SPREAD: Final = 0.6
"""The standard deviation of the logarithm of a Run's duration."""
_LONGEST_SECONDS: Final = 300
_FAULTY_SECONDS: Final = 2
_GIVE_UP_SECONDS: Final = 900


class Setup(NamedTuple):
    """Without guards, Berth pauses no Pod and learns of no cordon. That leaves least-loaded placement alone."""

    pods: int
    slots: int
    load_percent: int
    seed: int
    has_guards: bool


@dataclass
class Task:
    """One Run. It counts as failed until it has succeeded."""

    name: str
    arrives_at: int
    seconds: int
    is_faulty: bool = False
    waited: int = _GIVE_UP_SECONDS
    has_failed: bool = True

    def as_run(self) -> JSON:
        """Return its manifest."""
        return manifests.task(self.name, f"sleep {self.seconds}; exit {int(self.is_faulty)}")


async def play(scenario: Scenario, setup: Setup) -> list[Task]:
    """Return every Run with its result."""
    config = Config() if setup.has_guards else Config(pause_failing_pods=False)
    tasks = _draw_tasks(scenario, setup)
    coming = deque(tasks)
    async with virtual_cluster(config=config) as cluster:
        kruntimes = cluster.kruntimes
        began = cluster.api.now()
        pool = Pool(cluster, setup.pods, setup.slots, Random(f"pool {setup.seed}"), shows_cordons=setup.has_guards)
        for now in range(_WARM_UP_SECONDS + scenario.seconds + _GIVE_UP_SECONDS):
            await scenario.act(pool, now - _WARM_UP_SECONDS)
            await pool.step(now)
            while coming and coming[0].arrives_at <= now:
                await kruntimes.create(coming.popleft().as_run())
            if not coming and not kruntimes.unfinished():
                break
            await cluster.run_for(1)

    phases = kruntimes.phases()
    started_at = {start.run: start.at - began for start in kruntimes.journal.starts}
    for task in tasks:
        task.has_failed = phases[task.name] != "Succeeded"
        if task.name in started_at:
            task.waited = round(started_at[task.name] - task.arrives_at)
    return tasks


def _draw_tasks(scenario: Scenario, setup: Setup) -> list[Task]:
    """Return Poisson arrivals with log-normal durations, and the scenario's faulty Runs, in the order of arrival."""
    rng = Random(setup.seed)
    drawn = (rng.lognormvariate(math.log(_MEDIAN_SECONDS), _SPREAD) for _ in range(1000))
    durations = [min(math.ceil(seconds), _LONGEST_SECONDS) for seconds in drawn]
    runs_a_second = setup.load_percent / 100 * setup.pods * setup.slots / fmean(durations)

    tasks: list[Task] = []
    arrival = 0.0
    while arrival < _WARM_UP_SECONDS + scenario.seconds:
        tasks.append(Task(f"run-{len(tasks):05}", int(arrival), rng.choice(durations)))
        arrival += rng.expovariate(runs_a_second)
    for second in scenario.faulty_arrivals:
        tasks.append(Task(f"run-{len(tasks):05}", _WARM_UP_SECONDS + second, _FAULTY_SECONDS, is_faulty=True))
    return sorted(tasks, key=lambda task: task.arrives_at)

"""Plays a stream of Runs through the real service and driver, one virtual second at a time.

kruntimes is a model. runtimed claims each Run at once, and stops when its Pod is deleted. The Runs of that Pod then
fail, because they have no retry policy.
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
from berth_server.placement.context.updates import Update
from testkit.builders import ago, run
from testkit.harness import Harness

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
    pod: str = ""
    ends_at: int = 0
    is_doomed: bool = False
    waited: int = _GIVE_UP_SECONDS
    has_failed: bool = True


async def play(scenario: Scenario, setup: Setup) -> list[Task]:
    """Return every Run with its result."""
    config = Config() if setup.has_guards else Config(pause_failing_pods=False)
    harness = await Harness(config=config, queue=config.queue).start()
    harness.service.scheduler.queueing.pop_and_done.has_driver = True
    tasks = _draw_tasks(scenario, setup)
    pool = Pool(harness, setup.pods, setup.slots, Random(f"pool {setup.seed}"), shows_cordons=setup.has_guards)
    kruntimes = _Kruntimes(harness, pool, tasks)
    try:
        for now in range(_WARM_UP_SECONDS + scenario.seconds + _GIVE_UP_SECONDS):
            await scenario.act(pool, now - _WARM_UP_SECONDS)
            await pool.step(now)
            await kruntimes.step(now)
            if not kruntimes.unfinished:
                break
            await harness.advance(1)
    finally:
        harness.kill()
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


class _Kruntimes:
    """Submits the Runs, starts those that Berth has assigned, and ends them."""

    def __init__(self, harness: Harness, pool: Pool, tasks: list[Task]) -> None:
        self.unfinished = {task.name: task for task in tasks}
        self._harness = harness
        self._pool = pool
        self._coming = deque(tasks)
        self._assigned: dict[str, str] = {}
        """The Pod of each Run that has yet to be claimed."""
        harness.service.ingest.subscribe(self._updated)

    def _updated(self, change: Update) -> None:
        if change.after is not None and change.after.phase == "Scheduled":
            self._assigned[change.after.name] = change.after.assigned_name

    async def step(self, now: int) -> None:
        """Play one second."""
        for task in list(self.unfinished.values()):
            if task.pod and (task.ends_at <= now or task.pod not in self._pool.pods):
                await self._end(task)

        while self._coming and self._coming[0].arrives_at <= now:
            manifest = run(self._coming.popleft().name)
            manifest["metadata"]["creationTimestamp"] = ago(-now)
            self._harness.put(manifest)

        self._harness.pump()
        await self._harness.drive()
        while self._assigned:
            name, pod = self._assigned.popitem()
            await self._claim(self.unfinished[name], pod, now)

    async def _claim(self, task: Task, pod: str, now: int) -> None:
        is_pod_broken = self._pool.pods[pod].is_broken
        task.pod = pod
        task.waited = now - task.arrives_at
        task.is_doomed = task.is_faulty or is_pod_broken
        task.ends_at = now + (1 if is_pod_broken else task.seconds)
        await self._harness.set_status("Run", task.name, phase="Running", startTime=ago(-now))

    async def _end(self, task: Task) -> None:
        del self.unfinished[task.name]
        task.has_failed = task.is_doomed or task.pod not in self._pool.pods
        await self._harness.set_status("Run", task.name, phase="Failed" if task.has_failed else "Succeeded")

"""Plays recorded jobs through the real scheduler, on a loop whose time jumps from one event to the next.

No controller of kruntimes is modelled. Each Run is created as long after the end of what it needed as it was in the
record, and runs as long as it did.

The scheduler costs milliseconds for each Run. So if any slot does for every job, a replay skips what needs no decision:

- While there are no more jobs than slots, nobody waits. The scheduler hears of them only once a further one arrives.
- Between two steps, only a task, a more urgent job or another job of the same Pod may take a job's slot. While none of
  these waits, one Run stands for several steps.
"""

import asyncio
import math
from collections import Counter, defaultdict
from collections.abc import Awaitable, Callable, Iterable, Sequence
from statistics import median
from typing import Final

from msgspec.structs import replace

from berth_server.app.embedded.history.stage import ReplayStage
from berth_server.config.file import Config
from berth_server.inspection.history.jobs import PastJob, PastPool, PastStep
from berth_server.objects.priority_classes import BasePriorityClass
from berth_server.objects.virtual_time import VirtualLoop

_INSTANT: Final = 0.001
_STALL_SECONDS: Final = 600
"""A Run is given up if nothing at all has run for this much longer than its recorded wait and `within`."""


def replay(
    jobs: Sequence[PastJob],
    pool: PastPool,
    classes: Sequence[BasePriorityClass],
    config: Config,
    goes_on: Callable[[PastJob], bool] = lambda _job: True,
    *,
    within: float = 0,
    may_skip: bool = True,
) -> list[PastJob]:
    """Return the pool's jobs with their new times. Those of other Runtimes only delay the jobs that need them.

    `jobs` must be in the order of their creation. `goes_on` gets each job at its end. If it returns False, the replay
    stops and returns no jobs. Raises StartError for a wrong configuration.
    """
    own = [job for job in jobs if pool.has(job)]
    # Where a job runs matters to sessions, to affinities and perhaps to a plugin, even while slots are free.
    is_simple = all(job.is_plain for job in own) and config.profiles == Config().profiles
    played = {}

    async def play(job: PastJob, player: _Player) -> None:
        if not pool.has(job):
            await asyncio.sleep(job.end - job.created)
            return
        played[job.key] = replace(job, steps=await player.play(job))
        if not goes_on(played[job.key]):
            raise _StopError

    async def play_all() -> None:
        stage = ReplayStage(pool, classes, config, origin=jobs[0].created)
        player = _Player(stage, own, pool.pods * pool.slots if may_skip and is_simple else 0, within)
        async with stage.scheduling():
            await _start_in_order(jobs, lambda job: play(job, player))

    try:
        with asyncio.Runner(loop_factory=VirtualLoop) as runner:
            runner.run(play_all())
    except* _StopError:
        own.clear()
    return [played[job.key] for job in own]


class _StopError(Exception):
    """Ends the tasks of all jobs."""


async def _start_in_order(jobs: Sequence[PastJob], play: Callable[[PastJob], Awaitable[None]]) -> None:
    """Start each job that needs no other at its recorded time, and the others once their needs have ended."""
    ends = {job.key: job.end for job in jobs}
    missing = {job.key: ends.keys() & job.needs for job in jobs}
    followers = defaultdict(list)
    for job in jobs:
        for need in missing[job.key]:
            followers[need].append(job)

    async def play_and_follow(job: PastJob, delay: float) -> None:
        await asyncio.sleep(delay)
        await play(job)
        for number, follower in enumerate(followers[job.key]):
            missing[follower.key].remove(job.key)
            if not missing[follower.key]:
                ready_at = max(ends.get(need, 0) for need in follower.needs)
                tie_break = number * _INSTANT / 1000  # timers of the same time fire in any order
                group.create_task(play_and_follow(follower, follower.created - ready_at + tie_break))

    async with asyncio.TaskGroup() as group:
        for job in [job for job in jobs if not missing[job.key]]:
            if (delay := job.created - jobs[0].created - asyncio.get_running_loop().time()) > _INSTANT:
                await asyncio.sleep(delay)
            group.create_task(play_and_follow(job, 0))


class _Player:
    """Plays the steps of each job. With no `quiet_jobs` it skips nothing."""

    def __init__(self, stage: ReplayStage, jobs: Iterable[PastJob], quiet_jobs: int, within: float) -> None:
        self._stall_seconds = within + _STALL_SECONDS
        self._stage = stage
        self._quiet_jobs = quiet_jobs
        steps = [step for job in jobs for step in job.steps]
        self._usual_seconds = median([step.end - step.start for step in steps if step.pod] or [0])
        self._jobs_present = 0
        self._unannounced: dict[str, PastJob] = {}
        self._is_settled = asyncio.Event()
        self._is_settled.set()
        self._waiting: Counter[str | float] = Counter()
        """The waiting Runs: later steps by their Pod, first steps by their priority, and tasks under infinity."""
        self._last_end = stage.now()

    async def play(self, job: PastJob) -> list[PastStep]:
        """Return the job's steps with their new times."""
        stage = self._stage
        self._jobs_present += 1
        await asyncio.sleep(0)  # the other jobs of this instant count too
        if self._jobs_present <= self._quiet_jobs:
            self._unannounced[job.key] = job
        else:
            await self._announce_running_jobs()

        played = []
        for step, following in zip(job.steps, [*job.steps[1:], None], strict=True):
            played.append(await self._play_step(job, step))
            if following is not None:
                if not played[-1].pod or self._is_slot_contested(job):
                    await stage.end_run(job)
                await asyncio.sleep(following.created - step.end)
        self._jobs_present -= 1
        self._unannounced.pop(job.key, None)
        await stage.remove(job)
        return played

    async def _announce_running_jobs(self) -> None:
        """They get their slots before any newcomer is submitted. The newcomers keep their order."""
        if self._unannounced:
            self._is_settled.clear()
            asyncio.get_running_loop().call_later(_INSTANT, self._is_settled.set)
        while self._unannounced:
            _bind = self._stage.submit(self._unannounced.popitem()[1])
        await self._is_settled.wait()

    def _is_slot_contested(self, job: PastJob) -> bool:
        if not self._quiet_jobs:
            return True
        pod = self._stage.pod_of(job)
        priority = self._stage.priority_of(job)
        return any(rival == pod if isinstance(rival, str) else rival > priority for rival in +self._waiting)

    async def _play_step(self, job: PastJob, step: PastStep) -> PastStep:
        stage = self._stage
        created = stage.now()
        if job.key not in self._unannounced and not stage.has_run(job):
            if not await self._await_start(job, step):
                return replace(step, created=created, start=stage.now(), end=stage.now(), pod="", claim=0)
            await stage.start_run(job)
        start = stage.now() + step.claim
        end = start + (step.end - step.start if step.pod else self._usual_seconds)
        self._last_end = max(self._last_end, end)
        await asyncio.sleep(end - stage.now())
        return replace(step, created=created, start=start, end=end, pod=step.pod or "?")

    async def _await_start(self, job: PastJob, step: PastStep) -> bool:
        """Submit a Run, and return whether it gets a Pod. One that was withdrawn waits only as long as it did."""
        rival = self._stage.pod_of(job) or (self._stage.priority_of(job) if job.workflow else math.inf)
        patience = step.start - step.created + (self._stall_seconds if step.pod else _INSTANT)
        self._waiting[rival] += 1
        bind = self._stage.submit(job)
        await asyncio.wait([bind], timeout=patience)
        while step.pod and not bind.done() and self._stage.now() < self._last_end + patience:
            await asyncio.wait([bind], timeout=max(self._last_end - self._stage.now(), patience))
        self._waiting[rival] -= 1
        return bind.done()

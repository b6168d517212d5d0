"""Plays recorded jobs through the real scheduler, on a loop whose time jumps from one event to the next.

No controller of kruntimes is modelled. Each Run is created as long after the end of what it needed as it was in the
record, and runs as long as it did. The scheduler treats jobs separately, so each gets a WorkflowRun of its own, with
the labels that it has inherited.

The scheduler costs milliseconds for each Run, so a replay skips what needs no decision. While there are no more jobs
than slots, and any slot does for each, nobody waits. The scheduler hears of those jobs only once a further one arrives.
"""

import asyncio
from collections import defaultdict
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from statistics import median
from typing import Final

from msgspec.structs import replace

from berth_server.app.embedded.history.stage import Stage
from berth_server.config.file import Config
from berth_server.inspection.history.jobs import JSON, Job, Pool, Step, timestamp
from berth_server.kinds.run.objects import GROUP_ANNOTATION, RUN, WORKSPACES
from berth_server.kinds.run.workflow_run import JOB_LABEL, STEP_LABEL, UID_LABEL
from berth_server.objects.item import PLACED_BY
from berth_server.objects.jobs import WORKFLOW_RUN
from berth_server.objects.priority_classes import BasePriorityClass
from berth_server.objects.virtual_time import VirtualLoop

_INSTANT: Final = 0.001
_STALL_SECONDS: Final = 600
"""A Run is given up if nothing at all has run for this much longer than its recorded wait."""


def replay(
    jobs: Sequence[Job],
    pool: Pool,
    classes: Iterable[BasePriorityClass],
    config: Config,
    goes_on: Callable[[Job], bool] = lambda _job: True,
    *,
    may_skip: bool = True,
) -> list[Job] | None:
    """Return the pool's jobs with their new times. Those of other Runtimes only delay the jobs that need them.

    `jobs` must be in the order of their creation. `goes_on` gets each job at its end. If it returns False, the replay
    stops and returns None. Raises StartError for a wrong configuration.
    """
    own = [job for job in jobs if pool.has(job)]
    # Where a job runs matters to sessions, to affinities and perhaps to a plugin, even while slots are free.
    is_simple = all(job.is_plain for job in own) and config.profiles == Config().profiles
    quiet_jobs = pool.pods * pool.slots if may_skip and is_simple else 0

    async def play() -> list[Job] | None:
        stage = Stage(pool, classes, config, origin=jobs[0].created)
        player = _Player(jobs, pool, stage, quiet_jobs, goes_on)
        async with stage.scheduling():
            await player.play_all()
        return [player.played[job.key] for job in own] if len(player.played) == len(own) else None

    with asyncio.Runner(loop_factory=VirtualLoop) as runner:
        return runner.run(play())


class _StopError(Exception):
    """Ends the tasks of all jobs."""


class _Player:
    """Each job is a task that creates a Run, awaits its bind, and sleeps for as long as it ran."""

    def __init__(
        self, jobs: Sequence[Job], pool: Pool, stage: Stage, quiet_jobs: int, goes_on: Callable[[Job], bool]
    ) -> None:
        self.played: dict[str, Job] = {}
        self._jobs = {job.key: job for job in jobs}
        self._pool = pool
        self._stage = stage
        self._quiet_jobs = quiet_jobs
        self._goes_on = goes_on
        own_steps = (step for job in filter(pool.has, jobs) for step in job.steps)
        self._usual_seconds = median([step.end - step.start for step in own_steps if step.pod] or [0])
        self._workspaces: set[str] = set()
        self._jobs_present = 0
        self._jobs_submitted = 0
        self._crowding = asyncio.Event()
        self._runs_running = 0
        self._last_end = stage.now()

    async def play_all(self) -> None:
        """Start each job that needs no other at its recorded time, and the others once their needs have ended."""
        needs = {key: [need for need in job.needs if need in self._jobs] for key, job in self._jobs.items()}
        missing = {key: len(keys) for key, keys in needs.items()}
        followers = defaultdict(list)
        for key, keys in needs.items():
            for need in keys:
                followers[need].append(key)

        async def play_and_follow(job: Job, delay: float) -> None:
            await asyncio.sleep(delay)
            await self._play(job)
            for key in followers[job.key]:
                missing[key] -= 1
                if not missing[key]:
                    ready_at = max(self._jobs[need].end for need in needs[key])
                    group.create_task(play_and_follow(self._jobs[key], self._jobs[key].created - ready_at))

        try:
            async with asyncio.TaskGroup() as group:
                for job in self._jobs.values():
                    if not needs[job.key]:
                        await asyncio.sleep(job.created - self._stage.now())
                        group.create_task(play_and_follow(job, 0))
        except* _StopError:
            self.played.clear()

    async def _play(self, job: Job) -> None:
        if not self._pool.has(job):
            await asyncio.sleep(job.end - job.created)
            return
        self._jobs_present += 1
        if self._jobs_present <= self._quiet_jobs:
            steps = await self._play_while_quiet(job)
        else:
            if self._quiet_jobs:
                self._crowding.set()
                self._crowding.clear()
                await asyncio.sleep(_INSTANT)  # the jobs that run already get their slots first
            steps = await self._submit(job, job.steps)
        self._jobs_present -= 1
        self.played[job.key] = replace(job, steps=steps)
        if not self._goes_on(self.played[job.key]):
            raise _StopError

    async def _play_while_quiet(self, job: Job) -> list[Step]:
        """Run the steps without a wait. If the pool gets crowded meanwhile, give the rest of them to the scheduler."""
        steps = []
        shift = self._stage.now() - job.created
        for step in job.steps:
            start = step.created + shift + step.claim
            steps.append(
                replace(step, created=step.created + shift, start=start, end=start + self._seconds_of(step), pod="?")
            )
            shift = steps[-1].end - step.end
        with suppress(TimeoutError):
            async with asyncio.timeout(steps[-1].end - self._stage.now()):
                await self._crowding.wait()

        now = self._stage.now()
        if steps[-1].end < now + _INSTANT:
            return steps
        number = sum(step.created <= now for step in steps[1:])
        remainder = replace(steps[number], start=now, end=max(steps[number].end, now + _INSTANT), claim=0)
        rest = await self._submit(job, [remainder, *steps[number + 1 :]])
        return steps[: number + 1] + rest[1:]

    def _seconds_of(self, step: Step) -> float:
        return step.end - step.start if step.pod else self._usual_seconds

    async def _submit(self, job: Job, steps: Sequence[Step]) -> list[Step]:
        """Create the job's Runs one after another, and return them with their new times."""
        stage = self._stage
        self._jobs_submitted += 1
        name = f"j{self._jobs_submitted:09}"  # the queue orders Runs of the same second by name
        runs = [f"{name}-{number}" for number in range(len(steps))]
        metadata, spec = self._begin(name, job, runs)
        played = []
        for number, step in enumerate(steps):
            if number:
                await asyncio.sleep(step.created - steps[number - 1].end)
            labels = metadata["labels"] | ({STEP_LABEL: str(number)} if job.workflow else {})
            played.append(await self._run(runs[number], metadata | {"labels": labels}, spec, step))

        if job.workflow:
            await stage.delete(WORKFLOW_RUN, name)
            await stage.delete(WORKSPACES.name, name)
        for run in runs:
            await stage.delete(RUN, run)
        return played

    def _begin(self, name: str, job: Job, runs: Sequence[str]) -> tuple[JSON, JSON]:
        """Create what a job's Runs need, and return their metadata and their spec."""
        # No caller and no PodGroup exist here.
        labels = {key: value for key, value in job.labels.items() if key != PLACED_BY and "/workflow" not in key}
        annotations = {key: value for key, value in (job.annotations or {}).items() if key != GROUP_ANNOTATION}
        if not job.workflow:
            workspace = job.spec.get("workspace", {}).get("name")
            if workspace and workspace not in self._workspaces:
                self._workspaces.add(workspace)
                self._stage.create_workspace(workspace, {})
            return {"labels": labels, "annotations": annotations}, job.spec

        steps = [{"name": str(number), "runName": run} for number, run in enumerate(runs)]
        status = {"phase": "Running", "jobs": {"job": {"phase": "Running", "steps": steps}}}
        self._stage.create(WORKFLOW_RUN, name, {"uid": name}, {}, status)
        owner = {"kind": WORKFLOW_RUN, "name": name, "uid": name}
        metadata = {"labels": labels | {UID_LABEL: name, JOB_LABEL: "job"}, "ownerReferences": [owner]}
        self._stage.create_workspace(name, metadata)
        return metadata, job.spec | {"workspace": {"name": name}}

    async def _run(self, name: str, metadata: JSON, spec: JSON, step: Step) -> Step:
        stage = self._stage
        created = stage.now()
        bind = stage.submit(name, metadata, spec)
        await self._await_bind(bind, step)
        if not bind.done():
            await stage.set_status(name, phase="Cancelled")
            return replace(step, created=created, start=stage.now(), end=stage.now(), pod="", claim=0)

        self._runs_running += 1
        await asyncio.sleep(step.claim)
        start = stage.now()
        await stage.set_status(name, phase="Running", startTime=timestamp(start))
        await asyncio.sleep(self._seconds_of(step))
        await stage.set_status(name, phase="Succeeded")
        self._runs_running -= 1
        self._last_end = stage.now()
        return replace(step, created=created, start=start, end=stage.now(), pod=bind.result())

    async def _await_bind(self, bind: asyncio.Future[str], step: Step) -> None:
        """A Run that was withdrawn before its start waits only as long as it did."""
        recorded_wait = step.start - step.created
        if not step.pod:
            await asyncio.wait([bind], timeout=max(recorded_wait, 10 * _INSTANT))
            return
        patience = recorded_wait + _STALL_SECONDS
        await asyncio.wait([bind], timeout=patience)
        while not bind.done() and (self._runs_running or self._stage.now() - self._last_end < patience):
            await asyncio.wait([bind], timeout=patience)

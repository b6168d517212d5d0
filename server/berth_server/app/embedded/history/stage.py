"""A cluster in memory with the real service and driver, in which a replay creates its Runs. It needs a VirtualLoop."""

import asyncio
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager, suppress
from dataclasses import replace
from itertools import count
from random import Random
from typing import Final
from zlib import crc32

import msgspec

from berth_server.api.ports import ObjectRef
from berth_server.app.cluster_access import ClusterAccess
from berth_server.app.components import build_kinds
from berth_server.app.wiring import build_parts
from berth_server.config.file import OFF, Config, GroupsConfig, PodsConfig
from berth_server.config.settings import Settings
from berth_server.driver.loop import Driver
from berth_server.framework.kinds import Kinds
from berth_server.inspection.history.jobs import JSON, PastJob, PastPool, timestamp
from berth_server.kinds.run.objects import CAPACITY_PREFIX, RUN, RUNTIME_LABEL, RUNTIMED_READY, WORKSPACES
from berth_server.kinds.run.workflow_run import JOB_LABEL, STEP_LABEL, UID_LABEL
from berth_server.kube.memory.store import EmbeddedStore
from berth_server.kube.scheme import Scheme
from berth_server.objects.clock import SECOND
from berth_server.objects.jobs import WORKFLOW_RUN
from berth_server.objects.priority_classes import PRIORITY_LABEL, BasePriorityClass
from berth_server.objects.timestamps import instant
from berth_server.objects.virtual_time import LoopClock
from berth_server.objects.writes import PatchObject
from berth_server.observability.logging import StdlibLog
from berth_server.placement.context.updates import Update
from berth_server.placement.standing.eligibility import PERIOD_SECONDS

_SETTINGS: Final = Settings(cluster="-", metrics_listen=None)
_DAY: Final = 86400
_PAUSE_SHARE: Final = 0.05
"""The pause between two checks of the standing reservations may grow to this share of the shortest wait."""


class ReplayStage:
    """The Runtime Pods are alike, and never fail or leave. Time begins at `origin`.

    The scheduler treats jobs separately, so each job of a Workflow gets a WorkflowRun of its own.
    """

    def __init__(self, pool: PastPool, classes: Sequence[BasePriorityClass], config: Config, origin: float) -> None:
        """Raises StartError if the configuration names a plugin that does not exist."""
        self._pool = pool
        self._queue = config.queue
        self._clock = clock = LoopClock(origin)
        self._numbers = (f"{number:09}" for number in count())  # the queue orders Runs of one second by these
        self._runs: dict[str, list[str]] = {}
        """The names of each job's Runs so far. They begin with the name of its WorkflowRun and its workspace."""
        self._priorities = {each.metadata.name: each.priority().value for each in classes}
        self._active: set[str] = set()
        self._workspaces: set[str] = set()
        self._binds: dict[str, tuple[float, asyncio.Future[None]]] = {}
        """The waiting Runs by name, the oldest first. Each has its creation, and a future that ends with its bind."""
        self._has_new_run = asyncio.Event()

        config = replace(config, run_mode="schedule", pods=PodsConfig(mode="off"), groups=GroupsConfig(OFF))
        kinds = Kinds(build_kinds(_SETTINGS, config))
        scheme = Scheme(kinds.followed, kinds.decoder)
        self._store = EmbeddedStore(scheme, now=lambda: instant(clock.wall()), new_uid=self._numbers.__next__)
        self._store.load({"kind": each.kind} | msgspec.to_builtins(each) for each in classes)
        self._store.load(map(self._pod_manifest, range(pool.pods)))
        cluster = ClusterAccess(self._store, origin="a history", lacks_heartbeats=True)
        jitter = Random(0).random  # noqa: S311 - so that the same question gets the same answer
        parts = build_parts(_SETTINGS, config, StdlibLog(), clock, cluster=cluster, has_metrics=False, jitter=jitter)
        self._service = parts.service

    @asynccontextmanager
    async def scheduling(self) -> AsyncIterator[None]:
        """Run the scheduler until the block ends."""
        service = self._service
        await service.start()
        service.ingest.subscribe(self._note_bind)
        loops = service.follow(), service.timers.keep(), self._drive(), self._check_reservations()
        async with asyncio.TaskGroup() as group:
            tasks = list(map(group.create_task, loops))
            yield
            for task in tasks:
                task.cancel()

    async def _drive(self) -> None:
        """Unlike `Driver.run`, this does not wake every few seconds of an idle night."""
        driver = Driver(self._service, StdlibLog(), monotonic=self._clock.monotonic)
        while True:
            await driver.step(wait=_DAY)
            await driver.wait_for_attempts()

    async def _check_reservations(self) -> None:
        """Of the server's upkeep, only this decides who starts. Its pauses grow, because a Run may wait for months."""
        while True:
            await asyncio.sleep(PERIOD_SECONDS)
            self._has_new_run.clear()
            pause = None
            if self._binds:
                newest, _ = next(reversed(self._binds.values()))
                pause = _PAUSE_SHARE * (self.now() - newest) - PERIOD_SECONDS
                await self._service.scheduler.standing.check(self._queue)
            with suppress(TimeoutError):
                async with asyncio.timeout(pause):
                    await self._has_new_run.wait()

    def now(self) -> float:
        """Return the virtual time, in seconds since the epoch."""
        return self._clock.wall() / SECOND

    def submit(self, job: PastJob) -> asyncio.Future[None]:
        """Create the job's next Run, and return a future that ends with its bind."""
        runs = self._runs.setdefault(job.key, [])
        name = runs[0].partition("-")[0] if runs else next(self._numbers)
        metadata: JSON = {"labels": job.labels, "annotations": job.annotations}
        spec = job.spec
        if job.workflow:
            metadata["labels"] = job.labels | {UID_LABEL: name, JOB_LABEL: "job", STEP_LABEL: str(len(runs))}
            metadata["ownerReferences"] = [{"kind": WORKFLOW_RUN, "name": name, "uid": name}]
            spec = spec | {"workspace": {"name": name}}
        if job.workflow and not runs:
            steps = [{"name": str(number), "runName": f"{name}-{number}"} for number in range(len(job.steps))]
            self._create(WORKFLOW_RUN, name, {"uid": name}, {}, {"jobs": {"job": {"steps": steps}}})
        match spec:
            case {"workspace": {"name": str(workspace)}} if workspace not in self._workspaces:
                self._create_workspace(workspace, metadata if job.workflow else {})

        runs.append(f"{name}-{len(runs)}")
        self._create(RUN, runs[-1], metadata, spec, {})
        self._active.add(job.key)
        self._has_new_run.set()
        bind: asyncio.Future[None] = asyncio.Future()
        self._binds[runs[-1]] = self.now(), bind
        return bind

    def _create_workspace(self, name: str, metadata: JSON) -> None:
        """A new workspace is bound by a hash, as kruntimes does it."""
        self._workspaces.add(name)
        status = {"phase": "Bound", "boundPod": f"p{crc32(name.encode()) % self._pool.pods}"}
        self._create(WORKSPACES.name, name, metadata, {"runtime": self._pool.runtime}, status)

    def _create(self, kind: str, name: str, metadata: JSON, spec: JSON, status: JSON) -> None:
        metadata = {"name": name, "namespace": self._pool.namespace, "generation": 1} | metadata
        self._store.load([{"kind": kind, "metadata": metadata, "spec": spec, "status": status}])

    def _note_bind(self, update: Update) -> None:
        if update.after and update.after.assigned and update.after.name in self._binds:
            _, bind = self._binds.pop(update.after.name)
            bind.set_result(None)

    def pod_of(self, job: PastJob) -> str:
        """Return the Pod on which the job has begun, or ""."""
        state = self._service.state
        first_run = self._runs.get(job.key, [""])[0]
        uid = state.item_uids.get((RUN, self._pool.namespace, first_run))
        return state.items[uid].assigned_name if uid else ""

    def priority_of(self, job: PastJob) -> int:
        """Return the value of the job's PriorityClass."""
        return self._priorities.get(job.labels.get(PRIORITY_LABEL, "")) or 0

    def has_run(self, job: PastJob) -> bool:
        """Whether the job has a Run that has not ended."""
        return job.key in self._active

    async def start_run(self, job: PastJob) -> None:
        """Mark the job's Run as started."""
        await self._set_status(job, phase="Running", startTime=timestamp(self.now()))

    async def end_run(self, job: PastJob) -> None:
        """End the job's Run, if it has one."""
        if self.has_run(job):
            self._active.remove(job.key)
            await self._set_status(job, phase="Succeeded")

    async def _set_status(self, job: PastJob, **status: str) -> None:
        name = self._runs[job.key][-1]
        self._binds.pop(name, None)
        await self._store.apply(PatchObject(RUN, self._pool.namespace, name, "", 0, {"status": status}, "status"))

    async def remove(self, job: PastJob) -> None:
        """Delete the job's objects, which frees its slot."""
        self._active.discard(job.key)
        runs = self._runs.pop(job.key, [])
        if job.workflow and runs:
            job_name = runs[0].partition("-")[0]
            for kind in (WORKFLOW_RUN, WORKSPACES.name):
                await self._store.delete(ObjectRef(kind, self._pool.namespace, job_name))
        for name in runs:
            self._binds.pop(name, None)
            await self._store.delete(ObjectRef(RUN, self._pool.namespace, name))

    def _pod_manifest(self, number: int) -> JSON:
        pool = self._pool
        annotations = {CAPACITY_PREFIX + resource: str(units) for resource, units in pool.capacity.items()}
        labels = {**pool.labels, RUNTIME_LABEL: pool.runtime}
        metadata = {"name": f"p{number}", "namespace": pool.namespace, "labels": labels, "annotations": annotations}
        heartbeat = {"type": RUNTIMED_READY, "status": "True", "lastProbeTime": timestamp(self.now())}
        status = {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}, heartbeat]}
        return {"kind": "Pod", "metadata": metadata, "status": status}

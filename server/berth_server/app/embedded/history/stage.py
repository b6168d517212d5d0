"""A cluster in memory with the real service and driver, in which a replay creates its Runs. It needs a VirtualLoop."""

import asyncio
from collections.abc import AsyncIterator, Iterable
from contextlib import asynccontextmanager
from dataclasses import replace
from itertools import count
from random import Random
from typing import Final
from zlib import crc32

from berth_server.api.ports import ObjectRef
from berth_server.app.cluster_access import ClusterAccess
from berth_server.app.components import build_kinds
from berth_server.app.upkeep import upkeep
from berth_server.app.wiring import build_parts
from berth_server.config.file import OFF, Config, GroupsConfig, PodsConfig
from berth_server.config.settings import Settings
from berth_server.driver.loop import Driver
from berth_server.framework.kinds import Kinds
from berth_server.inspection.history.jobs import JSON, Pool, timestamp
from berth_server.kinds.run.objects import CAPACITY_PREFIX, RUN, RUNTIME_LABEL, RUNTIMED_READY, WORKSPACES
from berth_server.kube.memory.store import EmbeddedStore
from berth_server.kube.scheme import Scheme
from berth_server.objects.clock import SECOND
from berth_server.objects.priority_classes import BasePriorityClass
from berth_server.objects.timestamps import instant
from berth_server.objects.virtual_time import LoopClock
from berth_server.objects.writes import PatchObject
from berth_server.observability.logging import StdlibLog
from berth_server.placement.context.updates import Update

_SETTINGS: Final = Settings(cluster="-", metrics_listen=None)
_DAY: Final = 86400


class Stage:
    """The Runtime Pods are alike, and never fail or leave. Time begins at `origin`."""

    def __init__(self, pool: Pool, classes: Iterable[BasePriorityClass], config: Config, origin: float) -> None:
        """Raises StartError if the configuration names a plugin that does not exist."""
        self._pool = pool
        self._clock = clock = LoopClock(origin)
        self._binds: dict[str, asyncio.Future[str]] = {}
        """For each Run that waits, the name of its Pod to be."""
        self._has_waiting_runs = asyncio.Event()

        self._config = config = replace(
            config, run_mode="schedule", pods=PodsConfig(mode="off"), groups=GroupsConfig(OFF)
        )
        kinds = Kinds(build_kinds(_SETTINGS, config))
        uids = map(str, count())
        scheme = Scheme(kinds.followed, kinds.decoder)
        self._store = EmbeddedStore(scheme, now=lambda: instant(clock.wall()), new_uid=lambda: next(uids))
        self._store.load([*map(_class_manifest, classes), *map(self._pod_manifest, range(pool.pods))])
        cluster = ClusterAccess(self._store, origin="a history", lacks_heartbeats=True)
        parts = build_parts(
            _SETTINGS,
            config,
            StdlibLog(),
            clock,
            cluster=cluster,
            may_evict=False,
            has_metrics=False,
            jitter=Random(0).random,
        )
        self._service = parts.service

    @asynccontextmanager
    async def scheduling(self) -> AsyncIterator[None]:
        """Run the scheduler until the block ends."""
        service = self._service
        await service.start()
        service.ingest.subscribe(self._note_bind)
        try:
            async with asyncio.TaskGroup() as group:
                checks = upkeep(service, self._config.queue, rescues=False, sleep=self._sleep_until_needed)
                tasks = [
                    group.create_task(each) for each in (service.follow(), service.timers.keep(), self._drive(), checks)
                ]
                yield
                for task in tasks:
                    task.cancel()
        finally:
            await service.stop()

    async def _drive(self) -> None:
        """Unlike `Driver.run`, this does not wake every few seconds of an idle night."""
        driver = Driver(self._service, StdlibLog(), monotonic=self._clock.monotonic)
        try:
            while True:
                await driver.step(wait=_DAY)
                await driver.wait_for_attempts()
        finally:
            await driver.cancel_attempts()

    async def _sleep_until_needed(self, seconds: float) -> None:
        """The periodic checks serve only Runs that wait."""
        await asyncio.sleep(seconds)
        while not self._binds:
            self._has_waiting_runs.clear()
            await self._has_waiting_runs.wait()
            await asyncio.sleep(seconds)

    def now(self) -> float:
        """Return the virtual time, in seconds since the epoch."""
        return self._clock.wall() / SECOND

    def create(self, kind: str, name: str, metadata: JSON, spec: JSON, status: JSON | None = None) -> None:
        """Add an object of kruntimes."""
        metadata = {"name": name, "namespace": self._pool.namespace, "generation": 1} | metadata
        content = {"metadata": metadata, "spec": spec, "status": status}
        self._store.load([{"apiVersion": "kruntimes.io/v1alpha1", "kind": kind} | content])

    def create_workspace(self, name: str, metadata: JSON) -> None:
        """Add a workspace, which is bound by a hash as kruntimes does it."""
        pod = f"p{crc32(name.encode()) % self._pool.pods}"
        self.create(
            WORKSPACES.name, name, metadata, {"runtime": self._pool.runtime}, {"phase": "Bound", "boundPod": pod}
        )

    def submit(self, name: str, metadata: JSON, spec: JSON) -> asyncio.Future[str]:
        """Create a Run, and return a future for the name of its Pod."""
        self.create(RUN, name, metadata, spec)
        bind = self._binds[name] = asyncio.get_running_loop().create_future()
        self._has_waiting_runs.set()
        return bind

    def _note_bind(self, update: Update) -> None:
        run = update.after
        if run and run.assigned and (bind := self._binds.pop(run.name, None)):
            bind.set_result(run.assigned_name)

    async def set_status(self, name: str, **status: str) -> None:
        """Write to the status of a Run, which then no longer waits."""
        self._binds.pop(name, None)
        await self._store.apply(PatchObject(RUN, self._pool.namespace, name, "", 0, {"status": status}, "status"))

    async def delete(self, kind: str, name: str) -> None:
        """Remove an object, so that the memory does not grow with the history."""
        await self._store.delete(ObjectRef(kind, self._pool.namespace, name))

    def _pod_manifest(self, number: int) -> JSON:
        pool = self._pool
        annotations = {CAPACITY_PREFIX + resource: str(units) for resource, units in pool.capacity.items()}
        labels = {**pool.labels, RUNTIME_LABEL: pool.runtime}
        metadata = {"name": f"p{number}", "namespace": pool.namespace, "labels": labels, "annotations": annotations}
        heartbeat = {"type": RUNTIMED_READY, "status": "True", "lastProbeTime": timestamp(self.now())}
        status = {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}, heartbeat]}
        return {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "status": status}


def _class_manifest(given: BasePriorityClass) -> JSON:
    fields = {"value": given.value, "globalDefault": given.global_default, "preemptionPolicy": given.preemption_policy}
    return {
        "apiVersion": "scheduling.k8s.io/v1",
        "kind": given.kind,
        "metadata": {"name": given.metadata.name},
    } | fields

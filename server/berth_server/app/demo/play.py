"""Simulates the other components of kruntimes on an embedded store, for `--play`.

Runtime Pods with a fresh heartbeat keep sending heartbeats. A Scheduled Run becomes Running and then Succeeded. Like
runtimed, the kruntimes agent in each Runtime Pod, the simulation only makes conditional status writes, so Berth sees
what a real cluster would show. The simulation makes no placement decisions, and must not be used on a real cluster.
"""

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from datetime import datetime, timedelta
from typing import Final, NamedTuple

import msgspec

from berth.durations import parse_duration
from berth_server.api.ports import GoneError, NotFoundError, ObjectRef
from berth_server.kinds.run.objects import RUNTIMED_READY, Run
from berth_server.kube.memory.store import JSON, EmbeddedStore
from berth_server.objects.clock import Clock
from berth_server.objects.conditions import OwnCondition, with_own_conditions
from berth_server.objects.frozen import Frozen
from berth_server.objects.resources import BasePod, Resource
from berth_server.objects.timestamps import format_time, instant, parse_time

DURATION_ANNOTATION: Final = "berth.dev/play-duration"
"""An annotation that sets how long a Run is Running, as a Go duration."""
DEFAULT_DURATION: Final = 20.0
HEARTBEAT_PERIOD: Final = 5.0
START_DELAY: Final = 1.0
"""Seconds from Scheduled to Running."""

_FRESH_AGE: Final = timedelta(seconds=15)
_FRESH_AHEAD: Final = timedelta(seconds=30)
"""At startup, a heartbeat is fresh if it is at most _FRESH_AGE old and at most _FRESH_AHEAD in the future."""
_SCHEDULED: Final = "Scheduled"
_RUNNING: Final = "Running"

Sleep = Callable[[float], Awaitable[None]]


class _Assignment(NamedTuple):
    """Identifies one assignment of a Run to a Runtime Pod. A Run that is retried gets a new one."""

    attempt: int
    runtime_pod_uid: str


class _Execution(Frozen):
    """The task that takes one assignment of a Run from Scheduled to Succeeded."""

    assignment: _Assignment
    task: asyncio.Task[None]


class Play:
    """Runs the simulation on the store's event loop.

    A Run takes `duration` seconds unless it has a valid DURATION_ANNOTATION.
    """

    def __init__(
        self, store: EmbeddedStore, clock: Clock, *, duration: float = DEFAULT_DURATION, sleep: Sleep = asyncio.sleep
    ) -> None:
        self._store = store
        self._clock = clock
        self._duration = duration
        self._sleep = sleep
        self._executions: dict[str, _Execution] = {}
        """The execution in progress for each Run, by the Run's UID."""

    async def run(self) -> None:
        """Run until cancelled. Only Runtime Pods whose heartbeat is fresh at the start get new heartbeats."""
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._send_heartbeats())
            await follow(self._store, Run.kind, lambda run: self._observe(run, tasks))

    # --- heartbeats --------------------------------------------------------------------------------------------

    async def _send_heartbeats(self) -> None:
        live_pods = await self._list_pods_with_fresh_heartbeat()
        while True:
            for ref in live_pods:
                with suppress(NotFoundError):
                    await self._give_heartbeat(ref)
            await self._sleep(HEARTBEAT_PERIOD)

    async def _list_pods_with_fresh_heartbeat(self) -> list[ObjectRef]:
        now = instant(self._clock.wall())
        refs: list[ObjectRef] = []
        async for page in self._store.list(BasePod.kind):
            refs += [
                ref_of(pod) for pod in page.resources if isinstance(pod, BasePod) and _has_fresh_heartbeat(pod, now)
            ]
        return refs

    async def _give_heartbeat(self, ref: ObjectRef) -> None:
        raw = self._store.get(ref)
        stamp = format_time(instant(self._clock.wall()))
        status = raw.get("status") or {}
        conditions = [
            {**condition, "lastProbeTime": stamp} if condition.get("type") == RUNTIMED_READY else condition
            for condition in status.get("conditions") or ()
        ]
        await self._store.patch_status(ref, {"conditions": conditions}, version=version_of(raw))

    # --- Runs --------------------------------------------------------------------------------------------------

    def _observe(self, run: Resource | None, tasks: asyncio.TaskGroup) -> None:
        """Start a task for a Run's new assignment, and cancel the task of an assignment that has ended."""
        if not isinstance(run, Run):
            return
        uid = run.metadata.uid
        assignment = _assignment_of(run)
        execution = self._executions.get(uid)
        if execution is not None and execution.assignment != assignment:
            self._executions.pop(uid).task.cancel()
            execution = None
        if assignment is not None and execution is None:
            execution = _Execution(assignment, tasks.create_task(self._execute(run, assignment)))
            self._executions[uid] = execution
            execution.task.add_done_callback(lambda task: self._forget(uid, task))

    def _forget(self, uid: str, task: asyncio.Task[None]) -> None:
        """Forget a task that has ended, unless the task of a newer assignment has replaced it."""
        if uid in self._executions and self._executions[uid].task is task:
            del self._executions[uid]

    async def _execute(self, run: Run, assignment: _Assignment) -> None:
        ref = ref_of(run)
        if run.status is not None and run.status.phase == _SCHEDULED:
            await self._sleep(START_DELAY)
            has_started = await self._advance(ref, assignment, from_phase=_SCHEDULED, new_status=_running_status)
            if not has_started:
                return
        await self._sleep(self._duration_of(run))
        await self._advance(ref, assignment, from_phase=_RUNNING, new_status=_succeeded_status)

    def _duration_of(self, run: Run) -> float:
        annotations = run.metadata.annotations or {}
        seconds = parse_duration(annotations.get(DURATION_ANNOTATION, ""))
        if seconds is None or seconds < 0:
            return self._duration
        return seconds

    async def _advance(
        self, ref: ObjectRef, assignment: _Assignment, from_phase: str, new_status: Callable[[JSON, datetime], JSON]
    ) -> bool:
        """Move the Run to its next phase. Return False if the Run no longer has that phase and assignment."""
        try:
            raw = self._store.get(ref)
        except NotFoundError:
            return False
        status = raw.get("status") or {}
        current_assignment = _assignment(status.get("attempt"), status.get("assignedPodUID"))
        if status.get("phase") != from_phase or current_assignment != assignment:
            return False
        # There is no await between the read and the write, so the version is current.
        await self._store.patch_status(ref, new_status(status, instant(self._clock.wall())), version=version_of(raw))
        return True


def _running_status(status: JSON, now: datetime) -> JSON:
    # An `OwnCondition` is one that the writer sets, leaving the others alone. It has a type, a status and a reason.
    own = OwnCondition("Running", "True", "Started")
    return {"phase": _RUNNING, "startTime": format_time(now), "conditions": _conditions_with(status, now, own)}


def _succeeded_status(status: JSON, now: datetime) -> JSON:
    own = OwnCondition("Running", "False", "Succeeded"), OwnCondition("Completed", "True", "Succeeded")
    return {"phase": "Succeeded", "completionTime": format_time(now), "conditions": _conditions_with(status, now, *own)}


def _conditions_with(status: JSON, now: datetime, *own: OwnCondition) -> list[JSON]:
    """Return the conditions of `status`, with the conditions `own` set at the time `now`."""
    return with_own_conditions(msgspec.json.encode(status.get("conditions")), own, now)


def _assignment(attempt: int | None, pod_uid: str | None) -> _Assignment:
    return _Assignment(attempt or 0, pod_uid or "")


def _assignment_of(run: Run) -> _Assignment | None:
    """Return the assignment of a Run that is Scheduled or Running, or None in any other phase."""
    status = run.status
    if status is None or status.phase not in {_SCHEDULED, _RUNNING}:
        return None
    return _assignment(status.attempt, status.assigned_pod_uid)


def _has_fresh_heartbeat(pod: BasePod, now: datetime) -> bool:
    if pod.status is None:
        return False
    for condition in pod.status.conditions or ():
        if condition.type != RUNTIMED_READY:
            continue
        heartbeat = parse_time(condition.last_probe_time or "")
        if heartbeat is not None and -_FRESH_AHEAD <= now - heartbeat <= _FRESH_AGE:
            return True
    return False


async def follow(store: EmbeddedStore, kind: str, observe: Callable[[Resource | None], None]) -> None:
    """Call `observe` with each object of a kind, and again after each change, until cancelled."""
    while True:
        version = 0
        async for page in store.list(kind):
            version = page.version
            for resource in page.resources:
                observe(resource)
        # If the watch has fallen too far behind, list again.
        with suppress(GoneError):
            async for event in store.watch(kind, version):
                observe(event.resource)


def ref_of(resource: BasePod | Run) -> ObjectRef:
    """Return a reference with the UID, which does not match a later object of the same name."""
    metadata = resource.metadata
    return ObjectRef(resource.kind, metadata.namespace, metadata.name, metadata.uid)


def version_of(raw: JSON) -> int:
    """Return the resourceVersion of a stored object, for a conditional write."""
    return int(raw["metadata"]["resourceVersion"])

"""Plays the kubelets on an embedded store: a Pod that is bound runs, and one that is to end does.

All of it by conditional writes to the status, as a kubelet would. It must not decide anything about placement, and must
not be used on a real cluster.
"""

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from typing import Any, Final

from berth_server.api.ports import GoneError, NotFoundError, ObjectRef
from berth_server.kube.memory.store import JSON, EmbeddedStore
from berth_server.objects.clock import Clock
from berth_server.objects.resources import Pod
from berth_server.objects.timestamps import format_time

START_DELAY: Final = 1.0
"""Seconds from a binding to Running."""
_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)
_ENDING: Final = ("Never", "OnFailure")
"""Restart policies of Pods that are meant to end."""

Sleep = Callable[[float], Awaitable[None]]


class Kubelet:
    """One task, `run`, on the loop of its store. `duration`: seconds that a Pod runs which is meant to end."""

    def __init__(self, store: EmbeddedStore, clock: Clock, *, duration: float, sleep: Sleep = asyncio.sleep) -> None:
        self._store = store
        self._clock = clock
        self._duration = duration
        self._sleep = sleep
        self._lives: dict[str, asyncio.Task[None]] = {}

    async def run(self) -> None:
        """Play until cancelled."""
        async with asyncio.TaskGroup() as tasks:
            while True:
                version = 0
                async for page in self._store.list(Pod.kind):
                    version = page.version
                    for pod in page.resources:
                        self._observe(pod, tasks)
                with suppress(GoneError):
                    async for event in self._store.watch(Pod.kind, version):
                        self._observe(event.resource, tasks)

    def _observe(self, pod: Any, tasks: asyncio.TaskGroup) -> None:
        """Begin the life of a Pod that is bound and has not started; one whose Pod is gone ends by itself."""
        if not isinstance(pod, Pod) or pod.spec is None or not pod.spec.node_name:
            return
        uid, phase = pod.metadata.uid, (pod.status.phase if pod.status is not None else None) or "Pending"
        if phase == "Pending" and uid not in self._lives:
            ref = ObjectRef(Pod.kind, pod.metadata.namespace, pod.metadata.name, uid)
            self._lives[uid] = task = tasks.create_task(self._live(ref))
            task.add_done_callback(lambda _: self._lives.pop(uid, None))

    async def _live(self, ref: ObjectRef) -> None:
        with suppress(NotFoundError):
            await self._sleep(START_DELAY)
            raw = self._store.get(ref)
            started = {
                "phase": "Running",
                "startTime": self._now(),
                "conditions": _with_ready(raw, "True", self._now()),
            }
            await self._store.patch_status(ref, started, version=_version(raw))
            if raw["spec"].get("restartPolicy") in _ENDING:
                await self._sleep(self._duration)
                raw = self._store.get(ref)
                ended = {"phase": "Succeeded", "conditions": _with_ready(raw, "False", self._now())}
                await self._store.patch_status(ref, ended, version=_version(raw))

    def _now(self) -> str:
        return format_time(_EPOCH + timedelta(microseconds=self._clock.wall()))


def _with_ready(raw: JSON, status: str, now: str) -> list[JSON]:
    there = (raw.get("status") or {}).get("conditions") or ()
    ready = {"type": "Ready", "status": status, "lastTransitionTime": now}
    return [*(each for each in there if each.get("type") != "Ready"), ready]


def _version(raw: JSON) -> int:
    return int(raw["metadata"]["resourceVersion"])

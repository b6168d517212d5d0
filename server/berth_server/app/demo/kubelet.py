"""Simulates kubelets on an embedded store: bound Pods start, and Pods that run to completion succeed.

It also removes the scheduling gate `berth.dev/play`, so that an example can have Pods that arrive later.

Its writes are conditional. It makes no placement decisions, and must not be used on a real
cluster.
"""

import asyncio
from contextlib import suppress
from typing import Any, Final

from berth_server.api.ports import NotFoundError, ObjectRef
from berth_server.app.demo.play import Sleep, follow, ref_of, version_of
from berth_server.kube.memory.store import JSON, EmbeddedStore
from berth_server.objects.clock import Clock
from berth_server.objects.resources import BasePod
from berth_server.objects.timestamps import format_time, instant

START_DELAY: Final = 1.0
"""Seconds from a binding to Running."""
GATE: Final = {"name": "berth.dev/play"}
GATE_DELAY: Final = 5.0
"""Seconds until GATE is removed from a Pod."""
_FINITE_RESTART_POLICIES: Final = ("Never", "OnFailure")
"""The restart policies of Pods that run to completion."""


class Kubelet:
    """Simulates all kubelets on the store's event loop. A Pod that runs to completion takes `duration` seconds."""

    def __init__(self, store: EmbeddedStore, clock: Clock, *, duration: float, sleep: Sleep = asyncio.sleep) -> None:
        self._store = store
        self._clock = clock
        self._duration = duration
        self._sleep = sleep
        self._pod_tasks: dict[str, asyncio.Task[None]] = {}
        """By UID, the task that is removing a Pod's gate or running the Pod."""

    async def run(self) -> None:
        """Run until cancelled."""
        async with asyncio.TaskGroup() as tasks:
            await follow(self._store, BasePod.kind, lambda pod: self._observe(pod, tasks))

    def _observe(self, pod: Any, tasks: asyncio.TaskGroup) -> None:
        """Start a task for a Pending Pod that is bound or has GATE. The task ends by itself if the Pod is deleted."""
        if not isinstance(pod, BasePod) or pod.spec is None:
            return
        uid = pod.metadata.uid
        if not _is_pending(pod) or uid in self._pod_tasks:
            return

        ref = ref_of(pod)
        if pod.spec.node_name:
            task = tasks.create_task(self._run_pod(ref))
        elif self._has_gate(pod):
            task = tasks.create_task(self._remove_gate(ref))
        else:
            return
        self._pod_tasks[uid] = task
        task.add_done_callback(lambda done: self._forget(uid, done))

    def _forget(self, uid: str, task: asyncio.Task[None]) -> None:
        """Forget a task that has ended, unless a newer task of the same Pod has replaced it."""
        if self._pod_tasks.get(uid) is task:
            del self._pod_tasks[uid]

    def _has_gate(self, pod: BasePod) -> bool:
        with suppress(NotFoundError):
            raw = self._store.get(ObjectRef(BasePod.kind, pod.metadata.namespace, pod.metadata.name))
            return GATE in (raw["spec"].get("schedulingGates") or ())
        return False

    async def _remove_gate(self, ref: ObjectRef) -> None:
        with suppress(NotFoundError):
            await self._sleep(GATE_DELAY)
            raw = self._store.get(ref)
            gates = raw["spec"].get("schedulingGates") or ()
            raw["spec"]["schedulingGates"] = [gate for gate in gates if gate != GATE]
            # The Pod may be bound before this task has ended, and `_observe` must then start a task to run it.
            del self._pod_tasks[ref.uid]
            await self._store.update(raw)

    async def _run_pod(self, ref: ObjectRef) -> None:
        with suppress(NotFoundError):
            await self._sleep(START_DELAY)
            raw = self._store.get(ref)
            await self._mark_running(ref, raw)
            if raw["spec"].get("restartPolicy") in _FINITE_RESTART_POLICIES:
                await self._sleep(self._duration)
                await self._mark_succeeded(ref, self._store.get(ref))

    async def _mark_running(self, ref: ObjectRef, raw: JSON) -> None:
        status = {
            "phase": "Running",
            "startTime": self._now(),
            "conditions": _conditions_with_ready(raw, "True", self._now()),
        }
        await self._store.patch_status(ref, status, version=version_of(raw))

    async def _mark_succeeded(self, ref: ObjectRef, raw: JSON) -> None:
        status = {"phase": "Succeeded", "conditions": _conditions_with_ready(raw, "False", self._now())}
        await self._store.patch_status(ref, status, version=version_of(raw))

    def _now(self) -> str:
        return format_time(instant(self._clock.wall()))


def _is_pending(pod: BasePod) -> bool:
    """A Pod from a manifest may have no phase yet, which counts as Pending."""
    if pod.status is None or not pod.status.phase:
        return True
    return pod.status.phase == "Pending"


def _conditions_with_ready(raw: JSON, ready_status: str, now: str) -> list[JSON]:
    """Return the Pod's conditions, with the condition Ready set to "True" or "False"."""
    status = raw.get("status") or {}
    conditions = status.get("conditions") or ()
    others = [condition for condition in conditions if condition.get("type") != "Ready"]
    return [*others, {"type": "Ready", "status": ready_status, "lastTransitionTime": now}]

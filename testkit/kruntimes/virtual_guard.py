"""Runs the real guard beside a virtual cluster. Only its HTTP listener and its client are left out."""

import msgspec
from prometheus_client import CollectorRegistry

from berth_server.api.ports import ThrottledError
from berth_server.guard.admission import Admission
from berth_server.guard.mark import GuardedPod, Mark
from berth_server.guard.marking import Marking, Removal
from berth_server.guard.metrics import GuardMetrics
from berth_server.guard.upkeep import Upkeep
from berth_server.guard.view import FOLLOWS, GuardView
from testkit.fakes.log import NullLog
from testkit.kruntimes.controller import JSON, WORKSPACE, Change, status_of
from testkit.kruntimes.virtual import VirtualCluster

_STRUCTS = {followed.kind: followed.struct for followed in FOLLOWS}


class VirtualGuard:
    """It is the guard's `GuardClient` and `Store`. Create it before the Pods, and call `step` once a second."""

    def __init__(self, cluster: VirtualCluster) -> None:
        clock = cluster.berth.clock
        self._cluster = cluster
        self._namespace = cluster.api.namespace
        self._view = GuardView(self, clock)
        self._marking = Marking(self, self._view, clock, timeout=None)
        self._admission = Admission(self, self._view, clock, NullLog(), timeout=None)
        metrics = GuardMetrics(CollectorRegistry())
        self._upkeep = Upkeep(self, self._view, clock, NullLog(), metrics, events=False, timeout=None)
        cluster.kruntimes.others.append(self)
        cluster.api.status_webhooks.append(self._review_status)

    async def release(self, pod: str) -> None:
        """Delete a Pod as its ReplicaSet does. The guard deletes even an idle one itself, a second later."""
        if await self._marking.mark(Removal(self._namespace, pod, is_eviction=False)) is None:
            await self._cluster.berth.delete("Pod", pod)

    async def evict(self, pod: str) -> bool:
        """Ask once, as a drain does every 5 s, and return whether the Pod has gone. Use a `VirtualLoop`."""
        refusal = await self._admission.review_removal(Removal(self._namespace, pod, is_eviction=True))
        if not refusal:
            await self._cluster.berth.delete("Pod", pod)
        return not refusal

    async def step(self) -> None:
        await self._upkeep.end_marks()

    async def _review_status(self, old: JSON, new: JSON) -> None:
        pod = status_of(new).get("boundPod")
        is_binding = new["kind"] == WORKSPACE and pod and pod != status_of(old).get("boundPod")
        if is_binding and (refusal := await self._admission.review_workspace(self._namespace, pod)):
            raise ThrottledError(refusal, retry_after=1)

    # --- the watches, which never lag ---------------------------------------------------------------------------

    def observe(self, change: Change) -> None:
        if change.kind in _STRUCTS:
            self._view.apply(msgspec.convert(change.thing, _STRUCTS[change.kind]), is_gone=change.is_gone)

    async def work(self) -> bool:
        return False

    async def last_served_change(self, _kind: str, since: int) -> int:
        return since

    # --- the client ---------------------------------------------------------------------------------------------

    async def is_other_scheduler_running(self, _now: int) -> bool:
        return False

    async def refusal_of_budget(self, _pod: GuardedPod) -> str:
        return ""

    async def replicas_of_controller(self, _pod: GuardedPod) -> int:
        return 0

    async def read(self, namespace: str, name: str) -> GuardedPod:
        return self._view.pods[namespace, name]

    async def write(self, pod: GuardedPod, mark: Mark) -> None:
        await self._cluster.berth.change("Pod", pod.metadata.name, {"metadata": mark.as_metadata()})

    async def delete(self, pod: GuardedPod) -> None:
        await self._cluster.berth.delete("Pod", pod.metadata.name)


def as_replica(pod: JSON) -> JSON:
    """Give a Runtime Pod the labels and the owner by which the guard knows it. Its name must start with `runtime-`."""
    metadata = pod["metadata"]
    metadata["labels"] |= {"app": f"kruntimes-{metadata['labels']['runtime']}", "pod-template-hash": "h"}
    metadata["ownerReferences"] = [{"kind": "ReplicaSet", "name": "runtime", "uid": "rs", "controller": True}]
    return pod

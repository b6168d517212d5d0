"""The controller of workspaces: it binds each by a hash, reports its use, and calls it Lost when its Pod goes."""

import zlib
from collections import defaultdict
from typing import Final

from testkit.kruntimes import statuses
from testkit.kruntimes.controller import (
    JSON,
    WORKSPACE,
    Cache,
    Change,
    Controller,
    condition_of,
    is_deleted,
    is_ready,
    name_of,
    phase_of,
    status_of,
    timestamp,
    uid_of,
    with_conditions,
)

_ROOT: Final = "/workspace/persistent"


class Workspaces(Controller):
    """It leaves a Lost workspace alone, and fails neither its Runs nor its Workflow."""

    def __init__(self, cache: Cache) -> None:
        super().__init__(cache)
        self._unfinished_runs: dict[str, set[str]] = defaultdict(set)
        self._is_pod_ready: dict[str, bool] = {}
        self._deleted_runtimes: set[str] = set()
        """The status of their workspaces freezes. A test that has only Pods is taken to have their Runtime."""

    def observe(self, change: Change) -> None:
        thing = change.thing
        if change.kind == WORKSPACE:
            self.wake(name_of(thing))
        elif change.kind == "Run" and (name := statuses.workspace_name_of(thing)):
            if change.is_gone or phase_of(thing) in statuses.ENDED:
                self._unfinished_runs[name].discard(uid_of(thing))
            else:
                self._unfinished_runs[name].add(uid_of(thing))
            self.wake(name)
        elif change.kind == "Pod":
            self._observe_pod(change)
        elif change.kind == "Runtime" and change.is_gone:
            self._deleted_runtimes.add(name_of(thing))
        elif change.kind == "Runtime":
            self._deleted_runtimes.discard(name_of(thing))

    def _observe_pod(self, change: Change) -> None:
        pod = change.thing
        is_leaving = change.is_gone or is_deleted(pod)
        is_heartbeat = not is_leaving and self._is_pod_ready.get(uid_of(pod)) == is_ready(pod)
        self._is_pod_ready[uid_of(pod)] = is_ready(pod)
        if is_heartbeat:
            return
        for name, workspace in self.cache.all(WORKSPACE).items():
            if status_of(workspace).get("boundPod") in (None, "", name_of(pod)):
                self.wake(name)

    async def reconcile(self, name: str) -> None:
        workspace = self.cache.get(WORKSPACE, name)
        if is_deleted(workspace) or phase_of(workspace) in ("Lost", "Released"):
            return
        if workspace["spec"]["runtime"] not in self._deleted_runtimes:
            await self.cache.set_status(workspace, self._next_status(workspace))

    def _next_status(self, workspace: JSON) -> JSON:
        """Each write wakes the controller again. So a binding takes three, which may conflict with Berth's."""
        status = status_of(workspace)
        if "runtime" not in status:
            return {"phase": "Pending", "runtime": workspace["spec"]["runtime"]} | status
        if not status.get("boundPod"):
            return self._with_binding(workspace, status)
        if self._has_lost_pod(status):
            return with_conditions(status | {"phase": "Lost"}, self.now(), [("Bound", False, "PodLost")])
        return self._with_use(name_of(workspace), status)

    def _with_binding(self, workspace: JSON, status: JSON) -> JSON:
        """Load, sessions and marks play no part. So a binding that is refused is repeated with the same Pod."""
        runtime = workspace["spec"]["runtime"]
        pods = [pod for _, pod in sorted(self.cache.all("Pod").items()) if is_ready(pod)]
        pods = [pod for pod in pods if pod["metadata"]["labels"]["runtime"] == runtime]
        if not pods:
            return status
        pod = pods[zlib.crc32(uid_of(workspace).encode()) % len(pods)]
        binding = {"boundPod": name_of(pod), "boundPodUID": uid_of(pod), "path": f"{_ROOT}/{name_of(workspace)}"}
        return with_conditions(status | binding | {"phase": "Bound"}, self.now(), [("Bound", True, "Bound")])

    def _has_lost_pod(self, status: JSON) -> bool:
        pod = self.cache.get("Pod", status["boundPod"])
        return is_deleted(pod) or status.get("boundPodUID") not in (None, "", uid_of(pod))

    def _with_use(self, name: str, status: JSON) -> JSON:
        """A Run that only waits counts too. `lastUsedTime` is also set for a workspace that never had a Run."""
        if self._unfinished_runs[name]:
            return with_conditions(status, self.now(), [("InUse", True, "ActiveRuns")])
        if condition_of(status, "InUse").get("status") == "False":
            return status
        status = status | {"lastUsedTime": timestamp(self.now())}
        return with_conditions(status, self.now(), [("InUse", False, "Unused")])

"""The scheduler of kruntimes, as far as a switch matters: it follows workspaces, and spreads the other Runs."""

from collections import Counter
from typing import Final

from testkit.kruntimes import statuses
from testkit.kruntimes.controller import (
    JSON,
    WORKSPACE,
    Cache,
    Change,
    Controller,
    is_deleted,
    is_ready,
    name_of,
    phase_of,
    status_of,
    uid_of,
    with_conditions,
)
from testkit.kruntimes.runtimed import slots_of

_RETRY_SECONDS: Final = 1.0
_ACTIVE: Final = ("Scheduled", "Running", "Ready")


class Scheduler(Controller):
    """It has no priorities, knows no sessions, and takes no Run back. Freeze it while Berth leads."""

    def __init__(self, cache: Cache) -> None:
        super().__init__(cache)
        self._pod_of_active_run: dict[str, str] = {}

    def observe(self, change: Change) -> None:
        if change.kind == "Run":
            self._count(name_of(change.thing))
            self.wake(name_of(change.thing))

    def _count(self, name: str) -> None:
        run = self.cache.get("Run", name)
        if run and phase_of(run) in _ACTIVE:
            self._pod_of_active_run[name] = status_of(run)["assignedPod"]
        elif self._pod_of_active_run.pop(name, None):
            for waiting in self._due:  # a slot has become free
                self.wake(waiting)

    async def reconcile(self, name: str) -> None:
        run = self.cache.get("Run", name)
        if is_deleted(run) or phase_of(run) != "Pending":
            return
        if run["spec"].get("termination"):
            await self.cache.set_status(run, statuses.ended(run, self.now(), "Cancelled"))
            return
        loads = Counter(self._pod_of_active_run.values())
        pods = self._allowed(run, [pod for key, pod in self.cache.all("Pod").items() if loads[key] < slots_of(pod)])
        if not pods:
            self.wake(name, _RETRY_SECONDS)
            return
        pod = min(pods, key=lambda pod: (loads[name_of(pod)], name_of(pod)))
        assignment = {"phase": "Scheduled", "assignedPod": name_of(pod), "assignedPodUID": uid_of(pod)}
        status = with_conditions(status_of(run) | assignment, self.now(), [("Scheduled", True, "Assigned")])
        await self.cache.set_status(run, status)
        self._count(name)

    def _allowed(self, run: JSON, pods: list[JSON]) -> list[JSON]:
        pods = [pod for pod in pods if is_ready(pod) and pod["metadata"]["labels"]["runtime"] == run["spec"]["runtime"]]
        if not (name := statuses.workspace_name_of(run)):
            return pods
        binding = status_of(self.cache.get(WORKSPACE, name) or {})
        return [pod for pod in pods if binding.get("phase") == "Bound" and binding["boundPodUID"] == uid_of(pod)]

"""The scheduler of kruntimes, as far as a switch matters: it follows workspaces, and spreads the other Runs."""

from collections import Counter
from typing import Final

from testkit.kruntimes import statuses
from testkit.kruntimes.controller import (
    JSON,
    WORKSPACE,
    Change,
    Controller,
    is_deleted,
    is_ready,
    name_of,
    phase_of,
    status_of,
    uid_of,
)
from testkit.kruntimes.runtimed import slots_of

_RETRY_SECONDS: Final = 1.0
_ACTIVE: Final = ("Scheduled", "Running", "Ready")


class Scheduler(Controller):
    """It has no priorities, knows no sessions, and takes no Run back. Freeze it while Berth leads."""

    def observe(self, change: Change) -> None:
        if change.kind == "Run":
            self.wake(name_of(change.thing))

    async def reconcile(self, name: str) -> None:
        run = self.cache.get("Run", name)
        if is_deleted(run) or phase_of(run) != "Pending":
            return
        if run["spec"].get("termination"):
            await self.cache.set_status(run, statuses.ended(run, self.now(), "Cancelled"))
            return
        active = (each for each in self.cache.all("Run").values() if phase_of(each) in _ACTIVE)
        loads = Counter(status_of(each)["assignedPod"] for each in active)
        pods = [pod for pod in self._allowed_pods(run) if loads[name_of(pod)] < slots_of(pod)]
        if not pods:
            self.wake(name, _RETRY_SECONDS)
            return
        pod = min(pods, key=lambda pod: (loads[name_of(pod)], name_of(pod)))
        assignment = {"phase": "Scheduled", "assignedPod": name_of(pod), "assignedPodUID": uid_of(pod)}
        await self.cache.set_status(run, status_of(run) | assignment)

    def _allowed_pods(self, run: JSON) -> list[JSON]:
        pods = [pod for pod in self.cache.all("Pod").values() if is_ready(pod)]
        pods = [pod for pod in pods if pod["metadata"]["labels"]["runtime"] == run["spec"]["runtime"]]
        if not (name := statuses.workspace_name_of(run)):
            return pods
        binding = status_of(self.cache.get(WORKSPACE, name) or {})
        return [pod for pod in pods if binding.get("phase") == "Bound" and binding["boundPodUID"] == uid_of(pod)]

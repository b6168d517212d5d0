"""The reaper, which fails or returns the started Runs of a dead Runtime Pod. It never looks at a Scheduled Run."""

from typing import Final

from testkit.kruntimes import statuses
from testkit.kruntimes.controller import (
    JSON,
    Change,
    Controller,
    condition_of,
    is_deleted,
    name_of,
    phase_of,
    seconds_at,
    status_of,
    uid_of,
)
from testkit.kruntimes.runtimed import HEARTBEAT

STALE_SECONDS: Final = 30.0


class Reaper(Controller):
    """It does not watch Pods, so it can take STALE_SECONDS to notice that one is gone."""

    def observe(self, change: Change) -> None:
        if change.kind == "Run" and phase_of(change.thing) in statuses.STARTED:
            self.wake(name_of(change.thing))

    async def reconcile(self, name: str) -> None:
        run = self.cache.get("Run", name)
        if run is None or phase_of(run) not in statuses.STARTED:
            return
        reason = self._why_stale(run)
        if not reason:
            self.wake(name, STALE_SECONDS)
        elif statuses.may_retry(run, reason):  # in any mode, so also a session that was Ready
            await self.cache.set_status(run, statuses.sent_back(run, self.now(), reason))
        else:
            run = await self.cache.set_status(run, statuses.ended(run, self.now(), "Failed", reason))
            if statuses.has_finalizer(run):
                await self.cache.update(statuses.without_finalizer(run))

    def _why_stale(self, run: JSON) -> str:
        pod = self.cache.get("Pod", status_of(run)["assignedPod"])
        if pod is None or status_of(run).get("assignedPodUID") not in (None, "", uid_of(pod)):
            return "PodGone"
        if is_deleted(pod):
            return "PodTerminating"
        ready = condition_of(status_of(pod), "Ready")
        if ready.get("status") == "True":
            last_well = condition_of(status_of(pod), HEARTBEAT).get("lastProbeTime")
        else:
            last_well = ready.get("lastTransitionTime")
        return "PodUnhealthy" if self.now() - seconds_at(last_well) > STALE_SECONDS else ""

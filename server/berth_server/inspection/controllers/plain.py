"""The model of a controller without a rolling update: a ReplicaSet, a Job, or an operator that Berth does not know."""

from typing_extensions import override

from berth_server.inspection.controllers.base import ControllerModel, NewPod, NextStep, OwnedPod
from berth_server.inspection.controllers.chance import Chance
from berth_server.objects.updates import Strategy, UpdatePolicy


class PlainModel(ControllerModel):
    """Keeps `wanted` Pods: it creates the missing ones, and deletes any surplus.

    `target_revision` is "" if the Pods have no common template, as those of an operator. Each Pod that has gone is then
    replaced with one of the same revision.
    """

    def __init__(self, wanted: int, target_revision: str) -> None:
        super().__init__(UpdatePolicy(Strategy.ON_DELETE), wanted, target_revision)
        self._lost_revisions: dict[str, None] = {}
        """An ordered set of the revisions whose Pod has gone, and has not been replaced yet."""

    @override
    def observe(self, pod: OwnedPod) -> None:
        super().observe(pod)
        if pod.is_gone:
            self._lost_revisions[pod.revision] = None
        else:
            self._lost_revisions.pop(pod.revision, None)

    @override
    def sync(self, chance: Chance) -> NextStep:
        """Follows `manageReplicas` and `manageJob`."""
        active = self.active
        # An upgrade may set this strategy, as for a Job: all old Pods must be gone before a new one is created.
        if self.policy.strategy is Strategy.RECREATE and any(pod.revision != self.target_revision for pod in self.pods):
            return NextStep(delete=[pod for pod in active if not self.keeps(pod)])
        missing = max(self.wanted - len(active), 0)
        new_pods = (NewPod(revision) for revision in self._revisions_to_create(missing))
        return NextStep(create=new_pods, delete=self._choose_surplus_pods(active, self.wanted, chance))

    def _revisions_to_create(self, count: int) -> list[str]:
        if self.target_revision:
            return [self.target_revision] * count
        # Without a common template, the Pods that were lost last are replaced first.
        last_lost_first = list(reversed(self._lost_revisions))
        return last_lost_first[:count]

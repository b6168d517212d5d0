"""The model of a Deployment and its ReplicaSets. Each revision is one ReplicaSet."""

from collections import Counter

from typing_extensions import override

from berth_server.kinds.pod.controllers.base import ControllerModel, NewPod, NextStep, OwnedPod, RolloutLimits
from berth_server.kinds.pod.controllers.chance import Chance
from berth_server.objects.frozen import Frozen
from berth_server.objects.updates import Strategy, UpdatePolicy


class SetSize(Frozen):
    """The replicas of a ReplicaSet, and what its Deployment wanted and allowed when it last scaled it."""

    size: int
    desired: int
    allowed: int


class DeploymentModel(ControllerModel):
    """`sets` has the ReplicaSets that want Pods, the oldest first."""

    def __init__(self, policy: UpdatePolicy, wanted: int, target: str, sets: dict[str, SetSize]) -> None:
        super().__init__(policy, wanted, target)
        self._sets = sets

    @property
    @override
    def limits(self) -> RolloutLimits:
        """Follows `ResolveFenceposts`."""
        if self.policy.strategy is not Strategy.ROLLING:
            return RolloutLimits(max_surge=0, max_unavailable=0)
        surge = self.policy.max_surge.of(self.wanted, round_up=True)
        # If both limits are rounded to 0, the controller allows one unavailable Pod.
        unavailable = self.policy.max_unavailable.of(self.wanted, round_up=False) or int(not surge)
        return RolloutLimits(surge, min(unavailable, self.wanted))

    @override
    def lift_limits(self) -> None:
        super().lift_limits()
        self._sets = {}

    @override
    def sync(self, chance: Chance) -> NextStep:
        """Follows `syncDeployment` and `manageReplicas`."""
        has_scaled = self._scale()
        while has_scaled and chance.is_early():  # the ReplicaSets lag behind
            has_scaled = self._scale()
        by_revision: dict[str, list[OwnedPod]] = {revision: [] for revision in self._sets}
        for pod in self.active:
            by_revision.setdefault(pod.revision, []).append(pod)
        create = []
        delete = []
        for revision, pods in by_revision.items():
            create += [NewPod(revision)] * (self._size(revision) - len(pods))
            delete += self._surplus(pods, self._size(revision), chance)
        return NextStep(chance.raced(create), delete, has_scaled)

    def _scale(self) -> bool:
        """Resize the ReplicaSets once. Return whether one has changed.

        Follows `syncDeployment` and `isScalingEvent`.
        """
        before = dict(self._sets)
        if self.policy.is_paused or any(known.desired != self.wanted for known in before.values()):
            self._follow_replicas()
        elif self.policy.strategy is Strategy.ROLLING:
            self._roll()
        else:
            self._recreate()
        return self._sets != before

    def _follow_replicas(self) -> None:
        """A change of `replicas` goes to the ReplicaSets that have Pods, before a new template is looked at.

        Follows `scale`.
        """
        if len(self._sets) == 1:
            (only,) = self._sets
            if self._size(only) != self.wanted:
                self._resize(only, self.wanted)
        elif self._sets and self.policy.strategy is Strategy.ROLLING:
            self._scale_in_proportion()

    def _scale_in_proportion(self) -> None:
        """Follows `scale` and `GetReplicaSetProportion`."""
        allowed = self._allowed if self.wanted else 0
        left = allowed - self._total
        bounded = min if left > 0 else max
        # Among equals, the newer one grows and the older one shrinks.
        largest_first = sorted(reversed(self._sets) if left > 0 else self._sets, key=self._size, reverse=True)
        sizes = {}
        for revision in largest_first:
            known = self._sets[revision]
            share = int(known.size * allowed / max(known.allowed, 1) + 0.5)
            change = bounded(share - known.size, left) if left else 0
            sizes[revision] = known.size + change
            left -= change
        sizes[largest_first[0]] += left
        for revision, size in sizes.items():
            self._resize(revision, size)

    def _recreate(self) -> None:
        """Follows `rolloutRecreate`."""
        for revision in self._old:
            self._resize(revision, 0)
        if all(pod.revision == self.target for pod in self.pods):
            self._resize(self.target, self.wanted)

    def _roll(self) -> None:
        """Follows `reconcileNewReplicaSet` and `reconcileOldReplicaSets`."""
        size = self._size(self.target)
        grown = min(size + max(self._allowed - self._total, 0), self.wanted)
        if grown != size:
            self._resize(self.target, grown)
            return
        available = Counter(pod.revision for pod in self.pods if pod.is_available)
        available &= Counter({revision: known.size for revision, known in self._sets.items()})
        needed = self.wanted - self.limits.max_unavailable
        # Old Pods that are not available go first, as long as enough are left that may become so.
        self._shrink_old(self._total - size + available[self.target] - needed, down_to=available)
        self._shrink_old(available.total() - needed, down_to=Counter())

    def _shrink_old(self, count: int, down_to: Counter[str]) -> None:
        """Follows `cleanupUnhealthyReplicas` and `scaleDownOldReplicaSetsForRollingUpdate`."""
        for revision in self._old:
            removed = min(count, self._size(revision) - down_to[revision])
            if removed > 0:
                self._resize(revision, self._size(revision) - removed)
                count -= removed

    def _resize(self, revision: str, size: int) -> None:
        """Follows `scaleReplicaSet`."""
        self._sets[revision] = SetSize(size, self.wanted, self._allowed)
        if size <= 0:
            del self._sets[revision]

    def _size(self, revision: str) -> int:
        return self._sets[revision].size if revision in self._sets else 0

    @property
    def _old(self) -> list[str]:
        return [revision for revision in self._sets if revision != self.target]

    @property
    def _total(self) -> int:
        return sum(map(self._size, self._sets))

    @property
    def _allowed(self) -> int:
        return self.wanted + self.limits.max_surge

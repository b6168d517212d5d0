"""Predicts which Pods a Deployment and its ReplicaSets create and delete next. Each revision is one ReplicaSet.

A sync has two steps, as Kubernetes has two controllers. First the Deployment resizes its ReplicaSets. Then each
ReplicaSet creates or deletes Pods to reach its size.

For example, with 4 replicas, maxSurge 1 and maxUnavailable 0, the new ReplicaSet grows to 1. Once that Pod is available
the old one shrinks to 3, the new one grows to 2, and so on. "Follows" names the function of Kubernetes that a rule
follows.
"""

from collections import Counter

from typing_extensions import override

from berth_server.kinds.pod.controllers.base import ControllerModel, NewPod, NextStep, OwnedPod, RolloutLimits
from berth_server.kinds.pod.controllers.chance import Chance
from berth_server.objects.frozen import Frozen
from berth_server.objects.updates import Strategy, UpdatePolicy


class SetSize(Frozen):
    """The size of a ReplicaSet, and what its Deployment noted in annotations when it last scaled the ReplicaSet."""

    size: int
    desired: int
    """The Deployment's `replicas` at that time."""
    allowed: int
    """The Deployment's `replicas` plus maxSurge at that time."""


class DeploymentModel(ControllerModel):
    """A Deployment with its ReplicaSets. `sets` has those whose size is above 0, by revision, the oldest first."""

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
        unavailable = self.policy.max_unavailable.of(self.wanted, round_up=False)
        # If both limits are rounded to 0, the controller allows one unavailable Pod.
        if not surge and not unavailable:
            unavailable = 1
        return RolloutLimits(surge, min(unavailable, self.wanted))

    @override
    def lift_limits(self) -> None:
        super().lift_limits()
        self._sets = {}  # without old ReplicaSets, the new one grows to its full size at once

    @override
    def sync(self, chance: Chance) -> NextStep:
        """Follows `syncDeployment` and `manageReplicas`."""
        has_scaled = self._scale()
        # The Deployment controller may resize several times before the ReplicaSet controller acts.
        while has_scaled and chance.is_early():
            has_scaled = self._scale()
        by_revision: dict[str, list[OwnedPod]] = {revision: [] for revision in self._sets}
        for pod in self.active:
            by_revision.setdefault(pod.revision, []).append(pod)
        create = []
        delete = []
        for revision, pods in by_revision.items():
            create += [NewPod(revision)] * (self._size(revision) - len(pods))
            delete += self._surplus(pods, self._size(revision), chance)
        # `raced` may shuffle the new Pods. After a resize, the next sync may resize again even if no Pod has changed.
        return NextStep(chance.raced(create), delete, goes_on=has_scaled)

    def _scale(self) -> bool:
        """Resize the ReplicaSets once. Return whether one has changed.

        Follows `syncDeployment` and `isScalingEvent`.
        """
        before = dict(self._sets)
        have_replicas_changed = any(replica_set.desired != self.wanted for replica_set in before.values())
        if self.policy.is_paused or have_replicas_changed:
            self._follow_replicas()
        elif self.policy.strategy is Strategy.ROLLING:
            self._roll()
        else:
            self._recreate()
        return self._sets != before

    def _follow_replicas(self) -> None:
        """Apply a change of `replicas` to the ReplicaSets that have Pods, before a new template is looked at.

        Follows `scale`.
        """
        if len(self._sets) == 1:
            (only,) = self._sets
            if self._size(only) != self.wanted:
                self._resize(only, self.wanted)
        elif self._sets and self.policy.strategy is Strategy.ROLLING:
            self._scale_in_proportion()

    def _scale_in_proportion(self) -> None:
        """Spread a change of `replicas` during a rollout over the ReplicaSets, in proportion to their sizes.

        The largest gets what rounding leaves over. Follows `scale` and `GetReplicaSetProportion`.
        """
        allowed = self._allowed if self.wanted else 0
        to_add = allowed - self._total  # negative if the Deployment shrinks
        at_most = min if to_add > 0 else max  # limits a change to what is left of `to_add`, in either direction
        # Among equals, the newer one grows and the older one shrinks.
        largest_first = sorted(reversed(self._sets) if to_add > 0 else self._sets, key=self._size, reverse=True)
        sizes = {}
        for revision in largest_first:
            replica_set = self._sets[revision]
            # The ReplicaSet keeps its share of the allowed total: 6 of 12 become 9 of 18. Halves are rounded up.
            scaled_size = int(replica_set.size * allowed / max(replica_set.allowed, 1) + 0.5)
            change = at_most(scaled_size - replica_set.size, to_add) if to_add else 0
            sizes[revision] = replica_set.size + change
            to_add -= change
        sizes[largest_first[0]] += to_add
        for revision, size in sizes.items():
            self._resize(revision, size)

    def _recreate(self) -> None:
        """Stop all old Pods, and start the new ones once the old ones are gone. Follows `rolloutRecreate`."""
        for revision in self._old:
            self._resize(revision, 0)
        if all(pod.revision == self.target for pod in self.pods):
            self._resize(self.target, self.wanted)

    def _roll(self) -> None:
        """Grow the new ReplicaSet as far as maxSurge allows, or else shrink the old ones as far as maxUnavailable does.

        Follows `reconcileNewReplicaSet` and `reconcileOldReplicaSets`.
        """
        size = self._size(self.target)
        grown = min(size + max(self._allowed - self._total, 0), self.wanted)
        if grown != size:
            self._resize(self.target, grown)
            return
        available = Counter(pod.revision for pod in self.pods if pod.is_available)
        # A Pod beyond the size of its ReplicaSet is about to be deleted, so it does not count.
        available &= Counter({revision: replica_set.size for revision, replica_set in self._sets.items()})
        needed = self.wanted - self.limits.max_unavailable
        # Unavailable old Pods go first, as long as the old Pods and the available new ones still add up to `needed`.
        old_total = self._total - size
        self._shrink_old(old_total + available[self.target] - needed, down_to=available)
        # Then available old Pods go, as long as `needed` Pods stay available.
        self._shrink_old(available.total() - needed, down_to=Counter())

    def _shrink_old(self, count: int, down_to: Counter[str]) -> None:
        """Take up to `count` replicas from the old ReplicaSets, the oldest first. None goes below its `down_to`.

        Follows `cleanupUnhealthyReplicas` and `scaleDownOldReplicaSetsForRollingUpdate`.
        """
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
        """The most replicas that all ReplicaSets together may have."""
        return self.wanted + self.limits.max_surge

"""Predicts which Pods a Deployment and its ReplicaSets create and delete next. Each revision is one ReplicaSet.

A sync has two steps, as Kubernetes has two controllers. First the Deployment resizes its ReplicaSets. Then each
ReplicaSet creates or deletes Pods to reach its size.

For example, with 4 replicas, maxSurge 1 and maxUnavailable 0, the new ReplicaSet grows to 1. Once that Pod is available
the old one shrinks to 3, the new one grows to 2, and so on. "Follows" names the function of Kubernetes that a rule
follows.
"""

from collections import Counter

from typing_extensions import override

from berth_server.inspection.controllers.base import ControllerModel, NewPod, NextStep, OwnedPod, RolloutLimits
from berth_server.inspection.controllers.chance import Chance
from berth_server.objects.frozen import Frozen
from berth_server.objects.updates import Strategy, UpdatePolicy


class SetSize(Frozen):
    """The size of a ReplicaSet, and what its Deployment noted in annotations when it last scaled the ReplicaSet."""

    size: int
    noted_replicas: int
    """The Deployment's `replicas` at that time."""
    noted_max_total: int
    """The Deployment's `replicas` plus maxSurge at that time."""


class DeploymentModel(ControllerModel):
    """A Deployment with its ReplicaSets. `sets` has those whose size is above 0, by revision, the oldest first."""

    def __init__(self, policy: UpdatePolicy, wanted: int, target_revision: str, sets: dict[str, SetSize]) -> None:
        super().__init__(policy, wanted, target_revision)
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
        """Follows `syncDeployment`."""
        has_scaled = self._scale()
        # In some rehearsals, the Deployment controller resizes several times before the ReplicaSet controller acts.
        while has_scaled and chance.is_early():
            has_scaled = self._scale()

        step = self._sync_replica_sets(chance)
        # After a resize, the next sync may resize again even if no Pod has changed.
        return step._replace(may_do_more=has_scaled)

    def _sync_replica_sets(self, chance: Chance) -> NextStep:
        """Create and delete Pods until each ReplicaSet has its size. Follows `manageReplicas`."""
        pods_by_revision: dict[str, list[OwnedPod]] = {revision: [] for revision in self._sets}
        for pod in self.active:
            pods_by_revision.setdefault(pod.revision, []).append(pod)

        create = []
        delete = []
        for revision, pods in pods_by_revision.items():
            size = self._size(revision)
            if len(pods) < size:
                create += [NewPod(revision)] * (size - len(pods))
            else:
                delete += self._choose_surplus_pods(pods, size, chance)
        # The Pods are created at about the same time, so some rehearsals shuffle them.
        return NextStep(chance.raced(create), delete)

    def _scale(self) -> bool:
        """Resize the ReplicaSets once. Return whether one has changed.

        Follows `syncDeployment` and `isScalingEvent`.
        """
        before = dict(self._sets)
        have_replicas_changed = any(replica_set.noted_replicas != self.wanted for replica_set in before.values())
        if self.policy.is_paused or have_replicas_changed:
            self._scale_to_replicas()
        elif self.policy.strategy is Strategy.ROLLING:
            self._roll()
        else:
            self._recreate()
        return self._sets != before

    def _scale_to_replicas(self) -> None:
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

        The largest gets what rounding leaves over. Follows `scale`.
        """
        new_total = self._max_total if self.wanted else 0
        change_left = new_total - self._total_size  # negative if the Deployment shrinks
        is_growing = change_left > 0
        # Among ReplicaSets of equal size, the newer one grows first and the older one shrinks first.
        tie_order = list(reversed(self._sets)) if is_growing else list(self._sets)
        largest_first = sorted(tie_order, key=self._size, reverse=True)

        new_sizes = {}
        for revision in largest_first:
            replica_set = self._sets[revision]
            wanted_change = _proportional_size(replica_set, new_total) - replica_set.size
            change = _limit_change(wanted_change, change_left, is_growing=is_growing)
            new_sizes[revision] = replica_set.size + change
            change_left -= change
        new_sizes[largest_first[0]] += change_left

        for revision, size in new_sizes.items():
            self._resize(revision, size)

    def _recreate(self) -> None:
        """Stop all old Pods, and start the new ones once the old ones are gone. Follows `rolloutRecreate`."""
        for revision in self._old_revisions:
            self._resize(revision, 0)
        if all(pod.revision == self.target_revision for pod in self.pods):
            self._resize(self.target_revision, self.wanted)

    def _roll(self) -> None:
        """Grow the new ReplicaSet as far as maxSurge allows, or else shrink the old ones.

        Follows `reconcileNewReplicaSet`.
        """
        size = self._size(self.target_revision)
        unused_surge = max(self._max_total - self._total_size, 0)
        new_size = min(size + unused_surge, self.wanted)
        if new_size != size:
            self._resize(self.target_revision, new_size)
        else:
            self._shrink_old_within_limit()

    def _shrink_old_within_limit(self) -> None:
        """Shrink the old ReplicaSets as far as maxUnavailable allows. Follows `reconcileOldReplicaSets`."""
        available = self._count_available_by_revision()
        min_available = self.wanted - self.limits.max_unavailable

        # Unavailable old Pods go first, as long as the old Pods and the available new ones add up to the minimum.
        old_size = self._total_size - self._size(self.target_revision)
        self._shrink_old(old_size + available[self.target_revision] - min_available, down_to=available)

        # Then available old Pods go, as long as the minimum stays available.
        self._shrink_old(available.total() - min_available, down_to=Counter())

    def _count_available_by_revision(self) -> Counter[str]:
        available = Counter(pod.revision for pod in self.pods if pod.is_available)
        # A Pod beyond the size of its ReplicaSet is about to be deleted, so it does not count.
        return Counter({revision: min(count, self._size(revision)) for revision, count in available.items()})

    def _shrink_old(self, count: int, down_to: Counter[str]) -> None:
        """Take up to `count` replicas from the old ReplicaSets, the oldest first. None goes below its `down_to`.

        Follows `cleanupUnhealthyReplicas` and `scaleDownOldReplicaSetsForRollingUpdate`.
        """
        for revision in self._old_revisions:
            removed = min(count, self._size(revision) - down_to[revision])
            if removed > 0:
                self._resize(revision, self._size(revision) - removed)
                count -= removed

    def _resize(self, revision: str, size: int) -> None:
        """Follows `scaleReplicaSet`."""
        self._sets[revision] = SetSize(size, self.wanted, self._max_total)
        if size <= 0:
            del self._sets[revision]

    def _size(self, revision: str) -> int:
        return self._sets[revision].size if revision in self._sets else 0

    @property
    def _old_revisions(self) -> list[str]:
        return [revision for revision in self._sets if revision != self.target_revision]

    @property
    def _total_size(self) -> int:
        return sum(replica_set.size for replica_set in self._sets.values())

    @property
    def _max_total(self) -> int:
        """The most replicas that all ReplicaSets together may have."""
        return self.wanted + self.limits.max_surge


def _proportional_size(replica_set: SetSize, new_total: int) -> int:
    """Return the size at which a ReplicaSet keeps its share of the total: 6 of 12 become 9 of 18.

    Follows `GetReplicaSetProportion`.
    """
    old_total = max(replica_set.noted_max_total, 1)
    return int(replica_set.size * new_total / old_total + 0.5)  # halves are rounded up


def _limit_change(wanted_change: int, change_left: int, *, is_growing: bool) -> int:
    """Limit the change of one ReplicaSet to what is left of the Deployment's change. Shrinking is a negative change."""
    if change_left == 0:
        return 0
    if is_growing:
        return min(wanted_change, change_left)
    return max(wanted_change, change_left)

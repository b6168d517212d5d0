"""Predicts which Pods the StatefulSet controller creates and deletes next. Each ordinal has at most one Pod.

A sync first creates the missing Pods and deletes the surplus ones. With the policy OrderedReady it takes one Pod at a
time, and waits for each. With Parallel it takes all at once. Only then does a rolling update delete outdated Pods, from
the highest ordinal down to the partition. A later sync creates them again from the new template.

There are two special cases:

- With the strategy Recreate, all old Pods are deleted first, and nothing is created until they are gone.
- A missing Pod may get the old template although the update replaces its ordinal (`_count_of_old_ordinals`). With
  Parallel, the real controller deletes that Pod at once and creates it again, without end. The model does not create
  such a Pod, and `is_looping` reports the case.

A sync looks at the ordinals whose Pod is missing, unavailable or surplus (`_changing_indexes`), and at those whose Pod
is available but is to be replaced (`_outdated_indexes`). `IndexedModel._classify` fills these two sets.

"Follows" names the function of Kubernetes that a rule follows.
"""

from typing_extensions import override

from berth_server.inspection.controllers.base import IndexedModel, NewPod, NextStep, OwnedPod, RolloutLimits
from berth_server.inspection.controllers.chance import Chance
from berth_server.objects.updates import Strategy, UpdatePolicy


class StatefulSetModel(IndexedModel):
    """Keeps one Pod for each ordinal.

    `current` is the revision of the last complete rollout. `is_serial` means that an update replaces one Pod at a time,
    because the cluster lacks the feature MaxUnavailableStatefulSet, which is on by default since 1.37.
    """

    def __init__(
        self, policy: UpdatePolicy, wanted: int, target_revision: str, current: str, *, is_serial: bool
    ) -> None:
        super().__init__(policy, wanted, target_revision)
        self._last_complete_revision = current
        self._is_serial = is_serial
        self._classify(self._ordinals)

    @override
    def apply(self, policy: UpdatePolicy, wanted: int, target_revision: str) -> None:
        super().apply(policy, wanted, target_revision)
        self._classify({*self._pods_by_index, *self._ordinals})

    @property
    @override
    def limits(self) -> RolloutLimits:
        """Follows `getStatefulSetMaxUnavailable`."""
        if self.policy.strategy is not Strategy.ROLLING:
            return RolloutLimits(max_surge=0, max_unavailable=0)
        configured = self.policy.max_unavailable.of(len(self._ordinals_to_update), round_up=False)
        max_unavailable = 1 if self._is_serial else max(configured, 1)
        return RolloutLimits(max_surge=0, max_unavailable=max_unavailable)

    @override
    def keeps(self, pod: OwnedPod) -> bool:
        """Whether the controller has no reason to replace the Pod. Below the partition it keeps an old revision."""
        is_below_partition = self._is_wanted(pod.pod_index) and pod.pod_index not in self._ordinals_to_update
        return super().keeps(pod) or (is_below_partition and not pod.is_terminating)

    @property
    @override
    def is_complete(self) -> bool:
        return not self._changing_indexes and not self._outdated_indexes

    @override
    def awaited(self) -> OwnedPod | None:
        """Return the Pod that holds the controller up. With OrderedReady, that is the lowest unavailable one."""
        if self.policy.is_parallel:
            return super().awaited()
        unavailable_pods = [pod for pod in self.pods if not pod.is_available]
        return min(unavailable_pods, key=lambda pod: pod.pod_index, default=None)

    @override
    def must_be_deleted(self, pod: OwnedPod) -> bool:
        """Whether an awaited Pod is surplus, or would get another revision if somebody deleted it."""
        return pod.revision != self._new_pod(pod.pod_index).revision or not self._is_wanted(pod.pod_index)

    @override
    def sync(self, chance: Chance) -> NextStep:
        """Follows `updateStatefulSet` and `recreateDeleteAndWait`."""
        if self.policy.strategy is Strategy.RECREATE and any(pod.revision != self.target_revision for pod in self.pods):
            return NextStep(delete=[pod for pod in self.active if pod.revision != self.target_revision])
        if self.policy.is_parallel:
            return self._sync_in_parallel()
        if self._changing_indexes:
            return self._scale_in_order()
        return self._delete_outdated()

    def _sync_in_parallel(self) -> NextStep:
        """Delete all surplus Pods, or else create all missing ones, or else go on with the update."""
        indexes = sorted(self._changing_indexes)
        unwanted_indexes = [pod_index for pod_index in indexes if not self._is_wanted(pod_index)]
        surplus_pods = self._active_pods_in(unwanted_indexes)
        if surplus_pods:
            return NextStep(delete=surplus_pods)

        missing_pods = [self._new_pod(pod_index) for pod_index in indexes if not self._pods_by_index[pod_index]]
        lasting_pods = [new for new in missing_pods if not self._is_deleted_at_once(new)]
        if lasting_pods:
            return NextStep(create=lasting_pods)
        return self._delete_outdated()

    def _scale_in_order(self) -> NextStep:
        """Create the lowest missing Pod, or delete the highest surplus one. Any unavailable Pod before it blocks.

        Follows `processReplica` and `processCondemned`.
        """
        for pod_index in sorted(self._changing_indexes):
            if not self._is_wanted(pod_index):
                continue
            if self._pods_by_index[pod_index]:
                return NextStep()  # wait for that Pod to become available
            return NextStep(create=[self._new_pod(pod_index)])

        # Only surplus Pods are left.
        highest_index = max(self._changing_indexes)
        pod = self._pods_by_index[highest_index][0]
        if pod.is_terminating:
            return NextStep()
        # An unavailable Pod goes only if no lower Pod is unavailable too.
        if pod.is_available or pod is self.awaited():
            return NextStep(delete=[pod])
        return NextStep()

    def _delete_outdated(self) -> NextStep:
        """Delete the outdated Pods with the highest ordinals, as far as maxUnavailable allows.

        Unless the update is serial, an outdated Pod that is unavailable already is always deleted. Follows
        `updateStatefulSetAfterInvariantEstablished`.
        """
        pods = self._active_pods_in(self._indexes_to_update_now())
        return NextStep(delete=[pod for pod in pods if not self.keeps(pod)])

    def _indexes_to_update_now(self) -> list[int]:
        unavailable_indexes = sorted(
            pod_index for pod_index in self._changing_indexes if pod_index in self._ordinals_to_update
        )
        if self._is_serial:
            indexes = [*unavailable_indexes, *self._outdated_indexes]
            return [max(indexes)] if indexes else []

        stops_allowed = max(self.limits.max_unavailable - len(unavailable_indexes), 0)
        highest_first = sorted(self._outdated_indexes, reverse=True)
        return unavailable_indexes + highest_first[:stops_allowed]

    def _active_pods_in(self, indexes: list[int]) -> list[OwnedPod]:
        return [pod for pod_index in indexes for pod in self._active_pods_at(pod_index)]

    @override
    def _is_wanted(self, pod_index: int) -> bool:
        """Follows `podInOrdinalRange`."""
        return pod_index in self._ordinals

    @property
    def _ordinals(self) -> range:
        return range(self.policy.first_ordinal, self.policy.first_ordinal + self.wanted)

    @property
    def _ordinals_to_update(self) -> range:
        """The ordinals that a rolling update replaces: those from the partition up, or all if there is none."""
        partition = self.policy.partition or 0
        return self._ordinals[partition:]

    # --- the template of a new Pod --------------------------------------------------------------------------------

    def _new_pod(self, pod_index: int) -> NewPod:
        """Return the Pod to create for an ordinal. Follows `newVersionedStatefulSetPod`."""
        old_ordinals = self._ordinals[: self._count_of_old_ordinals()]
        if self._last_complete_revision and pod_index in old_ordinals:
            return NewPod(self._last_complete_revision, pod_index)
        return NewPod(self.target_revision, pod_index)

    def _count_of_old_ordinals(self) -> int:
        """Return how many of the lowest ordinals get the old template when their Pod is created.

        Usually they are those below the partition. A spec without `rollingUpdate` has no partition, so the update
        replaces all ordinals. Yet with three Pods not updated, a missing `web-1` gets the old template.
        """
        if self.policy.partition is not None:
            return self.policy.partition
        return self._count_pods_not_updated()

    def _count_pods_not_updated(self) -> int:
        is_updating = self._last_complete_revision and self._last_complete_revision != self.target_revision
        if not is_updating:
            return 0
        return sum(1 for pod in self.active if pod.revision == self._last_complete_revision)

    def _is_deleted_at_once(self, new: NewPod) -> bool:
        """Whether a new Pod would get the old template for an index that the update replaces.

        With the policy Parallel, the controller does not wait for such a Pod to be ready before it deletes the Pod.
        """
        return (
            self.policy.is_parallel
            and new.revision != self.target_revision
            and new.pod_index in self._ordinals_to_update
        )

    @property
    def is_looping(self) -> bool:
        """Whether the controller creates a Pod from the old template and deletes it as outdated, without end."""
        empty_indexes = [pod_index for pod_index in self._changing_indexes if not self._pods_by_index[pod_index]]
        return any(self._is_deleted_at_once(self._new_pod(pod_index)) for pod_index in empty_indexes)

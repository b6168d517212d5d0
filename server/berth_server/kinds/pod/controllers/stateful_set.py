"""Predicts which Pods the StatefulSet controller creates and deletes next. A slot is an ordinal, with at most one Pod.

A sync first creates the missing Pods and deletes the surplus ones. With the policy OrderedReady it takes one Pod at a
time, and waits for each. With Parallel it takes all at once. Only then does a rolling update delete outdated Pods, from
the highest ordinal down to the partition. A later sync creates them again from the new template.

There are two special cases:

- With the strategy Recreate, all old Pods are deleted first, and nothing is created until they are gone.
- A missing Pod may get the old template although the update replaces its ordinal (`_count_of_old_ordinals`). With
  Parallel, the real controller deletes that Pod at once and creates it again, without end. The model does not create
  such a Pod, and `is_looping` reports the case.

A slot is *unsettled* if its Pod is missing, unavailable or surplus. It is *outdated* if its Pod is available, but is to
be replaced. `SlottedModel._classify` sorts slots into these two sets.

"Follows" names the function of Kubernetes that a rule follows.
"""

from typing_extensions import override

from berth_server.kinds.pod.controllers.base import NewPod, NextStep, OwnedPod, RolloutLimits
from berth_server.kinds.pod.controllers.chance import Chance
from berth_server.kinds.pod.controllers.slotted import SlottedModel
from berth_server.objects.updates import Strategy, UpdatePolicy


class StatefulSetModel(SlottedModel):
    """Keeps one Pod for each ordinal.

    `current` is the revision of the last complete rollout. `is_serial` means that an update replaces one Pod at a time,
    because the cluster lacks the feature MaxUnavailableStatefulSet, which is on by default since 1.37.
    """

    def __init__(self, policy: UpdatePolicy, wanted: int, target: str, current: str, *, is_serial: bool) -> None:
        super().__init__(policy, wanted, target)
        self._last_complete_revision = current
        self._is_serial = is_serial
        self._classify(self._ordinals)

    @override
    def apply(self, policy: UpdatePolicy, wanted: int, target: str) -> None:
        super().apply(policy, wanted, target)
        self._classify({*self._pods_by_slot, *self._ordinals})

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
        is_below_partition = self._is_wanted(pod.slot) and pod.slot not in self._ordinals_to_update
        return super().keeps(pod) or (is_below_partition and not pod.is_terminating)

    @property
    @override
    def is_complete(self) -> bool:
        return not self._unsettled_slots and not self._outdated_slots

    @override
    def awaited(self) -> OwnedPod | None:
        """Return the Pod that holds the controller up. With OrderedReady, that is the lowest unavailable one."""
        if self.policy.is_parallel:
            return super().awaited()
        unavailable_pods = [pod for pod in self.pods if not pod.is_available]
        return min(unavailable_pods, key=lambda pod: pod.slot, default=None)

    @override
    def must_be_deleted(self, pod: OwnedPod) -> bool:
        """Whether an awaited Pod is surplus, or would get another revision if somebody deleted it."""
        return pod.revision != self._new_pod(pod.slot).revision or not self._is_wanted(pod.slot)

    @override
    def sync(self, chance: Chance) -> NextStep:
        """Follows `updateStatefulSet` and `recreateDeleteAndWait`."""
        if self.policy.strategy is Strategy.RECREATE and any(pod.revision != self.target for pod in self.pods):
            return NextStep(delete=[pod for pod in self.active if pod.revision != self.target])
        if self.policy.is_parallel:
            return self._sync_in_parallel()
        if self._unsettled_slots:
            return self._scale_in_order()
        return self._delete_outdated()

    def _sync_in_parallel(self) -> NextStep:
        """Delete all surplus Pods, or else create all missing ones, or else go on with the update."""
        slots = sorted(self._unsettled_slots)
        unwanted_slots = [slot for slot in slots if not self._is_wanted(slot)]
        surplus_pods = self._active_pods_in(unwanted_slots)
        if surplus_pods:
            return NextStep(delete=surplus_pods)

        missing_pods = [self._new_pod(slot) for slot in slots if not self._pods_by_slot[slot]]
        lasting_pods = [new for new in missing_pods if not self._is_deleted_at_once(new)]
        if lasting_pods:
            return NextStep(create=lasting_pods)
        return self._delete_outdated()

    def _scale_in_order(self) -> NextStep:
        """Create the lowest missing Pod, or delete the highest surplus one. Any unavailable Pod before it blocks.

        Follows `processReplica` and `processCondemned`.
        """
        for slot in sorted(self._unsettled_slots):
            if not self._is_wanted(slot):
                continue
            if self._pods_by_slot[slot]:
                return NextStep()  # wait for that Pod to become available
            return NextStep(create=[self._new_pod(slot)])

        # Only surplus Pods are left.
        highest_slot = max(self._unsettled_slots)
        pod = self._pods_by_slot[highest_slot][0]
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
        pods = self._active_pods_in(self._slots_to_update_now())
        return NextStep(delete=[pod for pod in pods if not self.keeps(pod)])

    def _slots_to_update_now(self) -> list[int]:
        unavailable_slots = sorted(slot for slot in self._unsettled_slots if slot in self._ordinals_to_update)
        if self._is_serial:
            slots = [*unavailable_slots, *self._outdated_slots]
            return [max(slots)] if slots else []

        stops_allowed = max(self.limits.max_unavailable - len(unavailable_slots), 0)
        highest_first = sorted(self._outdated_slots, reverse=True)
        return unavailable_slots + highest_first[:stops_allowed]

    def _active_pods_in(self, slots: list[int]) -> list[OwnedPod]:
        pods = []
        for slot in slots:
            pods += [pod for pod in self._pods_by_slot[slot] if not pod.is_terminating]
        return pods

    @override
    def _is_wanted(self, slot: int) -> bool:
        """Follows `podInOrdinalRange`."""
        return slot in self._ordinals

    @property
    def _ordinals(self) -> range:
        return range(self.policy.first_ordinal, self.policy.first_ordinal + self.wanted)

    @property
    def _ordinals_to_update(self) -> range:
        """The ordinals that a rolling update replaces: those from the partition up, or all if there is none."""
        partition = self.policy.partition or 0
        return self._ordinals[partition:]

    # --- the template of a new Pod --------------------------------------------------------------------------------

    def _new_pod(self, slot: int) -> NewPod:
        """Return the Pod to create for an ordinal. Follows `newVersionedStatefulSetPod`."""
        old_ordinals = self._ordinals[: self._count_of_old_ordinals()]
        if self._last_complete_revision and slot in old_ordinals:
            return NewPod(self._last_complete_revision, slot)
        return NewPod(self.target, slot)

    def _count_of_old_ordinals(self) -> int:
        """Return how many of the lowest ordinals get the old template when their Pod is created.

        Usually they are those below the partition. A spec without `rollingUpdate` has no partition, so the update
        replaces all ordinals. Yet with three Pods not updated, a missing `web-1` gets the old template.
        """
        if self.policy.partition is not None:
            return self.policy.partition
        return self._count_pods_not_updated()

    def _count_pods_not_updated(self) -> int:
        is_updating = self._last_complete_revision and self._last_complete_revision != self.target
        if not is_updating:
            return 0
        return sum(1 for pod in self.active if pod.revision == self._last_complete_revision)

    def _is_deleted_at_once(self, new: NewPod) -> bool:
        """Whether a new Pod would get the old template in a slot that the update replaces.

        With the policy Parallel, the controller does not wait for such a Pod to be ready before it deletes the Pod.
        """
        return self.policy.is_parallel and new.revision != self.target and new.slot in self._ordinals_to_update

    @property
    def is_looping(self) -> bool:
        """Whether the controller creates a Pod from the old template and deletes it as outdated, without end."""
        empty_slots = [slot for slot in self._unsettled_slots if not self._pods_by_slot[slot]]
        return any(self._is_deleted_at_once(self._new_pod(slot)) for slot in empty_slots)

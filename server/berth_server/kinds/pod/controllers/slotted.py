"""The base class for the models of StatefulSets and DaemonSets, which want one Pod in each *slot*.

A slot is an ordinal of a StatefulSet, or the row of a DaemonSet's Node. Such a controller may replace thousands of Pods
one at a time, so a sync must not look at every slot. It looks only at the *unsettled* and the *outdated* ones. For
example, a StatefulSet with 4 replicas has a new template:

    slot  its Pod                      the slot is
    0     available, old template      outdated: the Pod is to be replaced
    1     none                         unsettled
    2     not ready                    unsettled
    3     available, new template      neither: it needs nothing
    4     left over from a scale-down  unsettled
"""

from abc import abstractmethod
from collections.abc import Iterable

from typing_extensions import override

from berth_server.kinds.pod.controllers.base import ControllerModel, OwnedPod
from berth_server.objects.updates import UpdatePolicy


class SlottedModel(ControllerModel):
    """A controller that wants one Pod in each slot. `observe` keeps the two sets of slots up to date."""

    def __init__(self, policy: UpdatePolicy, wanted: int, target: str) -> None:
        super().__init__(policy, wanted, target)
        self._pods_by_slot: dict[int, list[OwnedPod]] = {}
        self._unsettled_slots: set[int] = set()
        """The slots that are not wanted but have a Pod, and the wanted ones without exactly one available Pod."""
        self._outdated_slots: set[int] = set()
        """The slots with exactly one available Pod, which is to be replaced."""

    @abstractmethod
    def _is_wanted(self, slot: int) -> bool: ...

    @override
    def observe(self, pod: OwnedPod) -> None:
        if pod.is_gone:
            self._pods_by_slot[pod.slot].remove(pod)
        elif pod not in self.pods:
            self._pods_by_slot.setdefault(pod.slot, []).append(pod)
        super().observe(pod)
        self._classify([pod.slot])

    @override
    def keeps(self, pod: OwnedPod) -> bool:
        return super().keeps(pod) and self._is_wanted(pod.slot)

    def _classify(self, slots: Iterable[int]) -> None:
        """Put each of the slots into `_unsettled_slots`, into `_outdated_slots`, or into neither."""
        for slot in slots:
            self._unsettled_slots.discard(slot)
            self._outdated_slots.discard(slot)
            pods = self._pods_by_slot.setdefault(slot, [])
            wanted_count = 1 if self._is_wanted(slot) else 0
            is_settled = len(pods) == wanted_count and all(pod.is_available for pod in pods)
            if not is_settled:
                self._unsettled_slots.add(slot)
            elif not all(self.keeps(pod) for pod in pods):
                self._outdated_slots.add(slot)

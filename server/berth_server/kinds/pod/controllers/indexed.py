"""The base class for the models of StatefulSets and DaemonSets, which want one Pod for each index.

An index is an ordinal of a StatefulSet, or the row of a DaemonSet's Node. Such a controller may replace thousands of
Pods one at a time, so a sync must not look at every index. It looks only at the *unsettled* and the outdated ones.
For example, a StatefulSet with 4 replicas has a new template:

    index  its Pod                      the index is
    0      available, old template      outdated: the Pod is to be replaced
    1      none                         unsettled
    2      not ready                    unsettled
    3      available, new template      neither: it needs nothing
    4      left over from a scale-down  unsettled
"""

from abc import abstractmethod
from collections.abc import Iterable

from typing_extensions import override

from berth_server.kinds.pod.controllers.base import ControllerModel, OwnedPod
from berth_server.objects.updates import UpdatePolicy


class IndexedModel(ControllerModel):
    """A controller that wants one Pod for each index. `observe` keeps the two sets of indexes up to date."""

    def __init__(self, policy: UpdatePolicy, wanted: int, target_revision: str) -> None:
        super().__init__(policy, wanted, target_revision)
        self._pods_by_index: dict[int, list[OwnedPod]] = {}
        self._unsettled_indexes: set[int] = set()
        """The indexes that are not wanted but have a Pod, and the wanted ones without exactly one available Pod."""
        self._outdated_indexes: set[int] = set()
        """The indexes with exactly one available Pod, which is to be replaced."""

    @abstractmethod
    def _is_wanted(self, pod_index: int) -> bool: ...

    @override
    def observe(self, pod: OwnedPod) -> None:
        if pod.is_gone:
            self._pods_by_index[pod.pod_index].remove(pod)
        elif pod not in self.pods:
            self._pods_by_index.setdefault(pod.pod_index, []).append(pod)
        super().observe(pod)
        self._classify([pod.pod_index])

    @override
    def keeps(self, pod: OwnedPod) -> bool:
        return super().keeps(pod) and self._is_wanted(pod.pod_index)

    def _classify(self, indexes: Iterable[int]) -> None:
        """Put each of the indexes into `_unsettled_indexes`, into `_outdated_indexes`, or into neither."""
        for pod_index in indexes:
            self._unsettled_indexes.discard(pod_index)
            self._outdated_indexes.discard(pod_index)
            pods = self._pods_by_index.setdefault(pod_index, [])
            wanted_count = 1 if self._is_wanted(pod_index) else 0
            is_settled = len(pods) == wanted_count and all(pod.is_available for pod in pods)
            if not is_settled:
                self._unsettled_indexes.add(pod_index)
            elif not all(self.keeps(pod) for pod in pods):
                self._outdated_indexes.add(pod_index)

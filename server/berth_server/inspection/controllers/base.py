"""The base class for models of workload controllers, with which a forecast plays a rollout or a drain.

The caller runs a loop. `sync` returns the Pods that the controller creates and deletes next. The caller places, starts
or stops those Pods, and reports each change with `observe`. When nothing more happens, either `is_complete` holds, or
`awaited` names the Pod at which the rollout is stuck. For example, with one replica and a new template:

    sync: create a new Pod    the caller places and starts it, and calls `observe` after each of the two
    sync: delete the old Pod  the caller marks it as terminating, then as gone, and calls `observe` likewise
    sync: nothing             `is_complete` holds

"Follows" names the function of Kubernetes that a rule follows.

A forecast plays several times, and each play is a *rehearsal*. Its `Chance` breaks the ties.
"""

from abc import ABC, abstractmethod
from collections import Counter
from collections.abc import Iterable
from dataclasses import replace
from typing import Final, NamedTuple

from typing_extensions import override

from berth_server.inspection.controllers.chance import Chance
from berth_server.kinds.pod.model.pod import routing_of
from berth_server.objects.candidate import POD
from berth_server.objects.frozen import Mutable
from berth_server.objects.item import Item
from berth_server.objects.updates import Strategy, UpdatePolicy

NO_INDEX: Final = -1
"""The index of a Pod that has none. An index is an ordinal of a StatefulSet, or the row of a DaemonSet's Node."""


class OwnedPod(Mutable, eq=False):
    """A Pod as its controller sees it. Call `ControllerModel.observe` after each change."""

    item: Item
    revision: str
    """Identifies the Pod's template among those of the workload."""
    pod_index: int = NO_INDEX
    node: str = ""
    """The name of the Pod's Node, or "" while the Pod is not placed."""
    has_started: bool = False
    is_ready: bool = False
    is_terminating: bool = False
    is_gone: bool = False

    @property
    def is_available(self) -> bool:
        """Whether the Pod counts as working, for the limits of a rollout and for a PodDisruptionBudget."""
        return self.is_ready and not self.is_terminating


class NewPod(NamedTuple):
    """A Pod to create."""

    revision: str
    pod_index: int = NO_INDEX


class NextStep(NamedTuple):
    """What a controller does now."""

    create: Iterable[NewPod] = ()
    delete: Iterable[OwnedPod] = ()
    may_do_more: bool = False
    """Whether the next `sync` may do more even if no Pod changes."""


class RolloutLimits(NamedTuple):
    """How far a rolling update may go above and below the wanted number of Pods."""

    max_surge: int
    max_unavailable: int


class ControllerModel(ABC):
    """A controller that wants `wanted` Pods of `target_revision`, and replaces older Pods as `policy` says.

    `pods` is an ordered set of its Pods that are not gone, including the terminating ones.
    """

    def __init__(self, policy: UpdatePolicy, wanted: int, target_revision: str) -> None:
        self.policy = policy
        self.wanted = wanted
        self.target_revision = target_revision
        self.pods: dict[OwnedPod, None] = {}

    @abstractmethod
    def sync(self, chance: Chance) -> NextStep:
        """Return the Pods that the controller creates and deletes next."""

    def observe(self, pod: OwnedPod) -> None:
        """Take note of a Pod that is new, has changed or is gone."""
        if pod.is_gone:
            del self.pods[pod]
        else:
            self.pods[pod] = None

    def apply(self, policy: UpdatePolicy, wanted: int, target_revision: str) -> None:
        """Change the controller's spec."""
        self.policy = policy
        self.wanted = wanted
        self.target_revision = target_revision

    def lift_limits(self) -> None:
        """Let the controller create all wanted Pods at once, to find out whether they would fit."""
        # The partition is None for a StatefulSet without `rollingUpdate`, which may give new Pods the old template.
        # With a partition of 0, they all get the new one.
        self.policy = replace(self.policy, is_parallel=True, is_paused=False, partition=self.policy.partition or 0)

    @property
    def limits(self) -> RolloutLimits:
        """The maxSurge and maxUnavailable as numbers of Pods. Both are 0 unless the update is a rolling one."""
        return RolloutLimits(max_surge=0, max_unavailable=0)

    @property
    def active(self) -> list[OwnedPod]:
        """The Pods that are not being deleted."""
        return [pod for pod in self.pods if not pod.is_terminating]

    def keeps(self, pod: OwnedPod) -> bool:
        """Whether the controller has no reason to replace the Pod. With OnDelete it keeps an old revision too."""
        if pod.is_terminating:
            return False
        return pod.revision == self.target_revision or self.policy.strategy is Strategy.ON_DELETE

    @property
    def updated(self) -> int:
        """The number of Pods that are available and need no replacement."""
        return sum(1 for pod in self.pods if pod.is_available and self.keeps(pod))

    @property
    def is_complete(self) -> bool:
        """Whether `kubectl rollout status` would end. Follows `DeploymentComplete`."""
        return self.updated == self.wanted == len(self.active)

    def awaited(self) -> OwnedPod | None:
        """Return the Pod for which the controller waits once `sync` has nothing to do, or None if all are available.

        Of several Pods, it prefers one that the controller keeps, and then the one that has made the least progress.
        """
        unavailable = (pod for pod in self.pods if not pod.is_available)
        return min(unavailable, key=self._waiting_order, default=None)

    def _waiting_order(self, pod: OwnedPod) -> tuple[bool, bool, bool]:
        is_to_be_replaced = not self.keeps(pod)
        is_placed = bool(pod.node)
        return is_to_be_replaced, is_placed, pod.has_started  # False sorts first

    def must_be_deleted(self, pod: OwnedPod) -> bool:
        """Whether an awaited Pod has an old template, and gets the new one only if somebody deletes it."""
        # A Pod of a Job or of an operator has its own UID as its revision, and is never outdated.
        is_outdated = pod.revision not in (self.target_revision, pod.item.uid)
        return is_outdated and self.policy.strategy is Strategy.ON_DELETE

    def _choose_surplus_pods(self, pods: list[OwnedPod], size: int, chance: Chance) -> list[OwnedPod]:
        """Return the Pods that a ReplicaSet deletes to shrink `pods` to `size`. Follows `getPodsToDelete`."""
        surplus_count = len(pods) - size
        if surplus_count <= 0:
            return []
        pods_per_node = Counter(pod.node for pod in self.active)

        def deletion_order(pod: OwnedPod) -> tuple[bool, bool, bool, int, int]:
            return (
                bool(pod.node),  # unplaced Pods go first,
                pod.has_started,  # then those that have not started,
                pod.is_ready,  # then the unready ones,
                _deletion_cost(pod),  # then the cheapest,
                -pods_per_node[pod.node],  # and then those on the Node with the most Pods of the workload
            )

        # Among equal Pods the newest go first. But the controller rounds the ages so coarsely that they mostly tie, so
        # some rehearsals shuffle the Pods.
        newest_first = chance.ranked(reversed(pods))
        return sorted(newest_first, key=deletion_order)[:surplus_count]


def _deletion_cost(pod: OwnedPod) -> int:
    return routing_of(pod.item).deletion_cost if pod.item.kind == POD else 0


class IndexedModel(ControllerModel):
    """A controller that wants one Pod for each index. `observe` keeps the two sets of indexes up to date.

    An index is an ordinal of a StatefulSet, or the row of a DaemonSet's Node. Such a controller may replace thousands
    of Pods one at a time, so a sync must not look at every index. It looks only at the changing and the outdated
    ones. For example, a StatefulSet with 4 replicas has a new template:

        index  its Pod                      the index is
        0      available, old template      outdated: the Pod is to be replaced
        1      none                         changing
        2      not ready                    changing
        3      available, new template      neither: it needs nothing
        4      left over from a scale-down  changing
    """

    def __init__(self, policy: UpdatePolicy, wanted: int, target_revision: str) -> None:
        super().__init__(policy, wanted, target_revision)
        self._pods_by_index: dict[int, list[OwnedPod]] = {}
        self._changing_indexes: set[int] = set()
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

    def _active_pods_at(self, pod_index: int) -> list[OwnedPod]:
        return [pod for pod in self._pods_by_index[pod_index] if not pod.is_terminating]

    def _classify(self, indexes: Iterable[int]) -> None:
        """Put each of the indexes into `_changing_indexes`, into `_outdated_indexes`, or into neither."""
        for pod_index in indexes:
            self._changing_indexes.discard(pod_index)
            self._outdated_indexes.discard(pod_index)
            pods = self._pods_by_index.setdefault(pod_index, [])
            wanted_count = 1 if self._is_wanted(pod_index) else 0
            is_steady = len(pods) == wanted_count and all(pod.is_available for pod in pods)
            if not is_steady:
                self._changing_indexes.add(pod_index)
            elif not all(self.keeps(pod) for pod in pods):
                self._outdated_indexes.add(pod_index)

"""Predicts which Pods the DaemonSet controller creates and deletes next. An index is the row of a Node.

A sync first gives each Node the Pods that it should have. Only then does a rolling update take its next step: with a
surge it starts new Pods beside old ones, and without one it deletes old Pods, which a later sync replaces.

An *old* Pod has another revision than the target revision. It is *working* if it is available, and otherwise *broken*.
A sync must look at a Node whose Pod is missing, unavailable or unwanted, or that has two Pods (`_changing_indexes`).
It must also look at a Node whose only Pod is a working old one (`_outdated_indexes`). `IndexedModel` keeps both sets up
to date, and a sync looks at no other Node.

"Follows" names the function of Kubernetes that a rule follows.
"""

from collections.abc import Iterable

from typing_extensions import override

from berth_server.inspection.controllers.base import IndexedModel, NewPod, NextStep, OwnedPod, RolloutLimits
from berth_server.inspection.controllers.chance import Chance
from berth_server.objects.updates import Strategy

_PodsByNode = dict[int, list[OwnedPod]]
"""The Pods that are not terminating, oldest first, for the index of each changing Node."""


class DaemonSetModel(IndexedModel):
    """Keeps one Pod on each selected Node. Call `select` after `apply`."""

    _indexes_that_get_a_pod: frozenset[int] = frozenset()
    _indexes_that_may_keep_a_pod: frozenset[int] = frozenset()

    def select(self, rows: Iterable[int], allowed: Iterable[int]) -> None:
        """Set the Nodes that get a Pod (`rows`), and those on which an existing Pod may stay (`allowed`).

        They differ because a NoSchedule taint prevents a new Pod, but removes none. Follows `NodeShouldRunDaemonPod`.
        """
        self._indexes_that_get_a_pod = frozenset(rows)
        self._indexes_that_may_keep_a_pod = frozenset(allowed)
        self.wanted = len(self._indexes_that_get_a_pod)
        self._classify({*self._pods_by_index, *self._indexes_that_get_a_pod})

    @property
    @override
    def limits(self) -> RolloutLimits:
        """Follows `updatedDesiredNodeCounts`."""
        if self.policy.strategy is not Strategy.ROLLING:
            return RolloutLimits(max_surge=0, max_unavailable=0)
        surge = self.policy.max_surge.of(self.wanted, round_up=True)
        unavailable = self.policy.max_unavailable.of(self.wanted, round_up=True)
        if not surge and not unavailable:
            return RolloutLimits(max_surge=0, max_unavailable=1)  # otherwise the rollout could never move
        return RolloutLimits(surge, unavailable)

    @property
    @override
    def is_complete(self) -> bool:
        """Follows `updateDaemonSetStatus`."""
        has_working_old_pods = bool(self._outdated_indexes)
        if has_working_old_pods:
            return False
        # The status describes the oldest Pod of each Node, even while it terminates, so no changing Node is done.
        return self._indexes_that_get_a_pod.isdisjoint(self._changing_indexes)

    @override
    def sync(self, chance: Chance) -> NextStep:
        """Follows `updateDaemonSet`."""
        changing = {pod_index: self._active_pods_at(pod_index) for pod_index in sorted(self._changing_indexes)}
        step = self._fix_pod_counts(changing, chance)
        if step.create or step.delete:
            return step
        if self.policy.strategy is not Strategy.ROLLING:
            return step

        max_surge, max_unavailable = self.limits
        if max_surge:
            return self._start_beside_old(changing, max_surge, chance)
        return self._delete_old(changing, max_unavailable, chance)

    def _fix_pod_counts(self, changing: _PodsByNode, chance: Chance) -> NextStep:
        """Create the missing Pods, and delete the superfluous ones. Follows `manage`."""
        # The Pods are created at about the same time, so some rehearsals shuffle them.
        empty_indexes = chance.raced(self._empty_indexes(changing))
        create = [NewPod(self.target_revision, pod_index) for pod_index in empty_indexes if self._is_wanted(pod_index)]

        delete = []
        for pod_index, pods in changing.items():
            delete += self._superfluous_pods(pod_index, pods)
        return NextStep(create, delete)

    def _empty_indexes(self, changing: _PodsByNode) -> list[int]:
        """Return the indexes that can get a new Pod now."""
        without_active_pod = [pod_index for pod_index, pods in changing.items() if not pods]
        if self.limits.max_surge:
            return without_active_pod
        # Without a surge, a new Pod waits until the terminating one is gone.
        return [pod_index for pod_index in without_active_pod if not self._pods_by_index[pod_index]]

    def _superfluous_pods(self, pod_index: int, pods: list[OwnedPod]) -> list[OwnedPod]:
        """Return the Pods to delete from one Node. Follows `podsShouldBeOnNode`.

        A Node keeps its oldest Pod. During a surge it keeps one old and one new Pod, until the new one is available or
        the old one is not ready.
        """
        if pod_index not in self._indexes_that_may_keep_a_pod:
            return pods
        if not self.policy.max_surge.amount:
            return pods[1:]  # no surge: all but the oldest
        new = [pod for pod in pods if pod.revision == self.target_revision]
        old = [pod for pod in pods if pod.revision != self.target_revision]
        if new and old:
            is_old_pod_dispensable = new[0].is_available or not old[0].is_ready
            if is_old_pod_dispensable:
                return new[1:] + old
        return new[1:] + old[1:]

    def _delete_old(self, changing: _PodsByNode, max_unavailable: int, chance: Chance) -> NextStep:
        """Delete all broken old Pods, and working ones up to the limit. Follows `rollingUpdate` without a surge."""
        # A Node counts as unavailable while it has a terminating Pod, even if it is to get no new one.
        unavailable = [pod_index for pod_index, pods in changing.items() if not pods or not pods[0].is_available]
        old = self._lone_old_pods(changing)
        broken = [pod for pod in old if not pod.is_available]
        working = self._pick_working_pods(old, max_unavailable - len(unavailable), chance)
        return NextStep(delete=broken + working)

    def _start_beside_old(self, changing: _PodsByNode, max_surge: int, chance: Chance) -> NextStep:
        """Give successors to all broken old Pods, and to working ones up to the limit. Follows `rollingUpdate`."""
        surging = [pod_index for pod_index, pods in changing.items() if len(pods) > 1]
        old = self._lone_old_pods(changing)
        wanted = [pod for pod in old if self._is_wanted(pod.pod_index)]
        unwanted = [pod for pod in old if not self._is_wanted(pod.pod_index)]
        broken = [pod for pod in wanted if not pod.is_available]
        working = self._pick_working_pods(wanted, max_surge - len(surging), chance)
        successors = [NewPod(self.target_revision, pod.pod_index) for pod in broken + working]
        return NextStep(create=successors, delete=unwanted)

    def _lone_old_pods(self, changing: _PodsByNode) -> list[OwnedPod]:
        """Return the old Pods that have no successor yet. Follows `findUpdatedPodsOnNode`."""
        lone = [pods[0] for pods in changing.values() if len(pods) == 1]
        return [pod for pod in lone if pod.revision != self.target_revision]

    def _pick_working_pods(self, old: list[OwnedPod], count: int, chance: Chance) -> list[OwnedPod]:
        """Pick up to `count` working old Pods, from `old` and from the outdated Nodes.

        The real controller takes the Nodes in no fixed order, so `chance` picks.
        """
        if count <= 0:
            return []
        indexes_of_working_pods = [pod.pod_index for pod in old if pod.is_available]
        indexes = sorted([*self._outdated_indexes, *indexes_of_working_pods])
        picked = []
        for _ in range(min(count, len(indexes))):
            position = chance.one_of(range(len(indexes)))
            pod_index = indexes.pop(position)
            picked += [pod for pod in self._pods_by_index[pod_index] if pod.is_available]
        return picked

    @override
    def _is_wanted(self, pod_index: int) -> bool:
        return pod_index in self._indexes_that_get_a_pod

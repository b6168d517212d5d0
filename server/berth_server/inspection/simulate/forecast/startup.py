"""Decides whether a bound Pod of a rehearsal can start, and whether it then becomes ready.

A rollout can get stuck although its Pods fit. For example, the new Pod is bound to another Node than the old Pod, and
cannot attach their ReadWriteOnce volume. The old Pod keeps the volume, because it stops only when the new Pod is ready.
"""

from collections.abc import Container

from berth_server.inspection.simulate.forecast.survey import Survey
from berth_server.kinds.pod.controllers import kubelet
from berth_server.kinds.pod.controllers.base import OwnedPod
from berth_server.kinds.pod.controllers.census import Census
from berth_server.kinds.pod.controllers.chance import Chance
from berth_server.kinds.pod.model.spec import needs_of
from berth_server.kinds.pod.plugins.nodes import nodes_selected_by


class ExclusiveVolumes:
    """Tracks the volumes that only one Node can attach at a time. A Pod attaches all of its volumes, or none."""

    def __init__(self, survey: Survey, chance: Chance) -> None:
        self.waiting_pods: dict[OwnedPod, kubelet.VolumeUse] = {}
        """The bound Pods whose volume another Node has, each with that volume. They retry whenever a Pod is gone."""
        self._survey = survey
        self._chance = chance
        self._users: dict[kubelet.VolumeUse, set[str]] = {}
        """The UIDs of the Pods that have attached each volume. Some of those Pods may be gone."""

    def try_attach(self, pod: OwnedPod, uid: str) -> bool:
        """Attach the Pod's volumes and return True, or else let the Pod wait. `uid` is the Pod's UID in the fork."""
        view = self._survey.fork.view(pod.item)
        volumes = list(kubelet.exclusive_volumes(pod.item, view))
        for volume in volumes:
            # A replacement may have the UID of the evicted Pod, and must not count as that earlier user.
            self._users_of(volume).discard(uid)
            if self._is_attached_elsewhere(volume, pod):
                self.waiting_pods[pod] = volume
                return False

        for volume in volumes:
            self._users_of(volume).add(uid)
        self.waiting_pods.pop(pod, None)
        return True

    def _users_of(self, volume: kubelet.VolumeUse) -> set[str]:
        if volume not in self._users:
            users_in_cluster = self._survey.volume_users.get(volume, ())
            self._users[volume] = set(users_in_cluster)
        return self._users[volume]

    def _is_attached_elsewhere(self, volume: kubelet.VolumeUse, pod: OwnedPod) -> bool:
        items = self._survey.fork.items
        attached_nodes = {items[uid].assigned_name for uid in self._users_of(volume) if uid in items}
        if not attached_nodes:
            return False
        return pod.node not in attached_nodes or self._is_separated_by_chance(volume, pod)

    def _is_separated_by_chance(self, volume: kubelet.VolumeUse, pod: OwnedPod) -> bool:
        """Whether a Pod that shares a new claim is taken to be on another Node than the claim's first Pod.

        A new claim ties its Pods to one Node only until the claim is bound, which never happens on a fork. So the fork
        keeps two replicas with one ReadWriteOnce claim together, while a real scheduler may separate them.
        """
        view = self._survey.fork.view(pod.item)
        needs = needs_of(pod.item)
        if not kubelet.is_unbound(volume, view):
            return False
        if needs.affinities.required:
            return False  # Pod affinity may keep the Pods together
        selected_node_count = nodes_selected_by(view, needs).sum()
        if selected_node_count <= 1:
            return False
        stay_together = self._chance.assumes("whether the Pods that share a new volume go to the same Node")
        return not stay_together


def becomes_ready(pod: OwnedPod, census: Census, dead_nodes: Container[str], chance: Chance) -> bool:
    """Whether a starting Pod becomes ready, judging by the real Pods of its workload, which `census` has."""
    pods_of_revision = census.by_revision.get(pod.revision, ())
    if any(item.phase == "Running" and not item.unready for item in pods_of_revision):
        return True
    if _needs_failing_images(pod, census):
        return chance.assumes("whether its images can be pulled, which fails now")
    # A Pod that fails on a dead Node says nothing about its template.
    if any(kubelet.is_failing(item) and item.assigned_name not in dead_nodes for item in pods_of_revision):
        return chance.assumes("whether a new Pod becomes ready, as none of its template is")
    return True


def _needs_failing_images(pod: OwnedPod, census: Census) -> bool:
    """Whether the Pod needs the images that a real Pod fails to pull, and that no running Pod has."""
    return any(failing_images.issubset(needs_of(pod.item).images) for failing_images in census.suspect_image_sets)

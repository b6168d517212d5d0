"""The life of the Pods in a rehearsal: Pending, bound, started, terminating, gone.

Each change of a Pod has consequences. For example, a Pod that is gone frees its Node, its quota and its volumes, and
its controller may want to replace it. This module applies the change to the fork (the simulation's copy of the
cluster), and puts the work that follows on the agenda. `rehearsal` decides which change happens next.

A *rehearsal* is one play of a rollout or a drain, and its *agenda* has what the controllers, the scheduler and the
kubelets have yet to do. A Pod starts only once `ExclusiveVolumes` has attached its volumes. A *dead* Node does not
respond.
"""

from collections.abc import Container
from dataclasses import replace
from itertools import count

from berth_server.groups.model.outcome import Placed
from berth_server.inspection.controllers import kubelet
from berth_server.inspection.controllers.base import OwnedPod
from berth_server.inspection.controllers.census import Census
from berth_server.inspection.controllers.chance import Chance
from berth_server.inspection.simulate.forecast.agenda import Agenda
from berth_server.inspection.simulate.forecast.participant import Participant, exists_in_cluster
from berth_server.inspection.simulate.forecast.scheduler import could_use_node, depends_on_others
from berth_server.inspection.simulate.forecast.survey import Survey
from berth_server.kinds.pod.model.spec import needs_of
from berth_server.kinds.pod.plugins.nodes import nodes_selected_by
from berth_server.objects.item import Item, Stage


class RehearsedPods:
    """The Pods of one rehearsal. After each method, the fork and the Pod's controller both show the Pod's new state."""

    def __init__(self, survey: Survey, chance: Chance, agenda: Agenda, dead_nodes: set[str]) -> None:
        self.owners: dict[OwnedPod, Participant] = {}
        self.by_uid: dict[str, OwnedPod] = {}
        self.volumes = ExclusiveVolumes(survey, chance)
        self._survey = survey
        self._fork = survey.fork
        self._chance = chance
        self._agenda = agenda
        self._dead_nodes = dead_nodes
        self._uids: dict[OwnedPod, str] = {}
        """The UID under which the fork has each Pod. A new Pod gets one when it is bound."""
        self._uid_numbers = count()

    def add_existing(self, pod: OwnedPod, owner: Participant) -> None:
        """Add a Pod of the real cluster, which the fork has already."""
        self.owners[pod] = owner
        self._set_uid(pod, pod.item.uid)

    def add_pending(self, pod: OwnedPod, owner: Participant) -> None:
        """Add a Pod that a controller has just created."""
        self.owners[pod] = owner
        self._agenda.to_schedule[pod] = None
        self._notify_controller(pod)

    async def bind(self, pod: OwnedPod, placed: Placed) -> None:
        """Put a Pending Pod on its Node."""
        # From now on it is like a Pod of the cluster. Only a Pod that is yet to be created has `admitted`.
        running = replace(self._with_identity(pod), stage=Stage.ACTIVE, admitted=None, nominated="")
        self._fork.move(running, placed.candidate, placed.assumed)
        self._survey.limits.placed += 1
        pod.node = self._fork.candidates[placed.candidate].name
        self._set_uid(pod, running.uid)
        self._notify_controller(pod)

        if pod.node not in self._dead_nodes and self.attach_volumes(pod):
            self._agenda.to_start[pod] = None
        await self._retry_unschedulable()

    def _with_identity(self, pod: OwnedPod) -> Item:
        """Return the Pod's item with a UID. A new Pod takes over the identity of an evicted Pod, if one is gone."""
        if exists_in_cluster(pod):
            return replace(pod.item, phase="Running")
        new_uid = f"rehearsed:{next(self._uid_numbers)}"
        old = self._take_predecessor(pod)
        if old is None:
            return replace(pod.item, uid=new_uid, phase="Running")
        return replace(pod.item, uid=old.uid, name=old.name, phase=old.phase, assigned_uid=old.assigned_uid)

    def _take_predecessor(self, pod: OwnedPod) -> Item | None:
        """Choose the evicted Pod that a new Pod replaces, and remove it from the owner's list."""
        evicted = self.owners[pod].evicted
        gone = [old for old in evicted if old.uid not in self._fork.items]
        if not gone:
            return None
        # A StatefulSet's replacement has the name of the Pod that it replaces. Otherwise any evicted Pod will do.
        namesakes = [old for old in gone if old.name == pod.item.name]
        predecessor = namesakes[0] if namesakes else gone[0]
        evicted.remove(predecessor)
        return predecessor

    def attach_volumes(self, pod: OwnedPod) -> bool:
        """Attach a bound Pod's volumes. Return False if the Pod must wait, because another Node has one of them."""
        is_attached = self.volumes.try_attach(pod, self._uids[pod])
        if not is_attached:
            self.owners[pod].note_lack_of_capacity()
        return is_attached

    async def start(self, pod: OwnedPod) -> None:
        """Start a bound Pod, as its kubelet would. It usually becomes ready."""
        if pod.is_terminating:
            return
        pod.is_ready = becomes_ready(pod, self.owners[pod].census, self._dead_nodes, self._chance)
        pod.has_started = True
        self._notify_controller(pod)
        # One more ready Pod may let a budget allow an eviction that it has refused.
        self._agenda.retry_evictions(self._chance)

    async def delete(self, pod: OwnedPod) -> None:
        """Delete a Pod gracefully. A bound Pod keeps its capacity until its kubelet stops it."""
        if pod.is_terminating:
            return
        if not pod.node:
            await self.remove(pod)
            return
        pod.is_terminating = True
        self._agenda.to_stop[pod] = None
        self._fork.terminate(self._uids[pod])
        self._notify_controller(pod)
        # No capacity is free yet, but topology spread no longer counts a terminating Pod.
        await self._retry_unschedulable()

    async def stop(self, pod: OwnedPod) -> None:
        """End the grace period of a terminating Pod."""
        if pod.is_gone:
            return
        if pod.node in self._dead_nodes:
            self._release_quota(pod)  # the Pod stays, but a quota does not count it after its grace period
        else:
            await self.remove(pod)

    async def remove(self, pod: OwnedPod) -> None:
        """Take a Pod out of the fork, and retry all that waited for its quota, its volumes or its capacity."""
        was_stopped_on_dead_node = (
            pod.is_terminating and pod.node in self._dead_nodes and pod not in self._agenda.to_stop
        )
        if not was_stopped_on_dead_node:  # otherwise `stop` has released the quota
            self._release_quota(pod)
        if uid := self._uids.get(pod):
            self._fork.delete(uid)
        pod.is_terminating = True
        pod.is_gone = True
        self._notify_controller(pod)

        self.volumes.waiting_pods.pop(pod, None)
        await self._retry_attaching()
        # A Pending Pod frees the capacity that was kept for it on its nominated Node.
        await self._retry_unschedulable(freed_node=pod.node or pod.item.nominated)

    def _set_uid(self, pod: OwnedPod, uid: str) -> None:
        self._uids[pod] = uid
        self.by_uid[uid] = pod

    def _notify_controller(self, pod: OwnedPod) -> None:
        """Show the Pod's new state to its controller, and queue a sync."""
        owner = self.owners[pod]
        owner.model.observe(pod)
        self._agenda.to_sync[owner] = None

    def _release_quota(self, pod: OwnedPod) -> None:
        self.owners[pod].factory.release_quota(pod)
        self._agenda.retry_controllers()

    async def _retry_attaching(self) -> None:
        waiting_pods = self._chance.ranked(self.volumes.waiting_pods)
        async for pod in self._survey.limits.pause.each(waiting_pods):
            if self.attach_volumes(pod):
                self._agenda.to_start[pod] = None

    async def _retry_unschedulable(self, freed_node: str | None = None) -> None:
        """Give the scheduler the parked Pods that a change may help. `freed_node` is where it has freed capacity."""
        parked = list(self._agenda.unschedulable.items())
        async for pod_class, pods in self._survey.limits.pause.each(parked):
            if self._may_fit_now(pods[0], freed_node):
                self._agenda.retry_scheduling(pod_class)

    def _may_fit_now(self, pod: OwnedPod, freed_node: str | None) -> bool:
        is_asked_about = self.owners[pod].is_asked_about
        if not freed_node:
            return is_asked_about and depends_on_others(pod.item)
        # A busy cluster has many Pending bystanders, so these come back only if a cheap check of the Node passes.
        return is_asked_about or could_use_node(self._fork, pod.item, freed_node)


class ExclusiveVolumes:
    """Tracks the volumes that only one Node can attach at a time. A Pod attaches all of its volumes, or none.

    A rollout can get stuck although its Pods fit. For example, the new Pod is bound to another Node than the old Pod,
    and cannot attach their ReadWriteOnce volume. The old Pod keeps the volume, because it stops only when the new Pod
    is ready.
    """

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

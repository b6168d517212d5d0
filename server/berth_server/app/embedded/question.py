"""Decides which resources of a real cluster are listed for a command that runs without an installed server.

Listing a large cluster is slow, so `berth why` reads as little as its answer needs:

1. It first reads one namespace. That is enough for a Pod that is bound but crashes, for example.
2. If an item in question has yet to be placed, it reads all namespaces, because the free capacity of Nodes matters.
3. Even then, a question about single Pods *defers* the resources that are large and that few Pods use, such as volumes
   and devices. They are listed only if the Pods show that they can change the answer.
"""

import re
from collections.abc import Collection, Iterator, Sequence
from typing import Final, Self

from berth_server.inspection.reports.owners import is_custom
from berth_server.kinds.pod.advice.held_volumes import may_wait_for_volume, volumes_of
from berth_server.kinds.pod.advice.unready import has_trouble
from berth_server.kinds.pod.devices.resources import device_resources
from berth_server.kinds.pod.model.jobs import JOBS
from berth_server.kinds.pod.model.objects import NODE, POD, Namespace
from berth_server.kinds.pod.model.pod_selectors import DaemonSet
from berth_server.kinds.pod.model.spec import needs_of
from berth_server.kinds.pod.model.volume_objects import CSINode, PersistentVolume, PersistentVolumeClaim
from berth_server.kinds.pod.volumes.objects import STORAGE
from berth_server.kinds.run.objects import RUN, PersistentWorkspace
from berth_server.kube.lister import WHOLE, ListScope
from berth_server.kube.snapshot import SnapshotStore
from berth_server.objects.declarations import FOREIGN_KINDS
from berth_server.objects.frozen import Frozen
from berth_server.objects.group import COMPOSITE_POD_GROUP, POD_GROUP
from berth_server.objects.item import Item, Stage, is_waiting
from berth_server.placement.service import PlacementService
from berth_server.state.cluster import ClusterState

_ANY: Final = "*"
_MAX_NAMED_NODES: Final = 32
"""Each takes a request. Beyond this, one list of all Nodes is kinder to the API server."""
_GROUPS: Final = (POD_GROUP, COMPOSITE_POD_GROUP, *FOREIGN_KINDS)
_CONTROLLERS: Final = {
    "deployment": "ReplicaSet",
    "statefulset": "StatefulSet",
    "daemonset": "DaemonSet",
    "cronjob": "Job",
}
"""The resource that shows whether a kind of workload lacks Pods."""
_VOLUMES: Final = (
    CSINode.kind,
    PersistentVolume.kind,
    PersistentVolumeClaim.kind,
    *(followed.kind for followed in STORAGE),
)
_DEVICES: Final = tuple(followed.kind for followed in device_resources(allocates=False))
_RUNS: Final = (PersistentWorkspace.kind, RUN)
_DEFERRED: Final = (*_VOLUMES, *_DEVICES, *_RUNS, JOBS.kind, DaemonSet.kind)


class Question(Frozen):
    """What a command asks about. If there are `names`, it asks only why these objects of `namespace` wait."""

    subjects: Sequence[str]
    """What the command asks about, such as `Pod` or `causes`. The module `gaps` lists the subjects."""
    namespace: str
    names: Sequence[tuple[str, str]]
    """The (kind, name) of each object in question, in lower case. Either may be `*`, which matches all."""

    @classmethod
    def of(cls, subjects: Collection[str], namespace: str) -> Self:
        """Separate the subjects `KIND/NAME` from the others."""
        names = [(kind, name) for kind, _, name in (subject.lower().partition("/") for subject in subjects) if name]
        if not re.fullmatch(r"[a-z0-9-]+", namespace):  # the namespace becomes part of request paths
            names = []
        return cls([subject for subject in subjects if "/" not in subject], namespace, names)

    def needs_cluster(self, store: SnapshotStore, state: ClusterState) -> bool:
        """Whether the answer may depend on what is free on the candidates."""
        if not self.names:
            return True  # the question is not about particular objects
        if store.listed[POD].absent:
            return True  # without the Pods, nothing shows that they are all bound
        if self._names_group(state):
            return True
        return any(map(is_waiting, self._asked(state)))

    def affecting(self, state: ClusterState) -> set[str] | None:
        """Return the kinds whose absence would silently change the answer, and so needs a warning. None means all."""
        if not self.names or self._names_group(state):
            return None
        kinds = {POD, NODE}
        asked = self._asked(state)
        for kind, name in self.names:
            # The question is about everything, or about a name that no item has. Any workload or Run may be meant.
            if kind == _ANY and (name == _ANY or not asked):
                kinds.update(_CONTROLLERS.values(), [RUN])
            elif kind in _CONTROLLERS:
                kinds.add(_CONTROLLERS[kind])
        if self._may_wait_for_held_volume(state):
            kinds.update(_VOLUMES)
        lowest_priority = min((item.priority for item in state.items.values()), default=0)
        for item in filter(is_waiting, asked):
            kinds.update(_claimed(item) if item.kind == POD else _RUNS)
            if item.group or item.declaration:  # the item is in a group, or declares a gang
                kinds.update(_GROUPS, [JOBS.kind])
            # Budgets matter only for an item that may preempt. A member preempts with its group's priority.
            if item.group or item.priority > lowest_priority:
                kinds.add("PodDisruptionBudget")
        return kinds

    async def read_namespace(self, store: SnapshotStore, service: PlacementService) -> bool:
        """Start the service on one namespace. Return False if the question needs the whole cluster after all."""
        state = service.state
        # The unbound Pods come first, so that a large namespace is not read twice.
        store.request([POD], ListScope(self.namespace, "spec.nodeName="))
        await service.start()
        if self.needs_cluster(store, state):
            return False
        namespaced = [kind for kind, followed in service.kinds.followed.items() if followed.api.namespaced]
        await _relist(store, service, namespaced, ListScope(self.namespace))
        if self.needs_cluster(store, state) or self._may_wait_for_held_volume(state):
            return False
        # List the namespace in question and kube-system, which together show whether the former exists.
        await _relist(store, service, [Namespace.kind], ListScope(names={self.namespace, "kube-system"}))
        # The Node of a Pod that is not ready may be the cause.
        nodes = {pod.assigned_name for pod in self._asked(state) if has_trouble(pod) and pod.assigned}
        if 0 < len(nodes) <= _MAX_NAMED_NODES:
            await _relist(store, service, [NODE], ListScope(names=nodes))
        # Two cases need all Nodes. If no Node is listed so far, a missing Node would not count as gone. And the answer
        # about a DaemonSet counts the Nodes that the DaemonSet leaves out.
        daemon_keys = [
            (POD, DaemonSet.kind, self.namespace, name) for kind, name in self.names if kind in (_ANY, "daemonset")
        ]
        lacks_all_nodes = bool(nodes) and not service.ingest.views[NODE].held
        names_daemon_set = any(key in state.related for key in daemon_keys)
        if lacks_all_nodes or names_daemon_set:
            await _relist(store, service, [NODE])
        return True

    async def read_cluster(self, store: SnapshotStore, service: PlacementService) -> None:
        """Start the service on all namespaces."""
        may_be_pods = self.names and all(kind in ("pod", _ANY) and name != _ANY for kind, name in self.names)
        deferred = [kind for kind in service.kinds.followed if kind in _DEFERRED] if may_be_pods else []
        store.request(kind for kind in service.kinds.followed if kind not in deferred)
        await service.start()
        await _relist(store, service, self._needed(deferred, service.state))

    def _asked(self, state: ClusterState) -> list[Item]:
        """Return the items in question: those that are named, and those of a named owner."""
        local = (item for item in state.items.values() if item.namespace == self.namespace)
        # A custom kind is one whose Pods need not name it as their owner.
        if any(kind != _ANY and is_custom(kind) for kind, _ in self.names):
            # The Pods of a RayJob name only its RayCluster, so any Pod with an owner may be meant.
            return [item for item in local if item.owners or self._is_named(f"{item.kind}/{item.name}")]
        return [item for item in local if any(map(self._is_named, (f"{item.kind}/{item.name}", *item.owners)))]

    def _may_wait_for_held_volume(self, state: ClusterState) -> bool:
        """Whether a Pod in question has not started, and shares a volume with a Pod on another Node.

        Only the PersistentVolume shows whether that is allowed, and the remedy is rehearsed on all Nodes.
        """
        waiting = list(filter(may_wait_for_volume, self._asked(state)))
        if not waiting:
            return False
        nodes_by_volume: dict[object, set[str]] = {volume: set() for pod in waiting for volume in volumes_of(pod)}
        for item in state.items.values():
            if item.kind == POD and item.namespace == self.namespace and item.stage is Stage.ACTIVE:
                for volume in volumes_of(item) & nodes_by_volume.keys():
                    nodes_by_volume[volume].add(item.assigned_name)
        return any(len(names) > 1 for names in nodes_by_volume.values())

    def _is_named(self, title: str) -> bool:
        """Whether the question names the object `Kind/name`, exactly or with `*`."""
        kind, _, name = title.lower().partition("/")
        return any(pattern in self.names for pattern in ((kind, name), (_ANY, name), (_ANY, _ANY)))

    def _names_group(self, state: ClusterState) -> bool:
        """Whether a name that was given without a kind is the name of a group."""
        return any(group.namespace == self.namespace and (_ANY, group.name) in self.names for group in state.groups)

    def _needed(self, deferred: Sequence[str], state: ClusterState) -> list[str]:
        """Return the deferred resources that can change the answer. `state` must have all the others."""
        uids = [state.item_uids.get((POD, self.namespace, name)) for _, name in self.names]
        asked = [state.items[uid] for uid in uids if uid is not None]
        # All deferred kinds are needed, unless every name is that of an unbound Pod outside any group.
        are_all_pods = len(asked) == len(uids)
        if not deferred or not are_all_pods or any(pod.group or pod.declaration or pod.assigned for pod in asked):
            return list(deferred)
        # A name without a kind may also be a Run's, and a group that is evicted as a whole may have Runs as members.
        needed = set(_RUNS if len(state.groups) or any(kind == _ANY for kind, _ in self.names) else ())
        # Only a declared gang has a `source`. Jobs say which Pods such a gang has.
        if any(group.source for group in state.groups):
            needed.add(JOBS.kind)
        for pod in _evaluated(asked, state):
            needed.update(_claimed(pod))
        return [kind for kind in deferred if kind in needed]


async def _relist(
    store: SnapshotStore, service: PlacementService, kinds: Sequence[str], scope: ListScope = WHOLE
) -> None:
    """List these kinds within `scope`, and wait until the service has taken them in."""
    store.request(kinds, scope)
    for kind in kinds:
        await service.ingest.relist(kind)


def _claimed(pod: Item) -> Iterator[str]:
    """Yield the resources that the Pod's volumes and devices depend on."""
    needs = needs_of(pod)
    if needs.claims or needs.disks or needs.claim_templates:
        yield from _VOLUMES
    if needs.resource_claims or needs.extended:
        yield from _DEVICES


def _evaluated(asked: Sequence[Item], state: ClusterState) -> Iterator[Item]:
    """Yield the Pods on which an answer may run the filters.

    Waiting Pods compete for the same Nodes, and a remedy that adds a Node starts the DaemonSets on it. A preview of
    preemption prefers victims that fit elsewhere. The priority of a group's member is that of its group.
    """
    yield from asked
    evicts_below = max(pod.priority for pod in asked)
    for pod in state.items.values():
        may_be_victim = pod.priority < evicts_below or pod.group
        if pod.stage is Stage.PENDING or may_be_victim or pod.is_daemon:
            yield pod

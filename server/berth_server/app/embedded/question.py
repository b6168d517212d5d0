"""Tells which objects a command asks about, and which resources of the cluster the answer depends on.

Without an installed server, `berth why` must list the cluster itself, which is slow for a large cluster. But the answer
about a Pod that is bound and crashes needs only that Pod's namespace, and a Pod without volumes needs no
PersistentVolumes. `listing` uses these rules to read as little as it can.
"""

import re
from collections.abc import Collection, Iterator, Sequence
from typing import Final, NamedTuple, Self

from berth_server.inspection.advice.attached_volumes import may_wait_for_volume, volumes_of
from berth_server.inspection.reports.owners import is_custom
from berth_server.kinds.pod.devices.resources import device_resources
from berth_server.kinds.pod.model.jobs import JOBS
from berth_server.kinds.pod.model.objects import NODE, CSINode, PersistentVolume, PersistentVolumeClaim
from berth_server.kinds.pod.model.spec import needs_of
from berth_server.kinds.pod.volumes.objects import STORAGE
from berth_server.kinds.run.objects import RUN, PersistentWorkspace
from berth_server.kube.snapshot import SnapshotStore
from berth_server.objects.candidate import POD
from berth_server.objects.foreign_podgroups import FOREIGN_KINDS
from berth_server.objects.frozen import Frozen
from berth_server.objects.group import COMPOSITE_POD_GROUP, POD_GROUP
from berth_server.objects.item import Item, Stage, is_waiting
from berth_server.objects.jobs import WORKFLOW_RUN
from berth_server.state.cluster import ClusterState

ANY: Final = "*"
"""In `KIND/NAME`, stands for every kind or every name. A name that was given without a kind is `*/NAME`."""
VOLUME_KINDS: Final = (
    CSINode.kind,
    PersistentVolume.kind,
    PersistentVolumeClaim.kind,
    *(followed.kind for followed in STORAGE),
)
DEVICE_KINDS: Final = tuple(followed.kind for followed in device_resources(allocates=False))
RUN_KINDS: Final = (PersistentWorkspace.kind, WORKFLOW_RUN, RUN)
_GROUP_KINDS: Final = (POD_GROUP, COMPOSITE_POD_GROUP, *FOREIGN_KINDS)
_CONTROLLERS: Final = {
    "deployment": "ReplicaSet",
    "statefulset": "StatefulSet",
    "daemonset": "DaemonSet",
    "cronjob": "Job",
}
"""The resource that shows whether a kind of workload lacks Pods."""


class AskedName(NamedTuple):
    """An object that a command asks about, in lower case. The kind and the name may be ANY."""

    kind: str
    name: str

    @classmethod
    def parse(cls, text: str) -> Self:
        """Parse `KIND/NAME`."""
        kind, _, name = text.lower().partition("/")
        return cls(kind, name)


class Question(Frozen):
    """What a command asks about. If there are `names`, it asks only why these objects of `namespace` wait."""

    subjects: Sequence[str]
    """The general topics, such as `Pod` or `causes`. The module `gaps` lists them."""
    namespace: str
    names: Sequence[AskedName]

    @classmethod
    def of(cls, subjects: Collection[str], namespace: str) -> Self:
        """Separate the subjects of the form `KIND/NAME` from the others.

        If the namespace is no valid name, the names are dropped, so that the whole cluster is listed.
        """
        general_subjects = [subject for subject in subjects if "/" not in subject]
        if not re.fullmatch(r"[a-z0-9-]+", namespace):  # the namespace would become part of request paths
            return cls(general_subjects, namespace, names=[])
        parsed = [AskedName.parse(subject) for subject in subjects]  # a general subject gets an empty name
        return cls(general_subjects, namespace, names=[asked for asked in parsed if asked.name])

    def asked_items(self, state: ClusterState) -> list[Item]:
        """Return the items in question: those that are named, and those of a named owner."""
        in_namespace = (item for item in state.items.values() if item.namespace == self.namespace)
        if any(asked.kind != ANY and is_custom(asked.kind) for asked in self.names):
            # The Pods of a custom kind need not name it as their owner: those of a RayJob name only its RayCluster. So
            # any Pod with an owner may be meant.
            return [item for item in in_namespace if item.owners or self._names_item(item)]
        return [item for item in in_namespace if self._names_item(item) or self._names_owner_of(item)]

    def _names_item(self, item: Item) -> bool:
        return self._names_object(f"{item.kind}/{item.name}")

    def _names_owner_of(self, item: Item) -> bool:
        return any(self._names_object(owner) for owner in item.owners)

    def _names_object(self, title: str) -> bool:
        """Whether the question names the object `Kind/name`, exactly or with ANY."""
        kind, _, name = title.lower().partition("/")
        return (kind, name) in self.names or (ANY, name) in self.names or (ANY, ANY) in self.names

    def _names_group(self, state: ClusterState) -> bool:
        """Whether a name that was given without a kind is the name of a group."""
        return any(group.namespace == self.namespace and (ANY, group.name) in self.names for group in state.groups)

    def needs_cluster(self, store: SnapshotStore, state: ClusterState) -> bool:
        """Whether the answer may depend on what is free on the candidates."""
        if not self.names:
            return True  # the question is not about particular objects
        if store.listed[POD].absent:
            return True  # without the Pods, nothing shows that they are all bound
        if self._names_group(state):
            return True
        return any(is_waiting(item) for item in self.asked_items(state))

    def may_wait_for_attached_volume(self, state: ClusterState) -> bool:
        """Whether a Pod in question has not started, and shares a volume with a Pod on another Node.

        Only the PersistentVolume shows whether that is allowed, and the remedy is rehearsed on all Nodes.
        """
        waiting_pods = [item for item in self.asked_items(state) if may_wait_for_volume(item)]
        if not waiting_pods:
            return False

        nodes_by_volume: dict[object, set[str]] = {}
        for pod in waiting_pods:
            for volume in volumes_of(pod):
                nodes_by_volume[volume] = set()

        for item in state.items.values():
            if item.kind == POD and item.namespace == self.namespace and item.stage is Stage.ACTIVE:
                for volume in volumes_of(item) & nodes_by_volume.keys():
                    nodes_by_volume[volume].add(item.assigned_name)
        return any(len(nodes) > 1 for nodes in nodes_by_volume.values())

    def relevant_kinds(self, state: ClusterState) -> set[str] | None:
        """Return the kinds whose absence would silently change the answer, and so needs a warning. None means all."""
        if not self.names or self._names_group(state):
            return None
        items = self.asked_items(state)

        kinds = {POD, NODE}
        for asked in self.names:
            kinds.update(_kinds_that_may_be_meant(asked, matches_any_item=bool(items)))
        if self.may_wait_for_attached_volume(state):
            kinds.update(VOLUME_KINDS)

        lowest_priority = min((item.priority for item in state.items.values()), default=0)
        for item in items:
            if is_waiting(item):
                kinds.update(_kinds_for_placing(item, lowest_priority))
        return kinds


def _kinds_that_may_be_meant(asked: AskedName, *, matches_any_item: bool) -> list[str]:
    """Return the kinds, other than Pods, that show the state of the object in question."""
    if asked.kind in _CONTROLLERS:
        return [_CONTROLLERS[asked.kind]]
    # The question is about everything, or about a name that no item has. Any workload or Run may be meant.
    if asked.kind == ANY and (asked.name == ANY or not matches_any_item):
        return [*_CONTROLLERS.values(), RUN]
    return []


def _kinds_for_placing(item: Item, lowest_priority: int) -> Iterator[str]:
    """Yield the kinds, other than Pods and Nodes, that decide where a waiting item fits."""
    if item.kind == POD:
        yield from kinds_claimed_by(item)
    else:
        yield from RUN_KINDS

    if item.group or item.declaration:  # the item is in a group, or declares a gang
        yield from _GROUP_KINDS
        yield JOBS.kind

    # Budgets matter only for an item that may preempt. A member preempts with its group's priority.
    if item.group or item.priority > lowest_priority:
        yield "PodDisruptionBudget"


def kinds_claimed_by(pod: Item) -> Iterator[str]:
    """Yield the kinds that the Pod's volumes and devices depend on."""
    needs = needs_of(pod)
    if needs.claims or needs.disks or needs.claim_templates:
        yield from VOLUME_KINDS
    if needs.may_need_devices:
        yield from DEVICE_KINDS

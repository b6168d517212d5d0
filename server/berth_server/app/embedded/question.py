"""Decides which resources of a real cluster are listed for a command.

A question about single Pods defers the resources that are large and that few Pods use. Once the Pods are listed, they
show which of those can change the answer. A resource that this module does not name is always listed.
"""

from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass
from typing import Final, Self

from berth_server.kinds.pod.devices.resources import device_resources
from berth_server.kinds.pod.model.controllers import JOBS
from berth_server.kinds.pod.model.objects import POD, CSINode, PersistentVolume, PersistentVolumeClaim
from berth_server.kinds.pod.model.pod_selectors import DaemonSet
from berth_server.kinds.pod.model.spec import needs_of
from berth_server.kinds.pod.volumes.objects import STORAGE
from berth_server.kinds.run.objects import RUN, PersistentWorkspace
from berth_server.objects.item import Item, Stage
from berth_server.state.cluster import ClusterState

_NAMED: Final = "pod/"
_VOLUMES: Final = (
    CSINode.kind,
    PersistentVolume.kind,
    PersistentVolumeClaim.kind,
    *(followed.kind for followed in STORAGE),
)
_DEVICES: Final = tuple(followed.kind for followed in device_resources(allocates=False))
_RUNS: Final = (PersistentWorkspace.kind, RUN)
_DEFERRED: Final = (*_VOLUMES, *_DEVICES, *_RUNS, JOBS.kind, DaemonSet.kind)


@dataclass(frozen=True, slots=True)
class Question:
    """What a command asks about. If there are `pods`, it asks only why these Pods of `namespace` are Pending."""

    subjects: Sequence[str]
    """See `gaps`."""
    namespace: str
    pods: Sequence[str]

    @classmethod
    def of(cls, subjects: Collection[str], namespace: str) -> Self:
        """Separate the subjects `pod/NAME` from the others."""
        pods = [subject.removeprefix(_NAMED) for subject in subjects if subject.startswith(_NAMED)]
        return cls([subject for subject in subjects if not subject.startswith(_NAMED)], namespace, pods)

    def deferred(self, kinds: Collection[str]) -> list[str]:
        """Return those of the resources that are listed only if `needed` returns them."""
        return [kind for kind in kinds if kind in _DEFERRED] if self.pods else []

    def needed(self, deferred: Sequence[str], state: ClusterState) -> list[str]:
        """Return the deferred resources that can change the answer. `state` must have all the others."""
        uids = [state.item_uids.get((POD, self.namespace, name)) for name in self.pods]
        asked = [state.items[uid] for uid in uids if uid is not None]
        if not deferred or len(asked) < len(uids) or any(pod.group or pod.declaration for pod in asked):
            return list(deferred)
        # A group that is evicted as a whole may have Runs as members. Jobs say which Pods a declared gang has.
        needed = set(_RUNS if len(state.groups) else ())
        if any(group.source for group in state.groups):
            needed.add(JOBS.kind)
        for pod in _evaluated(asked, state):
            needs = needs_of(pod)
            if needs.claims or needs.disks or needs.claim_templates:
                needed.update(_VOLUMES)
            if needs.resource_claims or needs.extended:
                needed.update(_DEVICES)
        return [kind for kind in deferred if kind in needed]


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

"""What things of this kind are called, for people and in closed lists."""

from typing import Final

from berth_server.framework.kind import Messages
from berth_server.kinds.pod.plugins import PLUGINS
from berth_server.objects.changes import ChangeKind


def _phrases_of(plugin: object) -> dict[str, str]:
    return dict(zip(getattr(plugin, "REASONS", ()), getattr(plugin, "MESSAGES", ()), strict=False))


INVALID_NODE: Final = "InvalidNode"
_OF_ROOM: Final = {
    "TooManyPods": "Too many pods",
    "InsufficientCPU": "Insufficient cpu",
    "InsufficientMemory": "Insufficient memory",
    "InsufficientEphemeralStorage": "Insufficient ephemeral-storage",
    "InsufficientResource": "Insufficient extended resources",
}
PHRASES: Final[dict[str, str]] = _OF_ROOM | {
    reason: phrase for plugin in PLUGINS for reason, phrase in _phrases_of(plugin).items()
}
"""What kube-scheduler writes for each reason: people search for these words."""

REMEDIES: Final = {
    "OtherNode": "the Node that it names is there and takes it",
    INVALID_NODE: "a Node that can't be read is mended",
    "NodeUnschedulable": "a cordoned Node is uncordoned",
    "UntoleratedTaint": "it tolerates a taint, or the taint is taken off",
    "NodeAffinity": "a Node has the labels that it asks for",
    "PortsTaken": "a Pod with the same host port ends",
    "TooManyVolumes": "a Pod with volumes ends",
    "ClaimNotFound": "its PersistentVolumeClaim is created",
    "VolumeNodeAffinity": "a Node that its volume can be used on takes it",
    "VolumeZone": "a Node in the zone of its volume takes it",
    "MissingTopologyLabel": "a Node has the topology label that it spreads over",
    "TopologySpread": "Pods are spread more evenly",
    "PodAffinity": "a Pod that it must be with runs on a Node that can take it",
    "PodAntiAffinity": "a Pod that it keeps away from ends",
    "ExistingPodAntiAffinity": "a Pod that keeps it away ends",
}

MESSAGES: Final = Messages(
    items="pods",
    candidates="nodes",
    none="NoNodes",
    rights="pods/binding",
    unavailable=("", INVALID_NODE),
    phrases=PHRASES,
    wakeups={
        ChangeKind.CANDIDATE_ADDED: "node",
        ChangeKind.CANDIDATE_AVAILABLE: "node",
        ChangeKind.CANDIDATE_CAPACITY: "node",
        ChangeKind.CANDIDATE_CHANGED: "node",
        ChangeKind.CANDIDATE_REMOVED: "node",
        ChangeKind.CANDIDATE_UNAVAILABLE: "node",
        ChangeKind.CAPACITY_RELEASED: "capacity_released",
    },
    causes={
        ChangeKind.TARGET_ADDED: "affinity_target",
        ChangeKind.TARGET_REMOVED: "anti_affine_pod_gone",
        ChangeKind.RELATED_CHANGED: "volume_or_namespace",
    },
    remedies=REMEDIES,
)

"""The phrases with which `gaps` tells a user what a snapshot of the cluster lacks, and what follows from that."""

from typing import Final

from berth_server.objects.foreign_podgroups import FOREIGN_KINDS

PURPOSES: Final = {
    "Run": "to see where Runs fit, Berth needs the Runs and the Runtime Pods of their namespace",
    "Pod": "to compute the free resources of Nodes, Berth needs all Nodes and the Pods of all namespaces",
}
"""By kind of item, the part of an error that says why Berth needs the missing resources."""
EFFECTS: Final = {
    **dict.fromkeys(
        ("LimitRange", "ResourceQuota", "RuntimeClass", "PriorityClass"), "answers about manifests ignore them"
    ),
    "Namespace": "namespace selectors in affinity terms are not evaluated",
    "Node": "groups of Runs with a topology constraint find no domain",
    "CSINode": "the volumes of Pods are not evaluated",
    "PersistentVolume": "the volumes of Pods are not evaluated",
    "PersistentVolumeClaim": "the volumes of Pods are not evaluated",
    **dict.fromkeys(
        ("Service", "ReplicationController", "ReplicaSet", "StatefulSet"), "default topology spreading is incomplete"
    ),
    "StorageClass": "unbound claims are not evaluated",
    **dict.fromkeys(
        ("CSIDriver", "CSIStorageCapacity", "VolumeAttachment"), "the checks of CSI volumes are incomplete"
    ),
    **dict.fromkeys(("DeviceClass", "ResourceSlice", "DeviceTaintRule", "ResourceClaim"), "devices are not evaluated"),
    "ResourceClaimTemplate": "answers about manifests ignore claims from the cluster's templates",
    "PodDisruptionBudget": "drains and previews of preemption ignore budgets",
    "DaemonSet": "simulate --update cannot tell whether a DaemonSet has changed",
    "Job": "Jobs that are suspended or cannot create their Pods are not reported",
    "PersistentWorkspace": "Runs that use a workspace appear not to fit",
    "Pod": "the members of groups are not counted",
    "Run": "the members of groups are not counted",
    **dict.fromkeys(FOREIGN_KINDS, "the gangs that name them are not evaluated"),
    "PodGroup": "members of groups appear to wait for their group",
    "CompositePodGroup": "members of groups appear to wait for their group",
}
"""By kind, the end of a warning: how the answer suffers without that resource."""
UNKNOWN_CAPACITY_WARNING: Final = (
    "you may not list {missing}, so this shows only gates, claims, quotas and what the scheduler reports."
    " With those rights, Berth would name the Node, taint or resource at fault, and what would help"
)
"""The warning for a user who may list the Pods of one namespace, but not the Nodes or all other Pods."""
FIX_FOR_MISSING_RIGHT: Final = "ask for the right to list them, or call a Berth server with --server"
"""The end of an error about a missing right."""

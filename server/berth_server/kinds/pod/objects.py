"""The objects that placing Pods reads, as structs that msgspec decodes straight from JSON, and what is followed.

What may be wrong in a manifest (selectors, quantities, tolerations) stays untyped: `spec` and `candidate` say what is
wrong with it, and where. What is large and not read is skipped while decoding. This module must not interpret anything.
"""

from typing import Any, ClassVar, Final

import msgspec

from berth_server.objects import resources
from berth_server.objects.followed import Api, Followed, Role
from berth_server.objects.resources import Resource

POD: Final = "Pod"
"""The kind of the items."""
NODE: Final = "Node"
"""The kind of the candidates."""


class Container(msgspec.Struct, frozen=True, rename="camel"):
    """One container, or init container. With restart policy Always an init container is a sidecar."""

    name: Any = None
    image: Any = None
    resources: Any = None
    ports: Any = None
    restart_policy: Any = None


class Volume(msgspec.Struct, frozen=True, rename="camel"):
    """One volume, as far as it bears on where a Pod may be."""

    name: Any = None
    persistent_volume_claim: Any = None
    ephemeral: Any = None
    image: Any = None
    gce_persistent_disk: Any = None
    aws_elastic_block_store: Any = None
    azure_disk: Any = None
    iscsi: Any = None
    rbd: Any = None

    @property
    def bears(self) -> bool:
        """Whether it has anything to say about where the Pod may be, or how soon it starts there."""
        sources = (self.persistent_volume_claim, self.ephemeral, self.image)
        return any(each is not None for each in (*sources, *(getattr(self, disk) for disk in INLINE_DISKS)))


INLINE_DISKS: Final = ("gce_persistent_disk", "aws_elastic_block_store", "azure_disk", "iscsi", "rbd")
"""Of a Volume: disks that only one Node may attach, named in the Pod."""


class PodSpec(resources.PodSpec, frozen=True, rename="camel"):
    """`spec` of a Pod, unjudged."""

    scheduler_name: str | None = None
    scheduling_gates: Any = None
    scheduling_group: Any = None
    priority: int | None = None
    active_deadline_seconds: Any = None
    node_selector: Any = None
    affinity: Any = None
    tolerations: Any = None
    topology_spread_constraints: Any = None
    overhead: Any = None
    resources: Any = None
    resource_claims: Any = None
    containers: list[Container] | None = None
    init_containers: list[Container] | None = None
    volumes: list[Volume] | None = None


class ContainerStatus(msgspec.Struct, frozen=True, rename="camel"):
    """What the kubelet says of a container: what it has allocated while a resize is under way."""

    name: Any = None
    allocated_resources: Any = None
    resources: Any = None


class PodCondition(resources.Condition, frozen=True, rename="camel"):
    """One entry of `status.conditions` of a Pod."""

    message: str | None = None


class PodStatus(resources.PodStatus, frozen=True, rename="camel"):
    """`status` of a Pod, as far as it is read."""

    conditions: list[PodCondition] | None = None  # type: ignore[assignment]  # each is what the core struct has
    nominated_node_name: str | None = None
    start_time: str | None = None
    container_statuses: list[ContainerStatus] | None = None
    init_container_statuses: list[ContainerStatus] | None = None
    resources: Any = None
    allocated_resources: Any = None

    def of_resources(self) -> "PodStatus | None":
        """Return what a kubelet says of resources alone, None if that is nothing; so Pods of one template are equal."""
        resizing = [
            PodCondition(each.type, reason=each.reason) for each in self.conditions or () if each.type == RESIZE_PENDING
        ]
        found = PodStatus(
            conditions=resizing or None,
            container_statuses=self.container_statuses,
            init_container_statuses=self.init_container_statuses,
            resources=self.resources,
            allocated_resources=self.allocated_resources,
        )
        return None if found == _NO_RESOURCES else found


RESIZE_PENDING: Final = "PodResizePending"
_NO_RESOURCES: Final = PodStatus()


class Pod(resources.Pod, frozen=True, rename="camel"):
    """A Pod, with all that bears on its Node."""

    spec: PodSpec | None = None
    status: PodStatus | None = None

    def raw_conditions(self) -> bytes:
        """See Resource. Ours alone: the API merges conditions by their type."""
        scheduled = None if self.status is None else pod_scheduled(self.status)
        return b"" if scheduled is None else msgspec.json.encode([scheduled])


def pod_scheduled(status: PodStatus) -> PodCondition | None:
    """Return the condition that says whether the Pod is scheduled, the one that is ours to write."""
    return next((each for each in status.conditions or () if each.type == "PodScheduled"), None)


class NodeSpec(msgspec.Struct, frozen=True, rename="camel"):
    """`spec` of a Node, as far as it is read."""

    unschedulable: bool | None = None
    taints: Any = None


class ContainerImage(msgspec.Struct, frozen=True, rename="camel"):
    """An image that a Node has. Sizes in bytes."""

    names: list[str] | None = None
    size_bytes: int | None = None


class NodeStatus(msgspec.Struct, frozen=True, rename="camel"):
    """`status` of a Node, as far as it is read."""

    allocatable: Any = None
    images: list[ContainerImage] | None = None


class Node(resources.Node, frozen=True, rename="camel"):
    """A Node, with all that bears on the Pods that it takes."""

    spec: NodeSpec | None = None
    status: NodeStatus | None = None


class Namespace(Resource, frozen=True, rename="camel"):
    """A namespace: its labels are what a namespaceSelector looks at."""

    kind: ClassVar[str] = "Namespace"


class PersistentVolumeClaimSpec(msgspec.Struct, frozen=True, rename="camel"):
    """`spec` of a PersistentVolumeClaim, as far as it is read."""

    volume_name: str | None = None


class PersistentVolumeClaim(Resource, frozen=True, rename="camel"):
    """A claim. It is bound if it names a volume."""

    kind: ClassVar[str] = "PersistentVolumeClaim"
    spec: PersistentVolumeClaimSpec | None = None


class CSIVolumeSource(msgspec.Struct, frozen=True, rename="camel"):
    """The driver of a volume, and its name for it."""

    driver: str = ""
    volume_handle: str = ""


class PersistentVolumeSpec(msgspec.Struct, frozen=True, rename="camel"):
    """`spec` of a PersistentVolume, as far as it is read."""

    node_affinity: Any = None
    csi: CSIVolumeSource | None = None


class PersistentVolume(Resource, frozen=True, rename="camel"):
    """A volume. Its node affinity and its labels of zone and region decide where a Pod that uses it can be."""

    kind: ClassVar[str] = "PersistentVolume"
    spec: PersistentVolumeSpec | None = None


class CSINodeDriver(msgspec.Struct, frozen=True, rename="camel"):
    """One driver on a Node. `allocatable`: `{"count": most volumes}`."""

    name: str = ""
    allocatable: Any = None


class CSINodeSpec(msgspec.Struct, frozen=True, rename="camel"):
    """`spec` of a CSINode."""

    drivers: list[CSINodeDriver] | None = None


class CSINode(Resource, frozen=True, rename="camel"):
    """How many volumes a Node can attach. Its name is the Node's."""

    kind: ClassVar[str] = "CSINode"
    spec: CSINodeSpec | None = None


_NO_VOLUMES: Final = "Pods with persistent volume claims are not bound"

FOLLOWS: Final = (
    Followed(
        Api("Namespace", plural="namespaces", namespaced=False),
        Namespace,
        Role.RELATED,
        metadata_only=True,
        limitation="Pods that a required affinity term with a namespaceSelector affects are not bound",
    ),
    # A kubelet writes the status of its Node every five minutes, and its lease elsewhere: heartbeats bring nothing.
    Followed(Api("Node", plural="nodes", namespaced=False), Node, Role.CANDIDATE, moderation=0.04),
    Followed(
        Api("CSINode", "storage.k8s.io", "v1", "csinodes", namespaced=False, has_status=False),
        CSINode,
        Role.RELATED,
        limitation="Pods with CSI volumes are not bound",
    ),
    Followed(
        Api("PersistentVolume", plural="persistentvolumes", namespaced=False),
        PersistentVolume,
        Role.RELATED,
        limitation=_NO_VOLUMES,
    ),
    Followed(
        Api("PersistentVolumeClaim", plural="persistentvolumeclaims"),
        PersistentVolumeClaim,
        Role.RELATED,
        limitation=_NO_VOLUMES,
    ),
    Followed(Api("Pod", plural="pods", merges_conditions=True), Pod, Role.ITEM),
)

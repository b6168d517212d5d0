"""The structs to which Kubernetes' objects are decoded for the placement of Pods.

They have only the fields that Berth reads. Fields that may be malformed in a manifest, such as selectors, quantities
and tolerations, stay untyped, so that their parsers can report the error with its path. One bad field then does not
make the whole object undecodable.
"""

from operator import attrgetter
from typing import Any, ClassVar, Final

import msgspec
from typing_extensions import override

from berth_server.kinds.pod.model.pod_selectors import PodMeta
from berth_server.kinds.pod.model.reports import ContainerState, EarlierState, NodeCondition
from berth_server.objects import resources
from berth_server.objects.resources import ObjectMeta, Resource

NODE: Final = "Node"
"""The kind of the candidates."""


# --- Pods ---------------------------------------------------------------------------------------------------------

RESIZE_PENDING: Final = "PodResizePending"
"""The condition with which a kubelet says that it has deferred the resize of a Pod, or finds it infeasible."""
EVALUATION_COMPLETED: Final = "SchedulerEvaluationCompleted"
"""The condition with which Berth says that a deferred resize fits its Node, so that nobody else need be evicted."""


INLINE_DISKS: Final = (
    "gce_persistent_disk",
    "aws_elastic_block_store",
    "azure_disk",
    "cinder",
    "portworx_volume",
    "iscsi",
    "rbd",
)
"""The Volume fields that declare a disk inline."""
_placement_sources: Final = attrgetter("persistent_volume_claim", "ephemeral", "image", *INLINE_DISKS)
"""Returns all fields of a Volume that affect placement, except `projected`, in one fast call."""


class SecurityContext(msgspec.Struct, frozen=True, gc=False, rename="camel", omit_defaults=True):
    """The fields of a Pod's or container's security context that need a feature of the Node."""

    seccomp_profile: Any = None
    cgroup_options: Any = None


class VolumeMount(msgspec.Struct, frozen=True, gc=False, rename="camel", omit_defaults=True):
    """The one field of a volume mount that needs a feature of the Node.

    The mount's name is not decoded. It differs between the Pods of one template, which must have equal specs.
    """

    bind_mount_options: Any = None


class ProjectionSource(msgspec.Struct, frozen=True, gc=False, rename="camel"):
    """One source of a projected volume."""

    pod_certificate: Any = None


class Projection(msgspec.Struct, frozen=True, gc=False):
    """A projected volume."""

    sources: list[ProjectionSource] | None = None


class Container(msgspec.Struct, frozen=True, gc=False, rename="camel", omit_defaults=True):
    """A container or init container. An init container whose restart policy is Always is a sidecar."""

    name: Any = None
    image: Any = None
    resources: Any = None
    ports: Any = None
    restart_policy: Any = None
    restart_policy_rules: Any = None
    host_cgroup_namespace: Any = None
    security_context: SecurityContext | None = None
    volume_mounts: list[VolumeMount] | None = None


class Volume(msgspec.Struct, frozen=True, gc=False, rename="camel"):
    """The fields of a volume that affect placement."""

    name: Any = None
    persistent_volume_claim: Any = None
    ephemeral: Any = None
    image: Any = None
    gce_persistent_disk: Any = None
    aws_elastic_block_store: Any = None
    azure_disk: Any = None
    cinder: Any = None
    portworx_volume: Any = None
    iscsi: Any = None
    rbd: Any = None
    projected: Projection | None = None

    @property
    def certificates(self) -> list[Any]:
        """The podCertificate sources of a projected volume."""
        if self.projected is None:
            return []
        sources = self.projected.sources or ()
        return [source.pod_certificate for source in sources if source.pod_certificate is not None]

    @property
    def affects_placement(self) -> bool:
        """Whether the volume affects filtering or the ImageLocality score."""
        if _placement_sources(self) != _NO_SOURCES:
            return True
        if self.projected is None:
            return False
        # Nearly every Pod has a projected volume for its token. This loop is faster than `certificates`.
        for source in self.projected.sources or ():  # noqa: SIM110
            if source.pod_certificate is not None:
                return True
        return False


_NO_SOURCES: Final = _placement_sources(Volume())


class PodSpec(resources.BasePodSpec, frozen=True, rename="camel", omit_defaults=True):
    """The unvalidated `spec` of a Pod."""

    scheduler_name: str | None = None
    scheduling_gates: Any = None
    scheduling_group: Any = None
    workload_ref: Any = None
    priority: int | None = None
    preemption_policy: Any = None
    active_deadline_seconds: Any = None
    termination_grace_period_seconds: Any = None
    node_selector: Any = None
    affinity: Any = None
    tolerations: Any = None
    topology_spread_constraints: Any = None
    runtime_class_name: Any = None
    overhead: Any = None
    resources: Any = None
    resource_claims: Any = None
    host_network: Any = None
    host_users: Any = None
    pod_network: Any = None
    security_context: SecurityContext | None = None
    containers: list[Container] | None = None
    init_containers: list[Container] | None = None
    volumes: list[Volume] | None = None


class ContainerStatus(msgspec.Struct, frozen=True, gc=False, rename="camel", omit_defaults=True):
    """The resources that the kubelet reports for a container. They differ from the spec during a resize."""

    name: Any = None
    allocated_resources: Any = None
    resources: Any = None
    state: ContainerState | None = None
    last_state: EarlierState | None = None
    ready: Any = None
    restart_count: Any = None


class ExtraResources(msgspec.Struct, frozen=True, rename="camel"):
    """What the devices of a container, or of the whole Pod, take of the Node's own resources."""

    container_name: str | None = None
    requests: Any = None


class PodCondition(resources.Condition, frozen=True, rename="camel"):
    """One entry of `status.conditions` of a Pod."""

    message: str | None = None
    observed_generation: int | None = None


class ClaimStatus(msgspec.Struct, frozen=True, rename="camel"):
    """The ResourceClaim that was created for a Pod. It has no name if the Pod needs none."""

    name: str = ""
    resource_claim_name: str | None = None


class PodStatus(resources.BasePodStatus, frozen=True, rename="camel", omit_defaults=True):
    """The fields that Berth reads from the `status` of a Pod."""

    conditions: list[PodCondition] | None = None  # type: ignore[assignment]  # PodCondition extends Condition
    reason: str | None = None
    message: Any = None
    nominated_node_name: str | None = None
    start_time: str | None = None
    container_statuses: list[ContainerStatus] | None = None
    init_container_statuses: list[ContainerStatus] | None = None
    resources: Any = None
    allocated_resources: Any = None
    extra_node_allocatable_resources: list[ExtraResources] | None = None
    resource_claim_statuses: list[ClaimStatus] | None = None
    extended_resource_claim_status: ClaimStatus | None = None

    def with_only_resources(self) -> "PodStatus | None":
        """Return a copy with only the resource fields, or None if none of them is set.

        Without the other fields, the statuses of Pods from one template compare equal.
        """
        resizing = [
            PodCondition(condition.type, reason=condition.reason)
            for condition in self.conditions or ()
            if condition.type == RESIZE_PENDING
        ]
        status = PodStatus(
            conditions=resizing or None,
            container_statuses=_without_restarts(self.container_statuses),
            init_container_statuses=_without_restarts(self.init_container_statuses),
            resources=self.resources,
            allocated_resources=self.allocated_resources,
            extra_node_allocatable_resources=self.extra_node_allocatable_resources,
        )
        return None if status == _NO_RESOURCES else status


def _without_restarts(containers: list[ContainerStatus] | None) -> list[ContainerStatus] | None:
    """Return the statuses without their restarts, whose times differ between the Pods of one template."""
    if containers is None:
        return None
    for container in containers:
        if container.restart_count:
            # Restarts are rare, so the list is copied only now.
            return [msgspec.structs.replace(status, last_state=None, restart_count=0) for status in containers]
    return containers


_NO_RESOURCES: Final = PodStatus()


# The Pods of one template repeat their largest fields, such as `resources`. The subclasses below leave those fields as
# raw JSON, so that `parse_pod` can decode them once for all Pods of the template.

_NULL: Final = msgspec.Raw(b"null")


class _RawContainer(Container, frozen=True, rename="camel"):
    resources: msgspec.Raw = _NULL
    ports: msgspec.Raw = _NULL


class _RawPodSpec(PodSpec, frozen=True, rename="camel"):
    tolerations: msgspec.Raw = _NULL
    containers: list[_RawContainer] | None = None  # type: ignore[assignment]  # a list of a subclass
    init_containers: list[_RawContainer] | None = None  # type: ignore[assignment]


class _RawContainerStatus(ContainerStatus, frozen=True, rename="camel"):
    allocated_resources: msgspec.Raw = _NULL
    resources: msgspec.Raw = _NULL


class _RawPodStatus(PodStatus, frozen=True, rename="camel"):
    container_statuses: list[_RawContainerStatus] | None = None  # type: ignore[assignment]


class Pod(resources.BasePod, frozen=True, rename="camel"):
    """A Pod, with all fields that affect placement.

    Its raw fields keep the whole input buffer alive. So store the Pod's translation, and never this struct.
    """

    metadata: PodMeta
    spec: _RawPodSpec | None = None
    status: _RawPodStatus | None = None

    @override
    def raw_conditions(self) -> bytes:
        """Returns only PodScheduled, because the API server merges conditions by type."""
        if self.status is None:
            return b""
        scheduled = pod_scheduled(self.status)
        return b"" if scheduled is None else msgspec.json.encode([scheduled])


def resize_evaluation(status: PodStatus) -> bytes:
    """Return the condition SchedulerEvaluationCompleted in a JSON list, or empty bytes if the Pod lacks it."""
    found = [condition for condition in status.conditions or () if condition.type == EVALUATION_COMPLETED]
    return msgspec.json.encode(found) if found else b""


def pod_scheduled(status: PodStatus) -> PodCondition | None:
    """Return the PodScheduled condition, or None."""
    for condition in status.conditions or ():
        if condition.type == "PodScheduled":
            return condition
    return None


# --- Nodes and Namespaces -----------------------------------------------------------------------------------------


class NodeSpec(resources.BaseNodeSpec, frozen=True, rename="camel"):
    """The fields that Berth reads from the `spec` of a Node."""

    pod_preemption_policy: dict[str, Any] | None = None


class ContainerImage(msgspec.Struct, frozen=True, rename="camel"):
    """An image that is present on a Node."""

    names: list[str] | None = None
    size_bytes: int | None = None


class NodeStatus(msgspec.Struct, frozen=True, rename="camel"):
    """The fields that Berth reads from the `status` of a Node."""

    allocatable: Any = None
    images: list[ContainerImage] | None = None
    declared_features: list[str] | None = None
    conditions: list[NodeCondition] | None = None


class Node(resources.BaseNode, frozen=True, rename="camel"):
    """A Node, with all fields that affect placement."""

    spec: NodeSpec | None = None
    status: NodeStatus | None = None


class Namespace(Resource, frozen=True, rename="camel"):
    """A Namespace. Berth reads its labels to evaluate namespaceSelector."""

    kind: ClassVar[str] = "Namespace"


# --- volumes ------------------------------------------------------------------------------------------------------


class PersistentVolumeClaimSpec(msgspec.Struct, frozen=True, rename="camel"):
    """The fields that Berth reads from the `spec` of a PersistentVolumeClaim."""

    volume_name: str | None = None
    access_modes: list[str] | None = None
    storage_class_name: str | None = None
    resources: Any = None
    selector: Any = None
    volume_mode: str | None = None
    volume_attributes_class_name: str | None = None


class StorageStatus(msgspec.Struct, frozen=True):
    """The field that Berth reads from the `status` of a PersistentVolumeClaim or a PersistentVolume."""

    phase: str | None = None


class ClaimOwner(msgspec.Struct, frozen=True):
    """One entry of a claim's `metadata.ownerReferences`."""

    uid: str | None = None
    controller: bool | None = None


class ClaimMeta(ObjectMeta, frozen=True, rename="camel"):
    """The fields of a claim's `metadata` that Berth reads."""

    owner_references: list[ClaimOwner] | None = None
    finalizers: Any = None


class PersistentVolumeClaim(Resource, frozen=True, rename="camel"):
    """A claim. It is bound if it names a volume and the volume controller has completed the binding."""

    kind: ClassVar[str] = "PersistentVolumeClaim"
    metadata: ClaimMeta
    spec: PersistentVolumeClaimSpec | None = None
    status: StorageStatus | None = None


class CSIVolumeSource(msgspec.Struct, frozen=True, rename="camel"):
    """The CSI driver of a volume, and the driver's ID for that volume."""

    driver: str = ""
    volume_handle: str = ""


class ClaimReference(msgspec.Struct, frozen=True):
    """The claim that a volume is bound to or reserved for."""

    namespace: str | None = None
    name: str | None = None
    uid: str | None = None


class PersistentVolumeSpec(msgspec.Struct, frozen=True, rename="camel"):
    """The fields that Berth reads from the `spec` of a PersistentVolume."""

    capacity: Any = None
    access_modes: list[str] | None = None
    claim_ref: ClaimReference | None = None
    storage_class_name: str | None = None
    volume_mode: str | None = None
    volume_attributes_class_name: str | None = None
    node_affinity: Any = None
    csi: CSIVolumeSource | None = None
    gce_persistent_disk: Any = None
    aws_elastic_block_store: Any = None
    azure_disk: Any = None
    cinder: Any = None
    portworx_volume: Any = None
    iscsi: Any = None
    fc: Any = None
    vsphere_volume: Any = None


class PersistentVolume(Resource, frozen=True, rename="camel"):
    """A volume. Its node affinity and its zone and region labels restrict the Nodes of the Pods that use it."""

    kind: ClassVar[str] = "PersistentVolume"
    spec: PersistentVolumeSpec | None = None
    status: StorageStatus | None = None


class CSINodeDriver(msgspec.Struct, frozen=True, rename="camel"):
    """One CSI driver on a Node. `allocatable["count"]` is its attach limit."""

    name: str = ""
    allocatable: Any = None


class CSINodeSpec(msgspec.Struct, frozen=True, rename="camel"):
    """`spec` of a CSINode."""

    drivers: list[CSINodeDriver] | None = None


class CSINode(Resource, frozen=True, rename="camel"):
    """The CSI drivers and attach limits of the Node with the same name."""

    kind: ClassVar[str] = "CSINode"
    spec: CSINodeSpec | None = None

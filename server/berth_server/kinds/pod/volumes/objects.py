"""The objects of the API group storage.k8s.io, as msgspec structs. `translation` converts them for the scheduler."""

from typing import Any, ClassVar, Final

import msgspec

from berth_server.objects.followed import Api, Followed, Role
from berth_server.objects.resources import ObjectMeta, Resource


class TopologyLabel(msgspec.Struct, frozen=True):
    """A label key with its allowed values."""

    key: str = ""
    values: list[str] | None = None


class TopologyTerm(msgspec.Struct, frozen=True, rename="camel"):
    """One entry of `allowedTopologies`."""

    match_label_expressions: list[TopologyLabel] | None = None


class StorageClass(Resource, frozen=True, rename="camel"):
    """Says which driver provisions the volume of a claim, and when."""

    kind: ClassVar[str] = "StorageClass"
    provisioner: str | None = None
    volume_binding_mode: str | None = None
    allowed_topologies: list[TopologyTerm] | None = None


class ManagedFields(msgspec.Struct, frozen=True):
    """An entry of `metadata.managedFields`. The API server sets `time` whenever that manager changes a field."""

    time: str | None = None


class ReportMeta(ObjectMeta, frozen=True, rename="camel"):
    """`metadata` of a CSIStorageCapacity, which has no other record of when it was renewed."""

    managed_fields: list[ManagedFields] | None = None


class CSIStorageCapacity(Resource, frozen=True, rename="camel"):
    """A driver's report of how much it can provision for one StorageClass on some Nodes."""

    kind: ClassVar[str] = "CSIStorageCapacity"
    metadata: ReportMeta
    storage_class_name: str | None = None
    node_topology: Any = None
    capacity: Any = None
    maximum_volume_size: Any = None


class CSIDriverSpec(msgspec.Struct, frozen=True, rename="camel"):
    """The fields that Berth reads from the `spec` of a CSIDriver."""

    prevent_pod_scheduling_if_missing: bool | None = None
    storage_capacity: bool | None = None
    attach_required: bool | None = None


class CSIDriver(Resource, frozen=True, rename="camel"):
    """A CSI driver. It can demand to be installed on the Nodes of the Pods that use its volumes."""

    kind: ClassVar[str] = "CSIDriver"
    spec: CSIDriverSpec | None = None


class AttachmentSource(msgspec.Struct, frozen=True, rename="camel"):
    """The volume of a VolumeAttachment."""

    persistent_volume_name: str | None = None


class AttachmentSpec(msgspec.Struct, frozen=True, rename="camel"):
    """`spec` of a VolumeAttachment."""

    attacher: str | None = None
    node_name: str | None = None
    source: AttachmentSource | None = None


class VolumeAttachment(Resource, frozen=True, rename="camel"):
    """A volume that is attached to a Node. It can outlive the Pod that used it."""

    kind: ClassVar[str] = "VolumeAttachment"
    spec: AttachmentSpec | None = None


def _followed(
    struct: type[Resource], plural: str, limitation: str, *, namespaced: bool = False, has_status: bool = False
) -> Followed:
    """Declare a resource to watch. `limitation` says what Berth cannot do if it may not list the resource."""
    api = Api(struct.kind, "storage.k8s.io", "v1", plural, namespaced=namespaced, has_status=has_status)
    return Followed(api, struct, Role.RELATED, limitation=limitation)


STORAGE: Final = (
    _followed(StorageClass, "storageclasses", "Pods with unbound claims are not bound"),
    _followed(
        CSIStorageCapacity,
        "csistoragecapacities",
        "no volumes are provisioned by drivers that report their capacity",
        namespaced=True,
    ),
    _followed(CSIDriver, "csidrivers", "no volumes are provisioned, and a Pod's Node may lack its CSI driver"),
    _followed(VolumeAttachment, "volumeattachments", "attach limits count only the volumes of Pods", has_status=True),
)

"""The structs to which PersistentVolumeClaims, PersistentVolumes and CSINodes are decoded.

They have only the fields that Berth reads. Fields that may be malformed in a manifest, such as selectors and
quantities, stay untyped, so that one bad field does not make the whole object undecodable.
"""

from typing import Any, ClassVar

import msgspec

from berth_server.objects.resources import ObjectMeta, Resource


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

"""Translates claims, volumes and the other storage objects to the values that the state keeps, and looks them up."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Final

from berth_server.kinds.pod import disks
from berth_server.kinds.pod.objects import (
    CSINode,
    PersistentVolume,
    PersistentVolumeClaim,
    PersistentVolumeClaimSpec,
    PersistentVolumeSpec,
)
from berth_server.kinds.pod.selection import NodeTerm, compile_node_selector
from berth_server.kinds.pod.spec import ClaimUse
from berth_server.kinds.pod.volumes.objects import CSIDriver, StorageClass, VolumeAttachment
from berth_server.objects.faults import Faults
from berth_server.objects.related import Referring
from berth_server.objects.resources import Resource
from berth_server.objects.sensitive import PSEUDONYM
from berth_server.state.view import View

CLAIM: Final = PersistentVolumeClaim.kind
VOLUME: Final = PersistentVolume.kind
CSI_NODE: Final = CSINode.kind
UNSUBMITTED: Final = "berth/unsubmitted"
"""The annotation that marks a claim which a simulation creates from a manifest."""

_MAX_COUNT: Final = 2**31 - 1


@dataclass(frozen=True, slots=True)
class ClaimFacts:
    """The fields of a PersistentVolumeClaim that affect placement."""

    volume: str
    is_lost: bool = False
    is_deleting: bool = False
    is_once_pod: bool = False
    """Whether it has the access mode ReadWriteOncePod."""
    is_completed: bool = False
    """Whether the volume controller has completed the binding."""
    is_provisional: bool = False
    """Whether the state of the binding is unknown, because the claim comes from a manifest or a dump of format 1."""
    storage_class: str = ""
    controller: str = ""
    """The UID of the controlling owner."""


@dataclass(frozen=True, slots=True)
class VolumeFacts:
    """The fields of a PersistentVolume that affect placement."""

    nodes: tuple[NodeTerm, ...] | None
    """The required node affinity, or None if every Node can use the volume."""
    zones: tuple[tuple[str, frozenset[str]], ...]
    """The zone and region labels, each with its allowed values."""
    driver: str
    handle: str = field(metadata=PSEUDONYM)
    plugin: str = ""
    """The in-tree plugin of a volume that is migrated to `driver`."""
    migrated_nodes: tuple[NodeTerm, ...] | None = None
    """Replaces `nodes` on the Nodes that have migrated `plugin`."""


@dataclass(frozen=True, slots=True)
class NodeDrivers:
    """The fields of a CSINode."""

    limits: Mapping[str, int]
    """The maximum number of attached volumes, by driver."""
    installed: frozenset[str] = frozenset()
    migrated: frozenset[str] = frozenset()
    """The in-tree plugins whose volumes a CSI driver serves on the Node."""


@dataclass(frozen=True, slots=True)
class ClassFacts:
    """The fields of a StorageClass that affect placement."""

    provisioner: str
    waits: bool
    """Whether the binding mode is WaitForFirstConsumer."""


@dataclass(frozen=True, slots=True)
class Attachment(Referring):
    """A VolumeAttachment. `target` is the name of its Node."""

    driver: str
    volume: str


def storage_value(resource: Resource) -> object | None:
    """Return the value to store for a storage object, or None if it is of another type or has no effect."""
    match resource:
        case PersistentVolumeClaim():
            return _claim(resource)
        case PersistentVolume():
            return _volume(resource)
        case CSINode():
            return _drivers(resource)
        case StorageClass():
            return ClassFacts(resource.provisioner or "", resource.volume_binding_mode == "WaitForFirstConsumer")
        case CSIDriver():
            return bool(resource.spec and resource.spec.prevent_pod_scheduling_if_missing)
        case VolumeAttachment(spec=spec) if spec and spec.attacher and spec.source:
            return Attachment(spec.node_name or "", spec.attacher, spec.source.persistent_volume_name or "")
    return None


def claim_of(view: View, use: ClaimUse) -> ClaimFacts | None:
    """Return a claim, or None if it is unknown. A dump of format 1 has only the name of the claim's volume."""
    found: ClaimFacts | str | None = view.related(CLAIM, use.namespace, use.name)
    return ClaimFacts(found, is_provisional=True) if isinstance(found, str) else found


def volume_of(view: View, claim: ClaimFacts | None) -> VolumeFacts | None:
    """Return a claim's volume, or None if the claim is unknown or unbound, or its volume is unknown."""
    found: VolumeFacts | None = view.related(VOLUME, "", claim.volume) if claim and claim.volume else None
    return found


def class_of(view: View, claim: ClaimFacts) -> ClassFacts | None:
    """Return a claim's StorageClass, or None if it has none or the class is unknown."""
    found: ClassFacts | None = view.related(StorageClass.kind, "", claim.storage_class)
    return found


def drivers_on(view: View, node: str) -> NodeDrivers | None:
    """Return a Node's CSINode, or None if it has none. A dump of format 1 has only the limits."""
    found: NodeDrivers | Mapping[str, int] | None = view.related(CSI_NODE, "", node)
    return found if found is None or isinstance(found, NodeDrivers) else NodeDrivers(found)


def _claim(claim: PersistentVolumeClaim) -> ClaimFacts:
    metadata, spec = claim.metadata, claim.spec or PersistentVolumeClaimSpec()
    annotations = metadata.annotations or {}
    return ClaimFacts(
        spec.volume_name or "",
        is_lost=claim.status is not None and claim.status.phase == "Lost",
        is_deleting=metadata.deletion_timestamp is not None,
        is_once_pod="ReadWriteOncePod" in (spec.access_modes or ()),
        is_completed="pv.kubernetes.io/bind-completed" in annotations,
        is_provisional=UNSUBMITTED in annotations,
        storage_class=annotations.get("volume.beta.kubernetes.io/storage-class", spec.storage_class_name or ""),
        controller=next((each.uid or "" for each in metadata.owner_references or () if each.controller), ""),
    )


def _volume(volume: PersistentVolume) -> VolumeFacts:
    spec, labels = volume.spec or PersistentVolumeSpec(), volume.metadata.labels or {}
    nodes = _affinity(spec)
    keys = (disks.ZONE, disks.REGION, disks.BETA_ZONE, disks.BETA_REGION)
    zones = tuple((key, frozenset(labels[key].split("__"))) for key in keys if key in labels)
    if spec.csi is not None:
        return VolumeFacts(nodes, zones, spec.csi.driver, spec.csi.volume_handle)
    if (found := disks.migrated(spec, labels)) is None:
        return VolumeFacts(nodes, zones, "", "")
    migration, handle = found
    translated = disks.translated_affinity(nodes, labels, migration.zone_key)
    return VolumeFacts(nodes, zones, migration.driver, handle, migration.plugin, translated)


def _affinity(spec: PersistentVolumeSpec) -> tuple[NodeTerm, ...] | None:
    """Compile a volume's node affinity. As in kube-scheduler, matchFields is ignored and an error matches no Node."""
    required = spec.node_affinity.get("required") if isinstance(spec.node_affinity, dict) else None
    faults = Faults()
    terms = compile_node_selector(required, "spec.nodeAffinity.required", faults)
    if faults.first():
        return ()
    if terms is None or any(term.names and not term.requirements for term in terms):
        return None
    return tuple(NodeTerm(term.requirements) for term in terms)


def _drivers(node: CSINode) -> NodeDrivers:
    drivers = (node.spec.drivers if node.spec is not None else None) or ()
    limits = {}
    for driver in drivers:
        count = driver.allocatable.get("count") if isinstance(driver.allocatable, dict) else None
        if isinstance(count, int) and not isinstance(count, bool):
            limits[driver.name] = min(count, _MAX_COUNT)
    migrated = (node.metadata.annotations or {}).get("storage.alpha.kubernetes.io/migrated-plugins", "")
    return NodeDrivers(limits, frozenset(each.name for each in drivers), frozenset(filter(None, migrated.split(","))))

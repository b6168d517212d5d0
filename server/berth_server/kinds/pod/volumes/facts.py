"""The records that the state keeps of claims, volumes and the other storage objects, and the functions that find them.

Each record holds only what placement reads of one object, already parsed. `translation` builds the records.
"""

from collections.abc import Mapping
from dataclasses import field
from typing import Final

from berth_server.kinds.pod.model.node_selectors import NodeTerm
from berth_server.kinds.pod.model.objects import CSINode, PersistentVolume, PersistentVolumeClaim
from berth_server.kinds.pod.model.reports import Stall
from berth_server.kinds.pod.model.spec import ClaimUse
from berth_server.kinds.pod.volumes.objects import CSIDriver, StorageClass
from berth_server.objects.frozen import PSEUDONYM, Frozen, read_only
from berth_server.objects.related import Referring
from berth_server.objects.selectors import EVERYTHING, Selector
from berth_server.state.view import View

CLAIM: Final = PersistentVolumeClaim.kind
VOLUME: Final = PersistentVolume.kind
CSI_NODE: Final = CSINode.kind
UNSUBMITTED: Final = "berth/unsubmitted"
"""The annotation that marks a claim which a simulation creates from a manifest."""
SELECTED_NODE: Final = "volume.kubernetes.io/selected-node"
"""The annotation of a claim that asks its provisioner for a volume on a Node."""
NO_PROVISIONER: Final = ("", "kubernetes.io/no-provisioner")
"""The values of a StorageClass's `provisioner` that mean that it creates no volumes."""


class Storage(Frozen):
    """What a claim requests, or what a volume offers."""

    size: int = 0
    """In bytes."""
    access_modes: frozenset[str] = frozenset()
    volume_mode: str = "Filesystem"
    attributes_class: str = ""


class ClaimFacts(Frozen):
    """The fields of a PersistentVolumeClaim that affect placement."""

    volume: str
    """The name of the claim's PersistentVolume, or empty if the claim is unbound."""
    is_lost: bool = False
    is_deleting: bool = False
    is_once_pod: bool = False
    """Whether the claim has the access mode ReadWriteOncePod."""
    is_completed: bool = False
    """Whether the volume controller has completed the binding."""
    is_provisional: bool = False
    """Whether the state of the binding is unknown, because the claim comes from a manifest or a dump of format 1."""
    storage_class: str = ""
    controller: str = ""
    """The UID of the controlling owner."""
    request: Storage = Storage()
    selector: Selector = EVERYTHING
    selected_node: str | None = None
    """The Node for which a scheduler has asked the provisioner to create the volume, or None. See SELECTED_NODE."""
    deletion: Stall | None = None
    """For explanations: set if finalizers keep a claim that is being deleted. Its message names them."""


@read_only
class VolumeFacts:
    """The fields of a PersistentVolume that affect placement."""

    nodes: tuple[NodeTerm, ...] | None
    """The required node affinity, or None if every Node can use the volume."""
    zones: tuple[tuple[str, frozenset[str]], ...]
    """The zone and region labels, each with its allowed values."""
    driver: str
    """The CSI driver, or empty if the volume has none."""
    handle: str = field(metadata=PSEUDONYM)
    """The driver's ID of the volume."""
    plugin: str = ""
    """The name of the volume's in-tree plugin, if CSI migration passes the volume to `driver`. Otherwise empty."""
    migrated_nodes: tuple[NodeTerm, ...] | None = None
    """Replaces `nodes` on the Nodes that have migrated `plugin`."""
    storage_class: str = ""
    offer: Storage = Storage()
    labels: Mapping[str, str] = field(default_factory=dict, metadata=PSEUDONYM)
    claim: ClaimUse | None = None
    """The claim that `claimRef` names."""
    claim_uid: str = ""
    is_available: bool = False
    is_deleting: bool = False
    new_since: int = 0
    """The wall time at which the volume was created, if it has a claim and is new. Otherwise 0.

    A volume is new for two minutes, because its driver's capacity report may still show its storage as free.
    """
    is_attachable: bool = False
    """Whether the volume is attached to Nodes although it has no CSI driver: iSCSI, Fibre Channel or vSphere."""
    is_released: bool = False
    """Whether the phase is Released: the volume's claim was deleted."""


class NodeDrivers(Frozen):
    """The fields of a CSINode."""

    limits: Mapping[str, int]
    """The maximum number of attached volumes, by driver."""
    installed: frozenset[str] = frozenset()
    migrated: frozenset[str] = frozenset()
    """The in-tree plugins whose volumes a CSI driver serves on the Node."""


class ClassFacts(Frozen):
    """The fields of a StorageClass that affect placement."""

    provisioner: str
    waits: bool
    """Whether the binding mode is WaitForFirstConsumer."""
    nodes: tuple[NodeTerm, ...] | None = None
    """The allowed topologies, or None if the class can provision for every Node."""
    is_default: bool = False
    created: str = ""
    """The creationTimestamp."""


class DriverFacts(Frozen):
    """The fields of a CSIDriver."""

    must_be_installed: bool
    """`preventPodSchedulingIfMissing`."""
    reports_capacity: bool
    """`storageCapacity`: whether the driver publishes CSIStorageCapacity objects."""
    attaches: bool = True
    """`attachRequired`."""


class CapacityReport(Frozen):
    """A CSIStorageCapacity: how much a driver can provision. Sizes are in bytes, or None if the driver omits them."""

    storage_class: str
    nodes: tuple[NodeTerm, ...] | None
    """The Nodes that can use this storage, or None for all Nodes."""
    capacity: int | None
    largest_volume: int | None
    renewed: int = 0
    """The wall time of the report's last change, or 0 if that is unknown."""


class Attachment(Referring):
    """A VolumeAttachment. `referred_name` is the name of its Node."""

    driver: str
    volume: str


def claim_of(view: View, use: ClaimUse) -> ClaimFacts | None:
    """Return a claim, or None if it is unknown."""
    claim: ClaimFacts | None = view.related(CLAIM, use.namespace, use.name)
    return claim


def volume_of(view: View, claim: ClaimFacts | None) -> VolumeFacts | None:
    """Return a claim's volume, or None if the claim is unknown or unbound, or its volume is unknown."""
    if claim is None or not claim.volume:
        return None
    facts: VolumeFacts | None = view.related(VOLUME, "", claim.volume)
    return facts


def class_of(view: View, claim: ClaimFacts) -> ClassFacts | None:
    """Return a claim's StorageClass, or None if it has none or the class is unknown."""
    facts: ClassFacts | None = view.related(StorageClass.kind, "", claim.storage_class)
    return facts


def driver_named(view: View, name: str) -> DriverFacts:
    """Return a CSIDriver, or the defaults if there is none."""
    return view.related(CSIDriver.kind, "", name) or DriverFacts(must_be_installed=False, reports_capacity=False)


def drivers_on(view: View, node: str) -> NodeDrivers | None:
    """Return a Node's CSINode, or None if it has none."""
    drivers: NodeDrivers | None = view.related(CSI_NODE, "", node)
    return drivers


def default_class(classes: Mapping[str, ClassFacts]) -> str:
    """Return the name of the newest default class, or an empty string. A tie goes to the name that sorts first."""
    default_names = [name for name, facts in classes.items() if facts.is_default]
    return max(sorted(default_names), key=lambda name: classes[name].created, default="")

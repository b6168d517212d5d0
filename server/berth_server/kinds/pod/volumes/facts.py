"""Translates claims, volumes and the other storage objects to the values that the state keeps, and looks them up.

Each `...Facts` class holds only what placement reads of one object, already parsed. `storage_value` builds such a value
from a decoded object, and functions such as `claim_of` and `volume_of` read it back from a view.
"""

from collections.abc import Mapping
from dataclasses import field
from math import ceil
from typing import Any, Final

from berth_server.kinds.pod.model import disks
from berth_server.kinds.pod.model.finalizers import deletion_of
from berth_server.kinds.pod.model.node_selectors import NodeOperator, NodeRequirement, NodeTerm, compile_node_selector
from berth_server.kinds.pod.model.objects import (
    CSINode,
    PersistentVolume,
    PersistentVolumeClaim,
    PersistentVolumeClaimSpec,
    PersistentVolumeSpec,
)
from berth_server.kinds.pod.model.reports import Stall
from berth_server.kinds.pod.model.spec import ClaimUse
from berth_server.kinds.pod.volumes.objects import CSIDriver, CSIStorageCapacity, StorageClass, VolumeAttachment
from berth_server.objects.faults import Faults
from berth_server.objects.frozen import Frozen
from berth_server.objects.quantity import MAX_UNITS, parse_quantity
from berth_server.objects.read_only import read_only
from berth_server.objects.related import Referring
from berth_server.objects.resources import Resource
from berth_server.objects.selectors import EVERYTHING, NOTHING, Selector, compile_selector
from berth_server.objects.sensitive import PSEUDONYM
from berth_server.objects.timestamps import micros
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

_BETA_CLASS: Final = "volume.beta.kubernetes.io/storage-class"
_MAX_COUNT: Final = 2**31 - 1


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
    """For a volume of an in-tree plugin that CSI migration passes to `driver`, the name of that plugin.

    Otherwise empty.
    """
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
    """The creation time of a volume that has a claim, while capacity reports may not include the volume yet.

    `capacity.no_longer_new` resets it to 0.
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
    """A VolumeAttachment. `target` is the name of its Node."""

    driver: str
    volume: str


def storage_value(resource: Resource) -> object | None:
    """Return the value to store for a storage object, or None if it is of another type or has no effect."""
    match resource:
        case PersistentVolumeClaim():
            return claim_facts(resource)
        case PersistentVolume():
            return _volume(resource)
        case CSINode():
            return _drivers(resource)
        case StorageClass():
            return _class(resource)
        case CSIDriver(spec=driver) if driver:
            return DriverFacts(
                must_be_installed=bool(driver.prevent_pod_scheduling_if_missing),
                reports_capacity=bool(driver.storage_capacity),
                attaches=driver.attach_required is not False,  # the field defaults to true
            )
        case CSIStorageCapacity():
            return _report(resource)
        case VolumeAttachment(spec=spec) if spec and spec.attacher and spec.source:
            return Attachment(
                target=spec.node_name or "", driver=spec.attacher, volume=spec.source.persistent_volume_name or ""
            )
    return None


def claim_of(view: View, use: ClaimUse) -> ClaimFacts | None:
    """Return a claim, or None if it is unknown."""
    claim: ClaimFacts | None = view.related(CLAIM, use.namespace, use.name)
    return claim


def volume_of(view: View, claim: ClaimFacts | None) -> VolumeFacts | None:
    """Return a claim's volume, or None if the claim is unknown or unbound, or its volume is unknown."""
    facts: VolumeFacts | None = view.related(VOLUME, "", claim.volume) if claim and claim.volume else None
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
    defaults = sorted(name for name, facts in classes.items() if facts.is_default)
    return max(defaults, key=lambda name: classes[name].created, default="")


def claim_facts(claim: PersistentVolumeClaim) -> ClaimFacts:
    """Translate a claim."""
    metadata = claim.metadata
    spec = claim.spec or PersistentVolumeClaimSpec()
    annotations = metadata.annotations or {}
    controller = next(
        (reference.uid or "" for reference in metadata.owner_references or () if reference.controller), ""
    )
    requests = spec.resources.get("requests") if isinstance(spec.resources, dict) else None
    # A malformed selector matches no volume.
    selector = EVERYTHING if spec.selector is None else compile_selector(spec.selector, "", Faults()) or NOTHING
    is_lost = claim.status is not None and claim.status.phase == "Lost"
    deletion = deletion_of(metadata.finalizers) if metadata.deletion_timestamp else None
    return ClaimFacts(
        spec.volume_name or "",
        is_lost=is_lost,
        is_deleting=metadata.deletion_timestamp is not None,
        is_once_pod="ReadWriteOncePod" in (spec.access_modes or ()),
        is_completed="pv.kubernetes.io/bind-completed" in annotations,
        is_provisional=UNSUBMITTED in annotations,
        storage_class=annotations.get(_BETA_CLASS, spec.storage_class_name or ""),
        controller=controller,
        request=_storage(spec, requests),
        selector=selector,
        selected_node=annotations.get(SELECTED_NODE),
        deletion=deletion,
    )


def _volume(volume: PersistentVolume) -> VolumeFacts:
    spec = volume.spec or PersistentVolumeSpec()
    labels = volume.metadata.labels or {}
    nodes = _affinity(spec)
    driver = ""
    handle = ""
    plugin = ""
    migrated_nodes = None
    if spec.csi is not None:
        driver = spec.csi.driver
        handle = spec.csi.volume_handle
    elif (migrated := disks.migrated(spec, labels)) is not None:
        # An in-tree volume, such as `awsElasticBlockStore`, whose plugin a CSI driver replaces.
        migration, handle = migrated
        driver = migration.driver
        plugin = migration.plugin
        migrated_nodes = disks.translated_affinity(nodes, labels, migration.zone_key)
    claim = None
    claim_uid = ""
    new_since = 0
    if (reference := spec.claim_ref) is not None:
        claim = ClaimUse(reference.namespace or "", reference.name or "")
        claim_uid = reference.uid or ""
        new_since = micros(volume.metadata.creation_timestamp) or 0
    phase = None if volume.status is None else volume.status.phase
    return VolumeFacts(
        nodes,
        _zones(labels),
        driver,
        handle,
        plugin,
        migrated_nodes,
        storage_class=(volume.metadata.annotations or {}).get(_BETA_CLASS, spec.storage_class_name or ""),
        offer=_storage(spec, spec.capacity),
        labels=labels,
        claim=claim,
        claim_uid=claim_uid,
        # Only a manifest has no phase. The volume controller would make it Available.
        is_available=phase in (None, "Available"),
        is_deleting=volume.metadata.deletion_timestamp is not None,
        new_since=new_since,
        is_attachable=bool(spec.iscsi or spec.fc or spec.vsphere_volume),
        is_released=phase == "Released",
    )


def _zones(labels: Mapping[str, str]) -> tuple[tuple[str, frozenset[str]], ...]:
    """Return the zone and region labels of a volume. A label can list several values, as in `zone-a__zone-b`."""
    keys = (disks.ZONE, disks.REGION, disks.BETA_ZONE, disks.BETA_REGION)
    return tuple((key, frozenset(labels[key].split("__"))) for key in keys if key in labels)


def _storage(spec: PersistentVolumeClaimSpec | PersistentVolumeSpec, amounts: Any) -> Storage:
    """Translate a claim's request or a volume's offer. `amounts` is its `resources.requests` or its `capacity`."""
    quantity = amounts.get("storage") if isinstance(amounts, dict) else None
    size = _bytes(quantity) or 0
    return Storage(
        size,
        frozenset(spec.access_modes or ()),
        spec.volume_mode or "Filesystem",
        spec.volume_attributes_class_name or "",
    )


def _bytes(quantity: object) -> int | None:
    """Parse a quantity to whole bytes, from 0 to MAX_UNITS. Return None if it is missing or malformed."""
    value = None if quantity is None else parse_quantity(str(quantity))
    return None if value is None else min(max(ceil(value), 0), MAX_UNITS)


def _class(storage_class: StorageClass) -> ClassFacts:
    terms = []
    for term in storage_class.allowed_topologies or ():
        labels = term.match_label_expressions or ()
        requirements = (NodeRequirement(label.key, NodeOperator.IN, tuple(label.values or ())) for label in labels)
        terms.append(NodeTerm(tuple(requirements)))
    annotations = storage_class.metadata.annotations or {}
    default_marks = ("storageclass.kubernetes.io/is-default-class", "storageclass.beta.kubernetes.io/is-default-class")
    is_default = any(annotations.get(mark) == "true" for mark in default_marks)
    return ClassFacts(
        provisioner=storage_class.provisioner or "",
        waits=storage_class.volume_binding_mode == "WaitForFirstConsumer",
        nodes=tuple(terms) or None,
        is_default=is_default,
        created=storage_class.metadata.creation_timestamp or "",
    )


def _report(report: CSIStorageCapacity) -> CapacityReport | None:
    """Translate a capacity report, or return None if it selects no Node.

    A report without `nodeTopology` selects no Node, and one with an empty `nodeTopology` selects all.
    """
    selector = compile_selector(report.node_topology, "", Faults())
    if selector is None or selector.requirements is None:
        return None
    rules = tuple(
        NodeRequirement(requirement.key, NodeOperator(requirement.operator), tuple(sorted(requirement.values)))
        for requirement in selector.requirements
    )
    nodes = (NodeTerm(rules),) if rules else None
    # Only `managedFields` records when the report was last written.
    renewed = max((micros(entry.time) or 0 for entry in report.metadata.managed_fields or ()), default=0)
    return CapacityReport(
        report.storage_class_name or "", nodes, _bytes(report.capacity), _bytes(report.maximum_volume_size), renewed
    )


def _affinity(spec: PersistentVolumeSpec) -> tuple[NodeTerm, ...] | None:
    """Compile a volume's node affinity. None matches every Node, and no terms match no Node.

    As in kube-scheduler, `matchFields` is ignored, and a malformed affinity matches no Node.
    """
    required = spec.node_affinity.get("required") if isinstance(spec.node_affinity, dict) else None
    faults = Faults()
    terms = compile_node_selector(required, "spec.nodeAffinity.required", faults)
    if faults.first():
        return ()
    # A term that has only `matchFields` restricts nothing, and one matching term is enough.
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
    return NodeDrivers(
        limits, frozenset(driver.name for driver in drivers), frozenset(filter(None, migrated.split(",")))
    )

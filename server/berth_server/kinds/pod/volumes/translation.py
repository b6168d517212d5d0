"""Translates claims, volumes and the other storage objects to the records of `facts`, which the state keeps.

Nothing here raises for a malformed field. For example, a malformed selector simply matches no volume.
"""

from collections.abc import Mapping
from math import ceil
from typing import Final, NamedTuple

from berth_server.kinds.pod.model import disks
from berth_server.kinds.pod.model.node_selectors import NodeOperator, NodeRequirement, NodeTerm, compile_node_selector
from berth_server.kinds.pod.model.objects import (
    CSINode,
    PersistentVolume,
    PersistentVolumeClaim,
    PersistentVolumeClaimSpec,
    PersistentVolumeSpec,
)
from berth_server.kinds.pod.model.reports import deletion_of
from berth_server.kinds.pod.model.spec import ClaimUse
from berth_server.kinds.pod.volumes.facts import (
    SELECTED_NODE,
    UNSUBMITTED,
    Attachment,
    CapacityReport,
    ClaimFacts,
    ClassFacts,
    DriverFacts,
    NodeDrivers,
    Storage,
    VolumeFacts,
)
from berth_server.kinds.pod.volumes.objects import (
    CSIDriver,
    CSIStorageCapacity,
    StorageClass,
    TopologyTerm,
    VolumeAttachment,
)
from berth_server.objects.faults import Faults
from berth_server.objects.json_values import at
from berth_server.objects.quantity import MAX_UNITS, parse_quantity
from berth_server.objects.resources import Resource
from berth_server.objects.selectors import EVERYTHING, NOTHING, Selector, compile_selector
from berth_server.objects.timestamps import micros

_BETA_CLASS_ANNOTATION: Final = "volume.beta.kubernetes.io/storage-class"
_BIND_COMPLETED_ANNOTATION: Final = "pv.kubernetes.io/bind-completed"
_MIGRATED_PLUGINS_ANNOTATION: Final = "storage.alpha.kubernetes.io/migrated-plugins"
DEFAULT_CLASS_ANNOTATIONS: Final = (
    "storageclass.kubernetes.io/is-default-class",
    "storageclass.beta.kubernetes.io/is-default-class",
)
_MAX_ATTACH_LIMIT: Final = 2**31 - 1
_EVERY_NODE: Final = None
"""As a node affinity: there is no restriction."""
_NO_NODE: Final = ()
"""As a node affinity: there is no term that a Node could match."""


def storage_value(resource: Resource) -> object | None:
    """Return the value to store for a storage object, or None if it is of another type or has no effect."""
    match resource:
        case PersistentVolumeClaim():
            return claim_facts(resource)
        case PersistentVolume():
            return _volume_facts(resource)
        case CSINode():
            return _node_drivers(resource)
        case StorageClass():
            return _class_facts(resource)
        case CSIDriver():
            return _driver_facts(resource)
        case CSIStorageCapacity():
            return _capacity_report(resource)
        case VolumeAttachment():
            return _attachment(resource)
    return None


# --- PersistentVolumeClaim ------------------------------------------------------------------------------------------


def claim_facts(claim: PersistentVolumeClaim) -> ClaimFacts:
    """Translate a claim."""
    metadata = claim.metadata
    spec = claim.spec or PersistentVolumeClaimSpec()
    annotations = metadata.annotations or {}
    is_lost = claim.status is not None and claim.status.phase == "Lost"
    access_modes = spec.access_modes or ()
    deletion = deletion_of(metadata.finalizers) if metadata.deletion_timestamp else None
    return ClaimFacts(
        volume=spec.volume_name or "",
        is_lost=is_lost,
        is_deleting=metadata.deletion_timestamp is not None,
        is_once_pod="ReadWriteOncePod" in access_modes,
        is_completed=_BIND_COMPLETED_ANNOTATION in annotations,
        is_provisional=UNSUBMITTED in annotations,
        storage_class=annotations.get(_BETA_CLASS_ANNOTATION, spec.storage_class_name or ""),
        controller=_controller_uid(claim),
        request=_storage(spec, amounts=at(spec.resources).get("requests")),
        selector=_volume_selector(spec),
        selected_node=annotations.get(SELECTED_NODE),
        deletion=deletion,
    )


def _controller_uid(claim: PersistentVolumeClaim) -> str:
    for reference in claim.metadata.owner_references or ():
        if reference.controller:
            return reference.uid or ""
    return ""


def _volume_selector(spec: PersistentVolumeClaimSpec) -> Selector:
    """Compile the claim's selector. A missing one matches every volume, and a malformed one matches none."""
    if spec.selector is None:
        return EVERYTHING
    return compile_selector(spec.selector, "", Faults()) or NOTHING


# --- PersistentVolume -----------------------------------------------------------------------------------------------


class _VolumeSource(NamedTuple):
    """The CSI driver of a volume, if it has one. `VolumeFacts` describes the fields."""

    driver: str = ""
    handle: str = ""
    plugin: str = ""
    migrated_nodes: tuple[NodeTerm, ...] | None = None


def _volume_facts(volume: PersistentVolume) -> VolumeFacts:
    metadata = volume.metadata
    spec = volume.spec or PersistentVolumeSpec()
    labels = metadata.labels or {}
    annotations = metadata.annotations or {}
    phase = None if volume.status is None else volume.status.phase
    affinity = _node_affinity(spec)
    source = _volume_source(spec, labels, affinity)

    claim = None
    claim_uid = ""
    new_since = 0
    if spec.claim_ref is not None:
        claim = ClaimUse(spec.claim_ref.namespace or "", spec.claim_ref.name or "")
        claim_uid = spec.claim_ref.uid or ""
        # This module reads no clock, so every volume with a claim starts as new. `capacity.no_longer_new` ends that.
        new_since = micros(metadata.creation_timestamp) or 0

    return VolumeFacts(
        nodes=affinity,
        zones=_zone_labels(labels),
        driver=source.driver,
        handle=source.handle,
        plugin=source.plugin,
        migrated_nodes=source.migrated_nodes,
        storage_class=annotations.get(_BETA_CLASS_ANNOTATION, spec.storage_class_name or ""),
        offer=_storage(spec, amounts=spec.capacity),
        labels=labels,
        claim=claim,
        claim_uid=claim_uid,
        # Only a manifest has no phase. The volume controller would make it Available.
        is_available=phase in (None, "Available"),
        is_deleting=metadata.deletion_timestamp is not None,
        new_since=new_since,
        is_attachable=bool(spec.iscsi or spec.fc or spec.vsphere_volume),
        is_released=phase == "Released",
    )


def _volume_source(
    spec: PersistentVolumeSpec, labels: Mapping[str, str], affinity: tuple[NodeTerm, ...] | None
) -> _VolumeSource:
    if spec.csi is not None:
        return _VolumeSource(spec.csi.driver, spec.csi.volume_handle)

    # CSI migration passes an in-tree volume, such as `awsElasticBlockStore`, to the driver that replaces its plugin.
    migrated = disks.migration_and_handle(spec, labels)
    if migrated is None:
        return _VolumeSource()
    migration, handle = migrated
    migrated_affinity = disks.translated_affinity(affinity, labels, migration.zone_key)
    return _VolumeSource(migration.driver, handle, migration.plugin, migrated_affinity)


def _node_affinity(spec: PersistentVolumeSpec) -> tuple[NodeTerm, ...] | None:
    """Compile a volume's node affinity. As in kube-scheduler, `matchFields` is ignored."""
    faults = Faults()
    terms = compile_node_selector(at(spec.node_affinity).get("required"), "spec.nodeAffinity.required", faults)
    if faults.first():
        return _NO_NODE  # kube-scheduler treats a malformed affinity in the same way
    if terms is None:
        return _EVERY_NODE
    if any(map(_has_only_match_fields, terms)):
        return _EVERY_NODE  # such a term restricts nothing, and one matching term is enough
    return tuple(NodeTerm(term.requirements) for term in terms)


def _has_only_match_fields(term: NodeTerm) -> bool:
    return bool(term.names) and not term.requirements


def _zone_labels(labels: Mapping[str, str]) -> tuple[tuple[str, frozenset[str]], ...]:
    """Return the zone and region labels of a volume. A label can list several values, as in `zone-a__zone-b`."""
    zone_labels = []
    for key in (disks.ZONE, disks.REGION, disks.BETA_ZONE, disks.BETA_REGION):
        if key in labels:
            values = frozenset(labels[key].split("__"))
            zone_labels.append((key, values))
    return tuple(zone_labels)


# --- The objects of storage.k8s.io ----------------------------------------------------------------------------------


def _class_facts(storage_class: StorageClass) -> ClassFacts:
    annotations = storage_class.metadata.annotations or {}
    is_default = any(annotations.get(key) == "true" for key in DEFAULT_CLASS_ANNOTATIONS)
    allowed_topologies = tuple(map(_node_term, storage_class.allowed_topologies or ()))
    return ClassFacts(
        provisioner=storage_class.provisioner or "",
        waits=storage_class.volume_binding_mode == "WaitForFirstConsumer",
        nodes=allowed_topologies or _EVERY_NODE,
        is_default=is_default,
        created=storage_class.metadata.creation_timestamp or "",
    )


def _node_term(topology: TopologyTerm) -> NodeTerm:
    labels = topology.match_label_expressions or ()
    requirements = [NodeRequirement(label.key, NodeOperator.IN, tuple(label.values or ())) for label in labels]
    return NodeTerm(tuple(requirements))


def _driver_facts(driver: CSIDriver) -> DriverFacts | None:
    if driver.spec is None:
        return None
    return DriverFacts(
        must_be_installed=bool(driver.spec.prevent_pod_scheduling_if_missing),
        reports_capacity=bool(driver.spec.storage_capacity),
        attaches=driver.spec.attach_required is not False,  # the field defaults to true
    )


def _node_drivers(node: CSINode) -> NodeDrivers:
    listed_drivers = None if node.spec is None else node.spec.drivers
    installed = set()
    limits = {}
    for driver in listed_drivers or ():
        installed.add(driver.name)
        limit = at(driver.allocatable).get("count")
        if isinstance(limit, int) and not isinstance(limit, bool):
            limits[driver.name] = min(limit, _MAX_ATTACH_LIMIT)

    annotations = node.metadata.annotations or {}
    plugin_names = annotations.get(_MIGRATED_PLUGINS_ANNOTATION, "").split(",")
    migrated = frozenset(name for name in plugin_names if name)
    return NodeDrivers(limits, frozenset(installed), migrated)


def _capacity_report(report: CSIStorageCapacity) -> CapacityReport | None:
    """Translate a capacity report, or return None if it selects no Node.

    A report without `nodeTopology` selects no Node, and one with an empty `nodeTopology` selects all.
    """
    selector = compile_selector(report.node_topology, "", Faults())
    if selector is None or selector.requirements is None:
        return None
    requirements = tuple(
        NodeRequirement(requirement.key, NodeOperator(requirement.operator), tuple(sorted(requirement.values)))
        for requirement in selector.requirements
    )
    return CapacityReport(
        storage_class=report.storage_class_name or "",
        nodes=(NodeTerm(requirements),) if requirements else _EVERY_NODE,
        capacity=_parse_bytes(report.capacity),
        largest_volume=_parse_bytes(report.maximum_volume_size),
        renewed=_last_write_time(report),
    )


def _last_write_time(report: CSIStorageCapacity) -> int:
    """Return the wall time at which a report was last written, or 0. Only `managedFields` records that time."""
    entries = report.metadata.managed_fields or ()
    times = [micros(entry.time) or 0 for entry in entries]
    return max(times, default=0)


def _attachment(attachment: VolumeAttachment) -> Attachment | None:
    spec = attachment.spec
    if spec is None or not spec.attacher or spec.source is None:
        return None
    volume_name = spec.source.persistent_volume_name or ""
    return Attachment(referred_name=spec.node_name or "", driver=spec.attacher, volume=volume_name)


# --- Fields ---------------------------------------------------------------------------------------------------------


def _storage(spec: PersistentVolumeClaimSpec | PersistentVolumeSpec, amounts: object) -> Storage:
    """Translate a claim's request or a volume's offer. `amounts` is its `resources.requests` or its `capacity`."""
    size = _parse_bytes(at(amounts).get("storage")) or 0
    return Storage(
        size=size,
        access_modes=frozenset(spec.access_modes or ()),
        volume_mode=spec.volume_mode or "Filesystem",
        attributes_class=spec.volume_attributes_class_name or "",
    )


def _parse_bytes(quantity: object) -> int | None:
    """Parse a quantity to whole bytes, from 0 to MAX_UNITS. Return None if it is missing or malformed."""
    if quantity is None:
        return None
    value = parse_quantity(str(quantity))
    if value is None:
        return None
    return min(max(ceil(value), 0), MAX_UNITS)

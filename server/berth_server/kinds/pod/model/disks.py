"""In-tree disks: their conflicts when Pods name them inline, and their translation to CSI volumes.

Kubernetes has migrated five in-tree disk plugins to CSI drivers. Such a disk counts against the attach limit of that
driver, and the zone in its node affinity is read from the driver's own topology label.

A disk is inline if a Pod names it directly in `spec.volumes`, such as `awsElasticBlockStore`, without a claim.
"""

from collections.abc import Mapping, Sequence
from dataclasses import field, replace
from typing import Any, Final

from berth_server.kinds.pod.model.node_selectors import NodeOperator, NodeRequirement, NodeTerm
from berth_server.kinds.pod.model.objects import INLINE_DISKS, PersistentVolumeSpec, Volume
from berth_server.objects.frozen import PSEUDONYM, Frozen, read_only

ZONE: Final = "topology.kubernetes.io/zone"
REGION: Final = "topology.kubernetes.io/region"
BETA_ZONE: Final = "failure-domain.beta.kubernetes.io/zone"
BETA_REGION: Final = "failure-domain.beta.kubernetes.io/region"


class Migration(Frozen):
    """An in-tree plugin and the CSI driver that replaces it."""

    plugin: str
    driver: str
    id_field: str
    """The field of the volume source that identifies the disk."""
    zone_key: str = ""
    """The driver's topology label. If it is empty, the node affinity is not translated."""


_ZONE_SEPARATOR: Final = "__"
"""Joins the zones in the label of a regional disk, such as `us-central1-a__us-central1-b`."""
_EBS: Final = "aws_elastic_block_store"
_GCE: Final = "gce_persistent_disk"
_MIGRATIONS: Final = {
    _EBS: Migration("kubernetes.io/aws-ebs", "ebs.csi.aws.com", "volumeID", "topology.ebs.csi.aws.com/zone"),
    _GCE: Migration("kubernetes.io/gce-pd", "pd.csi.storage.gke.io", "pdName", "topology.gke.io/zone"),
    "azure_disk": Migration("kubernetes.io/azure-disk", "disk.csi.azure.com", "diskURI"),
    "cinder": Migration(
        "kubernetes.io/cinder", "cinder.csi.openstack.org", "volumeID", "topology.cinder.csi.openstack.org/zone"
    ),
    "portworx_volume": Migration("kubernetes.io/portworx-volume", "pxd.portworx.com", "volumeID"),
}
"""The migration of each type of disk, by the name of its field in the structs of volumes."""
DRIVER_OF_PLUGIN: Final = {migration.plugin: migration.driver for migration in _MIGRATIONS.values()}


@read_only
class InlineDisk:
    """A disk that a Pod names in its own spec. Stored in `Item.effects`."""

    source: str
    """The type of the disk: one of INLINE_DISKS."""
    identity: tuple[str, ...] = field(metadata=PSEUDONYM)
    """What identifies the disk in a conflict. It is empty for types that never conflict."""
    read_only: bool = False
    monitors: frozenset[str] = field(default=frozenset(), metadata=PSEUDONYM)
    """The Ceph monitors of an RBD image."""
    driver: str = ""
    handle: str = field(default="", metadata=PSEUDONYM)
    """The ID by which `driver` knows the disk. Both are empty for a type that has no CSI driver."""

    def conflicts(self, other: "InlineDisk") -> bool:
        """Whether both name one disk that two Pods on a Node cannot share. Read-only use is fine, except on EBS."""
        if not self.identity or self.source != other.source or self.identity != other.identity:
            return False
        if self.source == "rbd" and self.monitors.isdisjoint(other.monitors):
            return False  # the images belong to different Ceph clusters
        if self.source == _EBS:
            return True
        return not (self.read_only and other.read_only)


def inline_disks(volumes: Sequence[Volume]) -> tuple[InlineDisk, ...]:
    """Return the distinct disks that the volumes of a Pod name."""
    distinct_disks: dict[InlineDisk, None] = {}  # a set that keeps its order
    for volume in volumes:
        for source in INLINE_DISKS:
            raw = getattr(volume, source)
            if isinstance(raw, dict):
                distinct_disks[_parse_inline_disk(source, raw)] = None
    return tuple(distinct_disks)


def _parse_inline_disk(source: str, raw: Mapping[str, Any]) -> InlineDisk:
    migration = _MIGRATIONS.get(source)
    return InlineDisk(
        source=source,
        identity=_disk_identity(source, raw),
        read_only=raw.get("readOnly") is True,
        monitors=_ceph_monitors(raw),
        driver=migration.driver if migration else "",
        handle=_csi_handle(source, raw, zone_label="") if migration else "",
    )


def _disk_identity(source: str, raw: Mapping[str, Any]) -> tuple[str, ...]:
    if source == "rbd":
        pool = _string_field(raw, "pool") or "rbd"  # the API server's default
        return pool, _string_field(raw, "image")
    if source == "iscsi":
        return (_string_field(raw, "iqn"),)
    if source in (_EBS, _GCE):
        return (_string_field(raw, _MIGRATIONS[source].id_field),)
    return ()


def _ceph_monitors(raw: Mapping[str, Any]) -> frozenset[str]:
    monitors = raw.get("monitors")
    if not isinstance(monitors, list):
        return frozenset()
    return frozenset(monitor for monitor in monitors if isinstance(monitor, str))


def migration_and_handle(spec: PersistentVolumeSpec, labels: Mapping[str, str]) -> tuple[Migration, str] | None:
    """Return the migration and the CSI volume handle of an in-tree PersistentVolume, or None for any other."""
    for source, migration in _MIGRATIONS.items():
        raw = getattr(spec, source)
        if isinstance(raw, dict):
            zone_label = labels.get(BETA_ZONE) or labels.get(ZONE, "")
            return migration, _csi_handle(source, raw, zone_label)
    return None


def _csi_handle(source: str, raw: Mapping[str, Any], zone_label: str) -> str:
    """Return the ID by which the CSI driver knows an in-tree disk."""
    name = _string_field(raw, _MIGRATIONS[source].id_field)
    if source == _EBS and name.startswith("aws://"):
        _, _, volume_id = name.rstrip("/").rpartition("/")  # `aws://us-east-1a/vol-1` gives `vol-1`
        return volume_id
    if source == _GCE:
        return f"projects/UNSPECIFIED/{_gce_location(zone_label)}/disks/{name}"
    return name


def _gce_location(zone_label: str) -> str:
    """Return `zones/us-central1-a` for a disk in one zone, and `regions/us-central1` for a disk in several."""
    if _ZONE_SEPARATOR not in zone_label:
        return f"zones/{zone_label or 'UNSPECIFIED'}"
    first_zone, _, _ = zone_label.partition(_ZONE_SEPARATOR)
    region, _, _ = first_zone.rpartition("-")
    return f"regions/{region}"


def translated_affinity(
    terms: tuple[NodeTerm, ...] | None, labels: Mapping[str, str], zone_key: str
) -> tuple[NodeTerm, ...] | None:
    """Return the node affinity of an in-tree PersistentVolume as its CSI driver would state it.

    The standard zone key becomes the driver's `zone_key`. If the affinity names no zone, the zones in the volume's
    `labels` are added. None means that the volume has no affinity.
    """
    if not zone_key:
        return terms  # the driver has no topology label of its own
    if terms == ():
        return terms  # this affinity selects no Node, and stays so

    affinity_keys = {requirement.key for term in terms or () for requirement in term.requirements}
    old_zone_key = _zone_key_in_use(affinity_keys, labels)
    zone_from_label: tuple[NodeRequirement, ...] = ()
    if old_zone_key not in affinity_keys and labels.get(old_zone_key):
        zones = labels[old_zone_key].split(_ZONE_SEPARATOR)
        zone_from_label = (NodeRequirement(zone_key, NodeOperator.IN, tuple(zones)),)
    if terms is None:
        return (NodeTerm(zone_from_label),) if zone_from_label else None

    new_keys = {old_zone_key: zone_key}
    if old_zone_key == BETA_ZONE:
        new_keys[BETA_REGION] = REGION
    return tuple(NodeTerm(_with_new_keys(term.requirements, new_keys) + zone_from_label) for term in terms)


def _zone_key_in_use(affinity_keys: set[str], labels: Mapping[str, str]) -> str:
    """Return the key under which a volume states its zone: in its affinity, or else in its labels."""
    for keys in (affinity_keys, labels):
        if ZONE in keys:
            return ZONE
        if BETA_ZONE in keys:
            return BETA_ZONE
    return ZONE


def _with_new_keys(requirements: Sequence[NodeRequirement], new_keys: Mapping[str, str]) -> tuple[NodeRequirement, ...]:
    renamed = []
    for requirement in requirements:
        key = new_keys.get(requirement.key, requirement.key)
        renamed.append(replace(requirement, key=key))
    return tuple(renamed)


def _string_field(raw: Mapping[str, Any], key: str) -> str:
    value = raw.get(key)
    return value if isinstance(value, str) else ""

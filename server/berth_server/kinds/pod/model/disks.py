"""In-tree disks: their conflicts when Pods name them inline, and their translation to CSI volumes.

Kubernetes has migrated five in-tree disk plugins to CSI drivers. Such a disk counts against the attach limit of that
driver, and the zone in its node affinity is read from the driver's own topology label.

A disk is *inline* if a Pod names it directly in `spec.volumes`, such as `awsElasticBlockStore`, without a claim.
"""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import field, replace
from typing import Any, Final

from berth_server.kinds.pod.model.node_selectors import NodeOperator, NodeRequirement, NodeTerm
from berth_server.kinds.pod.model.objects import INLINE_DISKS, PersistentVolumeSpec, Volume
from berth_server.objects.frozen import Frozen
from berth_server.objects.read_only import read_only
from berth_server.objects.sensitive import PSEUDONYM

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
DRIVER_OF_PLUGIN: Final = {migration.plugin: migration.driver for migration in _MIGRATIONS.values()}


@read_only
class InlineDisk:
    """A disk that a Pod names in its own spec. Stored in `Item.terms`."""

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
        if not self.identity or (self.source, self.identity) != (other.source, other.identity):
            return False
        if self.source == "rbd" and self.monitors.isdisjoint(other.monitors):
            return False
        return self.source == _EBS or not (self.read_only and other.read_only)


def inline_disks(volumes: Sequence[Volume]) -> tuple[InlineDisk, ...]:
    """Return the distinct disks that the volumes of a Pod name."""
    disks = (_inline(source, raw) for volume in volumes for source, raw in _sources(volume, INLINE_DISKS))
    return tuple(dict.fromkeys(disks))


def migrated(spec: PersistentVolumeSpec, labels: Mapping[str, str]) -> tuple[Migration, str] | None:
    """Return the migration and the CSI volume handle of an in-tree PersistentVolume, or None for any other."""
    for source, raw in _sources(spec, tuple(_MIGRATIONS)):
        return _MIGRATIONS[source], _handle(source, raw, labels.get(BETA_ZONE) or labels.get(ZONE, ""))
    return None


def translated_affinity(
    terms: tuple[NodeTerm, ...] | None, labels: Mapping[str, str], zone_key: str
) -> tuple[NodeTerm, ...] | None:
    """Return the node affinity of an in-tree PersistentVolume as its CSI driver would state it.

    The standard zone key becomes the driver's `zone_key`. If the affinity names no zone, the zone in the volume's
    `labels` is added, where `a__b` means two zones. None means that the volume has no affinity.
    """
    if not zone_key:
        return terms  # the driver has no topology label of its own
    if terms == ():
        return terms  # this affinity selects no Node, and stays so
    keys = {requirement.key for term in terms or () for requirement in term.requirements}
    zone_keys = [key for key in (ZONE, BETA_ZONE) if key in keys]
    zone_labels = [key for key in (ZONE, BETA_ZONE) if key in labels]
    # The key under which the volume states its zone: from its affinity, or else its labels. The stable key wins.
    zone = (zone_keys or zone_labels or [ZONE])[0]
    renamed = {zone: zone_key, BETA_REGION: REGION} if zone == BETA_ZONE else {zone: zone_key}
    added: tuple[NodeRequirement, ...] = ()
    if zone not in keys and labels.get(zone):
        added = (NodeRequirement(zone_key, NodeOperator.IN, tuple(labels[zone].split("__"))),)
    if terms is None:
        return (NodeTerm(added),) if added else None

    def with_new_key(requirement: NodeRequirement) -> NodeRequirement:
        return replace(requirement, key=renamed.get(requirement.key, requirement.key))

    return tuple(NodeTerm((*map(with_new_key, term.requirements), *added)) for term in terms)


def _sources(holder: Volume | PersistentVolumeSpec, names: Sequence[str]) -> Iterator[tuple[str, Mapping[str, Any]]]:
    """Yield (field name, JSON) for each of the volume sources in `names` that is set."""
    return ((name, raw) for name in names if isinstance(raw := getattr(holder, name), dict))


def _inline(source: str, raw: Mapping[str, Any]) -> InlineDisk:
    migration = _MIGRATIONS.get(source)
    identity: tuple[str, ...] = ()
    if source == "rbd":
        pool = _text(raw, "pool") or "rbd"  # the API server's default
        identity = pool, _text(raw, "image")
    elif source == "iscsi":
        identity = (_text(raw, "iqn"),)
    elif source in (_EBS, _GCE):
        identity = (_text(raw, _MIGRATIONS[source].id_field),)
    monitors = raw.get("monitors")
    if not isinstance(monitors, list):
        monitors = []
    return InlineDisk(
        source,
        identity,
        raw.get("readOnly") is True,
        frozenset(monitor for monitor in monitors if isinstance(monitor, str)),
        migration.driver if migration else "",
        _handle(source, raw, zones="") if migration else "",
    )


def _handle(source: str, raw: Mapping[str, Any], zones: str) -> str:
    """Return the ID by which the CSI driver knows an in-tree disk. `zones` is the volume's zone label."""
    name = _text(raw, _MIGRATIONS[source].id_field)
    if source == _EBS and name.startswith("aws://"):
        return name.rstrip("/").rpartition("/")[2]  # `aws://us-east-1a/vol-1` gives `vol-1`
    if source == _GCE:
        # A regional disk has several zones, such as `us-central1-a__us-central1-b`.
        first_zone, separator, _ = zones.partition("__")
        region, _, _ = first_zone.rpartition("-")
        place = f"regions/{region}" if separator else f"zones/{first_zone or 'UNSPECIFIED'}"
        return f"projects/UNSPECIFIED/{place}/disks/{name}"
    return name


def _text(raw: Mapping[str, Any], key: str) -> str:
    value = raw.get(key)
    return value if isinstance(value, str) else ""

"""Translates the other objects that affect Pod placement: Namespaces, claims, volumes and CSINodes.

The cluster state stores the translated values by name, and plugins look them up with `View.related`.
"""

from collections.abc import Hashable, Mapping
from dataclasses import dataclass, field
from typing import Final

from berth_server.kinds.pod.candidate import NODES
from berth_server.kinds.pod.objects import CSINode, Namespace, PersistentVolume, PersistentVolumeClaim
from berth_server.kinds.pod.selection import NodeTerm, compile_node_selector
from berth_server.kinds.pod.spec import ClaimUse
from berth_server.kinds.pod.workloads import Selecting
from berth_server.objects.faults import Faults
from berth_server.objects.related import Related
from berth_server.objects.resources import Resource
from berth_server.objects.sensitive import PSEUDONYM
from berth_server.state.view import View

NAMESPACE: Final = Namespace.kind
CLAIM: Final = PersistentVolumeClaim.kind
VOLUME: Final = PersistentVolume.kind
CSI_NODE: Final = CSINode.kind

_ZONE_LABELS: Final = (
    "topology.kubernetes.io/zone",
    "topology.kubernetes.io/region",
    "failure-domain.beta.kubernetes.io/zone",
    "failure-domain.beta.kubernetes.io/region",
)
_MAX_COUNT: Final = 2**31 - 1


@dataclass(frozen=True, slots=True)
class VolumeFacts:
    """The fields of a PersistentVolume that affect placement."""

    nodes: tuple[NodeTerm, ...] | None
    """The required node affinity, or None if every Node can use the volume."""
    zones: tuple[tuple[str, frozenset[str]], ...]
    """The zone and region labels, each with its allowed values."""
    driver: str
    handle: str = field(metadata=PSEUDONYM)


@dataclass(frozen=True, slots=True)
class RestrictedClaim:
    """A PersistentVolumeClaim that not every Pod may use."""

    volume: str
    is_lost: bool = False
    is_deleting: bool = False
    is_once_pod: bool = False
    """Whether it has the access mode ReadWriteOncePod."""


def related_of(resource: Resource) -> Related | None:
    """Translate a related resource, or return None if the resource is of another type.

    The stored value depends on the type:
    - Namespace: its labels.
    - PersistentVolumeClaim: the name of its volume, or "" if it is unbound; or a RestrictedClaim.
    - PersistentVolume: a VolumeFacts.
    - Service or controller: its Selector. One without a selector is ignored.
    - CSINode: the attach limit of each driver.
    """
    metadata = resource.metadata
    value: Hashable | Mapping[str, str] | Mapping[str, int]
    match resource:
        case Namespace():
            value = metadata.labels or {}
        case PersistentVolumeClaim():
            value = _claim(resource)
        case PersistentVolume():
            value = _volume(resource)
        case CSINode():
            value = _limits(resource)
        case Selecting() if (selector := resource.selector()) is not None:
            value = selector
        case _:
            return None
    return Related(NODES, resource.kind, metadata.namespace, metadata.name, metadata.uid, metadata.version, value)


def namespace_labels(view: View, namespace: str) -> Mapping[str, str]:
    """Return the labels of a namespace, or an empty mapping if the namespace is unknown."""
    found: Mapping[str, str] | None = view.related(NAMESPACE, "", namespace)
    return found or {}


def volume_of(view: View, claim: ClaimUse) -> VolumeFacts | None:
    """Return a claim's volume, or None if the claim is unknown or unbound, or its volume is unknown."""
    value = view.related(CLAIM, claim.namespace, claim.name)
    name: str | None = value.volume if isinstance(value, RestrictedClaim) else value
    found: VolumeFacts | None = view.related(VOLUME, "", name) if name else None
    return found


def restrictions_of(view: View, claim: ClaimUse) -> RestrictedClaim | None:
    """Return a claim's restrictions, or None if it has none or is unknown."""
    value = view.related(CLAIM, claim.namespace, claim.name)
    return value if isinstance(value, RestrictedClaim) else None


def is_missing(view: View, claim: ClaimUse) -> bool:
    """Whether the claim is known not to exist."""
    return view.related(CLAIM, claim.namespace, claim.name) is None and not view.is_forbidden(CLAIM)


def attach_limits(view: View, node: str) -> Mapping[str, int]:
    """Return the maximum number of volumes that a Node can attach, by CSI driver."""
    found: Mapping[str, int] | None = view.related(CSI_NODE, "", node)
    return found or {}


def _claim(claim: PersistentVolumeClaim) -> str | RestrictedClaim:
    spec = claim.spec
    found = RestrictedClaim(
        (spec.volume_name or "") if spec is not None else "",
        is_lost=claim.status is not None and claim.status.phase == "Lost",
        is_deleting=claim.metadata.deletion_timestamp is not None,
        is_once_pod=spec is not None and "ReadWriteOncePod" in (spec.access_modes or ()),
    )
    return found.volume if found == RestrictedClaim(found.volume) else found


def _volume(volume: PersistentVolume) -> VolumeFacts:
    spec, labels = volume.spec, volume.metadata.labels or {}
    affinity = spec.node_affinity if spec is not None else None
    required = affinity.get("required") if isinstance(affinity, dict) else None
    # As in kube-scheduler, a volume with a malformed node affinity matches no Node.
    faults = Faults()
    nodes = compile_node_selector(required, "spec.nodeAffinity.required", faults)
    zones = tuple((key, frozenset(labels[key].split("__"))) for key in _ZONE_LABELS if key in labels)
    csi = spec.csi if spec is not None else None
    return VolumeFacts(
        () if faults.first() else nodes, zones, csi.driver if csi else "", csi.volume_handle if csi else ""
    )


def _limits(node: CSINode) -> Mapping[str, int]:
    drivers = (node.spec.drivers if node.spec is not None else None) or ()
    found = {}
    for driver in drivers:
        count = driver.allocatable.get("count") if isinstance(driver.allocatable, dict) else None
        if isinstance(count, int) and not isinstance(count, bool):
            found[driver.name] = min(count, _MAX_COUNT)
    return found

"""What a Pod needs of a Node, parsed once from its spec into one value that equal Pods share.

Nothing in a manifest is an error here: what is malformed is reported as the Pod's fault, with path and sentence, and
what Berth does not judge as a caveat. This module must not look at any Node.
"""

from collections.abc import Hashable, Mapping
from dataclasses import dataclass, field
from functools import lru_cache
from typing import Any, Final

import msgspec

from berth_server.kinds.pod.objects import INLINE_DISKS, Container, PodSpec, PodStatus
from berth_server.kinds.pod.requests import Asked, asked_by
from berth_server.kinds.pod.selection import NodeTerm, compile_node_selector, compile_term
from berth_server.kinds.pod.taints import Toleration, parse_tolerations
from berth_server.kinds.pod.terms import (
    Affinities,
    Owner,
    Spread,
    mapping,
    parse_affinities,
    parse_spreads,
    parse_weight,
)
from berth_server.objects.faults import Fault, Faults
from berth_server.objects.item import Item, Requests
from berth_server.objects.resources import ObjectMeta
from berth_server.objects.sensitive import PSEUDONYM

INVALID_PORTS: Final = "InvalidPorts"
INVALID_SPEC: Final = "InvalidSpec"
DEFAULT_SCHEDULER: Final = "default-scheduler"
DYNAMIC_RESOURCES: Final = "DynamicResources"
VOLUME_RESTRICTIONS: Final = "VolumeRestrictions"
VOLUME_BINDING: Final = "VolumeBinding"

_MAX_CONTAINERS: Final = 512
_MAX_PORT: Final = 65535
_ANY_ADDRESS: Final = "0.0.0.0"  # noqa: S104 -- as the API spells every address; nothing is bound here
_MAX_KEPT: Final = 16 * 1024
"""Bytes of a manifest. What is larger is parsed anew each time: what is kept must not grow with users' texts."""


@dataclass(frozen=True, slots=True)
class HostPort:
    """A port of the Node that a Pod takes; kept in `Item.terms`."""

    address: str
    protocol: str
    port: int

    def conflicts(self, other: "HostPort") -> bool:
        """Whether both can't be taken on one Node: the same port on the same address, or on every address."""
        return (self.protocol, self.port) == (other.protocol, other.port) and (
            self.address == other.address or _ANY_ADDRESS in (self.address, other.address)
        )


@dataclass(frozen=True, slots=True)
class ClaimUse:
    """A PersistentVolumeClaim that a Pod uses; kept in `Item.terms`, because volumes per Node are limited."""

    namespace: str
    name: str


@dataclass(frozen=True, slots=True)
class PodNeeds:
    """A Pod's spec. With a `fault` it cannot be placed; `caveats`: what of it is not judged, from a closed list.

    `selector`: nodeSelector, sorted. `nodes`: required node affinity, None if there is none. `preferred_nodes`: with
    weights. `images`: by normalised name, one for each container. `scheduler_name`, `gates`, `priority`: as the
    manifest has them.
    """

    asked: Asked
    selector: tuple[tuple[str, str], ...]
    nodes: tuple[NodeTerm, ...] | None
    preferred_nodes: tuple[tuple[int, NodeTerm], ...]
    tolerations: tuple[Toleration, ...]
    affinities: Affinities
    spreads: tuple[Spread, ...]
    preferred_spreads: tuple[Spread, ...]
    host_ports: tuple[HostPort, ...]
    images: tuple[str, ...] = field(metadata=PSEUDONYM)
    claims: tuple[ClaimUse, ...]
    scheduler_name: str
    gates: tuple[str, ...]
    priority: int
    fault: Fault | None
    caveats: tuple[str, ...]

    @property
    def requests(self) -> Requests:
        """What must fit: cpu in milli, `pods: 1`."""
        return self.asked.requests

    @property
    def tally(self) -> Requests:
        """See `Item.tally`."""
        return self.asked.tally

    @property
    def terms(self) -> tuple[Hashable, ...]:
        """By what it bears on others where it is: affinity, ports, claims. See `Item.terms`."""
        return (*self.affinities.bearings, *self.host_ports, *self.claims)


def needs_of(item: Item) -> PodNeeds:
    """Return the spec of an item of this kind."""
    needs: PodNeeds = item.spec
    return needs


class _Manifest(msgspec.Struct, frozen=True):
    """All of a Pod that is parsed here, and nothing else: Pods of one template are equal in it."""

    spec: PodSpec
    kubelet: PodStatus | None
    namespace: str
    name: str
    labels: dict[str, str]


_manifests: Final = msgspec.json.Decoder(_Manifest)


def parse_pod(spec: PodSpec, metadata: ObjectMeta, status: PodStatus | None = None) -> PodNeeds:
    """Parse a Pod. `status`: for the resources that a kubelet has allocated. Never raises, whatever JSON it holds."""
    volumes = [volume for volume in spec.volumes or () if volume.bears]
    names_claims = any(volume.ephemeral is not None for volume in volumes)
    looks_at_labels = spec.affinity is not None or spec.topology_spread_constraints is not None
    manifest = _Manifest(
        msgspec.structs.replace(spec, node_name=None, scheduling_group=None, volumes=volumes),
        None if status is None else status.of_resources(),
        metadata.namespace,
        metadata.name if names_claims else "",
        (metadata.labels or {}) if looks_at_labels else {},
    )
    data = msgspec.json.encode(manifest)
    return _shared(_parse(manifest)) if len(data) > _MAX_KEPT else _parse_template(data)


@lru_cache(maxsize=2048)
def _parse_template(data: bytes) -> PodNeeds:
    """Pods come in their thousands and are of few templates: one is parsed once."""
    return _shared(_parse(_manifests.decode(data)))


@lru_cache(maxsize=4096)
def _shared(needs: PodNeeds) -> PodNeeds:
    """One object for equal needs, whatever their manifests say besides."""
    return needs


def _parse(manifest: _Manifest) -> PodNeeds:
    faults = Faults()
    spec, owner = manifest.spec, Owner(manifest.namespace, manifest.labels)
    containers = (*(spec.init_containers or ()), *(spec.containers or ()))
    if len(containers) > _MAX_CONTAINERS:
        faults.invalid(INVALID_SPEC, "spec.containers", f"{len(containers)} containers are more than {_MAX_CONTAINERS}")
        spec = PodSpec()
        containers = ()
    affinity = mapping(spec.affinity, "spec.affinity", faults)
    path = "spec.affinity.nodeAffinity"
    node_affinity = mapping(affinity.get("nodeAffinity"), path, faults)
    hard, soft = parse_spreads(spec.topology_spread_constraints, owner, faults)
    return PodNeeds(
        asked=asked_by(spec, manifest.kubelet, faults),
        selector=_node_selector(spec.node_selector, faults),
        nodes=compile_node_selector(
            node_affinity.get("requiredDuringSchedulingIgnoredDuringExecution"),
            f"{path}.requiredDuringSchedulingIgnoredDuringExecution",
            faults,
        ),
        preferred_nodes=_preferred_nodes(node_affinity, path, faults),
        tolerations=parse_tolerations(spec.tolerations, faults),
        affinities=parse_affinities(affinity, owner, faults),
        spreads=hard,
        preferred_spreads=soft,
        host_ports=_host_ports(spec, faults),
        images=_images(spec, containers),
        claims=_claims(manifest),
        scheduler_name=spec.scheduler_name or DEFAULT_SCHEDULER,
        gates=_gates(spec.scheduling_gates, faults),
        priority=spec.priority or 0,
        fault=faults.first(),
        caveats=_caveats(spec),
    )


def image_name(name: str) -> str:
    """Return an image as Nodes list it: without a tag it is the latest."""
    return name if name.rfind(":") > name.rfind("/") else f"{name}:latest"


def _node_selector(raw: Any, faults: Faults) -> tuple[tuple[str, str], ...]:
    path = "spec.nodeSelector"
    found = mapping(raw, path, faults)
    for key, value in found.items():
        if not isinstance(value, str):
            faults.unsupported(f"{path}.{key}", value)
            return ()
    return tuple(sorted(found.items()))


def _preferred_nodes(affinity: Mapping[str, Any], path: str, faults: Faults) -> tuple[tuple[int, NodeTerm], ...]:
    name = "preferredDuringSchedulingIgnoredDuringExecution"
    raw = affinity.get(name)
    if raw is None:
        return ()
    if not isinstance(raw, list):
        faults.unsupported(f"{path}.{name}", raw)
        return ()
    found = []
    for index, one in enumerate(raw):
        where = f"{path}.{name}[{index}]"
        entry = mapping(one, where, faults)
        weight = parse_weight(entry.get("weight"), f"{where}.weight", faults)
        term = compile_term(entry.get("preference"), f"{where}.preference", faults)
        if weight is not None:
            found.append((weight, term))
    return tuple(found)


def _host_ports(spec: PodSpec, faults: Faults) -> tuple[HostPort, ...]:
    """The host ports of containers and sidecars; other init containers have ended before anybody else could care."""
    sources = [
        *((one, f"spec.containers[{index}]") for index, one in enumerate(spec.containers or ())),
        *(
            (one, f"spec.initContainers[{index}]")
            for index, one in enumerate(spec.init_containers or ())
            if one.restart_policy == "Always"
        ),
    ]
    found: dict[HostPort, None] = {}
    for container, path in sources:
        for index, raw in enumerate(container.ports if isinstance(container.ports, list) else ()):
            port = _host_port(mapping(raw, f"{path}.ports[{index}]", faults), f"{path}.ports[{index}]", faults)
            if port is not None:
                found[port] = None
        if not isinstance(container.ports, list | None):
            faults.unsupported(f"{path}.ports", container.ports)
    return tuple(found)


def _host_port(raw: Mapping[str, Any], path: str, faults: Faults) -> HostPort | None:
    number = raw.get("hostPort") or 0
    if isinstance(number, bool) or not isinstance(number, int) or not 0 <= number <= _MAX_PORT:
        faults.invalid(INVALID_PORTS, f"{path}.hostPort", f"a port is a number from 1 to {_MAX_PORT}")
        return None
    address, protocol = raw.get("hostIP") or _ANY_ADDRESS, raw.get("protocol") or "TCP"
    if not isinstance(address, str) or not isinstance(protocol, str):
        faults.invalid(INVALID_PORTS, path, "hostIP and protocol are texts")
        return None
    return HostPort(address, protocol, number) if number else None


def _images(spec: PodSpec, containers: tuple[Container, ...]) -> tuple[str, ...]:
    volumes = [each.image.get("reference") for each in spec.volumes or () if isinstance(each.image, dict)]
    names = [container.image for container in containers] + volumes
    return tuple(image_name(name) if isinstance(name, str) else "" for name in names)


def _claims(manifest: _Manifest) -> tuple[ClaimUse, ...]:
    found: dict[ClaimUse, None] = {}
    for volume in manifest.spec.volumes or ():
        claim = volume.persistent_volume_claim
        name = claim.get("claimName") if isinstance(claim, dict) else None
        if volume.ephemeral is not None:
            name = f"{manifest.name}-{volume.name}"
        if isinstance(name, str) and name:
            found[ClaimUse(manifest.namespace, name)] = None
    return tuple(found)


def _gates(raw: Any, faults: Faults) -> tuple[str, ...]:
    path = "spec.schedulingGates"
    if raw is None:
        return ()
    if not isinstance(raw, list):
        faults.unsupported(path, raw)
        return ()
    names = [mapping(one, f"{path}[{index}]", faults).get("name") for index, one in enumerate(raw)]
    return tuple(name for name in names if isinstance(name, str))


def _caveats(spec: PodSpec) -> tuple[str, ...]:
    """What is not judged, as far as the spec alone tells; `volumes.unbound` adds what the claims tell."""
    found = []
    if isinstance(spec.resource_claims, list) and spec.resource_claims:
        found.append(f"{DYNAMIC_RESOURCES} ({_many(len(spec.resource_claims), 'resource claim')})")
    disks = sum(any(getattr(volume, disk) is not None for disk in INLINE_DISKS) for volume in spec.volumes or ())
    if disks:
        found.append(f"{VOLUME_RESTRICTIONS} ({_many(disks, 'inline disk')})")
    # Of a Pod that nobody has submitted yet.
    unmade = sum(
        isinstance(volume.persistent_volume_claim, dict) and not volume.persistent_volume_claim.get("claimName")
        for volume in spec.volumes or ()
    )
    if unmade:
        found.append(f"{VOLUME_BINDING} ({_many(unmade, 'claim')} to be made)")
    return tuple(found)


def _many(count: int, what: str) -> str:
    return f"{count} {what}{'' if count == 1 else 's'}"

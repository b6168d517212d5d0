"""Parses a Pod's scheduling requirements into one value, a `PodNeeds`, which Pods with equal requirements share.

Parsing never raises. A malformed field becomes the Pod's `fault`, with a path and a message. A constraint that Berth
cannot evaluate becomes a caveat. This module does not read Nodes.

Thousands of Pods come from a few templates, so `parse_pod` avoids parsing each of them:

1. It drops what differs between the Pods of a template, such as the nodeName. The rest, a `_Manifest`, is encoded as
   JSON and looked up in a cache.
2. The Pods of a DaemonSet still differ in their required node affinity, and those of a StatefulSet in their claims. For
   such *siblings* it parses only that part, and takes the rest from a second cache.
3. Otherwise `_parse` does the whole work.
"""

import json
from collections.abc import Hashable, Mapping
from dataclasses import field, replace
from functools import lru_cache
from typing import Any, Final

import msgspec
from msgspec import structs

from berth_server.kinds.pod.model import points
from berth_server.kinds.pod.model.affinity import (
    Affinities,
    Spread,
    TermOwner,
    mapping,
    parse_affinities,
    parse_spreads,
    parse_weight,
)
from berth_server.kinds.pod.model.device_needs import ExtendedRequest, claim_entries, extended_requests
from berth_server.kinds.pod.model.disks import InlineDisk, inline_disks
from berth_server.kinds.pod.model.features import required_features
from berth_server.kinds.pod.model.node_selectors import NodeTerm, compile_node_selector, compile_term
from berth_server.kinds.pod.model.objects import Container, PodSpec, PodStatus, Volume
from berth_server.kinds.pod.model.pod_selectors import Controller, OwnerReference, PodMeta, controller_of
from berth_server.kinds.pod.model.requests import Asked, asked_by
from berth_server.kinds.pod.model.taints import Toleration, parse_tolerations
from berth_server.objects.faults import Fault, Faults
from berth_server.objects.frozen import Frozen
from berth_server.objects.group import ClaimEntry
from berth_server.objects.item import Item, Requests
from berth_server.objects.read_only import read_only
from berth_server.objects.sensitive import PSEUDONYM
from berth_server.objects.template import at

INVALID_PORTS: Final = "InvalidPorts"
INVALID_SPEC: Final = "InvalidSpec"
DEFAULT_SCHEDULER: Final = "default-scheduler"
DYNAMIC_RESOURCES: Final = "DynamicResources"
VOLUME_BINDING: Final = "VolumeBinding"

_REQUIRED: Final = "requiredDuringSchedulingIgnoredDuringExecution"
_MAX_CONTAINERS: Final = 512
_MAX_PORT: Final = 65535
_MAX_DIGITS: Final = 20
_ANY_ADDRESS: Final = "0.0.0.0"  # noqa: S104 -- the API's wildcard address; no socket is bound here
_MAX_KEPT: Final = 8 * 1024
"""The largest manifest to cache, in bytes. Larger ones are parsed each time, which bounds the cache's memory."""


class HostPort(Frozen):
    """A host port that a Pod uses. Stored in `Item.terms`."""

    address: str
    protocol: str
    port: int

    def conflicts(self, other: "HostPort") -> bool:
        """Whether the two have the same protocol and port, and their addresses are equal or one is the wildcard."""
        return (self.protocol, self.port) == (other.protocol, other.port) and (
            self.address == other.address or _ANY_ADDRESS in (self.address, other.address)
        )


class ClaimUse(Frozen):
    """A PersistentVolumeClaim that a Pod uses. Stored in `Item.terms`, to count the volumes on each Node."""

    namespace: str
    name: str


class NewClaim(Frozen):
    """A claim that would be created for a hypothetical Pod. Stored in `Item.terms`; each occurrence is one volume."""

    template: bytes = b""
    """The claim as JSON, unless `like` is set."""
    like: ClaimUse | None = None
    """For the copy of a Pod, the original's ephemeral claim."""


@read_only
class PodNeeds:
    """The scheduling requirements of a Pod."""

    asked: Asked
    selector: tuple[tuple[str, str], ...]
    """`spec.nodeSelector`, sorted."""
    nodes: tuple[NodeTerm, ...] | None
    """The required node affinity, or None if there is none."""
    preferred_nodes: tuple[tuple[int, NodeTerm], ...]
    """The preferred node affinity terms, with their weights."""
    tolerations: tuple[Toleration, ...]
    affinities: Affinities
    spreads: tuple[Spread, ...]
    """The topology spread constraints with DoNotSchedule."""
    preferred_spreads: tuple[Spread, ...]
    """The topology spread constraints with ScheduleAnyway."""
    host_ports: tuple[HostPort, ...]
    images: tuple[str, ...] = field(metadata=PSEUDONYM)
    """The normalized image name of each container and image volume."""
    claims: tuple[ClaimUse, ...]
    scheduler_name: str
    gates: tuple[str, ...]
    priority: int
    fault: Fault | None
    """The error that prevents the Pod from being placed, if any."""
    caveats: tuple[str, ...]
    """The constraints that Berth cannot evaluate, as phrases from a fixed list."""
    controller: Controller | None = None
    """The controller whose Pods default topology spreading counts."""
    features: frozenset[str] = frozenset()
    """The features that a Node must declare."""
    preempts: bool = True
    """False if the preemption policy is Never."""
    ephemeral: tuple[ClaimUse, ...] = ()
    """The claims of ephemeral volumes, which the Pod must own. They are also in `claims`."""
    disks: tuple[InlineDisk, ...] = ()
    claim_templates: tuple[tuple[str, bytes], ...] = ()
    """Only in a manifest: the name of each volume whose claim a controller would create, and that claim as JSON."""
    metadata: tuple[str | int | None, ...] = field(default=(), metadata=PSEUDONYM)
    """What custom plugins read of the metadata. See `framework.metadata`."""
    resource_claims: tuple[ClaimEntry, ...] = ()
    extended: tuple[ExtendedRequest, ...] = ()
    """The containers' requests for extended resources, which devices may provide."""
    running_containers: int = 0
    """How many containers run at once, which includes sidecars. It is 0 in a dump that was written without it."""

    @property
    def requests(self) -> Requests:
        """The requests that must fit on the Node, including `pods: 1`. cpu is in millicores."""
        return self.asked.requests

    @property
    def tally(self) -> Requests:
        """The amounts that are summed for each Node, but never checked against a capacity."""
        return self.asked.tally

    @property
    def terms(self) -> tuple[Hashable, ...]:
        """The affinity terms, host ports and volumes through which the Pod affects other Pods. See `Item.terms`."""
        # `bearings` are the Pod's affinity and anti-affinity terms, required and preferred.
        terms = (*self.affinities.bearings, *self.host_ports, *self.claims, *self.disks)
        if not self.claim_templates:
            return terms
        return (*terms, *(NewClaim(template) for _, template in self.claim_templates))

    @property
    def claim_names(self) -> list[str]:
        """The `Kind/name` of the Pod's PersistentVolumeClaims, and of the ResourceClaims that its spec names.

        A ResourceClaim from a template is left out. It ends with its Pod.
        """
        volumes = [f"PersistentVolumeClaim/{use.name}" for use in self.claims]
        return volumes + [f"ResourceClaim/{entry.claim}" for entry in self.resource_claims if entry.claim]


def needs_of(item: Item) -> PodNeeds:
    """Return the scheduling requirements of a Pod."""
    needs: PodNeeds = item.spec
    return needs


class _Manifest(msgspec.Struct, frozen=True):
    """The parse cache's key. It holds only the fields parsed here, so Pods from one template have equal keys."""

    spec: PodSpec
    kubelet: PodStatus | None
    """The resources that the kubelet reports for a bound Pod."""
    namespace: str
    name: str
    """The Pod's name if it has an ephemeral volume, whose claim is named after the Pod. Otherwise ""."""
    labels: dict[str, str]
    """The Pod's labels if a term reads them. Otherwise empty."""
    controller: OwnerReference | None


_manifests: Final = msgspec.json.Decoder(_Manifest)


def parse_pod(spec: PodSpec, metadata: PodMeta, status: PodStatus | None = None) -> PodNeeds:
    """Parse a Pod. `status` provides the resources that a bound Pod holds. Never raises, for any JSON."""
    volumes = [volume for volume in spec.volumes or () if volume.affects_placement]
    has_ephemeral_volume = bool(volumes) and any(volume.ephemeral is not None for volume in volumes)
    # Only matchLabelKeys and mismatchLabelKeys read the labels, and this search finds both. Other Pods leave their
    # labels out of the key: a binding adds the Node's topology labels, so the Pod would be parsed a second time.
    looks_at_labels = b"matchLabelKeys" in msgspec.json.encode((spec.affinity, spec.topology_spread_constraints))
    labels = (metadata.labels or {}) if looks_at_labels else {}
    manifest = _Manifest(
        spec=structs.replace(spec, node_name=None, scheduling_group=None, volumes=volumes),
        # A pending Pod holds nothing. Extra resources in its status are left from a binding that failed.
        kubelet=status.of_resources() if status is not None and spec.node_name else None,
        namespace=metadata.namespace,
        name=metadata.name if has_ephemeral_volume else "",
        labels=labels,
        controller=metadata.controller(),
    )
    data = msgspec.json.encode(manifest)
    try:
        # `__wrapped__` is the function without its cache.
        return _parse_template(data) if len(data) <= _MAX_KEPT else _parse_template.__wrapped__(data)
    except (msgspec.DecodeError, UnicodeError) as error:  # in a field that stayed JSON, such as a number out of range
        faults = Faults()
        faults.invalid(INVALID_SPEC, "spec", str(error))
        return replace(_parse(_decoded_leniently(data)), fault=faults.first())


def _decoded_leniently(data: bytes) -> _Manifest:
    """Decode numbers that may be out of range as text, so that a bound Pod still holds its other requests."""
    value = json.loads(
        data.decode(errors="replace"),
        parse_float=str,
        parse_int=lambda text: text if len(text) > _MAX_DIGITS else int(text),
    )
    return msgspec.convert(value, _Manifest)


@lru_cache(maxsize=8192)  # each Pod of a DaemonSet has its own entry, and is seen again once it is bound
def _parse_template(data: bytes) -> PodNeeds:
    """Parse an encoded manifest. The result is cached, because thousands of Pods often share a few templates."""
    manifest = _manifests.decode(data)
    from_sibling = _parse_as_sibling(manifest) if len(data) <= _MAX_KEPT else None
    # A sibling has a Node or claims of its own, so there is no equal value to share.
    return from_sibling or _shared(_parse(manifest))


def _parse_as_sibling(manifest: _Manifest) -> PodNeeds | None:
    """Parse only the Node of a DaemonSet's Pod, or the claims of a StatefulSet's, and take the rest from the cache.

    Return None for a Pod that has neither. Also return None for a Pod with errors, because only `_parse` knows which
    error comes first.
    """
    spec = manifest.spec
    faults = Faults()
    volumes = spec.volumes or []
    node_affinity = at(spec.affinity, "nodeAffinity")
    required = node_affinity.get(_REQUIRED)
    claims = _claims(manifest, volumes)
    if required is None and not claims:
        return None
    common = structs.replace(spec, volumes=list(map(_with_any_claim, volumes)))
    if required is not None:
        common = structs.replace(common, affinity=spec.affinity | {"nodeAffinity": node_affinity | {_REQUIRED: None}})
    common_needs, common_points = _parse_common(msgspec.json.encode(structs.replace(manifest, spec=common, name="")))
    needs = replace(
        common_needs,
        nodes=compile_node_selector(required, "", faults),
        claims=claims,
        ephemeral=_claims(manifest, [volume for volume in volumes if volume.ephemeral is not None]),
    )
    # This may count a claim twice, and adds 1 for rounding. If that is too much, `_parse` counts exactly.
    most_points = common_points + points.selector_points("", required) + points.CLAIM * len(claims) + 1
    has_error = needs.fault or faults.first()
    may_be_too_costly = most_points > points.MAX_STORED_POINTS
    return None if has_error or may_be_too_costly else needs


def _with_any_claim(volume: Volume) -> Volume:
    """Give a volume's claim a fixed name, so that siblings have equal volumes."""
    claim = at(volume.persistent_volume_claim)
    if not claim.get("claimName"):
        return volume
    return structs.replace(volume, persistent_volume_claim=claim | {"claimName": "any"})


@lru_cache(maxsize=1024)
def _parse_common(data: bytes) -> tuple[PodNeeds, int]:
    """Parse what siblings have in common. Also return its *points*: what its constraints cost to evaluate."""
    manifest = _manifests.decode(data)
    needs = _parse(manifest)
    return needs, sum(_points_by_field(manifest.spec, needs).values())


@lru_cache(maxsize=4096)
def _shared(needs: PodNeeds) -> PodNeeds:
    """Intern the value, so that different manifests with equal requirements share one object."""
    return needs


def _parse(manifest: _Manifest) -> PodNeeds:
    faults = Faults()
    spec = manifest.spec
    owner = TermOwner(manifest.namespace, manifest.labels)
    containers = (*(spec.init_containers or ()), *(spec.containers or ()))
    if len(containers) > _MAX_CONTAINERS:
        faults.invalid(INVALID_SPEC, "spec.containers", f"{len(containers)} containers; the limit is {_MAX_CONTAINERS}")
        spec = PodSpec()  # go on with an empty spec, because this one would take too long to parse
        containers = ()
    affinity = mapping(spec.affinity, "spec.affinity", faults)
    path = "spec.affinity.nodeAffinity"
    node_affinity = mapping(affinity.get("nodeAffinity"), path, faults)
    hard, soft = parse_spreads(spec.topology_spread_constraints, owner, faults)
    volumes = manifest.spec.volumes or []
    # `template` is Berth's own field, in a Pod that is built from a manifest and whose claim does not exist yet.
    claim_templates = tuple(
        (str(volume.name), msgspec.json.encode(volume.persistent_volume_claim["template"]))
        for volume in volumes
        if isinstance(volume.persistent_volume_claim, dict) and "template" in volume.persistent_volume_claim
    )
    needs = PodNeeds(
        asked=asked_by(spec, manifest.kubelet, faults),
        selector=_node_selector(spec.node_selector, faults),
        nodes=compile_node_selector(node_affinity.get(_REQUIRED), f"{path}.{_REQUIRED}", faults),
        preferred_nodes=preferred_nodes(node_affinity, path, faults),
        tolerations=parse_tolerations(spec.tolerations, faults),
        affinities=parse_affinities(affinity, owner, faults),
        spreads=hard,
        preferred_spreads=soft,
        host_ports=_host_ports(spec, faults),
        images=_images(spec, containers),
        claims=_claims(manifest, volumes),
        claim_templates=claim_templates,
        scheduler_name=spec.scheduler_name or DEFAULT_SCHEDULER,
        gates=_gates(spec.scheduling_gates, faults),
        priority=spec.priority or 0,
        preempts=spec.preemption_policy != "Never",
        resource_claims=claim_entries(spec.resource_claims, INVALID_SPEC, faults),
        extended=extended_requests(spec),
        fault=faults.first(),
        caveats=_caveats(spec),
        controller=controller_of(manifest.controller),
        features=required_features(spec),
        ephemeral=_claims(manifest, [volume for volume in volumes if volume.ephemeral is not None]),
        disks=inline_disks(volumes),
        running_containers=_running_containers(spec),
    )
    too_costly = None if needs.fault else _too_costly(spec, needs)
    return needs if too_costly is None else replace(needs, fault=too_costly)


def _points_by_field(spec: PodSpec, needs: PodNeeds) -> dict[str, int]:
    return {
        "nodeSelector": points.REQUIREMENT * len(needs.selector),
        "affinity": points.selector_points("", spec.affinity),
        "topologySpreadConstraints": points.selector_points("", spec.topology_spread_constraints),
        "volumes": points.CLAIM * len(needs.claims) + points.PORT_OR_DISK * len(needs.disks),
        "resourceClaims": points.CLAIM * len(needs.resource_claims),
        "containers": points.RESOURCE * len(needs.requests) + points.PORT_OR_DISK * len(needs.host_ports),
    }


def _too_costly(spec: PodSpec, needs: PodNeeds) -> Fault | None:
    """Return a fault if the Pod's constraints would take too long to evaluate, or else None. See `points`."""
    by_field = _points_by_field(spec, needs)
    total = sum(by_field.values())
    if total <= points.MAX_STORED_POINTS:
        return None
    faults = Faults()
    largest = max(by_field, key=by_field.__getitem__)
    problem = f"the Pod's constraints count {total:,} points, and the limit is {points.MAX_STORED_POINTS:,}"
    faults.invalid(INVALID_SPEC, f"spec.{largest}", f"{problem}: use fewer entries here")
    return faults.first()


def image_name(name: str) -> str:
    """Return the image name as Nodes list it: append `:latest` if it has no tag."""
    has_tag = name.rfind(":") > name.rfind("/")  # an earlier colon belongs to the registry's port
    return name if has_tag else f"{name}:latest"


def _node_selector(raw: Any, faults: Faults) -> tuple[tuple[str, str], ...]:
    path = "spec.nodeSelector"
    fields = mapping(raw, path, faults)
    for key, value in fields.items():
        if not isinstance(value, str):
            faults.unsupported(f"{path}.{key}", value)
            return ()
    return tuple(sorted(fields.items()))


def preferred_nodes(affinity: Mapping[str, Any], path: str, faults: Faults) -> tuple[tuple[int, NodeTerm], ...]:
    """Parse the preferred terms of a node affinity, with their weights."""
    name = "preferredDuringSchedulingIgnoredDuringExecution"
    raw = affinity.get(name)
    if raw is None:
        return ()
    if not isinstance(raw, list):
        faults.unsupported(f"{path}.{name}", raw)
        return ()
    entries = []
    for index, raw_entry in enumerate(raw):
        where = f"{path}.{name}[{index}]"
        entry = mapping(raw_entry, where, faults)
        weight = parse_weight(entry.get("weight"), f"{where}.weight", faults)
        term = compile_term(entry.get("preference"), f"{where}.preference", faults)
        if weight is not None:
            entries.append((weight, term))
    return tuple(entries)


def _host_ports(spec: PodSpec, faults: Faults) -> tuple[HostPort, ...]:
    """Return the host ports of containers and sidecars. Other init containers exit early and are ignored."""
    sources = [(container, f"spec.containers[{index}]") for index, container in enumerate(spec.containers or ())]
    for index, container in enumerate(spec.init_containers or ()):
        if container.restart_policy == "Always":
            sources.append((container, f"spec.initContainers[{index}]"))
    ports: dict[HostPort, None] = {}
    for container, path in sources:
        if isinstance(container.ports, list):
            for index, raw in enumerate(container.ports):
                port = _host_port(mapping(raw, f"{path}.ports[{index}]", faults), f"{path}.ports[{index}]", faults)
                if port is not None:
                    ports[port] = None
        elif container.ports is not None:
            faults.unsupported(f"{path}.ports", container.ports)
    return tuple(ports)


def _host_port(raw: Mapping[str, Any], path: str, faults: Faults) -> HostPort | None:
    number = raw.get("hostPort") or 0  # 0 means no host port
    if isinstance(number, bool) or not isinstance(number, int) or not 0 <= number <= _MAX_PORT:
        faults.invalid(INVALID_PORTS, f"{path}.hostPort", f"a port is a number from 1 to {_MAX_PORT}")
        return None
    address = raw.get("hostIP") or _ANY_ADDRESS
    protocol = raw.get("protocol") or "TCP"
    if not isinstance(address, str) or not isinstance(protocol, str):
        faults.invalid(INVALID_PORTS, path, "hostIP and protocol must be strings")
        return None
    return HostPort(address, protocol, number) if number else None


def _running_containers(spec: PodSpec) -> int:
    sidecars = [container for container in spec.init_containers or () if container.restart_policy == "Always"]
    return len(spec.containers or ()) + len(sidecars)


def _images(spec: PodSpec, containers: tuple[Container, ...]) -> tuple[str, ...]:
    volumes = [volume.image.get("reference") for volume in spec.volumes or () if isinstance(volume.image, dict)]
    names = [container.image for container in containers] + volumes
    return tuple(image_name(name) if isinstance(name, str) else "" for name in names)


def _claims(manifest: _Manifest, volumes: list[Volume]) -> tuple[ClaimUse, ...]:
    """Return the distinct claims of the volumes. That of an ephemeral volume is named `<Pod>-<volume>`."""
    uses: dict[ClaimUse, None] = {}
    for volume in volumes:
        claim = volume.persistent_volume_claim
        name = claim.get("claimName") if isinstance(claim, dict) else None
        if volume.ephemeral is not None:
            name = f"{manifest.name}-{volume.name}"
        if isinstance(name, str) and name:
            uses[ClaimUse(manifest.namespace, name)] = None
    return tuple(uses)


def _gates(raw: Any, faults: Faults) -> tuple[str, ...]:
    path = "spec.schedulingGates"
    if raw is None:
        return ()
    if not isinstance(raw, list):
        faults.unsupported(path, raw)
        return ()
    names = [mapping(gate, f"{path}[{index}]", faults).get("name") for index, gate in enumerate(raw)]
    return tuple(name for name in names if isinstance(name, str))


def _caveats(spec: PodSpec) -> tuple[str, ...]:
    """Return the caveats that follow from the spec alone. The `caveats` module adds the others."""
    entries = []
    # A claim without a name occurs in a manifest that has not been submitted yet.
    claims = [volume.persistent_volume_claim for volume in spec.volumes or ()]
    unmade = sum(not (claim.get("claimName") or "template" in claim) for claim in claims if isinstance(claim, dict))
    if unmade:
        entries.append(f"{VOLUME_BINDING} ({_many(unmade, 'claim')} to be made)")
    return tuple(entries)


def _many(count: int, what: str) -> str:
    return f"{count} {what}{'' if count == 1 else 's'}"

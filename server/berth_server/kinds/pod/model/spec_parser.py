"""Parses a Pod's spec to a `PodNeeds`, once for all Pods of a template.

Parsing never raises. A malformed field is reported to `faults`, and becomes the Pod's `fault`, with a path and a
message. A constraint that Berth cannot evaluate becomes a caveat. This module does not read Nodes.

Thousands of Pods come from a few templates, and parsing each of them would slow down the start. There are two caches:

1. The key of the first is the Pod without what differs between the Pods of a template, such as the nodeName. That rest
   is a `PodManifest`, encoded as JSON.
2. The Pods of a DaemonSet still differ in their required node affinity, and those of a StatefulSet in their claims. For
   such *siblings* only that part is parsed. The second cache has what they have in common.

*Points* measure how long a Pod's constraints take to evaluate. A Pod with too many gets a fault.
"""

import json
from collections.abc import Iterator
from dataclasses import replace
from functools import lru_cache
from typing import Any, Final, NamedTuple

import msgspec
from msgspec import structs

from berth_server.kinds.pod.model import points
from berth_server.kinds.pod.model.affinity import DeclaringPod, parse_affinities
from berth_server.kinds.pod.model.device_needs import claim_entries, extended_requests
from berth_server.kinds.pod.model.disks import inline_disks
from berth_server.kinds.pod.model.features import required_features
from berth_server.kinds.pod.model.node_selectors import compile_node_selector, preferred_nodes
from berth_server.kinds.pod.model.objects import Container, PodSpec, PodStatus, Volume
from berth_server.kinds.pod.model.pod_requests import asked_by
from berth_server.kinds.pod.model.pod_selectors import OwnerReference, PodMeta, controller_of
from berth_server.kinds.pod.model.spec import (
    ANY_ADDRESS,
    DEFAULT_SCHEDULER,
    VOLUME_BINDING,
    ClaimUse,
    HostPort,
    PodNeeds,
)
from berth_server.kinds.pod.model.spread import parse_spreads
from berth_server.kinds.pod.model.taints import parse_tolerations
from berth_server.kinds.pod.model.untyped import REQUIRED_TERMS, as_list, as_mapping
from berth_server.objects.faults import Faults
from berth_server.objects.template import at

_MAX_CACHED_BYTES: Final = 8 * 1024
"""A larger manifest is parsed each time, which bounds the memory of the caches."""
_MAX_INTEGER_DIGITS: Final = 20

INVALID_SPEC: Final = "InvalidSpec"


class PodManifest(msgspec.Struct, frozen=True):
    """The parts of a Pod that are parsed here. Pods from one template have equal manifests."""

    spec: PodSpec
    kubelet: PodStatus | None
    """The resources that the kubelet reports for a bound Pod."""
    namespace: str
    name: str
    """The Pod's name if it has an ephemeral volume, whose claim is named after the Pod. Otherwise ""."""
    labels: dict[str, str]
    """The Pod's labels if a term reads them. Otherwise empty."""
    controller: OwnerReference | None


_manifest_decoder: Final = msgspec.json.Decoder(PodManifest)


def parse_pod(spec: PodSpec, metadata: PodMeta, status: PodStatus | None = None) -> PodNeeds:
    """Parse a Pod. `status` provides the resources that a bound Pod holds. Never raises, for any JSON."""
    manifest_json = msgspec.json.encode(_manifest_of(spec, metadata, status))
    try:
        if len(manifest_json) <= _MAX_CACHED_BYTES:
            return _parse_with_cache(manifest_json)
        return _intern(parse_manifest(_manifest_decoder.decode(manifest_json)))
    except (msgspec.DecodeError, UnicodeError) as error:
        # The watch leaves large fields as raw JSON, so an error in them, such as a number out of range, shows only now.
        return _parse_undecodable(manifest_json, error)


def _manifest_of(spec: PodSpec, metadata: PodMeta, status: PodStatus | None) -> PodManifest:
    """Return the Pod without what differs between the Pods of a template, unless the parser needs it."""
    volumes = [volume for volume in spec.volumes or () if volume.affects_placement]
    has_ephemeral_volume = bool(volumes) and any(volume.ephemeral is not None for volume in volumes)

    # Labels stay out of the key if possible. A binding adds the Node's topology labels, so the Pod would be parsed
    # a second time. Only matchLabelKeys and mismatchLabelKeys read the labels, and this search finds both words.
    terms_json = msgspec.json.encode((spec.affinity, spec.topology_spread_constraints))
    reads_labels = b"matchLabelKeys" in terms_json
    labels = metadata.labels if reads_labels else None

    # A pending Pod holds nothing. Any resources in its status are left from a binding that failed.
    granted_resources = None
    if status is not None and spec.node_name:
        granted_resources = status.with_only_resources()

    return PodManifest(
        spec=structs.replace(spec, node_name=None, scheduling_group=None, volumes=volumes),
        kubelet=granted_resources,
        namespace=metadata.namespace,
        name=metadata.name if has_ephemeral_volume else "",
        labels=labels or {},
        controller=metadata.controller_for_default_spread(),
    )


@lru_cache(maxsize=8192)  # each Pod of a DaemonSet has its own entry, and is seen again once it is bound
def _parse_with_cache(manifest_json: bytes) -> PodNeeds:
    manifest = _manifest_decoder.decode(manifest_json)
    sibling_needs = _parse_as_sibling(manifest)
    if sibling_needs is not None:
        return sibling_needs  # not interned, because no other Pod has the same Node or claims
    return _intern(parse_manifest(manifest))


@lru_cache(maxsize=4096)
def _intern(needs: PodNeeds) -> PodNeeds:
    """Return an equal value if one is cached, so that different manifests with equal requirements share one object."""
    return needs


def _parse_as_sibling(manifest: PodManifest) -> PodNeeds | None:
    """Parse only the Node of a DaemonSet's Pod, or the claims of a StatefulSet's, and take the rest from the cache.

    Return None if the Pod must be parsed whole.

    Three cases are parsed whole, and not as siblings: a manifest that is too large to cache, a sibling that has an
    error or may cost too much to evaluate, and a manifest that msgspec cannot decode.
    """
    spec = manifest.spec
    volumes = spec.volumes or []
    node_affinity = at(spec.affinity, "nodeAffinity")
    required_nodes = node_affinity.get(REQUIRED_TERMS)
    claims = claims_of_volumes(manifest, volumes)
    if required_nodes is None and not claims:
        return None

    # Take out what is the Pod's own, and look up the rest.
    common_spec = structs.replace(spec, volumes=list(map(_with_fixed_claim_name, volumes)))
    if required_nodes is not None:
        common_node_affinity = node_affinity | {REQUIRED_TERMS: None}
        common_spec = structs.replace(common_spec, affinity=spec.affinity | {"nodeAffinity": common_node_affinity})
    common_manifest = structs.replace(manifest, spec=common_spec, name="")
    common = _parse_common_part(msgspec.json.encode(common_manifest))

    # Put back what is the Pod's own.
    faults = Faults()
    ephemeral_volumes = [volume for volume in volumes if volume.ephemeral is not None]
    needs = replace(
        common.needs,
        nodes=compile_node_selector(required_nodes, "", faults),
        claims=claims,
        ephemeral=claims_of_volumes(manifest, ephemeral_volumes),
    )
    if needs.fault or faults.first():
        return None  # only the whole parse knows which error comes first

    # A Pod whose constraints cost too many points must get a fault, which only the whole parse gives it.
    # This is an upper bound: it may count a claim twice, and adds 1 for rounding. The whole parse counts exactly.
    own_points = points.selector_points("", required_nodes) + points.CLAIM * len(claims) + 1
    if common.points + own_points > points.MAX_STORED_POINTS:
        return None
    return needs


def _with_fixed_claim_name(volume: Volume) -> Volume:
    """Give a volume's claim a fixed name, so that siblings have equal volumes."""
    claim = at(volume.persistent_volume_claim)
    if not claim.get("claimName"):
        return volume
    return structs.replace(volume, persistent_volume_claim=claim | {"claimName": "any"})


class _CommonPart(NamedTuple):
    """What siblings have in common."""

    needs: PodNeeds
    points: int
    """What its constraints cost to evaluate. See the module `points`."""


@lru_cache(maxsize=1024)
def _parse_common_part(manifest_json: bytes) -> _CommonPart:
    manifest = _manifest_decoder.decode(manifest_json)
    needs = parse_manifest(manifest)
    total_points = sum(points_by_field(manifest.spec, needs).values())
    return _CommonPart(needs, total_points)


def _parse_undecodable(manifest_json: bytes, error: Exception) -> PodNeeds:
    """Parse what can be read, so that a bound Pod still holds its other requests. `error` becomes the Pod's fault."""
    faults = Faults()
    faults.invalid(INVALID_SPEC, "spec", str(error))

    # Numbers that may be out of range are decoded as text.
    fields = json.loads(manifest_json.decode(errors="replace"), parse_float=str, parse_int=_integer_unless_huge)
    needs = parse_manifest(msgspec.convert(fields, PodManifest))
    return replace(needs, fault=faults.first())


def _integer_unless_huge(digits: str) -> int | str:
    return digits if len(digits) > _MAX_INTEGER_DIGITS else int(digits)


# --- parsing a whole manifest -------------------------------------------------------------------------------------

_NODE_AFFINITY_PATH: Final = "spec.affinity.nodeAffinity"
_MAX_CONTAINERS: Final = 512


def parse_manifest(manifest: PodManifest) -> PodNeeds:
    """Parse all scheduling requirements of a Pod."""
    faults = Faults()
    spec = _spec_within_container_limit(manifest.spec, faults)
    volumes = manifest.spec.volumes or []
    ephemeral_volumes = [volume for volume in volumes if volume.ephemeral is not None]

    owner = DeclaringPod(manifest.namespace, manifest.labels)
    affinity = as_mapping(spec.affinity, "spec.affinity", faults)
    node_affinity = as_mapping(affinity.get("nodeAffinity"), _NODE_AFFINITY_PATH, faults)
    required_nodes = node_affinity.get(REQUIRED_TERMS)
    required_spreads, preferred_spreads = parse_spreads(spec.topology_spread_constraints, owner, faults)

    needs = PodNeeds(
        asked=asked_by(spec, manifest.kubelet, faults),
        selector=_parse_node_selector(spec.node_selector, faults),
        nodes=compile_node_selector(required_nodes, f"{_NODE_AFFINITY_PATH}.{REQUIRED_TERMS}", faults),
        preferred_nodes=preferred_nodes(node_affinity, _NODE_AFFINITY_PATH, faults),
        tolerations=parse_tolerations(spec.tolerations, faults),
        affinities=parse_affinities(affinity, owner, faults),
        spreads=required_spreads,
        preferred_spreads=preferred_spreads,
        host_ports=parse_host_ports(spec, faults),
        images=_image_names(spec),
        claims=claims_of_volumes(manifest, volumes),
        claim_templates=_claim_templates(volumes),
        scheduler_name=spec.scheduler_name or DEFAULT_SCHEDULER,
        gates=_parse_gate_names(spec.scheduling_gates, faults),
        priority=spec.priority or 0,
        preempts=spec.preemption_policy != "Never",
        resource_claims=claim_entries(spec.resource_claims, INVALID_SPEC, faults),
        extended=extended_requests(spec),
        fault=faults.first(),  # must follow every argument that reports to `faults`
        caveats=_caveats_of_spec(spec),
        controller=controller_of(manifest.controller),
        features=required_features(spec),
        ephemeral=claims_of_volumes(manifest, ephemeral_volumes),
        disks=inline_disks(volumes),
        running_containers=_count_running_containers(spec),
    )
    if needs.fault:
        return needs
    return _with_fault_if_too_costly(needs, spec)


def _spec_within_container_limit(spec: PodSpec, faults: Faults) -> PodSpec:
    """Return the spec, or an empty one if it has so many containers that parsing would take too long."""
    count = len(spec.init_containers or ()) + len(spec.containers or ())
    if count <= _MAX_CONTAINERS:
        return spec
    faults.invalid(INVALID_SPEC, "spec.containers", f"{count} containers; the limit is {_MAX_CONTAINERS}")
    return PodSpec()


def _parse_node_selector(raw: Any, faults: Faults) -> tuple[tuple[str, str], ...]:
    path = "spec.nodeSelector"
    labels = as_mapping(raw, path, faults)
    for key, value in labels.items():
        if not isinstance(value, str):
            faults.unsupported(f"{path}.{key}", value)
            return ()
    return tuple(sorted(labels.items()))


def _image_names(spec: PodSpec) -> tuple[str, ...]:
    """Return the image of each init container, container and image volume."""
    containers = (*(spec.init_containers or ()), *(spec.containers or ()))
    images = [container.image for container in containers]
    image_volumes = [volume for volume in spec.volumes or () if isinstance(volume.image, dict)]
    images += [volume.image.get("reference") for volume in image_volumes]
    return tuple(map(_normalize_image_name, images))


def _normalize_image_name(image: Any) -> str:
    """Return the name as Nodes list it, which is with `:latest` if it has no tag. A malformed name gives ""."""
    if not isinstance(image, str):
        return ""
    has_tag = image.rfind(":") > image.rfind("/")  # an earlier colon belongs to the registry's port
    return image if has_tag else f"{image}:latest"


def claims_of_volumes(manifest: PodManifest, volumes: list[Volume]) -> tuple[ClaimUse, ...]:
    """Return the distinct PersistentVolumeClaims that some of a Pod's volumes use."""
    distinct_claims: dict[ClaimUse, None] = {}  # a set that keeps its order
    for volume in volumes:
        if volume.ephemeral is not None:
            name = f"{manifest.name}-{volume.name}"
        elif isinstance(volume.persistent_volume_claim, dict):
            name = volume.persistent_volume_claim.get("claimName", "")
        else:
            continue
        if isinstance(name, str) and name:
            distinct_claims[ClaimUse(manifest.namespace, name)] = None
    return tuple(distinct_claims)


def _claim_templates(volumes: list[Volume]) -> tuple[tuple[str, bytes], ...]:
    """Return the name of each volume whose claim does not exist yet, and that claim as JSON.

    `template` is Berth's own field. Only a Pod that Berth has built from a workload's manifest has it.
    """
    templates = []
    for volume in volumes:
        claim = volume.persistent_volume_claim
        if isinstance(claim, dict) and "template" in claim:
            templates.append((str(volume.name), msgspec.json.encode(claim["template"])))
    return tuple(templates)


def _parse_gate_names(raw: Any, faults: Faults) -> tuple[str, ...]:
    path = "spec.schedulingGates"
    names = []
    for index, raw_gate in enumerate(as_list(raw, path, faults)):
        gate = as_mapping(raw_gate, f"{path}[{index}]", faults)
        name = gate.get("name")
        if isinstance(name, str):
            names.append(name)
    return tuple(names)


def _caveats_of_spec(spec: PodSpec) -> tuple[str, ...]:
    """Return the caveats that follow from the spec alone. `kinds.pod.caveats` adds the others."""
    # A claim without a name occurs in a manifest that has not been submitted yet.
    unnamed_claims = 0
    for volume in spec.volumes or ():
        claim = volume.persistent_volume_claim
        if isinstance(claim, dict) and not claim.get("claimName") and "template" not in claim:
            unnamed_claims += 1

    if not unnamed_claims:
        return ()
    noun = "claim" if unnamed_claims == 1 else "claims"
    return (f"{VOLUME_BINDING} ({unnamed_claims} {noun} to be made)",)


def _count_running_containers(spec: PodSpec) -> int:
    sidecars = [container for container in spec.init_containers or () if container.restart_policy == "Always"]
    return len(spec.containers or ()) + len(sidecars)


def _with_fault_if_too_costly(needs: PodNeeds, spec: PodSpec) -> PodNeeds:
    """Refuse a Pod whose constraints would take too long to evaluate. The fault names the costliest field."""
    field_points = points_by_field(spec, needs)
    total = sum(field_points.values())
    if total <= points.MAX_STORED_POINTS:
        return needs

    costliest_field = max(field_points, key=lambda name: field_points[name])
    problem = f"the Pod's constraints count {total:,} points, and the limit is {points.MAX_STORED_POINTS:,}"
    faults = Faults()
    faults.invalid(INVALID_SPEC, f"spec.{costliest_field}", f"{problem}: use fewer entries here")
    return replace(needs, fault=faults.first())


def points_by_field(spec: PodSpec, needs: PodNeeds) -> dict[str, int]:
    """Return what each field of the spec costs to evaluate. A point is about half a millisecond on a large cluster."""
    return {
        "nodeSelector": points.REQUIREMENT * len(needs.selector),
        "affinity": points.selector_points("", spec.affinity),
        "topologySpreadConstraints": points.selector_points("", spec.topology_spread_constraints),
        "volumes": points.CLAIM * len(needs.claims) + points.PORT_OR_DISK * len(needs.disks),
        "resourceClaims": points.CLAIM * len(needs.resource_claims),
        "containers": points.RESOURCE * len(needs.requests) + points.PORT_OR_DISK * len(needs.host_ports),
    }


# --- host ports ---------------------------------------------------------------------------------------------------

INVALID_PORTS: Final = "InvalidPorts"
_NO_HOST_PORT: Final = 0
_MAX_PORT: Final = 65535


def parse_host_ports(spec: PodSpec, faults: Faults) -> tuple[HostPort, ...]:
    """Return the distinct host ports of a Pod. Malformed ports are reported to `faults`.

    Two Pods that use the same host port cannot share a Node.
    """
    distinct_ports: dict[HostPort, None] = {}  # a set that keeps its order
    for container, container_path in _long_running_containers(spec):
        path = f"{container_path}.ports"
        for index, raw in enumerate(as_list(container.ports, path, faults)):
            port = _parse_host_port(raw, f"{path}[{index}]", faults)
            if port is not None:
                distinct_ports[port] = None
    return tuple(distinct_ports)


def _long_running_containers(spec: PodSpec) -> Iterator[tuple[Container, str]]:
    """Yield the containers and sidecars, each with its path. Other init containers exit early, and hold no port."""
    for index, container in enumerate(spec.containers or ()):
        yield container, f"spec.containers[{index}]"
    for index, container in enumerate(spec.init_containers or ()):
        if container.restart_policy == "Always":
            yield container, f"spec.initContainers[{index}]"


def _parse_host_port(raw: Any, path: str, faults: Faults) -> HostPort | None:
    """Parse one ContainerPort. Return None if it has no host port, or is malformed."""
    fields = as_mapping(raw, path, faults)

    number = fields.get("hostPort") or _NO_HOST_PORT
    if isinstance(number, bool) or not isinstance(number, int) or not 0 <= number <= _MAX_PORT:
        faults.invalid(INVALID_PORTS, f"{path}.hostPort", f"a port is a number from 1 to {_MAX_PORT}")
        return None

    address = fields.get("hostIP") or ANY_ADDRESS
    protocol = fields.get("protocol") or "TCP"
    if not isinstance(address, str) or not isinstance(protocol, str):
        faults.invalid(INVALID_PORTS, path, "hostIP and protocol must be strings")
        return None

    if number == _NO_HOST_PORT:
        return None
    return HostPort(address, protocol, number)

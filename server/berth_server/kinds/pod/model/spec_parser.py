"""Parses a Pod's spec to a `PodNeeds`. Callers use `spec_cache`, which parses each template only once.

Parsing never raises. A malformed field is reported to `faults`, and becomes the Pod's `fault`, with a path and a
message. A constraint that Berth cannot evaluate becomes a caveat. This module does not read Nodes.

*Points* measure how long a Pod's constraints take to evaluate. A Pod with too many gets a fault.
"""

from collections.abc import Iterator
from dataclasses import replace
from typing import Any, Final

import msgspec

from berth_server.kinds.pod.model import points
from berth_server.kinds.pod.model.affinity import DeclaringPod, parse_affinities
from berth_server.kinds.pod.model.device_needs import claim_entries, extended_requests
from berth_server.kinds.pod.model.disks import inline_disks
from berth_server.kinds.pod.model.features import required_features
from berth_server.kinds.pod.model.node_selectors import compile_node_selector, preferred_nodes
from berth_server.kinds.pod.model.objects import Container, PodSpec, PodStatus, Volume
from berth_server.kinds.pod.model.pod_requests import asked_by
from berth_server.kinds.pod.model.pod_selectors import OwnerReference, controller_of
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

INVALID_SPEC: Final = "InvalidSpec"


_NODE_AFFINITY_PATH: Final = "spec.affinity.nodeAffinity"
_MAX_CONTAINERS: Final = 512


# --- host ports ---------------------------------------------------------------------------------------------------

INVALID_PORTS: Final = "InvalidPorts"
_NO_HOST_PORT: Final = 0
_MAX_PORT: Final = 65535


class PodManifest(msgspec.Struct, frozen=True):
    """The parts of a Pod that are parsed here. Pods from one template have equal manifests.

    This is the key of `spec_cache`, so every field that the parser reads must be in it.
    """

    spec: PodSpec
    kubelet: PodStatus | None
    """The resources that the kubelet reports for a bound Pod."""
    namespace: str
    name: str
    """The Pod's name if it has an ephemeral volume, whose claim is named after the Pod. Otherwise ""."""
    labels: dict[str, str]
    """The Pod's labels if a term reads them. Otherwise empty."""
    controller: OwnerReference | None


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
        runtime_class=spec.runtime_class_name if isinstance(spec.runtime_class_name, str) else "",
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

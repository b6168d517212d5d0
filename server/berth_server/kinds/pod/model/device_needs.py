"""Parses the two ways in which a Pod asks for devices: `spec.resourceClaims`, and extended resources.

An extended resource, such as `nvidia.com/gpu`, may be backed by a DeviceClass. The scheduler then creates a claim for
it, and needs to know which container asks for how many. `kinds.pod.devices` allocates the devices.
"""

from math import ceil
from typing import Any

from berth_server.kinds.pod.model.affinity import mapping
from berth_server.kinds.pod.model.objects import PodSpec
from berth_server.kinds.pod.model.requests import requests_of
from berth_server.objects.faults import Faults
from berth_server.objects.frozen import Frozen
from berth_server.objects.group import ClaimEntry


class ExtendedRequest(Frozen):
    """One container's request for an extended resource, which a DeviceClass may back."""

    resource: str
    count: int
    container: str
    position: int
    """The container's index, with init containers first."""
    rank: int
    """The resource's index among the container's sorted requests."""
    exits: bool
    """Whether the container is an init container that exits before the later ones start."""


def claim_entries(raw: Any, reason: str, faults: Faults) -> tuple[ClaimEntry, ...]:
    """Parse `spec.resourceClaims`. A malformed entry is reported with `reason`."""
    path = "spec.resourceClaims"
    if not isinstance(raw, list | None):
        faults.unsupported(path, raw)
        return ()
    entries = []
    for index, raw_entry in enumerate(raw or ()):
        entry = ClaimEntry.of(dict(mapping(raw_entry, f"{path}[{index}]", faults)))
        if entry is None:
            problem = "set name, and either resourceClaimName or resourceClaimTemplateName"
            faults.invalid(reason, f"{path}[{index}]", problem)
        else:
            entries.append(entry)
    return tuple(entries)


def extended_requests(spec: PodSpec) -> tuple[ExtendedRequest, ...]:
    """Return the containers' requests for extended resources. Malformed amounts are reported elsewhere."""
    init = spec.init_containers or ()
    entries = []
    for position, container in enumerate((*init, *(spec.containers or ()))):
        exits = position < len(init) and container.restart_policy != "Always"
        name = container.name if isinstance(container.name, str) else ""
        requests = requests_of(container.resources, path="", faults=Faults())
        for rank, (resource, amount) in enumerate(sorted(requests.items())):
            is_extended = "/" in resource
            if amount and is_extended:
                entries.append(ExtendedRequest(resource, ceil(amount), name, position, rank, exits))
    return tuple(entries)

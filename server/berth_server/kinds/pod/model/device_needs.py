"""Parses the two ways in which a Pod asks for devices: `spec.resourceClaims`, and extended resources.

An extended resource, such as `nvidia.com/gpu`, may be backed by a DeviceClass. The scheduler then creates a claim for
it, and needs to know which container asks for how many. `kinds.pod.devices` allocates the devices.
"""

from math import ceil
from typing import Any

from berth_server.kinds.pod.model.objects import PodSpec
from berth_server.kinds.pod.model.requests import requests_of
from berth_server.kinds.pod.model.untyped import as_list, as_mapping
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
    """The resource's index among the container's sorted requests.

    With `position`, it names the request in the claim, as in `container-0-request-2`.
    """
    exits: bool
    """Whether the container is an init container that exits before the later ones start."""


def claim_entries(raw: Any, reason: str, faults: Faults) -> tuple[ClaimEntry, ...]:
    """Parse `spec.resourceClaims`. A malformed entry is reported with `reason`."""
    path = "spec.resourceClaims"
    entries = []
    for index, raw_entry in enumerate(as_list(raw, path, faults)):
        entry_path = f"{path}[{index}]"
        fields = as_mapping(raw_entry, entry_path, faults)
        entry = ClaimEntry.of(dict(fields))
        if entry is None:
            faults.invalid(reason, entry_path, "set name, and either resourceClaimName or resourceClaimTemplateName")
        else:
            entries.append(entry)
    return tuple(entries)


def extended_requests(spec: PodSpec) -> tuple[ExtendedRequest, ...]:
    """Return the containers' requests for extended resources. Malformed amounts are reported elsewhere."""
    init_containers = spec.init_containers or ()
    all_containers = (*init_containers, *(spec.containers or ()))
    entries = []
    for position, container in enumerate(all_containers):
        is_init = position < len(init_containers)
        exits = is_init and container.restart_policy != "Always"
        name = container.name if isinstance(container.name, str) else ""

        requests = requests_of(container.resources, path="", faults=Faults())
        for rank, resource in enumerate(sorted(requests)):
            amount = requests[resource]
            is_extended = "/" in resource
            if amount and is_extended:
                entries.append(ExtendedRequest(resource, ceil(amount), name, position, rank, exits))
    return tuple(entries)

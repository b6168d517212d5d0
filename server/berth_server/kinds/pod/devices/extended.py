"""Turns a Pod's requests for extended resources into a ResourceClaim, for the Nodes that do not advertise them.

A container may ask for `example.com/gpu: 2`. A Node with a device plugin lists that resource as allocatable, and
NodeResourcesFit checks it. On other Nodes, a DeviceClass with `extendedResourceName: example.com/gpu` can back the
resource: the scheduler then creates a claim for two devices of that class. This module only builds the claim, and
`claim_writes` creates it. It answers three questions, in this order:

1. Which of the Pod's resources does Berth serve with devices? `delegated_resources`.
2. Which claim does the Pod need on which Nodes? That depends on what each Node lacks: `claims_needed_by_nodes`.
3. Which container gets which of the claim's devices? Init containers borrow from later ones, so the claim may be
   smaller than the sum of the requests: `_share_between_containers`.
"""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from functools import lru_cache
from hashlib import sha256
from typing import Final, NamedTuple

import msgspec
import numpy as np

from berth_server.kinds.pod.devices.claims import Claim, Class, Requests, requests_of
from berth_server.kinds.pod.devices.cost_limit import first_limitation
from berth_server.kinds.pod.devices.index import DeviceIndex
from berth_server.kinds.pod.devices.objects import DeviceClaim, DeviceRequest, ExactRequest
from berth_server.kinds.pod.devices.resources import unlisted_resource, why_claims_unwritable, why_extended_unsupported
from berth_server.kinds.pod.devices.stored import to_json
from berth_server.kinds.pod.model.device_needs import ExtendedRequest
from berth_server.kinds.pod.model.node_selectors import Mask
from berth_server.kinds.pod.model.pod import routing_of
from berth_server.kinds.pod.model.spec import needs_of
from berth_server.objects.item import Item
from berth_server.state.view import View

_MAX_PREFIX: Final = 38
"""The characters of a Pod's name that fit into a claim name of 63 characters."""


class RequestMapping(msgspec.Struct, frozen=True, rename="camel"):
    """An entry of a Pod's `status.extendedResourceClaimStatus.requestMappings`."""

    container_name: str
    resource_name: str
    request_name: str


class ExtendedClaim(msgspec.Struct, frozen=True):
    """The spec of the claim for a Pod's extended resources, and the containers that get each request's devices."""

    devices: DeviceClaim
    mappings: list[RequestMapping]


class ClaimNeed(NamedTuple):
    """The claim for extended resources that a Pod needs on some of the Nodes."""

    nodes: Mask
    claim: Claim | None
    """None if these Nodes advertise all the resources themselves."""
    spec_json: str
    """The claim's ExtendedClaim as JSON, or empty without a claim."""


class _BackedResource(NamedTuple):
    """An extended resource, and the name of the DeviceClass that backs it."""

    resource: str
    class_name: str


class _ContainerUse(NamedTuple):
    """Says that a container gets the devices of one request of the claim."""

    container: str
    request: ExtendedRequest


def nodes_lacking_resource(view: View, resource: str) -> Mask:
    """Return the mask of the Nodes whose allocatable amount of a resource is zero or missing."""
    resource_index = view.columns.resources.get(resource)
    if resource_index is None:  # no Node has the resource
        return np.ones(len(view.columns), np.bool_)
    is_lacking: Mask = view.columns.capacity[resource_index] <= 0
    return is_lacking


def backing_classes(item: Item, view: View) -> dict[str, Class]:
    """Return the backing class of each extended resource that the Pod requests and that some Node lacks."""
    index = view.index(DeviceIndex)
    if not index.classes:
        return {}
    resources = {request.resource for request in needs_of(item).extended}
    classes = {}
    for resource in sorted(resources):
        device_class = index.backing_class(resource)
        if device_class is not None and nodes_lacking_resource(view, resource).any():
            classes[resource] = device_class
    return classes


def why_claims_cannot_serve(view: View) -> str:
    """Return why this cluster cannot serve extended resources with claims, or "" if it can."""
    if reason := why_claims_unwritable(view):
        return reason
    # If the feature gate for extended resources is off, the API server drops `extendedResourceName`, and also the Pod's
    # status that names the claim. A Pod can still request `deviceclass.resource.kubernetes.io/<class>`, which every
    # class backs implicitly, but that Pod could never be bound.
    if view.index(DeviceIndex).has_extended_resource_name():
        return ""  # the gate must be on
    return why_extended_unsupported(view)


def delegated_resources(item: Item, view: View) -> Mapping[str, Class]:
    """Return the Pod's extended resources for which Berth allocates devices, each with its class.

    NodeResourcesFit leaves these resources to DynamicResources on the Nodes that lack them.
    """
    # `allocates` is False for Berth's own Pods if the configuration turns device allocation off.
    if not needs_of(item).extended or not routing_of(item).allocates:
        return {}
    classes = backing_classes(item, view)
    if not classes:
        return {}
    if unlisted_resource(view) or why_claims_cannot_serve(view):
        return {}  # Berth cannot list the devices, or the cluster cannot take such a claim
    return {resource: device_class for resource, device_class in classes.items() if _can_evaluate(device_class)}


def _can_evaluate(device_class: Class) -> bool:
    """Whether Berth knows all fields of the class, and can evaluate its selectors."""
    return not device_class.alpha and not first_limitation(device_class.selectors)


def find_extended_claim(index: DeviceIndex, item: Item) -> Claim | None:
    """Return the claim that a scheduler has created for the Pod's extended resources, or None."""
    for claim in index.claims_owned_or_used_by(item.uid):
        if claim.stored.extended and claim.stored.controller == item.uid:
            return claim
    return None


def claims_needed_by_nodes(item: Item, view: View, classes: Mapping[str, Class]) -> Iterator[ClaimNeed]:
    """Group the Nodes by which of the resources in `classes` they lack, and yield what the Pod needs on each group."""
    for lacked_resources, rows in _group_nodes_by_lack(view, classes).items():
        if not lacked_resources:
            yield ClaimNeed(rows, claim=None, spec_json="")
            continue
        requests, spec_json = _build_spec(needs_of(item).extended, lacked_resources)
        resource_names = ", ".join(lacked.resource for lacked in lacked_resources)
        origin = f"extended resource {resource_names}"
        claim = Claim(item.namespace, _claim_name(item, spec_json), requests, origin=origin)
        yield ClaimNeed(rows, claim, spec_json)


def _group_nodes_by_lack(view: View, classes: Mapping[str, Class]) -> dict[tuple[_BackedResource, ...], Mask]:
    """Return the mask of each group of Nodes, by the resources that these Nodes lack. No group is empty."""
    all_nodes = np.ones(len(view.columns), np.bool_)
    groups: dict[tuple[_BackedResource, ...], Mask] = {(): all_nodes}
    for resource, device_class in classes.items():
        # Each resource splits every group in two: the Nodes that have the resource, and those that lack it.
        backed = _BackedResource(resource, device_class.name)
        lacks_resource = nodes_lacking_resource(view, resource)
        with_resource = {lacked: rows & ~lacks_resource for lacked, rows in groups.items()}
        without_resource = {(*lacked, backed): rows & lacks_resource for lacked, rows in groups.items()}
        halves = with_resource | without_resource
        groups = {lacked: rows for lacked, rows in halves.items() if rows.any()}
    return groups


def _claim_name(item: Item, spec_json: str) -> str:
    """Derive the name from the Pod and the spec, so that a repeated creation cannot make a second claim."""
    digest = sha256(f"{item.uid}{spec_json}".encode()).hexdigest()[:5]
    prefix = item.name[:_MAX_PREFIX].rstrip(".-")
    return f"{prefix}-extended-resources-{digest}"


@lru_cache(maxsize=256)
def _build_spec(pod_requests: Sequence[ExtendedRequest], resources: Sequence[_BackedResource]) -> tuple[Requests, str]:
    """Build the spec of the claim for these resources. Return its parsed requests, and its ExtendedClaim as JSON."""
    device_requests: list[DeviceRequest] = []
    mappings: list[RequestMapping] = []
    for resource, class_name in resources:
        container_requests = [request for request in pod_requests if request.resource == resource]
        claim_requests, uses = _share_between_containers(container_requests)
        for request in claim_requests:
            exactly = ExactRequest(device_class_name=class_name, allocation_mode="ExactCount", count=request.count)
            device_requests.append(DeviceRequest(_request_name(request), exactly))
        mappings += [RequestMapping(use.container, resource, _request_name(use.request)) for use in uses]

    devices = DeviceClaim(sorted(device_requests, key=lambda request: request.name))
    return requests_of(devices), to_json(ExtendedClaim(devices, mappings))


def _share_between_containers(requests: Sequence[ExtendedRequest]) -> tuple[list[ExtendedRequest], list[_ContainerUse]]:
    """Decide which devices each container gets of one resource. Return the claim's requests, and who uses them.

    An init container exits before the later containers start, so it borrows their devices. All init containers that
    need more than they can borrow share one extra request, for the largest shortfall. For example, if an init container
    asks for 3 GPUs and the main container for 2, the claim has one request for 2 and one for 1.
    """
    # `exits` is True for an init container, unless it is a sidecar.
    lasting_requests = [request for request in requests if not request.exits]
    init_requests = [request for request in requests if request.exits]
    lenders_of = {request: _find_lenders(request, lasting_requests) for request in init_requests}
    extra_request = _request_for_largest_shortfall(lenders_of)

    uses = [_ContainerUse(request.container, request) for request in lasting_requests]
    for borrower, lenders in lenders_of.items():
        uses += [_ContainerUse(borrower.container, lender) for lender in lenders]
        if extra_request is not None and _shortfall(borrower, lenders) > 0:
            uses.append(_ContainerUse(borrower.container, extra_request))

    if extra_request is None:
        return lasting_requests, uses
    return [*lasting_requests, extra_request], uses


def _find_lenders(borrower: ExtendedRequest, lasting_requests: Sequence[ExtendedRequest]) -> list[ExtendedRequest]:
    """Return the requests of later containers that an init container borrows: the first ones that cover its count."""
    lenders: list[ExtendedRequest] = []
    for request in lasting_requests:
        starts_later = request.position > borrower.position
        if starts_later and _shortfall(borrower, lenders) > 0:
            lenders.append(request)
    return lenders


def _shortfall(borrower: ExtendedRequest, lenders: Sequence[ExtendedRequest]) -> int:
    """Return how many more devices an init container needs than it borrows."""
    return borrower.count - sum(lender.count for lender in lenders)


def _request_for_largest_shortfall(
    lenders_of: Mapping[ExtendedRequest, Sequence[ExtendedRequest]],
) -> ExtendedRequest | None:
    """Return the extra request that the init containers share, or None if each can borrow enough."""
    shortfall_requests = []
    for borrower, lenders in lenders_of.items():
        shortfall = _shortfall(borrower, lenders)
        if shortfall > 0:
            shortfall_requests.append(replace(borrower, count=shortfall))
    return max(shortfall_requests, key=lambda request: request.count, default=None)


def _request_name(request: ExtendedRequest) -> str:
    """Name a request by the index of its container, and of the resource among that container's requests."""
    return f"container-{request.position}-request-{request.rank}"

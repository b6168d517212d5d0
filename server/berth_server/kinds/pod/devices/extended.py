"""Turns a Pod's requests for extended resources into a ResourceClaim, for the Nodes that do not advertise them.

A container may ask for `example.com/gpu: 2`. A Node with a device plugin lists that resource as allocatable, and
NodeResourcesFit checks it. On other Nodes, a DeviceClass with `extendedResourceName: example.com/gpu` can *back* the
resource: the scheduler then creates a claim for two devices of that class. This module decides which resources are
served in that way, and builds the claim. `claim_writes` creates it.
"""

from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import replace
from functools import lru_cache
from hashlib import sha256
from typing import Final

import msgspec
import numpy as np

from berth_server.kinds.pod.devices.claims import Claim, Class, Requests, requests_of
from berth_server.kinds.pod.devices.cost_limit import first_limitation
from berth_server.kinds.pod.devices.index import DeviceIndex
from berth_server.kinds.pod.devices.objects import DeviceClaim, DeviceRequest, ExactRequest
from berth_server.kinds.pod.devices.resources import unlisted, unwritable, without_extended
from berth_server.kinds.pod.devices.stored import to_json
from berth_server.kinds.pod.model.device_needs import ExtendedRequest
from berth_server.kinds.pod.model.node_masks import Mask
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


def lacking(view: View, resource: str) -> Mask:
    """Return the mask of the Nodes whose allocatable amount of a resource is zero or missing."""
    index = view.columns.resources.get(resource)
    return np.ones(len(view.columns), np.bool_) if index is None else view.columns.capacity[index] <= 0


def backed(item: Item, view: View) -> dict[str, Class]:
    """Return the backing class of each extended resource that the Pod requests and that some Node lacks."""
    index = view.index(DeviceIndex)
    backings = (
        (name, index.backing(name)) for name in sorted({request.resource for request in needs_of(item).extended})
    )
    return {
        name: device_class for name, device_class in backings if device_class is not None and lacking(view, name).any()
    }


def unavailable(view: View) -> str:
    """Return why this cluster cannot serve extended resources with claims, or "" if it can."""
    # With its feature gate off, the API server drops `extendedResourceName`, and also the Pod's status that names the
    # claim. Only the implicit name of a class would then get this far, and its Pod could never be bound.
    is_enabled = view.index(DeviceIndex).names_extended_resource()
    return unwritable(view) or ("" if is_enabled else without_extended(view))


def delegated(item: Item, view: View) -> Mapping[str, Class]:
    """Return the Pod's extended resources for which Berth allocates devices, each with its class.

    NodeResourcesFit leaves these resources to DynamicResources on the Nodes that lack them.
    """
    # `allocates` is False for Berth's own Pods if the configuration turns device allocation off.
    if not needs_of(item).extended or not routing_of(item).allocates:
        return {}
    backing = backed(item, view)
    if not backing:
        return {}
    if unlisted(view) or unavailable(view):
        return {}  # Berth cannot list the devices, or the cluster cannot take such a claim
    # Leave out the classes that Berth cannot evaluate, because of an unknown field or a selector.
    return {
        name: device_class
        for name, device_class in backing.items()
        if not device_class.alpha and not first_limitation(device_class.selectors)
    }


def variants(item: Item, view: View, classes: Mapping[str, Class]) -> Iterator[tuple[Mask, Claim | None, str]]:
    """Group the Nodes by which of the resources in `classes` they lack.

    Yield each group's mask, the claim that the Pod needs there, and the claim's ExtendedClaim as JSON. For the Nodes
    that lack nothing, the claim is None and the JSON is empty.
    """
    # A key lists the (resource, class name) pairs that its Nodes lack. Each resource splits every group in two.
    parts: dict[tuple[tuple[str, str], ...], Mask] = {(): np.ones(len(view.columns), np.bool_)}
    for name, device_class in classes.items():
        lacks = lacking(view, name)
        split = {lacked: rows & ~lacks for lacked, rows in parts.items()}
        split |= {(*lacked, (name, device_class.name)): rows & lacks for lacked, rows in parts.items()}
        parts = {lacked: rows for lacked, rows in split.items() if rows.any()}
    for lacked, rows in parts.items():
        if not lacked:
            yield rows, None, ""
            continue
        requests, text = _claim(needs_of(item).extended, lacked)
        # The name follows from the Pod and the spec, so a repeated creation cannot make a second claim.
        digest = sha256(f"{item.uid}{text}".encode()).hexdigest()[:5]
        name = f"{item.name[:_MAX_PREFIX].rstrip('.-')}-extended-resources-{digest}"
        origin = f"extended resource {', '.join(resource for resource, _ in lacked)}"
        yield rows, Claim(item.namespace, name, requests, origin=origin), text


def existing(index: DeviceIndex, item: Item) -> Claim | None:
    """Return the claim that a scheduler has created for the Pod's extended resources, or None."""
    own = (claim for claim in index.linked(item.uid) if claim.stored.extended and claim.stored.controller == item.uid)
    return next(own, None)


@lru_cache(maxsize=256)
def _claim(asked: Sequence[ExtendedRequest], classes: Collection[tuple[str, str]]) -> tuple[Requests, str]:
    """Build the claim for the (resource, class name) pairs `classes`.

    Return its requests, and its ExtendedClaim JSON.
    """
    requests: list[DeviceRequest] = []
    mappings: list[RequestMapping] = []
    for resource, class_name in classes:
        of_resource = [request for request in asked if request.resource == resource]
        needed, uses = _shared_between_containers(of_resource)
        requests += [
            DeviceRequest(
                _name(request),
                ExactRequest(device_class_name=class_name, allocation_mode="ExactCount", count=request.count),
            )
            for request in needed
        ]
        mappings += [RequestMapping(user.container, resource, _name(request)) for user, request in uses]
    devices = DeviceClaim(sorted(requests, key=lambda request: request.name))
    return requests_of(devices), to_json(ExtendedClaim(devices, mappings))


def _shared_between_containers(
    asked: Sequence[ExtendedRequest],
) -> tuple[list[ExtendedRequest], list[tuple[ExtendedRequest, ExtendedRequest]]]:
    """Decide which devices each container gets of one resource.

    Return the requests that the claim needs, and pairs of a container's request and a claim request that serves it.

    An init container exits before the later containers start, so it borrows their devices. All init containers that
    need more than they can borrow share one extra request, for the largest shortfall. For example, if an init container
    asks for 3 GPUs and the main container for 2, the claim has one request for 2 and one for 1.
    """
    # `exits` is True for an init container, unless it is a sidecar.
    lasting = [request for request in asked if not request.exits]
    uses = [(request, request) for request in lasting]
    borrowed = {request: _borrowed(request, lasting) for request in asked if request.exits}
    shortfall = {
        request: request.count - sum(lender.count for lender in lenders) for request, lenders in borrowed.items()
    }
    extra = [replace(request, count=count) for request, count in shortfall.items() if count > 0]
    largest = [max(extra, key=lambda request: request.count)] if extra else []  # one request at most
    for borrower, lenders in borrowed.items():
        uses += [(borrower, lender) for lender in lenders]
        if shortfall[borrower] > 0:
            uses += [(borrower, lender) for lender in largest]
    return [*lasting, *largest], uses


def _borrowed(init: ExtendedRequest, lasting: Sequence[ExtendedRequest]) -> list[ExtendedRequest]:
    """Return the requests of later containers that an init container borrows: the first ones that cover its count."""
    wanted: list[ExtendedRequest] = []
    for request in lasting:
        if request.position > init.position and sum(other.count for other in wanted) < init.count:
            wanted.append(request)
    return wanted


def _name(request: ExtendedRequest) -> str:
    """Name a request by the index of its container, and of the resource among that container's requests."""
    return f"container-{request.position}-request-{request.rank}"

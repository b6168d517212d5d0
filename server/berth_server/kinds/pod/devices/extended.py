"""Turns extended resources that a DeviceClass backs into a claim, for the Nodes that do not advertise them."""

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
    """Return the Nodes that have none of a resource as allocatable."""
    index = view.columns.resources.get(resource)
    return np.ones(len(view.columns), np.bool_) if index is None else view.columns.capacity[index] <= 0


def backed(item: Item, view: View) -> dict[str, Class]:
    """Return the class of each requested resource that a class backs and that some Node lacks."""
    index = view.index(DeviceIndex)
    backings = (
        (name, index.backing(name)) for name in sorted({request.resource for request in needs_of(item).extended})
    )
    return {name: owner for name, owner in backings if owner is not None and lacking(view, name).any()}


def unavailable(view: View) -> str:
    """Return why the cluster cannot give devices to an extended resource, or ""."""
    # With its feature gate off, the API server drops `extendedResourceName`, and also the Pod's status that names the
    # claim. Only the implicit name of a class would then get this far, and its Pod could never be bound.
    is_enabled = view.index(DeviceIndex).names_extended_resource()
    return unwritable(view) or ("" if is_enabled else without_extended(view))


def delegated(item: Item, view: View) -> Mapping[str, Class]:
    """Return the resources for which Berth allocates devices. NodeResourcesFit skips them where a Node lacks them."""
    if not needs_of(item).extended or not routing_of(item).allocates:
        return {}
    backing = backed(item, view)
    if not backing or unlisted(view) or unavailable(view):
        return {}
    return {
        name: device_class
        for name, device_class in backing.items()
        if not device_class.alpha and not first_limitation(device_class.selectors)
    }


def variants(item: Item, view: View, classes: Mapping[str, Class]) -> Iterator[tuple[Mask, Claim | None, str]]:
    """Split the Nodes by the resources that they lack. Yield each part with its claim and ExtendedClaim, if any."""
    parts: dict[tuple[tuple[str, str], ...], Mask] = {(): np.ones(len(view.columns), np.bool_)}
    for name, owner in classes.items():
        lacks = lacking(view, name)
        split = {key: rows & ~lacks for key, rows in parts.items()}
        split |= {(*key, (name, owner.name)): rows & lacks for key, rows in parts.items()}
        parts = {key: rows for key, rows in split.items() if rows.any()}
    for key, rows in parts.items():
        if not key:
            yield rows, None, ""
            continue
        requests, text = _claim(needs_of(item).extended, key)
        # The name follows from the Pod and the spec, so a repeated creation cannot make a second claim.
        digest = sha256(f"{item.uid}{text}".encode()).hexdigest()[:5]
        name = f"{item.name[:_MAX_PREFIX].rstrip('.-')}-extended-resources-{digest}"
        origin = f"extended resource {', '.join(resource for resource, _ in key)}"
        yield rows, Claim(item.namespace, name, requests, origin=origin), text


def existing(index: DeviceIndex, item: Item) -> Claim | None:
    """Return the claim that a scheduler has created for the Pod's extended resources, or None."""
    own = (claim for claim in index.linked(item.uid) if claim.stored.extended and claim.stored.controller == item.uid)
    return next(own, None)


@lru_cache(maxsize=256)
def _claim(asked: Sequence[ExtendedRequest], classes: Collection[tuple[str, str]]) -> tuple[Requests, str]:
    requests: list[DeviceRequest] = []
    mappings: list[RequestMapping] = []
    for resource, owner in classes:
        own = [request for request in asked if request.resource == resource]
        needed, uses = _shared_between_containers(own)
        requests += [
            DeviceRequest(_name(request), ExactRequest("", owner, allocation_mode="ExactCount", count=request.count))
            for request in needed
        ]
        mappings += [RequestMapping(user.container, resource, _name(request)) for user, request in uses]
    devices = DeviceClaim(sorted(requests, key=lambda request: request.name))
    return requests_of(devices), to_json(ExtendedClaim(devices, mappings))


def _shared_between_containers(
    asked: Sequence[ExtendedRequest],
) -> tuple[list[ExtendedRequest], list[tuple[ExtendedRequest, ExtendedRequest]]]:
    """Return the requests that a claim needs for one resource, and pairs of a container's request and one of those.

    An init container borrows the devices of the containers that start after it. All init containers that need more
    share one request for the largest difference.
    """
    lasting = [request for request in asked if not request.exits]
    uses = [(request, request) for request in lasting]
    borrowed = {request: _borrowed(request, lasting) for request in asked if request.exits}
    short = {request: request.count - sum(other.count for other in others) for request, others in borrowed.items()}
    extra = [replace(request, count=count) for request, count in short.items() if count > 0]
    largest = [max(extra, key=lambda request: request.count)] if extra else []
    for borrower, others in borrowed.items():
        uses += [(borrower, other) for other in others]
        if short[borrower] > 0:
            uses += [(borrower, other) for other in largest]
    return [*lasting, *largest], uses


def _borrowed(init: ExtendedRequest, lasting: Sequence[ExtendedRequest]) -> list[ExtendedRequest]:
    wanted: list[ExtendedRequest] = []
    for request in lasting:
        if request.position > init.position and sum(other.count for other in wanted) < init.count:
            wanted.append(request)
    return wanted


def _name(request: ExtendedRequest) -> str:
    return f"container-{request.position}-request-{request.rank}"

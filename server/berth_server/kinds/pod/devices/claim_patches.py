"""Builds the single writes that create, allocate, reserve, free and delete a ResourceClaim. It sends nothing.

`claim_writes` decides which of these writes a bind needs. Each write to an existing claim carries the UID and version
that Berth has seen.

Finalizers and consumers are written with an `ExactPatch`. That has the new list in protobuf as well as in JSON, for a
claim whose raw JSON a merge patch would change.
"""

from collections.abc import Sequence
from typing import Any, Final

import msgspec

from berth_server.kinds.pod.devices.claims import Claim
from berth_server.kinds.pod.devices.objects import Consumer, DeviceClaim
from berth_server.kinds.pod.devices.stored import EXTENDED_ANNOTATION, ResourceClaim
from berth_server.objects import wire
from berth_server.objects.assumptions import ClaimKey
from berth_server.objects.item import Item
from berth_server.objects.writes import CreateObject, DeleteObject, ExactPatch, ObjectWrite, PatchObject

FINALIZER: Final = "resource.kubernetes.io/delete-protection"
"""A scheduler adds this finalizer to a claim when it allocates the claim."""
_FINALIZERS_PATH: Final = (1, 14)
"""The protobuf field numbers of `metadata.finalizers`."""
_RESERVED_FOR_PATH: Final = (3, 2)
"""The protobuf field numbers of `status.reservedFor`."""


def create_extended_claim(item: Item, key: ClaimKey, devices: DeviceClaim) -> ObjectWrite:
    """Return the write that creates the claim for a Pod's extended resources, such as `example.com/gpu`."""
    namespace, name = key
    owner = {"apiVersion": "v1", "kind": item.kind, "name": item.name, "uid": item.uid, "controller": True}
    body = {
        "metadata": {"ownerReferences": [owner], "annotations": {EXTENDED_ANNOTATION: "true"}},
        "spec": {"devices": msgspec.to_builtins(devices)},
    }
    return CreateObject(ResourceClaim.kind, namespace, name, uid="", version=0, body=body)


def store_allocation(claim: Claim, allocation: dict[str, Any], consumer: Consumer) -> list[ObjectWrite]:
    """Return the writes that add the finalizer, and then store the allocation with its first consumer."""
    writes = []
    if FINALIZER not in claim.finalizers:
        writes.append(_set_finalizers(claim, [*claim.finalizers, FINALIZER]))
    status = {"allocation": allocation, "reservedFor": [msgspec.to_builtins(consumer)]}
    writes.append(_patch_status(claim, status))
    return writes


def set_consumers(claim: Claim, consumers: Sequence[Consumer]) -> ObjectWrite:
    """Return the write that replaces `status.reservedFor`."""
    body: dict[str, Any] = {"status": {"reservedFor": msgspec.to_builtins(consumers) or None}}
    # The keys are the protobuf field numbers of a ResourceClaimConsumerReference.
    values = [
        wire.strings({1: consumer.api_group, 3: consumer.resource, 4: consumer.name, 5: consumer.uid})
        for consumer in consumers
    ]
    return ExactPatch(*_identity_of(claim), body, subresource="status", path=_RESERVED_FOR_PATH, values=values)


def deallocation_write(claim: Claim) -> ObjectWrite:
    """Return the write that frees a claim's devices."""
    # In a merge patch, None removes a field.
    return _patch_status(claim, {"allocation": None, "reservedFor": None, "devices": None})


def deletion_writes(claim: Claim) -> list[ObjectWrite]:
    """Return the writes that remove the finalizer from a claim for extended resources, and delete the claim."""
    writes = []
    if FINALIZER in claim.finalizers:
        other_finalizers = [finalizer for finalizer in claim.finalizers if finalizer != FINALIZER]
        writes.append(_set_finalizers(claim, other_finalizers))
    if not claim.stored.deleting:
        writes.append(DeleteObject(*_identity_of(claim)))
    return writes


def _patch_status(claim: Claim, status: dict[str, Any]) -> ObjectWrite:
    return PatchObject(*_identity_of(claim), {"status": status}, subresource="status")


def _set_finalizers(claim: Claim, finalizers: Sequence[str]) -> ObjectWrite:
    body = {"metadata": {"finalizers": finalizers}}
    values = [finalizer.encode() for finalizer in finalizers]
    return ExactPatch(*_identity_of(claim), body, subresource="", path=_FINALIZERS_PATH, values=values)


def _identity_of(claim: Claim) -> tuple[str, str, str, str, int]:
    """Return the first arguments of an ObjectWrite: the claim's kind, namespace, name, UID and version."""
    return ResourceClaim.kind, claim.namespace, claim.name, claim.uid, claim.version

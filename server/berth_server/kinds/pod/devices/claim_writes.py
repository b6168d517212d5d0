"""PreBind for devices: computes the writes that allocate, reserve and release ResourceClaims. It sends nothing.

Reserve has recorded the chosen devices of each claim in an assumption. The binder calls `next_step` repeatedly, and
each call compares the assumptions with the view. A claim goes through these steps:

1. If the claim is for extended resources, create it.
2. Add the finalizer, and write the allocation with the Pod or its PodGroup as the consumer. A claim that is allocated
   already gets only the further consumer.
3. Wait until the driver reports the binding conditions of the devices, if they have any.
4. If the claim is for extended resources, name it in the Pod's status.

If the Pod is not bound after all, `roll_back` undoes the writes.
"""

from collections.abc import Iterator, Sequence
from datetime import UTC, datetime
from typing import Any, Final

import msgspec

from berth_server.framework.binding import Await, Fail, PreBindStep, Send
from berth_server.kinds.pod.devices.allocation import as_status, chosen_options
from berth_server.kinds.pod.devices.allocator import DeviceSearch
from berth_server.kinds.pod.devices.claims import Claim, allocation_of
from berth_server.kinds.pod.devices.conditions import awaited_condition, failed_device, unready_devices
from berth_server.kinds.pod.devices.extended import ExtendedClaim
from berth_server.kinds.pod.devices.index import DeviceIndex
from berth_server.kinds.pod.devices.layout import selected
from berth_server.kinds.pod.devices.objects import Allocation, Consumer
from berth_server.kinds.pod.devices.pod_claims import PodClaim, group_of, pod_claims
from berth_server.kinds.pod.devices.reasons import DeviceRefusal
from berth_server.kinds.pod.devices.stored import EXTENDED_ANNOTATION, ResourceClaim
from berth_server.kinds.pod.devices.usage import devices_of
from berth_server.kinds.pod.model.pod import routing_of
from berth_server.kinds.pod.model.spec import DYNAMIC_RESOURCES
from berth_server.objects import wire
from berth_server.objects.assumptions import Assumption, Assumptions
from berth_server.objects.clock import SECOND
from berth_server.objects.item import Item
from berth_server.objects.timestamps import format_time, micros
from berth_server.objects.writes import CreateObject, DeleteObject, ExactPatch, ObjectWrite, PatchObject, StatusPatch
from berth_server.state.view import View

FINALIZER: Final = "resource.kubernetes.io/delete-protection"
_POD_STATUS: Final = "extendedResourceClaimStatus"
_FINALIZERS: Final = (1, 14)
"""The protobuf field numbers of `metadata.finalizers`."""
_RESERVED_FOR: Final = (3, 2)
"""The protobuf field numbers of `status.reservedFor`."""
_specs: Final = msgspec.json.Decoder(ExtendedClaim)


def next_step(item: Item, node: str, assumed: Assumptions, view: View, wall: int, timeout: float) -> PreBindStep:
    """Return the next step of PreBind, or None if the Pod may be bound. All writes come before any waiting.

    `wall` is the time in microseconds. A device has `timeout` seconds from its allocation to meet its binding
    conditions.
    """
    own = pod_claims(item, view)
    row = view.columns.row_of_name.get(node)
    if isinstance(own, DeviceRefusal):
        return Fail(own.message)
    if row is None:
        return Fail(f"Node {node} is gone")
    by_key = {pod_claim.claim.key: pod_claim for pod_claim in own}
    steps: list[PreBindStep] = []
    for assumption in assumed:
        # An assumption without a UID, about a claim that the Pod's spec does not list, is for extended resources.
        if assumption.claim not in by_key and not devices_of(assumption).uid:
            steps.append(_extended_step(item, row, assumption, view, wall, timeout))
        else:
            steps.append(_step(item, row, by_key.get(assumption.claim), assumption, view, wall, timeout))
    sends = [step for step in steps if isinstance(step, Send)]
    writes = [write for step in sends for write in step.writes]
    failure = next((step for step in steps if isinstance(step, Fail)), None)
    if failure is not None:
        return failure
    if writes:
        return Send(writes)
    return next((step for step in steps if step is not None), None)  # the first claim that must be awaited


def roll_back(item: Item, assumed: Assumptions, view: View) -> Iterator[ObjectWrite]:
    """Yield the writes that undo PreBind.

    A claim for extended resources is deleted. A claim that no other Pod needs is deallocated, to free its devices. Any
    other claim only loses this Pod as a consumer.
    """
    for assumption in assumed:
        claim = view.index(DeviceIndex).claims.get(assumption.claim)
        if claim is None or not claim.is_meant_by(devices_of(assumption).uid):
            continue  # the claim is gone, or another of the same name has replaced it
        if claim.stored.extended and claim.stored.controller == item.uid:
            yield from deleted(claim)
        # A scheduler adds the finalizer when it allocates a claim.
        elif is_idle(item, claim, view) and FINALIZER in claim.finalizers:
            yield deallocated(claim)
        elif any(consumer.uid == item.uid for consumer in claim.consumers):
            yield _reserved_for(claim, [consumer for consumer in claim.consumers if consumer.uid != item.uid])


def is_idle(item: Item, claim: Claim, view: View) -> bool:
    """Whether a claim is allocated, but no placed Pod depends on that allocation.

    No other reservation may use the claim. Its consumers may be this Pod, members of the Pod's group that are not
    placed, and the group itself if none of its members is placed.
    """
    if claim.allocation is None or claim.key in view.assumed(DYNAMIC_RESOURCES):
        return False
    others = {consumer.uid for consumer in claim.consumers} - {item.uid}
    if others and (group := group_of(item, view)) is not None:
        members = view.members(group)
        waiting = {uid for uid in members if not view.is_placed(uid)}
        others -= waiting
        if waiting == members:
            others.discard(group.uid)
    return not others


def deallocated(claim: Claim) -> ObjectWrite:
    """Return the write that frees a claim's devices."""
    status = {"allocation": None, "reservedFor": None, "devices": None}  # in a merge patch, None removes a field
    return PatchObject(*_target(claim), {"status": status}, subresource="status")


def deleted(claim: Claim) -> list[ObjectWrite]:
    """Return the writes that remove the finalizer from a claim for extended resources, and delete the claim."""
    kept = [finalizer for finalizer in claim.finalizers if finalizer != FINALIZER]
    unprotect = [] if kept == claim.finalizers else [_with_finalizers(claim, kept)]
    return unprotect if claim.stored.deleting else [*unprotect, DeleteObject(*_target(claim))]


def _step(
    item: Item, row: int, pod_claim: PodClaim | None, assumption: Assumption, view: View, wall: int, timeout: float
) -> PreBindStep:
    """Return the next step for one claim, or None if it is ready. `pod_claim` is None if the Pod no longer has it."""
    assumed = devices_of(assumption)
    if pod_claim is None or not pod_claim.claim.is_meant_by(assumed.uid):
        return Fail(f"claim {'/'.join(assumption.claim)} was replaced")
    claim = pod_claim.claim
    group = pod_claim.group
    consumer = (
        Consumer(api_group="", resource="pods", name=item.name, uid=item.uid)
        if group is None
        else Consumer(api_group="scheduling.k8s.io", resource="podgroups", name=group.name, uid=group.uid)
    )
    if claim.allocation is None:
        return _allocate(claim, assumption, consumer, row, view, wall)
    if not selected(claim.allocation.node_selector, view)[row]:
        return Fail(f"{claim.title} was allocated for other Nodes in the meantime")
    if failure := failed_device(claim, claim.allocation, view.index(DeviceIndex)):
        # After a refusal, the next attempt prefers other devices.
        return Fail(failure, is_refusal=True, devices=unready_devices(claim))
    if not pod_claim.is_reserved(item):
        return Send([_reserved_for(claim, [*claim.consumers, consumer])])
    if awaited := awaited_condition(claim):
        allocated_at = micros(claim.allocation.allocation_timestamp) or wall
        if wall - allocated_at > timeout * SECOND:
            message = f"device binding timeout: waited {timeout:.0f} s for {awaited}"
            return Fail(message, is_refusal=True, devices=unready_devices(claim))
        return Await(awaited, uids=[claim.uid], devices=unready_devices(claim), timeout=timeout)
    return None


def _extended_step(item: Item, row: int, assumption: Assumption, view: View, wall: int, timeout: float) -> PreBindStep:
    """Create, allocate and await the claim for extended resources, and then name it in the Pod's status."""
    assumed = devices_of(assumption)
    name_in_status = routing_of(item).extended_claim
    # This Node needs no claim, so remove the name that an earlier attempt has left in the Pod's status.
    if not assumed.extended:
        return Send([StatusPatch({_POD_STATUS: None})]) if name_in_status else None
    spec = _specs.decode(assumed.extended)
    claim = view.index(DeviceIndex).claims.get(assumption.claim)
    if claim is None:
        owner = {"apiVersion": "v1", "kind": item.kind, "name": item.name, "uid": item.uid, "controller": True}
        metadata = {"ownerReferences": [owner], "annotations": {EXTENDED_ANNOTATION: "true"}}
        body = {"metadata": metadata, "spec": {"devices": msgspec.to_builtins(spec.devices)}}
        return Send([CreateObject(ResourceClaim.kind, *assumption.claim, uid="", version=0, body=body)])
    if claim.stored.controller != item.uid or claim.stored.deleting:
        return Fail(f"{claim.title} is being deleted or belongs to another Pod")
    step = _step(item, row, PodClaim(claim), assumption, view, wall, timeout)
    if step is None and name_in_status != claim.name:
        status = {"resourceClaimName": claim.name, "requestMappings": msgspec.to_builtins(spec.mappings)}
        return Send([StatusPatch({_POD_STATUS: status})])
    return step


def _allocate(claim: Claim, assumption: Assumption, consumer: Consumer, row: int, view: View, wall: int) -> Send | Fail:
    """Return the writes that store the assumed allocation, after checking that its devices are still free."""
    index = view.index(DeviceIndex)
    others = dict(view.assumed(DYNAMIC_RESOURCES))
    # The view shows one assumption for each claim, and only the devices of that one are kept from other claims.
    if others.pop(claim.key, assumption) != assumption:
        return Fail(f"{claim.title} is being allocated for another Pod")
    # Switch the shared table of devices in use to everything but this claim's own choice. `_lost` reads the table.
    index.usage.show(others, released=frozenset())
    allocation = allocation_of(devices_of(assumption).allocation)
    if lost := _lost(claim, allocation, row, view):
        return Fail(f"{lost}, so it cannot be allocated to {claim.title}")
    timestamp = format_time(datetime.fromtimestamp(wall // SECOND, UTC))
    status = {
        "allocation": as_status(claim, allocation, index.classes, timestamp),
        "reservedFor": [msgspec.to_builtins(consumer)],
    }
    protect = [] if FINALIZER in claim.finalizers else [_with_finalizers(claim, [*claim.finalizers, FINALIZER])]
    return Send([*protect, PatchObject(*_target(claim), {"status": status}, subresource="status")])


def _lost(claim: Claim, allocation: Allocation, row: int, view: View) -> str:
    """Describe a chosen device that the claim can no longer get, or return "".

    For example, another scheduler may have allocated the device since Reserve.
    """
    index = view.index(DeviceIndex)
    site = index.layout(view).site(row)
    options = {option.name: option for option in chosen_options(claim, allocation)}
    # The search is never run. It only tells what keeps an option from a device that the Node can reach.
    search = DeviceSearch(claims=(), classes=index.classes, site=site, uses=index.usage.uses, steps=0)
    devices = {device.id: device for device in site.devices}
    for result in allocation.results:
        option = options[result.request]
        device = devices.get(result.device_id)
        if option.device_class not in index.classes:
            return f"device class {option.device_class} is gone"
        obstacle = "gone" if device is None else search.obstacle(option, device)
        if obstacle:
            return f"device {'/'.join(result.device_id)} is now {obstacle}"
    return ""


def _with_finalizers(claim: Claim, finalizers: Sequence[str]) -> ObjectWrite:
    """Return the write that replaces the claim's finalizers."""
    body = {"metadata": {"finalizers": finalizers}}
    # An ExactPatch also has the list in protobuf, for a claim whose raw JSON a merge patch would change.
    values = [finalizer.encode() for finalizer in finalizers]
    return ExactPatch(*_target(claim), body, subresource="", path=_FINALIZERS, values=values)


def _reserved_for(claim: Claim, consumers: Sequence[Consumer]) -> ObjectWrite:
    """Return the write that replaces the claim's consumers."""
    body: dict[str, Any] = {"status": {"reservedFor": msgspec.to_builtins(consumers) or None}}
    # The keys are the protobuf field numbers of a ResourceClaimConsumerReference.
    values = [
        wire.strings({1: consumer.api_group, 3: consumer.resource, 4: consumer.name, 5: consumer.uid})
        for consumer in consumers
    ]
    return ExactPatch(*_target(claim), body, subresource="status", path=_RESERVED_FOR, values=values)


def _target(claim: Claim) -> tuple[str, str, str, str, int]:
    """Return the first arguments of an ObjectWrite: the claim's kind, namespace, name, UID and version."""
    return ResourceClaim.kind, claim.namespace, claim.name, claim.uid, claim.version

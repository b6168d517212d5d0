"""PreBind for devices: computes the writes to a Pod's ResourceClaims. It sends nothing.

Reserve has recorded the chosen devices of each claim in an assumption. The binder calls `next_step` repeatedly, and
each call compares the assumptions with the view. A claim goes through these steps:

1. If the claim is for extended resources, create it.
2. Add the finalizer, and write the allocation with the Pod or its PodGroup as the consumer. A claim that is allocated
   already gets only the further consumer.
3. Wait until the driver reports the binding conditions of the devices, if they have any.
4. If the claim is for extended resources, name it in the Pod's status.

Other writers may act between Reserve and any of these steps. So PreBind fails if a claim has been replaced, if another
Pod's assumption for it has won, if it has been allocated for other Nodes, or if a chosen device is gone or taken. It
also fails if a device reports a failure, has a taint that would evict the Pod, or is not ready in time.

If the Pod is not bound after all, `roll_back` undoes the writes. `release` undoes those of an earlier attempt. Each
write to an existing claim carries the UID and version that Berth has seen.
"""

from collections.abc import Callable, Iterator, Sequence
from datetime import UTC, datetime
from typing import Any, Final

import msgspec

from berth_server.framework.extension_points import PreBindFailure, PreBindStep, PreBindWait, PreBindWrite
from berth_server.kinds.pod.devices import extended
from berth_server.kinds.pod.devices.allocation import as_status, chosen_options
from berth_server.kinds.pod.devices.claims import Claim, allocation_of
from berth_server.kinds.pod.devices.conditions import awaited_condition, failed_device, unready_devices
from berth_server.kinds.pod.devices.demand import Demand
from berth_server.kinds.pod.devices.extended import ExtendedClaim
from berth_server.kinds.pod.devices.index import DeviceIndex
from berth_server.kinds.pod.devices.objects import Allocation, Consumer, DeviceClaim
from berth_server.kinds.pod.devices.picks import PickStack
from berth_server.kinds.pod.devices.pod_claims import PodClaim, group_of, pod_claims
from berth_server.kinds.pod.devices.reasons import DeviceRefusal
from berth_server.kinds.pod.devices.resources import why_claims_unwritable
from berth_server.kinds.pod.devices.site_map import nodes_matching_selector
from berth_server.kinds.pod.devices.stored import EXTENDED_ANNOTATION, ResourceClaim
from berth_server.kinds.pod.devices.usage import Uses, devices_of
from berth_server.kinds.pod.model.pod import routing_of
from berth_server.kinds.pod.model.spec import DYNAMIC_RESOURCES
from berth_server.objects import wire
from berth_server.objects.assumptions import Assumption, Assumptions, ClaimKey
from berth_server.objects.clock import SECOND
from berth_server.objects.frozen import Frozen
from berth_server.objects.item import Item
from berth_server.objects.timestamps import format_time, micros
from berth_server.objects.writes import CreateObject, DeleteObject, ExactPatch, ObjectWrite, PatchObject, StatusPatch
from berth_server.state.view import Rows, View

_POD_STATUS_FIELD: Final = "extendedResourceClaimStatus"
_extended_claim_decoder: Final = msgspec.json.Decoder(ExtendedClaim)

FINALIZER: Final = "resource.kubernetes.io/delete-protection"
"""A scheduler adds this finalizer to a claim when it allocates the claim."""


def next_step(item: Item, node: str, assumed: Assumptions, view: View, wall: int, timeout: float) -> PreBindStep:
    """Return the next step of PreBind, or None if the Pod may be bound. All writes come before any waiting.

    `wall` is the time in microseconds. A device has `timeout` seconds from its allocation to meet its binding
    conditions.
    """
    claims = pod_claims(item, view)
    row = view.columns.row_of_name.get(node)
    if isinstance(claims, DeviceRefusal):
        return PreBindFailure(claims.message)
    if row is None:
        return PreBindFailure(f"Node {node} is gone")

    pre_bind = _DevicePreBind(item, row, view, wall, timeout)
    claims_by_key = {pod_claim.claim.key: pod_claim for pod_claim in claims}
    steps = [pre_bind.step_for(assumption, claims_by_key.get(assumption.claim)) for assumption in assumed]
    return _combine_steps(steps)


def _combine_steps(steps: Sequence[PreBindStep]) -> PreBindStep:
    """Return the first failure, or else the writes of all claims, or else the first wait."""
    writes: list[ObjectWrite | StatusPatch] = []
    waits = []
    for step in steps:
        if isinstance(step, PreBindFailure):
            return step
        if isinstance(step, PreBindWrite):
            writes.extend(step.writes)
        elif isinstance(step, PreBindWait):
            waits.append(step)
    if writes:
        return PreBindWrite(writes)
    return waits[0] if waits else None


class _DevicePreBind(Frozen):
    """One call of PreBind for a Pod and its Node. A step of None means that a claim is ready."""

    item: Item
    row: int
    """The row of the Pod's Node."""
    view: View
    wall: int
    """The time now, in microseconds."""
    timeout: float
    """The seconds that a device has, from its allocation, to meet its binding conditions."""

    def step_for(self, assumption: Assumption, pod_claim: PodClaim | None) -> PreBindStep:
        """Return the next step for one assumption. `pod_claim` is its claim, or None if the Pod's spec lacks it."""
        # The claim for extended resources is not in the Pod's spec, and its assumption has no claim UID.
        claim_uid = devices_of(assumption).uid
        is_for_extended_resources = pod_claim is None and not claim_uid
        if is_for_extended_resources:
            return self._step_for_extended_resources(assumption)
        return self._step_for_claim(assumption, pod_claim)

    def _step_for_extended_resources(self, assumption: Assumption) -> PreBindStep:
        """Create, allocate and await the claim for extended resources, and then name it in the Pod's status."""
        spec_json = devices_of(assumption).extended
        name_in_status = routing_of(self.item).extended_claim
        if not spec_json:
            # This Node needs no claim, so remove the name that an earlier attempt has left in the Pod's status.
            return PreBindWrite([StatusPatch({_POD_STATUS_FIELD: None})]) if name_in_status else None

        spec = _extended_claim_decoder.decode(spec_json)
        claim = self.view.index(DeviceIndex).claims.get(assumption.claim)
        if claim is None:
            return PreBindWrite([create_extended_claim(self.item, assumption.claim, spec.devices)])
        if claim.stored.controller != self.item.uid or claim.stored.deleting:
            return PreBindFailure(f"{claim.title} is being deleted or belongs to another Pod")

        step = self._step_for_claim(assumption, PodClaim(claim))
        if step is not None:
            return step
        if name_in_status != claim.name:
            status = {"resourceClaimName": claim.name, "requestMappings": msgspec.to_builtins(spec.mappings)}
            return PreBindWrite([StatusPatch({_POD_STATUS_FIELD: status})])
        return None

    def _step_for_claim(self, assumption: Assumption, pod_claim: PodClaim | None) -> PreBindStep:
        """Allocate an existing claim, reserve it for the Pod, and wait for its devices."""
        if pod_claim is None or not pod_claim.claim.is_meant_by(devices_of(assumption).uid):
            return PreBindFailure(f"claim {'/'.join(assumption.claim)} was replaced")
        claim = pod_claim.claim
        consumer = _consumer_of(self.item, pod_claim)
        if claim.allocation is None:
            return self._allocate(claim, assumption, consumer)

        usable_nodes = nodes_matching_selector(claim.allocation.node_selector, self.view)
        if not usable_nodes[self.row]:
            return PreBindFailure(f"{claim.title} was allocated for other Nodes in the meantime")
        if failure := failed_device(claim, claim.allocation, self.view.index(DeviceIndex)):
            # After a refusal, the next attempt prefers other devices.
            return PreBindFailure(failure, is_refusal=True, devices=unready_devices(claim))

        if not pod_claim.is_reserved(self.item):
            return PreBindWrite([set_consumers(claim, [*claim.consumers, consumer])])
        return self._await_binding_conditions(claim, claim.allocation)

    def _allocate(self, claim: Claim, assumption: Assumption, consumer: Consumer) -> PreBindWrite | PreBindFailure:
        """Return the writes that store the assumed allocation, after checking that its devices are still free."""
        index = self.view.index(DeviceIndex)
        # The view shows one assumption for each claim, and only the devices of that one are kept from other claims.
        other_assumptions = dict(self.view.assumed(DYNAMIC_RESOURCES))
        shown_assumption = other_assumptions.pop(claim.key, None)
        if shown_assumption is not None and shown_assumption != assumption:
            return PreBindFailure(f"{claim.title} is being allocated for another Pod")

        # Switch the shared table of devices in use to these assumptions. The claim's own is left out, or the
        # check would find the chosen devices taken.
        index.usage.switch_to(other_assumptions, released=frozenset())
        allocation = allocation_of(devices_of(assumption).allocation)
        if loss := self._describe_lost_device(claim, allocation, index.usage.uses):
            return PreBindFailure(f"{loss}, so it cannot be allocated to {claim.title}")

        timestamp = format_time(datetime.fromtimestamp(self.wall // SECOND, UTC))
        status = as_status(claim, allocation, index.classes, timestamp)
        return PreBindWrite(store_allocation(claim, status, consumer))

    def _describe_lost_device(self, claim: Claim, allocation: Allocation, uses_of_others: Uses) -> str:
        """Describe a chosen device that the claim can no longer get, or return "".

        For example, another scheduler may have allocated the device since Reserve.
        """
        index = self.view.index(DeviceIndex)
        site = index.site_map(self.view).site(self.row)
        reachable_devices = {device.id: device for device in site.devices}
        options = {option.name: option for option in chosen_options(claim, allocation)}
        # Without any picks, the stack tells what would keep a new search from taking a device.
        empty_stack = PickStack(claims=(), site=site, uses=uses_of_others)

        for result in allocation.results:
            option = options[result.request]
            if option.device_class not in index.classes:
                return f"device class {option.device_class} is gone"
            device = reachable_devices.get(result.device_id)
            obstacle = "gone" if device is None else empty_stack.obstacle(option, device)
            if obstacle:
                return f"device {'/'.join(result.device_id)} is now {obstacle}"
        return ""

    def _await_binding_conditions(self, claim: Claim, allocation: Allocation) -> PreBindWait | PreBindFailure | None:
        condition = awaited_condition(claim)
        if not condition:
            return None
        allocated_at = micros(allocation.allocation_timestamp) or self.wall
        if self.wall - allocated_at > self.timeout * SECOND:
            message = f"device binding timeout: waited {self.timeout:.0f} s for {condition}"
            return PreBindFailure(message, is_refusal=True, devices=unready_devices(claim))
        return PreBindWait(condition, uids=[claim.uid], devices=unready_devices(claim), timeout=self.timeout)


def _consumer_of(item: Item, pod_claim: PodClaim) -> Consumer:
    """Return the entry for `status.reservedFor`: the PodGroup if its members share the claim, and else the Pod."""
    group = pod_claim.group
    if group is None:
        return Consumer(api_group="", resource="pods", name=item.name, uid=item.uid)
    return Consumer(api_group="scheduling.k8s.io", resource="podgroups", name=group.name, uid=group.uid)


# --- undoing an allocation ----------------------------------------------------------------------------------------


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
            yield from deletion_writes(claim)
        elif has_unneeded_allocation(item, claim, view) and FINALIZER in claim.finalizers:
            yield deallocation_write(claim)  # the finalizer shows that a scheduler has allocated the claim
        elif any(consumer.uid == item.uid for consumer in claim.consumers):
            other_consumers = [consumer for consumer in claim.consumers if consumer.uid != item.uid]
            yield set_consumers(claim, other_consumers)


def has_unneeded_allocation(item: Item, claim: Claim, view: View) -> bool:
    """Whether a claim is allocated, but no placed Pod depends on that allocation.

    No other reservation may use the claim. Its consumers may be this Pod, members of the Pod's group that are not
    placed, and the group itself if none of its members is placed.
    """
    if claim.allocation is None or claim.key in view.assumed(DYNAMIC_RESOURCES):
        return False
    other_consumers = {consumer.uid for consumer in claim.consumers if consumer.uid != item.uid}
    if not other_consumers:
        return True
    return other_consumers <= _unplaced_uids_of_group(item, view)


def _unplaced_uids_of_group(item: Item, view: View) -> set[str]:
    """Return the UIDs of the unplaced members of the Pod's group, and that of the group if no member is placed."""
    group = group_of(item, view)
    if group is None:
        return set()
    members = view.members(group)
    unplaced = {uid for uid in members if not view.is_placed(uid)}
    if unplaced == members:
        unplaced.add(group.uid)
    return unplaced


def release(demand: Demand, reached: Callable[[], Rows]) -> Sequence[ObjectWrite]:
    """Return the writes that free at most one claim of the Pod.

    A claim that was created for the Pod's extended resources is deleted. Otherwise a claim is deallocated if no placed
    Pod uses it and its allocation rules out one of the Nodes that passed the earlier filters. `reached` returns those
    Nodes.

    An earlier attempt may have allocated a claim without binding the Pod. If the claim has a GPU of Node a, and Node a
    is now out of CPU, the Pod fits nowhere until the claim is deallocated. kube-scheduler does the same in PostFilter.
    """
    item = demand.item
    if not routing_of(item).allocates:
        return ()  # the configuration turns device allocation off
    if why_claims_unwritable(demand.view):
        return ()  # the cluster serves claims only in an API version that Berth does not write

    extended_claim = extended.find_extended_claim(demand.index, item)
    if extended_claim:
        writes = deletion_writes(extended_claim)
        # There are no writes once the claim is being deleted and has lost the scheduler's finalizer.
        if writes:
            return writes

    claim = _find_restricting_claim(demand, reached)
    if claim is None:
        return ()
    return [deallocation_write(claim)]


def _find_restricting_claim(demand: Demand, reached: Callable[[], Rows]) -> Claim | None:
    """Return an allocated claim that no placed Pod uses, and that cannot be used on one of the `reached` Nodes."""
    # A variant has the claims that the Pod needs on one subset of the Nodes.
    for variant in demand.variants:
        for claim, allocation in variant.allocated:
            if not has_unneeded_allocation(demand.item, claim, demand.view):
                continue
            is_usable_by_row = demand.nodes_that_can_use(claim, allocation)
            if not is_usable_by_row[reached()].all():
                return claim
    return None


# --- the single writes --------------------------------------------------------------------------------------------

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
    """Return the write that replaces `status.reservedFor`.

    Finalizers and consumers are written with an `ExactPatch`. That has the new list in protobuf as well as in JSON, for
    a claim whose raw JSON a merge patch would change.
    """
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

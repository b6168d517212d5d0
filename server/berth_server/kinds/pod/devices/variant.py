"""Sorts the claims that a Pod has on a set of Nodes into the allocated ones, and those whose allocation is pending.

A Pod usually has the same claims on all Nodes. The exception is an extended resource such as `example.com/gpu`. A Node
that advertises the resource serves it without a claim, and the other Nodes need one. Each case is a `Variant`.

Until the watch shows an allocation, the claim is assumed to have the devices that a reservation has chosen for it.

`VariantBuilder` does the sorting, before the search for devices. After the search, `assumptions_for` turns a variant
and the devices that were picked into the assumptions of the Pod's own reservation.
"""

from collections.abc import Mapping, Sequence
from dataclasses import replace

from msgspec import structs

from berth_server.kinds.pod.devices import extended
from berth_server.kinds.pod.devices.allocation import allocation_for
from berth_server.kinds.pod.devices.claims import Claim, allocation_of
from berth_server.kinds.pod.devices.index import DeviceIndex
from berth_server.kinds.pod.devices.objects import Allocation
from berth_server.kinds.pod.devices.picks import Pick
from berth_server.kinds.pod.devices.pod_claims import is_hypothetical, unused_name
from berth_server.kinds.pod.devices.reasons import DeviceReason, DeviceRefusal
from berth_server.kinds.pod.devices.stored import to_json
from berth_server.kinds.pod.devices.usage import AssumedDevices, devices_of
from berth_server.kinds.pod.model.node_masks import Mask
from berth_server.kinds.pod.model.pod import routing_of
from berth_server.kinds.pod.model.spec import DYNAMIC_RESOURCES
from berth_server.objects.assumptions import Assumption, Assumptions, ClaimKey
from berth_server.objects.frozen import Frozen
from berth_server.objects.item import Item
from berth_server.state.view import View


class Variant(Frozen):
    """The claims that the Pod has on a subset of the Nodes."""

    rows: Mask | None
    """The mask of those Nodes. None means all Nodes."""
    pending: Sequence[Claim] = ()
    """The claims that need an allocation."""
    allocated: Sequence[tuple[Claim, Allocation]] = ()
    """The claims that have an allocation, either stored or chosen by a reservation."""
    extended_name: str = ""
    """The name of the claim for extended resources, or empty if these Nodes need none."""
    extended_spec: str = ""
    """That claim's ExtendedClaim as JSON."""
    leftover_claim: Claim | None = None
    """A claim for extended resources that an earlier attempt created, and that cannot serve on these Nodes.

    The Nodes are rejected until that claim is gone.
    """
    excess_selector_cost: str = ""
    """Why the selectors of the pending claims are too expensive to evaluate, or empty."""


class VariantBuilder(Frozen):
    """Builds the variants of one Pod.

    The caller must first switch the shared `index.usage` to the Pod's view. That decides whether a stored allocation
    counts, because a what-if may have released it.
    """

    item: Item
    view: View
    index: DeviceIndex
    assumed: Mapping[ClaimKey, Assumption]
    """The assumptions of all reservations and kept places, by claim."""

    def build(
        self, rows: Mask | None, own_claims: Sequence[Claim], needed_claim: Claim | None, extended_spec: str
    ) -> Variant:
        """Return the variant for the Nodes `rows`. `own_claims` are those that the Pod's spec lists.

        If these Nodes need a claim for extended resources, `needed_claim` is that claim and `extended_spec` is its
        ExtendedClaim as JSON.
        """
        # An earlier attempt may have created a claim for the Pod's extended resources.
        existing_claim = extended.find_extended_claim(self.index, self.item)
        if existing_claim is not None and not _can_reuse(existing_claim, needed_claim):
            return Variant(rows, leftover_claim=existing_claim)

        extended_claim = existing_claim or self._with_unique_name(needed_claim)
        claims = list(own_claims)
        extended_name = ""
        if extended_claim is not None:
            claims.append(extended_claim)
            extended_name = extended_claim.name

        pending = []
        allocated = []
        for claim in claims:
            allocation = self._current_allocation(claim)
            if allocation is None:
                pending.append(claim)
            else:
                allocated.append((claim, allocation))
        excess_cost = self._excess_cost(pending)
        return Variant(rows, pending, allocated, extended_name, extended_spec, excess_selector_cost=excess_cost)

    def first_refusal(self, pending: Sequence[Claim]) -> DeviceRefusal | None:
        """Return why one of the pending claims cannot be allocated on any Node, or None."""
        for claim in pending:
            if claim.requests.error:
                return DeviceRefusal.invalid(claim.title, claim.requests.error)
            # A reservation has an assumption under this name that gives the claim no devices. For example, the claim
            # was deleted and created again, and the assumption is about the earlier one.
            if claim.key in self.assumed:
                return DeviceRefusal(DeviceReason.FULL, f"{claim.title} is in the process of being allocated")
            for option in claim.requests.every_option():
                if option.device_class not in self.index.classes:
                    problem = f"request {option.name}: device class {option.device_class} does not exist"
                    return DeviceRefusal(DeviceReason.NO_CLASS, f"{claim.title}, {problem}")
        return None

    def _with_unique_name(self, claim: Claim | None) -> Claim | None:
        """Rename the claim of a simulated Pod. Copies of a Pod have the same name, and each needs its own claim."""
        if claim is None or not is_hypothetical(self.item):
            return claim
        return replace(claim, name=unused_name(self.item, suffix="", assumed=self.assumed))

    def _current_allocation(self, claim: Claim) -> Allocation | None:
        """Return the claim's stored allocation, or else the one that a reservation has chosen, or else None."""
        stored = self.index.usage.stored_allocation(claim)
        if stored is not None:
            return stored

        assumption = self.assumed.get(claim.key)
        if assumption is None:
            return None
        chosen = devices_of(assumption)
        if chosen.allocation and claim.is_meant_by(chosen.uid):
            return allocation_of(chosen.allocation)
        return None

    def _excess_cost(self, pending: Sequence[Claim]) -> str:
        """Return why the selectors of the pending claims are too expensive to evaluate, or "" if they are not."""
        if not pending:
            return ""
        cost_limit = self.index.site_map(self.view).cost_limit
        return cost_limit.excess(pending, self.index.classes)


def _can_reuse(existing: Claim, needed: Claim | None) -> bool:
    """Whether the claim for extended resources from an earlier attempt is the one that the Pod needs now."""
    if needed is None or existing.stored.deleting:
        return False
    return existing.requests.spec == needed.requests.spec


def assumptions_for(item: Item, variant: Variant, node: str, picks: Sequence[Pick]) -> Assumptions:
    """Return an assumption for each of the Pod's claims, given that the pending claims get the devices `picks`."""
    allocations = list(variant.allocated)
    for number, claim in enumerate(variant.pending):
        picks_of_claim = [pick for pick in picks if pick.claim == number]
        allocations.append((claim, allocation_for(claim, picks_of_claim, node)))
    assumptions = [_assume_allocation(variant, claim, allocation) for claim, allocation in allocations]

    # The Pod's status may name a claim for extended resources although this Node needs none. An assumption without an
    # allocation makes PreBind clear that status.
    name_in_status = routing_of(item).extended_claim
    if name_in_status and not variant.extended_name:
        no_devices = AssumedDevices(uid="", allocation="")
        assumptions.append(Assumption(DYNAMIC_RESOURCES, (item.namespace, name_in_status), no_devices))
    return tuple(assumptions)


def _assume_allocation(variant: Variant, claim: Claim, allocation: Allocation) -> Assumption:
    allocation_json = to_json(structs.replace(allocation, allocation_timestamp=None))
    if claim.name == variant.extended_name:
        # PreBind may still have to create this claim, so the assumption has the claim's spec and no UID.
        devices = AssumedDevices(uid="", allocation=allocation_json, extended=variant.extended_spec)
    else:
        devices = AssumedDevices(uid=claim.uid, allocation=allocation_json)
    return Assumption(DYNAMIC_RESOURCES, claim.key, devices)

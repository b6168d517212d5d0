"""Evaluates the device claims of one Pod on the Nodes.

`pre_filter` builds a `Demand` for each cycle, and the DynamicResources plugin passes its calls on to it. On each Node:

1. A claim that is allocated already must be usable there.
2. For a claim whose allocation is pending, the search must find devices among those that the Node can reach.

A Pod usually has the same claims on all Nodes. The exception is an extended resource such as `example.com/gpu`. A Node
that advertises the resource serves it without a claim, and the other Nodes need one. Each case is a `Variant`.

A search reads which devices are in use from `index.usage`. All Demands share that one table, although they differ in
what counts as in use: a what-if may have freed devices, and some may be kept for another Pod. So a method switches the
table to its own Demand before it searches or builds a variant. The table stays so until anybody switches it again.

A `Site` is the devices that a Node can reach. An `Assumption` has the devices that were chosen for a claim, until the
watch shows its allocation.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace

import numpy as np
from msgspec import structs

from berth_server.framework.extension_points import Codes
from berth_server.kinds.pod.devices import extended
from berth_server.kinds.pod.devices.allocation import allocation_for, chosen_options
from berth_server.kinds.pod.devices.allocator import DeviceSearch
from berth_server.kinds.pod.devices.claims import Claim, allocation_of
from berth_server.kinds.pod.devices.conditions import failed_device
from berth_server.kinds.pod.devices.index import DeviceIndex
from berth_server.kinds.pod.devices.inventory import DeviceId, Site
from berth_server.kinds.pod.devices.objects import Allocation
from berth_server.kinds.pod.devices.picks import Pick
from berth_server.kinds.pod.devices.pod_claims import is_hypothetical, released_claims, unused_name
from berth_server.kinds.pod.devices.reasons import DeviceReason, DeviceRefusal
from berth_server.kinds.pod.devices.site_map import nodes_matching_selector, nodes_that_can_skip_operations
from berth_server.kinds.pod.devices.site_search import (
    NODE_STEPS,
    DeviceSolution,
    reorder_site,
    request_set_of,
    run_search,
    score_options,
    search_nodes,
)
from berth_server.kinds.pod.devices.stored import to_json
from berth_server.kinds.pod.devices.usage import AssumedDevices, devices_of
from berth_server.kinds.pod.model.node_selectors import Mask
from berth_server.kinds.pod.model.pod import routing_of
from berth_server.kinds.pod.model.spec import DYNAMIC_RESOURCES
from berth_server.objects.assumptions import Assumption, Assumptions, ClaimKey
from berth_server.objects.frozen import Frozen
from berth_server.objects.item import Item
from berth_server.state.pool import Int64s
from berth_server.state.refusals import Refusals
from berth_server.state.view import Rows, View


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


@dataclass(eq=False)
class Demand:
    """The device claims of one Pod, on one view. This is the plugin's PreFilter result.

    A Node is searched only when a caller asks about it. As in kube-scheduler, a selector's error must count only if it
    occurs on a Node that passed the earlier filters.
    """

    item: Item
    view: View
    _assumed: Mapping[ClaimKey, Assumption]
    """The allocations that reservations and kept places have chosen, by claim. Their devices count as in use."""
    refusal: DeviceRefusal | None = None
    """Set if the Pod fits on no Node whatever its devices are, for example because a claim does not exist."""
    variants: list[Variant] = field(default_factory=list)
    """Together they cover each Node once. `pre_filter` adds them, with `add_variant`."""
    last_filter_error: DeviceRefusal | None = None
    """The last error in a request or selector that `filter` met. `explain` quotes it."""
    preferred_devices: Sequence[DeviceId] = ()
    """The devices that `reserve` tries before all others. `reserved` sets them, so that a reservation keeps its own."""

    def __post_init__(self) -> None:
        self.index = self.view.index(DeviceIndex)
        self._released = released_claims(self.view)
        """The claims that count as deallocated, because a what-if has removed all their consumers."""

    def add_variant(
        self, rows: Mask | None, claims: Sequence[Claim], extended_claim: Claim | None, extended_spec: str
    ) -> None:
        """Add the variant for the Nodes `rows`, on which the Pod has `claims`. None means all Nodes.

        If these Nodes need a claim for extended resources, that is `extended_claim`, and `extended_spec` is its
        ExtendedClaim as JSON. Sets `refusal` if a pending claim can be allocated on no Node.
        """
        self._switch_shared_usage()
        builder = VariantBuilder(self.item, self.view, self.index, self._assumed)
        variant = builder.build(rows, claims, extended_claim, extended_spec)
        self.variants.append(variant)
        if self.refusal is None:
            self.refusal = builder.first_refusal(variant.pending)

    def variant(self, row: int) -> Variant:
        """Return the variant of one Node."""
        return next(variant for variant in self.variants if variant.rows is None or variant.rows[row])

    # --- filter ---------------------------------------------------------------------------------------------------

    def filter(self, rows: Rows) -> Codes:
        """Return a code for each row: 0 if the Node is feasible, and else a DeviceReason."""
        if self.refusal is not None:
            return np.full(len(rows), self.refusal.reason, np.uint8)

        codes = np.zeros(len(rows), np.uint8)
        for variant in self.variants:
            positions = _positions_of(variant, rows)
            codes[positions] = self._filter_variant(variant, rows[positions])

        # As in kube-scheduler, an error in a request or selector on one Node rejects all Nodes.
        invalid_rows = rows[codes == DeviceReason.INVALID]
        if invalid_rows.size:
            # The cache has only codes. Search one of the Nodes again to get the error's text.
            self.last_filter_error = self.solve(int(invalid_rows[0])).invalid
            codes[:] = DeviceReason.INVALID
        return codes

    def _filter_variant(self, variant: Variant, rows: Rows) -> Codes:
        if variant.leftover_claim is not None:  # a claim from an earlier attempt has to be deleted first
            return np.full(len(rows), DeviceReason.UNAVAILABLE, np.uint8)
        if variant.excess_selector_cost:
            return np.full(len(rows), DeviceReason.SELECTOR_LIMIT, np.uint8)

        is_usable = np.ones(len(rows), np.bool_)
        for claim, allocation in variant.allocated:
            is_usable &= self.nodes_that_can_use(claim, allocation)[rows]

        codes = np.zeros(len(rows), np.uint8)
        codes[~is_usable] = DeviceReason.UNAVAILABLE
        if variant.pending:
            codes[is_usable] = self._search_nodes(variant, rows[is_usable])
        return codes

    def nodes_that_can_use(self, claim: Claim, allocation: Allocation) -> Mask:
        """Return the Nodes on which an allocated claim can be used."""
        if failed_device(claim, allocation, self.index):
            return np.zeros(len(self.view.columns), np.bool_)
        nodes = nodes_matching_selector(allocation.node_selector, self.view)
        # A device with `skipNodeOperations` needs a Node whose kubelet supports that.
        if any(result.skip_node_operations for result in allocation.results):
            return nodes & nodes_that_can_skip_operations(self.view)
        return nodes

    # --- score ----------------------------------------------------------------------------------------------------

    def score(self, rows: Rows) -> Int64s:
        """Score feasible rows by which entry of each prioritized list (`firstAvailable`) they satisfy.

        Each list adds 8 if the Node gets its first entry, 7 for the second, and so on.
        """
        scores = np.zeros(len(rows), np.int64)
        if self.refusal is not None:
            return scores
        for variant in self.variants:
            has_requests = any(claim.requests.options for claim in variant.pending)
            if not has_requests or variant.excess_selector_cost:
                continue  # no search runs on these Nodes
            allocated_score = _score_allocated_claims(variant)
            if allocated_score == 0 and not _has_pending_prioritized_list(variant):
                continue  # every Node scores 0
            positions = _positions_of(variant, rows)
            scores[positions] = allocated_score + self._score_pending_claims(variant, rows[positions])
        return scores

    def _score_pending_claims(self, variant: Variant, rows: Rows) -> Int64s:
        self._search_nodes(variant, rows)  # called only to fill the cache that is read below
        site_map = self.index.site_map(self.view)
        cache = site_map.results(request_set_of(variant.pending))
        site_numbers = site_map.site_of[rows]
        return cache.scores[site_numbers]

    # --- reserve --------------------------------------------------------------------------------------------------

    def reserve(self, row: int) -> Assumptions:
        """Return an assumption for each of the Pod's claims on a feasible row."""
        if not self.variant(row).pending:
            return self.assumptions(row, picks=())
        return self.assumptions(row, self.solve_with_preferences(row).picks)

    def solve_with_preferences(self, row: int) -> DeviceSolution:
        """Search one Node. Try `preferred_devices` first, and avoid those on which an earlier bind has failed."""
        failed_devices: list[DeviceId] = []
        for refusal in self.view.index(Refusals).of(self.item, self.item.claim_names):
            failed_devices += refusal.devices

        solution = self.solve(row, first=self.preferred_devices, last=failed_devices)
        is_reordered = bool(self.preferred_devices or failed_devices)
        has_failed = solution.code != 0
        if is_reordered and has_failed:
            # In another order, the search may reach its limit where the filter's did not.
            return self.solve(row)
        return solution

    def assumptions(self, row: int, picks: Sequence[Pick]) -> Assumptions:
        """Return an assumption for each of the Pod's claims, given that the pending claims get the devices `picks`."""
        return assumptions_for(self.item, self.variant(row), self.view.columns.names[row], picks)

    # --- searches -------------------------------------------------------------------------------------------------

    def solve(
        self,
        row: int,
        *,
        first: Sequence[DeviceId] = (),
        last: Sequence[DeviceId] = (),
        released: frozenset[ClaimKey] = frozenset(),
        ignores_assumed: bool = False,
    ) -> DeviceSolution:
        """Search one Node without the cache.

        The devices `first` are tried before all others, and `last` after all others. The devices of the claims
        `released` count as free. With `ignores_assumed`, so do those of reservations and kept places.
        """
        claims = self.variant(row).pending
        self.index.usage.switch_to({} if ignores_assumed else self._assumed, self._released | released)
        site = self.index.site_map(self.view).site(row)
        if first or last:
            site = reorder_site(site, first, last)
        return run_search(self._new_search(claims, site), claims, site)

    def searches(self, rows: Iterable[int]) -> Iterator[tuple[Sequence[Claim], Site, DeviceSearch]]:
        """Yield each row's pending claims, the devices that the Node can reach, and a search that has not run.

        The searches read the shared table of devices in use, so they are valid only until another Demand is used.
        """
        self._switch_shared_usage()
        site_map = self.index.site_map(self.view)
        for row in rows:
            claims = self.variant(row).pending
            site = site_map.site(row)
            yield claims, site, self._new_search(claims, site)

    def _new_search(self, claims: Sequence[Claim], site: Site) -> DeviceSearch:
        return DeviceSearch(request_set_of(claims), self.index.classes, site, self.index.usage.uses, NODE_STEPS)

    def _search_nodes(self, variant: Variant, rows: Rows) -> Codes:
        """Return the code of each row. Sites without a cached result are searched, which caches their scores too."""
        self._switch_shared_usage()
        return search_nodes(variant.pending, rows, self.index.site_map(self.view), self.index)

    def _switch_shared_usage(self) -> None:
        """Switch the table of devices in use, which all Demands share, to this Demand's view."""
        self.index.usage.switch_to(self._assumed, self._released)


def _positions_of(variant: Variant, rows: Rows) -> Mask | slice:
    """Return an index that selects the variant's Nodes from `rows`."""
    if variant.rows is None:
        return slice(None)
    return variant.rows[rows]


def _score_allocated_claims(variant: Variant) -> int:
    return sum(score_options(chosen_options(claim, allocation)) for claim, allocation in variant.allocated)


def _has_pending_prioritized_list(variant: Variant) -> bool:
    options = (option for claim in variant.pending for option in claim.requests.every_option())
    return any(option.is_subrequest for option in options)


# --- building a variant, before the search ------------------------------------------------------------------------


class VariantBuilder(Frozen):
    """Builds the variants of one Pod: it sorts the claims into the allocated ones and the pending ones.

    The caller must first switch the shared `index.usage` to the Pod's view. That decides whether a stored allocation
    counts, because a what-if may have released it.

    Until the watch shows an allocation, the claim is assumed to have the devices that a reservation has chosen for it.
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


# --- the assumptions of a reservation, after the search -----------------------------------------------------------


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

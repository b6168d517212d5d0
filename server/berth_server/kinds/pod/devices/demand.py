"""Filters, scores and reserves Nodes for the device claims of one Pod.

`pre_filter` builds a `Demand` for each cycle, and the DynamicResources plugin passes its calls on to it. On each Node:

1. A claim that is allocated already must be usable there.
2. For the other claims, which are called *pending*, `allocator` searches the Node's Site: the devices that the Node can
   reach. `layout` caches the results, so Pods with equal requests share the searches.

A Pod usually has the same claims on all Nodes. The exception is an extended resource such as `example.com/gpu`. A Node
that advertises the resource serves it without a claim, and the other Nodes need one. Each case is a `Variant`.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Final

import numpy as np
from msgspec import structs

from berth_server.framework.contracts import Codes
from berth_server.kinds.pod.devices import extended
from berth_server.kinds.pod.devices.allocation import allocation_for, chosen_options
from berth_server.kinds.pod.devices.allocator import (
    AllocationError,
    DeviceSearch,
    Pick,
    SearchLimitError,
    Site,
    UnusablePoolError,
)
from berth_server.kinds.pod.devices.claims import Claim, Option, allocation_of
from berth_server.kinds.pod.devices.conditions import failed_device
from berth_server.kinds.pod.devices.index import DeviceIndex
from berth_server.kinds.pod.devices.inventory import INCOMPLETE, DeviceId
from berth_server.kinds.pod.devices.layout import UNKNOWN, Layout, SiteResults, selected, skipping_nodes
from berth_server.kinds.pod.devices.objects import Allocation
from berth_server.kinds.pod.devices.pod_claims import is_hypothetical, released_claims, unused_name
from berth_server.kinds.pod.devices.reasons import DeviceReason, DeviceRefusal
from berth_server.kinds.pod.devices.stored import to_json
from berth_server.kinds.pod.devices.usage import AssumedDevices, devices_of
from berth_server.kinds.pod.model.node_masks import Mask
from berth_server.kinds.pod.model.pod import routing_of
from berth_server.kinds.pod.model.spec import DYNAMIC_RESOURCES
from berth_server.objects.assumptions import Assumption, Assumptions, ClaimKey
from berth_server.objects.frozen import Frozen
from berth_server.objects.item import Item
from berth_server.state.pool import Int64s
from berth_server.state.refusals import Refusals
from berth_server.state.view import Rows, View

NODE_STEPS: Final = 2_000
"""The backtracking steps that the search may take on one Node."""
_CALL_STEPS: Final = 10_000
"""After this many steps in one call, each further Site gets only _FEW_STEPS, so that other Pods do not wait long."""
_FEW_STEPS: Final = 16
_MAX_OPTIONS: Final = 8
"""The API's limit on the length of a prioritized list."""


class Variant(Frozen):
    """The claims that the Pod has on a subset of the Nodes."""

    rows: Mask | None
    """The mask of those Nodes. None means all Nodes."""
    pending: Sequence[Claim] = ()
    """The claims that need an allocation."""
    allocated: Sequence[tuple[Claim, Allocation]] = ()
    """The claims that have an allocation, either stored or chosen by a reservation."""
    extended: tuple[str, str] = ("", "")
    """The name of the claim for extended resources, and its ExtendedClaim as JSON.

    Both are empty without such a claim.
    """
    in_the_way: Claim | None = None
    """A claim for extended resources that an earlier attempt created, and that cannot serve on these Nodes.

    The Nodes are rejected until that claim is gone.
    """
    declined: str = ""
    """Why the selectors of the pending claims are too expensive to evaluate, or empty."""


class DeviceSolution(Frozen):
    """The result of the search on one Site."""

    code: int
    """0 if all pending claims got their devices, else a DeviceReason."""
    picks: Sequence[Pick] = ()
    message: str = ""
    steps: int = 0
    """The work that the search has done."""
    invalid: DeviceRefusal | None = None
    """The error in a request or selector, if the code is INVALID."""


@dataclass(eq=False)
class Demand:
    """The device claims of one Pod, on one view. This is the plugin's PreFilter result.

    A Node is searched only when a caller asks about it. As in kube-scheduler, a selector's error must count only if it
    occurs on a Node that passed the earlier filters.
    """

    item: Item
    view: View
    _assumed: Mapping[ClaimKey, Assumption]
    """The allocations that reservations and holds have chosen, by claim. Their devices count as in use."""
    refusal: DeviceRefusal | None = None
    """Set if the Pod fits on no Node whatever its devices are, for example because a claim does not exist."""
    variants: list[Variant] = field(default_factory=list)
    invalid: DeviceRefusal | None = None
    """The last error in a request or selector that `filter` met."""
    first: Sequence[DeviceId] = ()
    """The devices that `reserve` tries before all others."""

    def __post_init__(self) -> None:
        self.index = self.view.index(DeviceIndex)
        self._released = released_claims(self.view)
        """The claims that count as deallocated, because a what-if has removed all their consumers."""

    def add(self, rows: Mask | None, claims: Sequence[Claim], extra: Claim | None, spec: str) -> None:
        """Add the variant for the Nodes `rows`, on which the Pod has `claims`.

        If these Nodes need a claim for extended resources, `extra` is that claim and `spec` is its ExtendedClaim as
        JSON.
        """
        self._show_usage()
        # An earlier attempt may have created a claim for the Pod's extended resources.
        existing = extended.existing(self.index, self.item)
        if existing is not None and not _can_reuse(existing, extra):
            self.variants.append(Variant(rows, in_the_way=existing))
            return
        if extra is not None and existing is None and is_hypothetical(self.item):
            # Simulated copies of a Pod have the same name, and each needs a claim of its own.
            extra = replace(extra, name=unused_name(self.item, suffix="", assumed=self._assumed))
        extra = existing or extra
        all_claims = claims if extra is None else [*claims, extra]
        allocations = [(claim, self._allocation(claim)) for claim in all_claims]
        pending = [claim for claim, allocation in allocations if allocation is None]
        allocated = [(claim, allocation) for claim, allocation in allocations if allocation is not None]
        self.refusal = self.refusal or next(filter(None, map(self._refusal_of, pending)), None)
        declined = self.index.layout(self.view).cost_limit.excess(pending, self.index.classes) if pending else ""
        name = "" if extra is None else extra.name
        self.variants.append(Variant(rows, pending, allocated, extended=(name, spec), declined=declined))

    def filter(self, rows: Rows) -> Codes:
        """Return a code for each row.

        As in kube-scheduler, an error in a request or selector on one row rejects all.
        """
        codes = np.zeros(len(rows), np.uint8)
        if self.refusal is not None:
            return codes + np.uint8(self.refusal.reason)
        for variant in self.variants:
            # The positions in `rows` of this variant's Nodes that are not rejected yet.
            positions = np.arange(len(rows)) if variant.rows is None else np.flatnonzero(variant.rows[rows])
            if variant.in_the_way is not None:
                codes[positions] = DeviceReason.UNAVAILABLE
                continue
            if variant.declined:
                codes[positions] = DeviceReason.SELECTOR_LIMIT
                continue
            for claim, allocation in variant.allocated:
                reaches = self.available(claim, allocation)[rows[positions]]
                codes[positions[~reaches]] = DeviceReason.UNAVAILABLE
                positions = positions[reaches]
            if variant.pending:
                codes[positions] = self._search_codes(variant, rows[positions])
        if (invalid_positions := np.flatnonzero(codes == DeviceReason.INVALID)).size:
            # The cache has only codes. Search one of the Nodes again to get the error's text.
            self.invalid = self.solve(int(rows[invalid_positions[0]])).invalid
            codes[:] = DeviceReason.INVALID
        return codes

    def score(self, rows: Rows) -> Int64s:
        """Score feasible rows by which entry of each prioritized list (`firstAvailable`) they satisfy.

        Each list adds 8 if the Node gets its first entry, 7 for the second, and so on.
        """
        scores = np.zeros(len(rows), np.int64)
        if self.refusal is not None:
            return scores
        for variant in self.variants:
            options = [alternatives for claim in variant.pending for alternatives in claim.requests.options]
            allocated_score = _rank(option for pair in variant.allocated for option in chosen_options(*pair))
            # An entry of a prioritized list is named `request/subrequest`.
            has_prioritized_list = any("/" in alternatives[0].name for alternatives in options)
            if not options or variant.declined:
                continue  # no search runs on these Nodes
            if not allocated_score and not has_prioritized_list:
                continue  # every Node scores 0
            positions = slice(None) if variant.rows is None else variant.rows[rows]
            self._search_codes(variant, rows[positions])  # fills in the scores of the Sites that are not cached
            layout, results = self._results(variant)
            scores[positions] = results.scores[layout.site_of[rows[positions]]] + allocated_score
        return scores

    def reserve(self, row: int) -> Assumptions:
        """Return an assumption for each of the Pod's claims on a feasible row."""
        return self.assumptions(row, self.preferred(row).picks if self.variant(row).pending else ())

    def preferred(self, row: int) -> DeviceSolution:
        """Search one Node, trying the devices `first` first, and last those on which an earlier bind has failed."""
        refusals = self.view.index(Refusals).of(self.item, self.item.claim_names)
        failed = [device for place in refusals for device in place.devices]
        solution = self.solve(row, first=self.first, last=failed)
        is_reordered = bool(self.first or failed)
        if is_reordered and solution.code:
            # In another order, the search may reach its limit where the filter's did not.
            return self.solve(row)
        return solution

    def assumptions(self, row: int, picks: Sequence[Pick]) -> Assumptions:
        """Return an assumption for each of the Pod's claims, given that the pending claims get the devices `picks`."""
        variant = self.variant(row)
        node = self.view.columns.names[row]
        chosen = [
            (claim, allocation_for(claim, [pick for pick in picks if pick.claim == number], node))
            for number, claim in enumerate(variant.pending)
        ]
        extended_name, extended_spec = variant.extended
        results = []
        for claim, allocation in (*variant.allocated, *chosen):
            text = to_json(structs.replace(allocation, allocation_timestamp=None))
            is_extended = claim.name == extended_name
            if is_extended:
                # PreBind may still have to create this claim, so the assumption has the claim's spec and no UID.
                value = AssumedDevices(uid="", allocation=text, extended=extended_spec)
            else:
                value = AssumedDevices(uid=claim.uid, allocation=text)
            results.append(Assumption(DYNAMIC_RESOURCES, claim.key, value))
        # The Pod's status names a claim for extended resources, but this Node needs none. An assumption without an
        # allocation makes PreBind clear that status.
        if (stale := routing_of(self.item).extended_claim) and not extended_name:
            no_devices = AssumedDevices(uid="", allocation="")
            results.append(Assumption(DYNAMIC_RESOURCES, (self.item.namespace, stale), no_devices))
        return tuple(results)

    def variant(self, row: int) -> Variant:
        """Return the variant of one Node."""
        return next(variant for variant in self.variants if variant.rows is None or variant.rows[row])

    def available(self, claim: Claim, allocation: Allocation) -> Mask:
        """Return the Nodes on which an allocated claim can be used."""
        if failed_device(claim, allocation, self.index):
            return np.zeros(len(self.view.columns), np.bool_)
        nodes = selected(allocation.node_selector, self.view)
        # A device with `skipNodeOperations` needs a Node whose kubelet supports that.
        skips_operations = any(result.skip_node_operations for result in allocation.results)
        return nodes & skipping_nodes(self.view) if skips_operations else nodes

    def searches(self, rows: Iterable[int]) -> Iterator[tuple[Sequence[Claim], Site, DeviceSearch]]:
        """Yield each row's pending claims, its Site, and a search that has not run.

        The searches read the shared table of devices in use, so they are valid only until another Demand is used.
        """
        self._show_usage()
        layout = self.index.layout(self.view)
        classes = self.index.classes
        uses = self.index.usage.uses
        for row in rows:
            claims = self.variant(row).pending
            site = layout.site(row)
            yield claims, site, DeviceSearch([claim.requests for claim in claims], classes, site, uses, NODE_STEPS)

    def solve(
        self,
        row: int,
        *,
        first: Sequence[DeviceId] = (),
        last: Sequence[DeviceId] = (),
        released: frozenset[ClaimKey] = frozenset(),
    ) -> DeviceSolution:
        """Search one Node without the cache.

        The devices `first` are tried before all others, and `last` after all others. The devices of the claims
        `released` count as free.
        """
        index = self.index
        claims = self.variant(row).pending
        index.usage.show(self._assumed, self._released | released)
        site = index.layout(self.view).site(row)
        if first or last:
            # `first` gets ranks below -1, `last` ranks from 0 up, and every other device -1.
            rank = {device: position for position, device in enumerate(last)}
            rank |= {device: position for position, device in enumerate(first, -1 - len(first))}
            site = replace(site, devices=tuple(sorted(site.devices, key=lambda device: rank.get(device.id, -1))))
        search = DeviceSearch([claim.requests for claim in claims], index.classes, site, index.usage.uses, NODE_STEPS)
        return _solved(search, claims, site)

    def _show_usage(self) -> None:
        """Switch the table of devices in use, which all Demands share, to this Demand's view."""
        self.index.usage.show(self._assumed, self._released)

    def _allocation(self, claim: Claim) -> Allocation | None:
        """Return the claim's stored allocation, or else the one that a reservation has chosen, or else None."""
        assumption = self._assumed.get(claim.key)
        stored = self.index.usage.stored(claim)
        if stored is not None or assumption is None:
            return stored
        assumed = devices_of(assumption)
        return allocation_of(assumed.allocation) if assumed.allocation and claim.is_meant_by(assumed.uid) else None

    def _refusal_of(self, claim: Claim) -> DeviceRefusal | None:
        """Return why a pending claim cannot be allocated on any Node, or None."""
        if claim.requests.error:
            return DeviceRefusal.invalid(claim.title, claim.requests.error)
        # The assumption gives this claim no allocation, for example because it is about an earlier claim of this name.
        if claim.key in self._assumed:
            return DeviceRefusal(DeviceReason.FULL, f"{claim.title} is in the process of being allocated")
        for option in (option for options in claim.requests.options for option in options):
            if option.device_class not in self.index.classes:
                problem = f"request {option.name}: device class {option.device_class} does not exist"
                return DeviceRefusal(DeviceReason.NO_CLASS, f"{claim.title}, {problem}")
        return None

    def _results(self, variant: Variant) -> tuple[Layout, SiteResults]:
        layout = self.index.layout(self.view)
        return layout, layout.results(tuple(claim.requests for claim in variant.pending))

    def _search_codes(self, variant: Variant, rows: Rows) -> Codes:
        """Return the search's code for each row. Only Sites without a cached result are searched."""
        self._show_usage()
        layout, results = self._results(variant)
        sites = layout.site_of[rows]
        spent = 0
        shape = [claim.requests for claim in variant.pending]
        classes = self.index.classes
        uses = self.index.usage.uses
        for number in dict.fromkeys(sites[results.codes[sites] == UNKNOWN].tolist()):
            site = layout.sites[number]
            steps = NODE_STEPS if spent < _CALL_STEPS else _FEW_STEPS
            solution = _solved(DeviceSearch(shape, classes, site, uses, steps), variant.pending, site)
            spent += solution.steps
            # A search that gave up after only _FEW_STEPS is not cached: a later call may have the steps to finish it.
            if solution.code != DeviceReason.SEARCH_LIMIT or steps == NODE_STEPS:
                results.codes[number] = solution.code
                chosen = {(pick.claim, pick.option) for pick in solution.picks}
                results.scores[number] = _rank(option for _, option in chosen)
            if solution.code == DeviceReason.INVALID:
                break  # the error rejects all Nodes, so the other Sites do not matter
        # A Site is still UNKNOWN if its search was cut short, or never ran.
        codes = results.codes[sites]
        return np.where(codes == UNKNOWN, DeviceReason.SEARCH_LIMIT, codes).astype(np.uint8)


def _can_reuse(existing: Claim, needed: Claim | None) -> bool:
    """Whether the claim for extended resources from an earlier attempt is the one that the Pod needs now."""
    return needed is not None and not existing.stored.deleting and existing.requests.spec == needed.requests.spec


def _solved(search: DeviceSearch, claims: Sequence[Claim], site: Site) -> DeviceSolution:
    """Run a search, and translate its result or its exception to a filter code."""
    try:
        picks = search.run()
    except UnusablePoolError as error:
        return DeviceSolution(DeviceReason.BAD_POOL, message=f"{claims[error.claim].title}, {error}")
    except AllocationError as error:
        refusal = DeviceRefusal.invalid(claims[error.claim].title, str(error))
        return DeviceSolution(DeviceReason.INVALID, invalid=refusal)
    except SearchLimitError:
        message = f"the search for {', '.join(claim.title for claim in claims)} gave up after {search.steps} steps"
        return DeviceSolution(DeviceReason.SEARCH_LIMIT, message=message, steps=search.spent)
    if picks is not None:
        return DeviceSolution(code=0, picks=picks, steps=search.spent)
    # An invalid pool offers no devices, which may be the cause. A pool that is only being updated is not reported.
    if invalid := next((pool for pool in site.pools if pool.problem not in ("", INCOMPLETE)), None):
        return DeviceSolution(
            DeviceReason.BAD_POOL, message=f"resource pool {'/'.join(invalid.id)} is {invalid.problem}"
        )
    return DeviceSolution(DeviceReason.INSUFFICIENT, steps=search.spent)


def _rank(options: Iterable[Option]) -> int:
    """Return the score of the chosen options. Only the entries of prioritized lists count."""
    return sum(_MAX_OPTIONS - option.preference for option in options if "/" in option.name)

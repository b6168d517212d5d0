"""What one Pod needs from the devices of each Node, on one view. This is the plugin's PreFilter result."""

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
"""After this many steps in one call, each further Node gets only _FEW_STEPS, so that other Pods do not wait long."""
_FEW_STEPS: Final = 16
_MAX_OPTIONS: Final = 8
"""The API's limit on the length of a prioritized list."""


class Variant(Frozen):
    """The claims of the Pod on some Nodes. Nodes differ only in the extended resources that they advertise."""

    rows: Mask | None
    """None means all Nodes."""
    pending: Sequence[Claim] = ()
    """The claims that need an allocation."""
    allocated: Sequence[tuple[Claim, Allocation]] = ()
    extended: tuple[str, str] = ("", "")
    """The name of the claim for extended resources, and its ExtendedClaim as JSON."""
    in_the_way: Claim | None = None
    """A claim that an earlier attempt created for other extended resources than these Nodes need."""
    declined: str = ""
    """Why Berth does not evaluate the selectors of the pending claims, or empty."""


class DeviceSolution(Frozen):
    """The result of the search on one Site."""

    code: int
    picks: Sequence[Pick] = ()
    message: str = ""
    steps: int = 0
    invalid: DeviceRefusal | None = None


@dataclass(eq=False)
class Demand:
    """Evaluates Nodes when a caller asks for them, because a selector's error counts only on Nodes that are reached."""

    item: Item
    view: View
    _assumed: Mapping[ClaimKey, Assumption]
    refusal: DeviceRefusal | None = None
    variants: list[Variant] = field(default_factory=list)
    invalid: DeviceRefusal | None = None
    """The last error that `filter` met."""
    first: Sequence[DeviceId] = ()
    """The devices that `reserve` tries before all others."""

    def __post_init__(self) -> None:
        self.index = self.view.index(DeviceIndex)
        self._released = released_claims(self.view)

    def add(self, rows: Mask | None, claims: Sequence[Claim], extra: Claim | None, spec: str) -> None:
        """Add a variant. `extra` and `spec` describe its claim for extended resources, if it needs one."""
        self._show()
        made = extended.existing(self.index, self.item)
        if made is not None and (extra is None or made.stored.deleting or made.requests.spec != extra.requests.spec):
            self.variants.append(Variant(rows, in_the_way=made))
            return
        if extra is not None and made is None and is_hypothetical(self.item):
            extra = replace(extra, name=unused_name(self.item, "", self._assumed))
        extra = made or extra
        all_claims = claims if extra is None else [*claims, extra]
        allocations = [(claim, self._allocation(claim)) for claim in all_claims]
        pending = [claim for claim, allocation in allocations if allocation is None]
        allocated = [(claim, allocation) for claim, allocation in allocations if allocation is not None]
        self.refusal = self.refusal or next(filter(None, map(self._refusal, pending)), None)
        declined = self.index.layout(self.view).cost_limit.excess(pending, self.index.classes) if pending else ""
        name = "" if extra is None else extra.name
        self.variants.append(Variant(rows, pending, allocated, (name, spec), declined=declined))

    def filter(self, rows: Rows) -> Codes:
        """Return a code for each row. As in kube-scheduler, an error on one of them rejects all."""
        codes = np.zeros(len(rows), np.uint8)
        if self.refusal is not None:
            return codes + np.uint8(self.refusal.reason)
        for variant in self.variants:
            own = np.arange(len(rows)) if variant.rows is None else np.flatnonzero(variant.rows[rows])
            if variant.in_the_way is not None:
                codes[own] = DeviceReason.UNAVAILABLE
                continue
            if variant.declined:
                codes[own] = DeviceReason.SELECTOR_LIMIT
                continue
            for claim, allocation in variant.allocated:
                reaches = self.available(claim, allocation)[rows[own]]
                codes[own[~reaches]] = DeviceReason.UNAVAILABLE
                own = own[reaches]
            if variant.pending:
                codes[own] = self._searched(variant, rows[own])
        if (wrong := np.flatnonzero(codes == DeviceReason.INVALID)).size:
            self.invalid = self.solve(int(rows[wrong[0]])).invalid
            codes[:] = DeviceReason.INVALID
        return codes

    def score(self, rows: Rows) -> Int64s:
        """Return the sum of the ranks of the chosen options of prioritized lists, for rows that are feasible."""
        scores = np.zeros(len(rows), np.int64)
        if self.refusal is not None:
            return scores
        for variant in self.variants:
            options = [alternatives for claim in variant.pending for alternatives in claim.requests.options]
            known = _rank(option for pair in variant.allocated for option in chosen_options(*pair))
            if (
                options
                and not variant.declined
                and (known or any("/" in alternatives[0].name for alternatives in options))
            ):
                own = slice(None) if variant.rows is None else variant.rows[rows]
                self._searched(variant, rows[own])
                layout, results = self._results(variant)
                scores[own] = results.scores[layout.site_of[rows[own]]] + known
        return scores

    def reserve(self, row: int) -> Assumptions:
        """Return an assumption for each of the Pod's claims on a feasible row."""
        return self.assumptions(row, self.preferred(row).picks if self.variant(row).pending else ())

    def preferred(self, row: int) -> DeviceSolution:
        """Search one Node, and try the devices that have failed this Pod last."""
        refusals = self.view.index(Refusals).of(self.item, self.item.claim_names)
        failed = [device for place in refusals for device in place.devices]
        solution = self.solve(row, first=self.first, last=failed)
        # In another order, the search may reach its limit where the filter's did not.
        return self.solve(row) if (self.first or failed) and solution.code else solution

    def assumptions(self, row: int, picks: Sequence[Pick]) -> Assumptions:
        """Return an assumption for each of the Pod's claims, if the pending ones get these devices."""
        variant = self.variant(row)
        node = self.view.columns.names[row]
        chosen = [
            (claim, allocation_for(claim, [pick for pick in picks if pick.claim == number], node))
            for number, claim in enumerate(variant.pending)
        ]
        results = []
        for claim, allocation in (*variant.allocated, *chosen):
            text = to_json(structs.replace(allocation, allocation_timestamp=None))
            name, spec = variant.extended
            value = AssumedDevices("", text, spec) if claim.name == name else AssumedDevices(claim.uid, text)
            results.append(Assumption(DYNAMIC_RESOURCES, claim.key, value))
        if (stale := routing_of(self.item).extended_claim) and not variant.extended[0]:
            results.append(Assumption(DYNAMIC_RESOURCES, (self.item.namespace, stale), AssumedDevices("", "")))
        return tuple(results)

    def variant(self, row: int) -> Variant:
        """Return the variant of one Node."""
        return next(variant for variant in self.variants if variant.rows is None or variant.rows[row])

    def available(self, claim: Claim, allocation: Allocation) -> Mask:
        """Return the Nodes on which an allocated claim can be used."""
        if failed_device(claim, allocation, self.index):
            return np.zeros(len(self.view.columns), np.bool_)
        nodes = selected(allocation.node_selector, self.view)
        skips_operations = any(result.skip_node_operations for result in allocation.results)
        return nodes & skipping_nodes(self.view) if skips_operations else nodes

    def searches(self, rows: Iterable[int]) -> Iterator[tuple[Sequence[Claim], Site, DeviceSearch]]:
        """Yield each row's pending claims, devices and search. They are valid until another Demand is used."""
        self._show()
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
        """Search one Node without the cache. `first` and `last` order the devices. The claims `released` are free."""
        index = self.index
        claims = self.variant(row).pending
        index.usage.show(self._assumed, self._released | released)
        site = index.layout(self.view).site(row)
        if first or last:
            rank = {device: position for position, device in enumerate(last)}
            rank |= {device: position for position, device in enumerate(first, -1 - len(first))}
            site = replace(site, devices=tuple(sorted(site.devices, key=lambda device: rank.get(device.id, -1))))
        search = DeviceSearch([claim.requests for claim in claims], index.classes, site, index.usage.uses, NODE_STEPS)
        return _solved(search, claims, site)

    def _show(self) -> None:
        self.index.usage.show(self._assumed, self._released)

    def _allocation(self, claim: Claim) -> Allocation | None:
        assumption = self._assumed.get(claim.key)
        stored = self.index.usage.stored(claim)
        if stored is not None or assumption is None:
            return stored
        assumed = devices_of(assumption)
        return allocation_of(assumed.allocation) if assumed.allocation and claim.is_meant_by(assumed.uid) else None

    def _refusal(self, claim: Claim) -> DeviceRefusal | None:
        """Return why a claim cannot be allocated on any Node."""
        if claim.requests.error:
            return DeviceRefusal.invalid(claim.title, claim.requests.error)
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

    def _searched(self, variant: Variant, rows: Rows) -> Codes:
        """Return the search's code for each row. Only Sites without a cached result are searched."""
        self._show()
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
            if solution.code != DeviceReason.SEARCH_LIMIT or steps == NODE_STEPS:
                results.codes[number] = solution.code
                results.scores[number] = _rank(option for _, option in {(e.claim, e.option) for e in solution.picks})
            if solution.code == DeviceReason.INVALID:
                break
        codes = results.codes[sites]
        return np.where(codes == UNKNOWN, DeviceReason.SEARCH_LIMIT, codes).astype(np.uint8)


def _solved(search: DeviceSearch, claims: Sequence[Claim], site: Site) -> DeviceSolution:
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
        return DeviceSolution(0, picks, steps=search.spent)
    if invalid := next((pool for pool in site.pools if pool.problem not in ("", INCOMPLETE)), None):
        return DeviceSolution(
            DeviceReason.BAD_POOL, message=f"resource pool {'/'.join(invalid.id)} is {invalid.problem}"
        )
    return DeviceSolution(DeviceReason.INSUFFICIENT, steps=search.spent)


def _rank(options: Iterable[Option]) -> int:
    return sum(_MAX_OPTIONS - option.preference for option in options if "/" in option.name)

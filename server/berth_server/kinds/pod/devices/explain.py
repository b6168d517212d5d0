"""Explains why DynamicResources rejected a Node, and finds the Node that came closest to fitting.

For a lack of devices, the text names the request at fault and counts the matching devices. For example: `claim
data/gpu, request gpu: needs 2 devices of class gpu, 1 free (3 in use)`.
"""

from collections import Counter
from collections.abc import Sequence
from typing import Final, NamedTuple

import numpy as np

from berth_server.framework.extension_points import NO_ROW, NearestRejectedRow
from berth_server.kinds.pod.devices.allocator import DeviceSearch
from berth_server.kinds.pod.devices.claims import MAX_DEVICES, Claim, Option
from berth_server.kinds.pod.devices.conditions import failed_device
from berth_server.kinds.pod.devices.demand import Demand
from berth_server.kinds.pod.devices.inventory import SKIPS_OPERATIONS, Site
from berth_server.kinds.pod.devices.reasons import DeviceReason, DeviceRefusal
from berth_server.kinds.pod.devices.site_map import nodes_matching_selector
from berth_server.objects.frozen import Frozen
from berth_server.state.view import Rows

_FREE: Final = ""
"""The obstacle of a device that has none."""
_MAX_QUOTED_LENGTH: Final = 120
"""The most characters of a selector that a message quotes."""
_MAX_CHECKS: Final = 100_000
"""The most pairs of a request and a device to compare in finding the nearest Node. That work blocks the event loop."""


class _DeviceShortfall(NamedTuple):
    """How far a Node is from fitting. Of two shortfalls, the one that compares as smaller is nearer."""

    missing_devices: int
    negated_matching_devices: int
    """Negated, like the next field, because more devices are better."""
    negated_class_devices: int


class _Supply(Frozen):
    """The devices that one Node has for one option of a request, without regard to the Pod's other requests."""

    claim: Claim
    option: Option
    class_devices: int
    """The number of devices that the selectors of the class accept."""
    obstacles: Counter[str]
    """The devices that the request's selectors accept too, counted by their obstacle, such as "in use" or _FREE."""

    @property
    def matching_devices(self) -> int:
        return self.obstacles.total()

    @property
    def free_devices(self) -> int:
        return self.obstacles[_FREE]

    @property
    def needed_devices(self) -> int:
        if not self.option.wants_all:
            return self.option.count
        if self.matching_devices == 0:
            return MAX_DEVICES  # ranks the Node last
        return self.matching_devices

    @property
    def missing_devices(self) -> int:
        return max(self.needed_devices - self.free_devices, 0)


def detail(demand: Demand, row: int, code: int) -> str:
    """Explain one Node's rejection. `demand` has the Pod's claims, and `code` is the filter's DeviceReason."""
    refusal = _refusal_on_all_nodes(demand, code)
    if refusal is not None:
        return refusal.message
    if code == DeviceReason.UNAVAILABLE:
        return _describe_unavailable_claim(demand, row)
    if code == DeviceReason.INSUFFICIENT:
        return _describe_shortage(demand, row)
    if code == DeviceReason.SELECTOR_LIMIT:
        return demand.variant(row).excess_selector_cost
    # Search the Node again for the message. If this search has none, the filter had run out of steps before this Node.
    return demand.solve(row).message or "the search used up its steps on other Nodes"


def nearest(demand: Demand, rows: Rows, code: int) -> NearestRejectedRow:
    """Return the Node among `rows` that lacks the fewest devices.

    For another reason than INSUFFICIENT, the first row serves as an example, or no row if the reason is not about a
    Node.
    """
    first_row = int(rows[0])
    refusal = _refusal_on_all_nodes(demand, code)
    if refusal is not None:
        return NearestRejectedRow(NO_ROW, refusal.message, missing_kind=refusal.missing_kind, error=refusal.error)
    if code == DeviceReason.SELECTOR_LIMIT:
        return NearestRejectedRow(NO_ROW, detail(demand, first_row, code))

    row = _row_with_least_shortfall(demand, rows) if code == DeviceReason.INSUFFICIENT else first_row
    return NearestRejectedRow(row, detail(demand, row, code))


def _refusal_on_all_nodes(demand: Demand, code: int) -> DeviceRefusal | None:
    if demand.refusal is not None:
        return demand.refusal
    return demand.last_filter_error if code == DeviceReason.INVALID else None


# --- finding the nearest Node -------------------------------------------------------------------------------------


def _row_with_least_shortfall(demand: Demand, rows: Rows) -> int:
    """Return the row that lacks the fewest devices. The rows after the first _MAX_CHECKS checks are ignored."""
    compared_rows = _first_row_of_each_site(demand, rows)
    shortfalls = {}
    checks = 0
    for row, (claims, site, search) in zip(compared_rows, demand.searches(compared_rows), strict=True):
        shortfalls[row] = _total_shortfall(_best_supplies(claims, site, search))
        option_count = sum(len(options) for claim in claims for options in claim.requests.options)
        checks += (len(site.devices) + 1) * option_count  # + 1: a Node without devices takes some work too
        if checks > _MAX_CHECKS:
            break
    return min(shortfalls, key=lambda row: shortfalls[row])


def _first_row_of_each_site(demand: Demand, rows: Rows) -> list[int]:
    """Leave out the Nodes that reach the same devices (the same Site) as an earlier one, and so have its result."""
    site_numbers = demand.index.site_map(demand.view).site_of[rows]
    _, first_positions = np.unique(site_numbers, return_index=True)
    first_rows: list[int] = np.sort(rows[first_positions]).tolist()
    return first_rows


def _total_shortfall(supplies: list[_Supply]) -> _DeviceShortfall:
    return _DeviceShortfall(
        missing_devices=sum(supply.missing_devices for supply in supplies),
        negated_matching_devices=-sum(supply.matching_devices for supply in supplies),
        negated_class_devices=-sum(supply.class_devices for supply in supplies),
    )


def _best_supplies(claims: Sequence[Claim], site: Site, search: DeviceSearch) -> list[_Supply]:
    """Return, for each request, the supply of the option that lacks the fewest devices."""
    best_supplies = []
    for claim in claims:
        for options in claim.requests.options:
            supplies = [_count_supply(search, site, claim, option) for option in options]
            best_supplies.append(min(supplies, key=lambda supply: supply.missing_devices))
    return best_supplies


def _count_supply(search: DeviceSearch, site: Site, claim: Claim, option: Option) -> _Supply:
    any_of_class = option.without_selectors()
    class_devices = [device for device in site.devices if search.selects(any_of_class, device) is True]
    matching_devices = class_devices
    if option.selectors:
        matching_devices = [device for device in class_devices if search.selects(option, device) is True]
    obstacles = Counter(search.obstacle(option, device) for device in matching_devices)
    return _Supply(claim, option, len(class_devices), obstacles)


# --- the texts ----------------------------------------------------------------------------------------------------


def _describe_unavailable_claim(demand: Demand, row: int) -> str:
    """Explain why a claim that exists already rules out the Node."""
    variant = demand.variant(row)  # the claims that the Pod has on this Node
    if variant.leftover_claim is not None:
        return f"{variant.leftover_claim.title} is left from an earlier attempt and has to be deleted"

    claim, allocation = next(
        (claim, allocation)
        for claim, allocation in variant.allocated
        if not demand.nodes_that_can_use(claim, allocation)[row]
    )
    if failure := failed_device(claim, allocation, demand.index):
        return failure
    selected_nodes = nodes_matching_selector(allocation.node_selector, demand.view)
    if not selected_nodes[row]:
        device_pools = dict.fromkeys(f"{result.driver}/{result.pool}" for result in allocation.results)
        return f"{claim.title} is allocated from pool {', '.join(device_pools)}, for other Nodes"
    # That leaves only one cause.
    return f"{claim.title} has a device that needs the Node feature {SKIPS_OPERATIONS}"


def _describe_shortage(demand: Demand, row: int) -> str:
    """Describe the request that lacks the most devices on the Node, and why the other devices cannot serve it."""
    claims, site, search = next(demand.searches([row]))
    supplies = _best_supplies(claims, site, search)
    worst = max(supplies, key=lambda supply: supply.missing_devices)

    notes = _describe_unusable_devices(worst)
    notes += [
        f"pool {device_pool.title} is {device_pool.problem}" for device_pool in site.device_pools if device_pool.problem
    ]
    if worst.missing_devices == 0:
        notes.append(_describe_competition(supplies))

    option = worst.option
    need = f"needs {_describe_count(option)} of class {option.device_class}"
    text = f"{worst.claim.title}, request {option.name}: {need}, {worst.free_devices} free"
    return f"{text} ({'; '.join(notes)})" if notes else text


def _describe_count(option: Option) -> str:
    if option.wants_all:
        return "all devices"
    return "1 device" if option.count == 1 else f"{option.count} devices"


def _describe_unusable_devices(supply: _Supply) -> list[str]:
    """Return notes such as `3 in use` for the devices of the class that cannot serve the request."""
    notes = []
    for obstacle, count in sorted(supply.obstacles.items()):
        if obstacle != _FREE:
            notes.append(f"{count} {obstacle}")
    unmatched_devices = supply.class_devices - supply.matching_devices
    if unmatched_devices:
        expression = " && ".join(supply.option.selectors)
        notes.append(f"{unmatched_devices} not matching {_shorten(expression)}")
    return notes


def _describe_competition(supplies: list[_Supply]) -> str:
    """Name what keeps requests from being satisfied together when each has enough devices alone."""
    constraints = []
    for supply in supplies:
        for constraint in supply.claim.requests.spec.constraints or ():
            if constraint.match_attribute:
                constraints.append(f"the same {constraint.match_attribute}")
            else:
                constraints.append(f"a different {constraint.distinct_attribute}")

    if constraints:
        unique_constraints = dict.fromkeys(constraints)
        return f"too few have {' and '.join(unique_constraints)}"
    if len(supplies) == 1:
        return "they share counters, so they cannot all be allocated"
    return f"too few for all {len(supplies)} requests together"


def _shorten(expression: str) -> str:
    one_line = " ".join(expression.split())
    if len(one_line) <= _MAX_QUOTED_LENGTH:
        return one_line
    return f"{one_line[:_MAX_QUOTED_LENGTH]}..."

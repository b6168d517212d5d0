"""Explains why DynamicResources rejected a Node, and finds the Node that came closest to fitting.

For a lack of devices, the text names the request at fault and counts the matching devices. For example: `claim
data/gpu, request gpu: needs 2 devices of class gpu, 1 free (3 in use)`.
"""

from collections import Counter
from collections.abc import Sequence
from typing import Final

import numpy as np

from berth_server.framework.contracts import Nearest
from berth_server.kinds.pod.devices.allocator import DeviceSearch, Site
from berth_server.kinds.pod.devices.claims import MAX_DEVICES, Claim, Option
from berth_server.kinds.pod.devices.conditions import failed_device
from berth_server.kinds.pod.devices.demand import Demand
from berth_server.kinds.pod.devices.inventory import SKIPS_OPERATIONS
from berth_server.kinds.pod.devices.layout import selected
from berth_server.kinds.pod.devices.reasons import DeviceReason, DeviceRefusal
from berth_server.objects.frozen import Frozen
from berth_server.state.view import Rows

_NO_ROW: Final = -1
"""As the row of a `Nearest`: no Node is closer to fitting than another."""
_FREE: Final = ""
"""The obstacle of a device that has none."""
_MAX_EXPRESSION: Final = 120
_MAX_CHECKS: Final = 100_000
"""The most pairs of a request and a device to compare in finding the nearest Node. That work blocks the event loop."""


class _Supply(Frozen):
    """The devices that one option finds on one Node, without the Pod's other requests."""

    claim: Claim
    option: Option
    of_class: int
    """The number of devices that the selectors of the class accept."""
    obstacles: Counter[str]
    """The devices that the request's selectors accept too, counted by `DeviceSearch.obstacle`.

    _FREE counts the free ones.
    """

    @property
    def needs(self) -> int:
        """The number of devices that the option needs.

        A request for all devices needs every match. If none matches, it needs MAX_DEVICES, which ranks the Node last.
        """
        return self.option.count or self.obstacles.total() or MAX_DEVICES

    @property
    def missing(self) -> int:
        """How many more free devices the option needs."""
        return max(self.needs - self.obstacles[_FREE], 0)

    @property
    def distance(self) -> tuple[int, int, int]:
        """Smaller is nearer: fewer missing devices, then more that match, then more of the class."""
        return self.missing, -self.obstacles.total(), -self.of_class


def detail(demand: Demand, row: int, code: int) -> str:
    """Explain one Node's rejection. `demand` has the Pod's claims, and `code` is the filter's DeviceReason."""
    if (refusal := _refusal(demand, code)) is not None:
        return refusal.message
    if code == DeviceReason.UNAVAILABLE:
        return _unavailable(demand, row)
    if code == DeviceReason.INSUFFICIENT:
        return _shortage(demand, row)
    if code == DeviceReason.SELECTOR_LIMIT:
        return demand.variant(row).declined  # names the selector that is too expensive
    # Search the Node again for the message. If that search has none, the filter's had too few steps left for this Node.
    return demand.solve(row).message or "the search used up its steps on other Nodes"


def nearest(demand: Demand, rows: Rows, code: int) -> Nearest:
    """Return the Node among `rows` that lacks the fewest devices.

    For another reason than INSUFFICIENT, the first row serves as an example, or no row if the reason is not about a
    Node.
    """
    row = int(rows[0])
    if (refusal := _refusal(demand, code)) is not None:
        return Nearest(_NO_ROW, refusal.message, missing_kind=refusal.missing_kind, error=refusal.error)
    if code == DeviceReason.SELECTOR_LIMIT:
        return Nearest(_NO_ROW, detail(demand, row, code))
    if code == DeviceReason.INSUFFICIENT:
        # Nodes that reach the same devices share a Site and have the same result, so compare the first of each Site.
        _, firsts = np.unique(demand.index.layout(demand.view).site_of[rows], return_index=True)
        row = _least_short(demand, np.sort(rows[firsts]).tolist())
    return Nearest(row, detail(demand, row, code))


def _refusal(demand: Demand, code: int) -> DeviceRefusal | None:
    """Return the rejection that applies to every Node, if there is one."""
    return demand.refusal or (demand.invalid if code == DeviceReason.INVALID else None)


def _least_short(demand: Demand, rows: list[int]) -> int:
    """Return the row that lacks the fewest devices. The rows after the first _MAX_CHECKS checks are ignored."""
    distances = {}
    checks = 0
    for row, (claims, site, search) in zip(rows, demand.searches(rows), strict=True):
        distances[row] = _distance(_supplies(claims, site, search))
        option_count = sum(len(options) for claim in claims for options in claim.requests.options)
        checks += (len(site.devices) + 1) * option_count  # + 1: a Node without devices takes some work too
        if checks > _MAX_CHECKS:
            break
    return min(distances, key=distances.__getitem__)


def _unavailable(demand: Demand, row: int) -> str:
    """Explain why a claim that exists already rules out the Node."""
    variant = demand.variant(row)  # the claims that the Pod has on this Node
    if variant.in_the_way is not None:
        return f"{variant.in_the_way.title} is left from an earlier attempt and has to be deleted"
    claim, allocation = next(pair for pair in variant.allocated if not demand.available(*pair)[row])
    if failure := failed_device(claim, allocation, demand.index):
        return failure
    if selected(allocation.node_selector, demand.view)[row]:
        # The allocation does select this Node, which leaves only one cause.
        return f"{claim.title} has a device that needs the Node feature {SKIPS_OPERATIONS}"
    pools = ", ".join(dict.fromkeys(f"{result.driver}/{result.pool}" for result in allocation.results))
    return f"{claim.title} is allocated from pool {pools}, for other Nodes"


def _supplies(claims: Sequence[Claim], site: Site, search: DeviceSearch) -> list[_Supply]:
    """Return, for each request, the supply of the option that lacks the fewest devices."""
    return [
        min((_supply(search, site, claim, option) for option in options), key=lambda supply: supply.missing)
        for claim in claims
        for options in claim.requests.options
    ]


def _supply(search: DeviceSearch, site: Site, claim: Claim, option: Option) -> _Supply:
    any_of_class = option.without_selectors()
    of_class = [device for device in site.devices if search.selects(any_of_class, device) is True]
    matching = (device for device in of_class if not option.selectors or search.selects(option, device) is True)
    return _Supply(claim, option, len(of_class), Counter(search.obstacle(option, device) for device in matching))


def _distance(supplies: list[_Supply]) -> tuple[int, ...]:
    """Add up the distances of the requests, element by element."""
    return tuple(map(sum, zip(*(supply.distance for supply in supplies), strict=True)))


def _shortage(demand: Demand, row: int) -> str:
    """Describe the request that lacks the most devices on the Node, and why the other devices cannot serve it."""
    ((claims, site, search),) = demand.searches([row])
    supplies = _supplies(claims, site, search)
    worst = max(supplies, key=lambda supply: supply.missing)
    option = worst.option
    free = worst.obstacles[_FREE]
    wanted = _many(option.count, "device") if option.count else "all devices"
    text = f"{worst.claim.title}, request {option.name}: needs {wanted} of class {option.device_class}, {free} free"
    notes = [f"{count} {obstacle}" for obstacle, count in sorted(worst.obstacles.items()) if obstacle]
    if unmatched := worst.of_class - worst.obstacles.total():
        notes.append(f"{unmatched} not matching {_short(' && '.join(option.selectors))}")
    notes += [f"pool {'/'.join(pool.id)} is {pool.problem}" for pool in site.pools if pool.problem]
    if not worst.missing:
        notes.append(_together(supplies))
    return f"{text} ({'; '.join(notes)})" if notes else text


def _together(supplies: list[_Supply]) -> str:
    """Name what keeps requests from being satisfied together when each has enough devices alone."""
    constraints = dict.fromkeys(
        f"the same {constraint.match_attribute}"
        if constraint.match_attribute
        else f"a different {constraint.distinct_attribute}"
        for supply in supplies
        for constraint in supply.claim.requests.spec.constraints or ()
    )
    if constraints:
        return f"too few have {' and '.join(constraints)}"
    if len(supplies) == 1:
        return "they share counters, so they cannot all be allocated"
    return f"too few for all {len(supplies)} requests together"


def _many(count: int, what: str) -> str:
    return f"{count} {what}{'' if count == 1 else 's'}"


def _short(expression: str) -> str:
    text = " ".join(expression.split())
    return text if len(text) <= _MAX_EXPRESSION else f"{text[:_MAX_EXPRESSION]}..."

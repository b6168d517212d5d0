"""Evaluates a Pod's selectors ahead of its cycle, one device at a time, so that the caller can yield in between.

A cycle cannot yield to the event loop, and on a large cluster a new selector takes seconds. This module only fills the
caches of `selectors`: the cycle reaches the same result without it.

The work is done for each Site, which is the list of devices that a Node reaches. The search stops at the first free
devices that suffice, so the warm-up usually stops there too.
"""

from collections.abc import Callable, Iterator, Sequence
from math import inf
from typing import Final

import numpy as np

from berth_server.kinds.pod.devices import extended
from berth_server.kinds.pod.devices.allocator import DeviceSearch
from berth_server.kinds.pod.devices.claims import Claim, Option, Requests
from berth_server.kinds.pod.devices.cost_limit import is_oversized, selectors_of
from berth_server.kinds.pod.devices.index import DeviceIndex
from berth_server.kinds.pod.devices.inventory import Site
from berth_server.kinds.pod.devices.layout import ALL_DEVICES, COLD, FIRST_FREE
from berth_server.kinds.pod.devices.pod_claims import pod_claims
from berth_server.kinds.pod.devices.reasons import DeviceRefusal
from berth_server.kinds.pod.devices.selectors import compiled
from berth_server.kinds.pod.model.spec import needs_of
from berth_server.objects.item import Item
from berth_server.state.view import View

_FEW_DEVICES: Final = 64
"""A Site with more devices is evaluated whole.

That is cheaper than finding its first free ones after each allocation.
"""


def index_devices(current_view: Callable[[], View]) -> Iterator[None]:
    """Index the slices and claims, and build the pools. The cluster may change at each yield."""
    yield from current_view().build_index(DeviceIndex)
    yield from current_view().index(DeviceIndex).build_pools()


def warm_up(item: Item, current_view: Callable[[], View]) -> Iterator[None]:
    """Evaluate the selectors of the Pod's unallocated claims. Yield before each step; the cluster may then change."""
    view = current_view()
    own = pod_claims(item, view) if needs_of(item).resource_claims else []
    if isinstance(own, DeviceRefusal):
        return
    claims = [pod_claim.claim for pod_claim in own if pod_claim.claim.allocation is None]
    # An extended resource such as `example.com/gpu` needs a further claim on the Nodes that do not advertise it. Each
    # subset of the Nodes has its own such claim, or None.
    backed = extended.delegated(item, view)
    extended_claims = (
        [extended_claim for _, extended_claim, _ in extended.variants(item, view, backed)] if backed else [None]
    )
    for extended_claim in extended_claims:
        pending = claims if extended_claim is None else [*claims, extended_claim]
        if pending:
            yield from _of_claims(pending, current_view)


def _of_claims(claims: Sequence[Claim], current_view: Callable[[], View]) -> Iterator[None]:
    """Compile the selectors of these claims, and evaluate them on each Site that is not warmed up for them yet."""
    view = current_view()
    index = view.index(DeviceIndex)
    shape = tuple(claim.requests for claim in claims)
    layout = index.layout(view)
    classes = dict(index.classes)
    sites = layout.sites
    # `warmth` records for each Site how far these requests have been evaluated. COLD means not at all.
    cold_sites = np.flatnonzero(layout.results(shape).warmth == COLD).tolist()
    if not cold_sites:
        return
    options = [option for requests in shape for options in requests.options for option in options]
    selector_lists = selectors_of(claims, classes)
    # The cycle rejects too many or too long selectors, and a missing class, without evaluating anything.
    if is_oversized(selector_lists) or any(option.device_class not in classes for option in options):
        return
    cost_limit = layout.cost_limit
    warmth = layout.results(shape).warmth
    if any(selector_lists):
        compiled("true")  # loads the library, which must not count as this Pod's work
    for expression in frozenset().union(*selector_lists):
        yield
        compiled(expression)
    if cost_limit.excess(claims, classes):
        return  # the selectors are too expensive, so the cycle will not evaluate them either

    enough = _devices_that_end_the_search(shape, options)
    for number in cold_sites:
        site = sites[number]
        # The search is never run. It only evaluates single devices.
        search = DeviceSearch(shape, classes, site, index.usage.uses, steps=0)
        wanted = enough if len(site.devices) <= _FEW_DEVICES else inf
        for option in options:
            yield from _of_option(search, site, option, wanted)
        warmth[number] = ALL_DEVICES if wanted == inf else FIRST_FREE


def _devices_that_end_the_search(shape: Sequence[Requests], options: Sequence[Option]) -> float:
    """Return how many free matching devices of each option are enough for the search to succeed on a Node.

    That is the total that the requests ask for. With constraints or a request for all devices, the search may look at
    every device, and the result is infinity.
    """
    if not all(option.count for option in options) or any(requests.spec.constraints for requests in shape):
        return inf
    # Each request counts with its first choice.
    return sum(alternatives[0].count for requests in shape for alternatives in requests.options)


def _of_option(search: DeviceSearch, site: Site, option: Option, enough: float) -> Iterator[None]:
    """Evaluate an option's selectors on the Site's devices, until `enough` free ones have matched."""
    for device in site.devices:
        yield
        # A device with counters does not count, because picking another device may use up those counters.
        if search.selects(option, device) is True and not device.counters and not search.obstacle(option, device):
            enough -= 1
            if not enough:
                return

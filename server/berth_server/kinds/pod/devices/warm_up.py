"""Evaluates a Pod's selectors ahead of its cycle, one device at a time, so that the caller can yield in between.

A cycle cannot yield to the event loop, and on a large cluster a new selector takes seconds. This module only fills the
caches of `selectors`: the cycle reaches the same result without it.

The work is done for each Site, which is the list of devices that a Node reaches. The search stops at the first free
devices that suffice, so the warm-up usually stops there too. The site map's array `warmth` remembers how far each Site
has got for these requests:

- COLD: no device has been evaluated. Only such Sites are worked on.
- FIRST_FREE: the first free devices have been. The Site turns COLD again when its allocations change.
- ALL_DEVICES: every device has been, so no allocation makes the Site cold again.
"""

from collections.abc import Callable, Collection, Container, Iterator, Sequence
from math import inf
from typing import Final

import numpy as np

from berth_server.kinds.pod.devices import extended
from berth_server.kinds.pod.devices.allocator import DeviceSearch
from berth_server.kinds.pod.devices.claims import Claim, Option, Requests
from berth_server.kinds.pod.devices.cost_limit import is_oversized, selectors_of
from berth_server.kinds.pod.devices.index import DeviceIndex
from berth_server.kinds.pod.devices.inventory import Site
from berth_server.kinds.pod.devices.pod_claims import pod_claims
from berth_server.kinds.pod.devices.reasons import DeviceRefusal
from berth_server.kinds.pod.devices.selectors import Selectors, compile_device_selector
from berth_server.kinds.pod.devices.site_map import ALL_DEVICES, COLD, FIRST_FREE
from berth_server.kinds.pod.model.spec import needs_of
from berth_server.objects.item import Item
from berth_server.state.view import View

_FEW_DEVICES: Final = 64
"""On a Site with more devices, all are evaluated. That is cheaper than finding the first free ones again and again."""


def index_devices(current_view: Callable[[], View]) -> Iterator[None]:
    """Index the slices and claims, and build the device pools. The cluster may change at each yield."""
    yield from current_view().build_index(DeviceIndex)
    yield from current_view().index(DeviceIndex).build_device_pools()


def warm_up(item: Item, current_view: Callable[[], View]) -> Iterator[None]:
    """Evaluate the selectors of the Pod's unallocated claims. Yield before each step; the cluster may then change."""
    view = current_view()
    found = pod_claims(item, view) if needs_of(item).resource_claims else []
    if isinstance(found, DeviceRefusal):
        return
    unallocated = [pod_claim.claim for pod_claim in found if pod_claim.claim.allocation is None]

    for extra_claim in _extra_claims(item, view):
        claims = unallocated if extra_claim is None else [*unallocated, extra_claim]
        if claims:
            yield from _warm_up_claims(claims, current_view())


def _extra_claims(item: Item, view: View) -> list[Claim | None]:
    """Return the further claim that the Pod needs on each subset of the Nodes, or None where it needs none.

    An extended resource, such as `example.com/gpu`, needs a claim on the Nodes that do not advertise it.
    """
    extended_classes = extended.delegated_resources(item, view)
    if not extended_classes:
        return [None]
    return [need.claim for need in extended.claims_needed_by_nodes(item, view, extended_classes)]


def _warm_up_claims(claims: Sequence[Claim], view: View) -> Iterator[None]:
    """Compile the selectors of these claims, and evaluate them on each Site that is not warmed up for them yet."""
    # The view is valid only until the first yield, so it is not used after these lines.
    index = view.index(DeviceIndex)
    site_map = index.site_map(view)
    classes = dict(index.classes)
    sites = site_map.sites
    cost_limit = site_map.cost_limit
    request_set = tuple(claim.requests for claim in claims)

    warmth = site_map.results(request_set).warmth  # the site map's own array, by Site number, which is updated below
    cold_site_numbers = np.flatnonzero(warmth == COLD).tolist()
    if not cold_site_numbers:
        return

    # The cycle evaluates nothing in three cases, and neither does the warm-up. The last is known only after compiling.
    options = _all_options(request_set)
    selector_lists = selectors_of(claims, classes)
    has_too_much_text = is_oversized(selector_lists)
    if has_too_much_text or _lacks_class(options, classes):
        return
    yield from _compile_selectors(selector_lists)
    is_too_slow_to_evaluate = bool(cost_limit.excess(claims, classes))
    if is_too_slow_to_evaluate:
        return

    enough_devices = _devices_that_end_the_search(request_set, options)
    for site_number in cold_site_numbers:
        site = sites[site_number]
        wanted_devices = enough_devices if len(site.devices) <= _FEW_DEVICES else inf
        # Other Pods' cycles change these allocations between the steps. At worst, the warm-up then stops at another
        # device than the Pod's cycle will, which evaluates the rest itself.
        allocations = index.usage.uses
        # This search is never run, only asked about single devices.
        search = DeviceSearch(request_set, classes, site, allocations, steps=0)
        for option in options:
            yield from _evaluate_option(search, site, option, wanted_devices)
        warmth[site_number] = ALL_DEVICES if wanted_devices == inf else FIRST_FREE


def _lacks_class(options: Sequence[Option], classes: Container[str]) -> bool:
    """Whether an option names a DeviceClass that does not exist."""
    return any(option.device_class not in classes for option in options)


def _all_options(request_set: Sequence[Requests]) -> list[Option]:
    """Return each way to meet each request. A request with `firstAvailable` has several."""
    options: list[Option] = []
    for requests in request_set:
        for alternatives in requests.options:
            options += alternatives
    return options


def _compile_selectors(selector_lists: Collection[Selectors]) -> Iterator[None]:
    if any(selector_lists):
        _load_cel_library()
    distinct_expressions = frozenset().union(*selector_lists)
    for expression in distinct_expressions:
        yield
        compile_device_selector(expression)


def _load_cel_library() -> None:
    """Have the first compilation import the large CEL library.

    Call this before the first yield: the time after it counts against the share that the Pod's namespace has for
    warm-ups (`placement.cycle.warm_ups`).
    """
    compile_device_selector("true")


def _devices_that_end_the_search(request_set: Sequence[Requests], options: Sequence[Option]) -> float:
    """Return how many free matching devices of each option are enough for the search to succeed on a Node.

    That is the total that the requests ask for. With constraints or a request for all devices, the search may look at
    every device, and the result is infinity.
    """
    asks_for_all_devices = any(option.wants_all for option in options)
    has_constraints = any(requests.spec.constraints for requests in request_set)
    if asks_for_all_devices or has_constraints:
        return inf

    total = 0
    for requests in request_set:
        for alternatives in requests.options:
            first_choice = alternatives[0]
            total += first_choice.count
    return total


def _evaluate_option(search: DeviceSearch, site: Site, option: Option, wanted_devices: float) -> Iterator[None]:
    """Evaluate an option's selectors on the Site's devices, until the wanted number of free ones have matched."""
    free_matches = 0
    for device in site.devices:
        yield
        verdict = search.selects(option, device)  # this call fills the cache
        is_match = verdict is True  # the verdict can also be the message of an error
        if not is_match:
            continue
        if device.counters:
            continue  # picking another device may use up those counters, so this one may not stay available
        why_unusable = search.obstacle(option, device)  # for example, the device is in use
        if why_unusable:
            continue
        free_matches += 1
        if free_matches == wanted_devices:
            return

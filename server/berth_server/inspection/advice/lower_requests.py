"""Proposes lower requests, with which all missing copies of a Pod may fit.

For example, three Pods request 4 cpu each, and two Nodes have 4 and 5 cpu free. Three Pods of 2.5 cpu would fit, so the
proposals start there and go down. `inspection.remedies` simulates them, and reports the highest request that helps.

1. Take the Nodes that only capacity keeps the Pod from, and those that have a copy already.
2. For each resource, find the largest request at which enough copies fit, if the other requests stay.
3. Add one option that lowers several requests at once, to what the nearest Node has free.
4. Subtract the Pod's overhead, round down, and stay at or above the minimums of the LimitRanges.
"""

from bisect import bisect_left
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from functools import partial
from math import ceil
from typing import Final

import numpy as np

from berth.amounts import needed, of_item, rounded
from berth_server.framework.advice import EscalatingProposals, Proposal, Shortage
from berth_server.inspection.advice.rejections import CAPACITY, NodeRejections
from berth_server.inspection.advice.wording import SPREAD
from berth_server.kinds.pod.model.node_selectors import Mask
from berth_server.kinds.pod.model.requests import EPHEMERAL_STORAGE, MEMORY, PODS
from berth_server.kinds.pod.model.spec import needs_of
from berth_server.kinds.pod.simulation.admission.policies import LimitRange, Policies
from berth_server.kinds.pod.simulation.admission.values import parse_quantities
from berth_server.objects.advice import Remedy, RemedyKind
from berth_server.objects.candidate import POD
from berth_server.objects.item import Item
from berth_server.objects.json_values import at, objects_in_list
from berth_server.objects.quantity import parse_quantity
from berth_server.state.pool import Int64s
from berth_server.state.view import View

_HUGE_PAGES_PREFIX: Final = "hugepages-"
_MEBIBYTE: Final = 2**20

_Amounts = Mapping[str, int]
"""An amount for each resource, by the resource's name."""
_FreeAmounts = Mapping[str, Int64s]
"""For each resource, an array with the free amount on each usable Node."""


def propose_lower_requests(rejections: NodeRejections, shortage: Shortage) -> Iterator[EscalatingProposals]:
    """Yield a ladder for each option: proposals of ever lower requests, of which the first that helps is best.

    An option has the highest request worth trying, for each resource that it lowers.
    """
    view = rejections.view
    placed_copies = _count_placed_copies(view, shortage)
    has_other_obstacle = rejections.rejected_for_other_than([*CAPACITY, SPREAD])
    is_usable = ~has_other_obstacle | (placed_copies > 0)

    # A single Pod that lacks capacity on no usable Node has another problem. Several copies may still fill the Nodes.
    usable_but_full = is_usable & rejections.rejected_for(CAPACITY)
    if shortage.missing == 1 and not usable_but_full.any():
        return
    requests = dict(rejections.checked_requests)
    if any(resource not in view.columns.resources for resource in requests):
        return  # no Node has that resource at all, so no lower request helps

    # In a rollout, the `replacing` copies take the capacity that old Pods give up, so they need no free capacity.
    wanted_copies = shortage.missing - shortage.replacing + int(placed_copies.sum())
    free = _free_without_copies(view, requests, placed_copies, is_usable)
    options = _options_for_one_resource(requests, free, wanted_copies)
    options.append(_option_for_nearest_node(requests, free))

    for option in options:
        if _is_reduction(option, requests):
            highest = _as_container_requests(option, rejections.item)
            yield from _descending_ladder(highest, _limit_range_minimums(rejections.item, view))


def _count_placed_copies(view: View, shortage: Shortage) -> Int64s:
    """Return the number of copies that are placed on each Node already."""
    counts = np.zeros(len(view.columns), np.int64)
    for node_name, count in shortage.placed.items():
        counts[view.columns.row_of_name[node_name]] = count
    return counts


def _free_without_copies(view: View, requests: _Amounts, placed_copies: Int64s, is_usable: Mask) -> _FreeAmounts:
    """Return what the usable Nodes would have free without the placed copies, which get the lower request too."""
    free_now = view.free()
    free = {}
    for resource, request in requests.items():
        index = view.columns.resources[resource]
        on_every_node = free_now[index] + placed_copies * request
        free[resource] = on_every_node[is_usable]
    return free


def _options_for_one_resource(requests: _Amounts, free: _FreeAmounts, wanted_copies: int) -> list[_Amounts]:
    """Return, for each resource, the largest request for it at which the copies fit if the other requests stay."""
    # For each resource, how many copies its free amount allows on each Node.
    copies_by_resource = {}
    for resource, request in requests.items():
        copies_by_resource[resource] = np.clip(free[resource] // request, 0, wanted_copies)

    options: list[_Amounts] = []
    for resource in sorted(requests.keys() - {PODS}):
        by_other_resources = [copies for other, copies in copies_by_resource.items() if other != resource]
        max_copies = np.minimum.reduce(by_other_resources)
        amount = _largest_fitting_amount(free[resource], max_copies, wanted_copies, requests[resource])
        if wanted_copies > 1:
            # Counting ignores the topology of a group and the rules between its Pods. So it may even allow the present
            # request, which is known not to fit. Start just below that.
            amount = min(amount, requests[resource] - 1)
        options.append({resource: amount})
    return options


def _largest_fitting_amount(free: Int64s, max_copies: Int64s, wanted_copies: int, request: int) -> int:
    """Return the largest amount of one resource, up to `request`, with which the wanted copies fit.

    `free` has the free amount on each Node, and `max_copies` how many Pods the other resources allow there.
    """
    is_open = max_copies > 0
    free_on_open_nodes = free[is_open]
    max_copies_on_open_nodes = max_copies[is_open]
    upper_bound = min(int(free_on_open_nodes.max(initial=0)), request)
    if wanted_copies == 1:
        return upper_bound

    def is_too_large(amount: int) -> bool:
        copies_per_node = np.clip(free_on_open_nodes // amount, 0, max_copies_on_open_nodes)
        return bool(copies_per_node.sum() < wanted_copies)

    # The amounts start at 1, so the index of the first one that is too large equals the last one that fits.
    amounts = range(1, upper_bound + 1)
    return bisect_left(amounts, True, key=is_too_large)


def _option_for_nearest_node(requests: _Amounts, free: _FreeAmounts) -> _Amounts:
    """Return the free amount of each resource that is short on the nearest Node, or {} if that is no option.

    The nearest Node is the one whose scarcest resource covers the largest share of the request.
    """
    covered_shares = [free[resource] / request for resource, request in requests.items()]
    scarcest_share = np.minimum.reduce(covered_shares)
    if not len(scarcest_share):
        return {}
    nearest = int(scarcest_share.argmax())

    free_on_nearest = {resource: free[resource].item(nearest) for resource in requests}
    short = {resource: amount for resource, amount in free_on_nearest.items() if amount < requests[resource]}
    if len(short) <= 1:
        return {}  # the options for one resource cover this case
    if PODS in short:
        return {}  # the Node has reached its limit of Pods, so no lower request helps
    return short


def _is_reduction(option: _Amounts, requests: _Amounts) -> bool:
    """Whether the option has amounts, and each is above 0 and below the present request."""
    return bool(option) and all(0 < amount < requests[resource] for resource, amount in option.items())


def _as_container_requests(totals: _Amounts, pod: Item) -> _Amounts:
    """Subtract the Pod's overhead from its total requests, and round them down to whole steps."""
    overhead = dict(needs_of(pod).asked.overhead)
    requests = {}
    for resource, total in totals.items():
        amount = total - overhead.get(resource, 0)
        requests[resource] = amount - amount % _step_size(resource)
    return requests


def _step_size(resource: str) -> int:
    """Return the step by which a request is lowered."""
    if resource.startswith(_HUGE_PAGES_PREFIX):  # the API server takes only whole pages
        page_size = parse_quantity(resource.removeprefix(_HUGE_PAGES_PREFIX)) or 1
        return max(int(page_size), 1)
    if resource in (MEMORY, EPHEMERAL_STORAGE):  # nobody writes these in single bytes
        return _MEBIBYTE
    return 1


def _limit_range_minimums(pod: Item, view: View) -> _Amounts:
    """Return the smallest requests that the LimitRanges of the Pod's namespace admit."""
    container_count = needs_of(pod).running_containers
    # A minimum for containers applies to each of them. One for another type, such as claims, does not apply.
    factor_by_type = {"Pod": 1, "Container": container_count}

    minimums: dict[str, int] = {}
    for limit_range in view.index(Policies).of(LimitRange, pod.namespace).values():
        for rule in objects_in_list(at(limit_range, "spec").get("limits")):
            factor = factor_by_type.get(str(rule.get("type")), 0)
            for resource, amount in parse_quantities(at(rule, "min")).items():
                minimums[resource] = max(minimums.get(resource, 0), ceil(amount) * factor)
    return minimums


def _descending_ladder(highest: _Amounts, minimums: _Amounts) -> Iterator[EscalatingProposals]:
    """Yield a ladder that lowers the first resource step by step, from its amount in `highest` to its minimum.

    Any other resource stays at its amount in `highest`. Yields nothing if an amount is already below its minimum.
    """
    lowest = {resource: max(minimums.get(resource, 0), 1) for resource in highest}
    if any(highest[resource] < lowest[resource] for resource in highest):
        return
    first_resource = next(iter(highest))
    amounts = range(highest[first_resource], lowest[first_resource] - 1, -_step_size(first_resource))
    yield EscalatingProposals(amounts, partial(_build_proposal, highest, first_resource))


def _build_proposal(highest: _Amounts, resource: str, amounts: Sequence[int]) -> Proposal:
    """Propose the requests in `highest`, with the last of `amounts` for `resource`."""
    requests = {**highest, resource: amounts[-1]}
    phrases = [f"{_format_exactly(name, amount)} {name}" for name, amount in requests.items()]
    message = f"requests of at most {' and '.join(phrases)} per Pod"
    return Proposal(Remedy(RemedyKind.REQUESTS, message, requests=requests), edit=partial(_cap_requests, requests))


def _cap_requests(caps: _Amounts, pod: Item) -> Item:
    """Return the Pod with no request above its cap. The Pod's overhead comes on top of a cap."""
    needs = needs_of(pod)
    overhead = dict(needs.asked.overhead)
    totals = dict(pod.requests)
    for resource, cap in caps.items():
        if resource in totals:
            totals[resource] = min(totals[resource], cap + overhead.get(resource, 0))

    requests = tuple(totals.items())
    new_needs = replace(needs, asked=replace(needs.asked, requests=requests))
    return replace(pod, requests=requests, spec=new_needs)


def _format_exactly(resource: str, units: int) -> str:
    """Format a request exactly, because users copy it into a manifest. A long number also gets its rounded size."""
    # All three functions format an amount. `of_item` does so without rounding.
    exact = of_item(POD, resource, units)
    is_short = exact == needed(POD, resource, units)  # `needed` rounds only long numbers
    return exact if is_short else f"{exact} ({rounded(POD, resource, units)})"

"""Runs the search for devices on one Node or on many, and translates its results to filter codes and scores.

Nodes that reach the same devices share a Site, and so one search. `site_map` caches the result of each Site, so Pods
with equal requests share the searches too.

The work is limited, so that other Pods do not wait long. A Site gets NODE_STEPS. Once a call has spent _STEPS_PER_CALL,
each further Site gets only _FEW_STEPS. A search that runs out of steps rejects its Nodes with SEARCH_LIMIT.
"""

from collections.abc import Iterable, Sequence
from dataclasses import replace
from typing import Final

import numpy as np

from berth_server.framework.extension_points import Codes
from berth_server.kinds.pod.devices.allocator import AllocationError, DeviceSearch, SearchLimitError, UnusablePoolError
from berth_server.kinds.pod.devices.claims import Claim, Option
from berth_server.kinds.pod.devices.index import DeviceIndex
from berth_server.kinds.pod.devices.inventory import INCOMPLETE, DeviceId, Site
from berth_server.kinds.pod.devices.picks import Pick
from berth_server.kinds.pod.devices.reasons import DeviceReason, DeviceRefusal
from berth_server.kinds.pod.devices.site_map import UNKNOWN, RequestSet, SiteMap
from berth_server.objects.frozen import Frozen
from berth_server.state.view import Rows

NODE_STEPS: Final = 2_000
"""The backtracking steps that the search may take on one Node."""
_STEPS_PER_CALL: Final = 10_000
_FEW_STEPS: Final = 16
_MAX_OPTIONS: Final = 8
"""The API's limit on the length of a prioritized list."""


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


def request_set_of(claims: Sequence[Claim]) -> RequestSet:
    """Return the requests of the claims, which are the key under which their results are cached."""
    return tuple(claim.requests for claim in claims)


def search_nodes(claims: Sequence[Claim], rows: Rows, site_map: SiteMap, index: DeviceIndex) -> Codes:
    """Return the search's code for each Node, and fill the site map's cache of codes and scores.

    Only Sites without a cached result are searched. The caller must first switch the shared `index.usage` to the Pod's
    view, because the searches read from it which devices are in use.
    """
    request_set = request_set_of(claims)
    cache = site_map.results(request_set)
    site_numbers = site_map.site_of[rows]
    is_uncached = cache.codes[site_numbers] == UNKNOWN
    uncached_sites = dict.fromkeys(site_numbers[is_uncached].tolist())  # each Site once, in the order of the rows

    spent_steps = 0
    for number in uncached_sites:
        site = site_map.sites[number]
        max_steps = NODE_STEPS if spent_steps < _STEPS_PER_CALL else _FEW_STEPS
        search = DeviceSearch(request_set, index.classes, site, index.usage.uses, max_steps)
        solution = run_search(search, claims, site)
        spent_steps += solution.steps

        # A search that gave up after only _FEW_STEPS is not cached: a later call may have the steps to finish it.
        was_cut_short = solution.code == DeviceReason.SEARCH_LIMIT and max_steps == _FEW_STEPS
        if not was_cut_short:
            cache.codes[number] = solution.code
            cache.scores[number] = _score_picks(solution.picks)
        if solution.code == DeviceReason.INVALID:
            break  # the error rejects all Nodes, so the other Sites do not matter

    # A Site is still UNKNOWN if its search was cut short, or never ran.
    codes = cache.codes[site_numbers]
    return np.where(codes == UNKNOWN, DeviceReason.SEARCH_LIMIT, codes).astype(np.uint8)


def run_search(search: DeviceSearch, claims: Sequence[Claim], site: Site) -> DeviceSolution:
    """Run a search for these claims, and translate its result or its exception to a filter code."""
    try:
        picks = search.run()
    except UnusablePoolError as error:
        return DeviceSolution(DeviceReason.BAD_POOL, message=f"{claims[error.claim].title}, {error}")
    except AllocationError as error:
        refusal = DeviceRefusal.invalid(claims[error.claim].title, str(error))
        return DeviceSolution(DeviceReason.INVALID, invalid=refusal)
    except SearchLimitError:
        titles = ", ".join(claim.title for claim in claims)
        message = f"the search for {titles} gave up after {search.max_steps} steps"
        return DeviceSolution(DeviceReason.SEARCH_LIMIT, message=message, steps=search.spent_steps)
    if picks is not None:
        return DeviceSolution(code=0, picks=picks, steps=search.spent_steps)

    # An invalid pool offers no devices, which may be the cause. A pool that is only being updated is not reported.
    for device_pool in site.device_pools:
        if device_pool.problem and device_pool.problem != INCOMPLETE:
            return DeviceSolution(
                DeviceReason.BAD_POOL, message=f"resource pool {device_pool.title} is {device_pool.problem}"
            )
    return DeviceSolution(DeviceReason.INSUFFICIENT, steps=search.spent_steps)


def reorder_site(site: Site, first: Sequence[DeviceId], last: Sequence[DeviceId]) -> Site:
    """Return the Site with the devices `first` before all others, and the devices `last` after all others."""
    middle_rank = len(first)
    first_ranks = {device_id: rank for rank, device_id in enumerate(first)}
    last_ranks = {device_id: rank for rank, device_id in enumerate(last, start=middle_rank + 1)}
    ranks = last_ranks | first_ranks  # a device that is in both lists goes first

    devices = sorted(site.devices, key=lambda device: ranks.get(device.id, middle_rank))
    return replace(site, devices=tuple(devices))


def score_options(options: Iterable[Option]) -> int:
    """Score the chosen options: 8 for the first entry of a prioritized list, 7 for the second, and so on."""
    return sum(_MAX_OPTIONS - option.preference for option in options if option.is_subrequest)


def _score_picks(picks: Sequence[Pick]) -> int:
    # An option counts once for each claim, however many devices it gets. Claims with equal specs share their options.
    chosen = {(pick.claim, pick.option) for pick in picks}
    return score_options(option for _, option in chosen)

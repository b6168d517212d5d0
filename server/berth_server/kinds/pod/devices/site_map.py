"""Groups the Nodes into Sites, so that the result of one search for devices can be reused.

Nodes that reach the same devices share one Site, and so one search. A `RequestSet` has the requests of the claims that
a Pod needs allocated. The replicas of a Deployment have the same request set.

Results are cached for each request set and Site. An allocation outdates only the results of the Sites that reach its
pools. For example, with 1,000 Nodes that each have their own GPUs, the first replica searches 1,000 Sites. The second
replica searches only the Site on which the first was placed.

Two Nodes that reach the same devices still get different Sites if one of the devices has `skipNodeOperations`, and only
one of the two kubelets supports that.
"""

from collections.abc import Collection, Hashable, Iterable
from typing import Any, Final

import numpy as np
from numpy.typing import NDArray

from berth_server.kinds.pod.devices.claims import Requests
from berth_server.kinds.pod.devices.cost_limit import SelectorCostLimit
from berth_server.kinds.pod.devices.inventory import SKIPS_OPERATIONS, Device, DevicePool, DevicePoolId, Site
from berth_server.kinds.pod.devices.objects import Reach
from berth_server.kinds.pod.model.node import facts_of
from berth_server.kinds.pod.model.node_selectors import any_term, compile_node_selector
from berth_server.objects.faults import Faults
from berth_server.objects.frozen import Frozen
from berth_server.state.view import Rows, View

_MAX_REQUEST_SETS: Final = 64

RequestSet = tuple[Requests, ...]
"""The requests of each claim that a Pod needs allocated."""
_PartRef = tuple[DevicePool, int]
"""A pool, and an index into its `parts`. A part is a group of devices that the same Nodes reach."""
_SiteKey = tuple[tuple[_PartRef, ...], bool]
"""Identifies a Site: the parts that a Node reaches, and `Site.skips_operations`."""

UNKNOWN: Final = -1
"""The filter code of a Site that has no cached result."""

NEW_SITE: Final = -1
"""The earlier number of a Site that did not exist before. As an index, it selects the last entry of an array."""

# The values of `SiteResults.warmth`: on which devices of a Site the selectors have been evaluated.
COLD = 0
"""On no device."""
FIRST_FREE = 1
"""On the first free devices, which are all that the search is likely to look at."""
ALL_DEVICES = 2
"""On every device, so that no allocation makes the Site cold again."""


class SiteMap:
    """The Sites of all Nodes, and their cached results. Rebuilt when a pool of devices or a Node's labels change."""

    def __init__(self) -> None:
        self.sites: list[Site] = []
        self.site_of: Rows = np.zeros(0, np.intp)
        """For each Node's row, the number of its Site, which is an index into `sites`."""
        self.cost_limit = SelectorCostLimit(())
        self._number_by_key: dict[_SiteKey, int] = {}
        self._numbers_by_pool: dict[DevicePoolId, list[int]] = {}
        """The numbers of the Sites that reach each device pool."""
        self._results: dict[RequestSet, SiteResults] = {}
        """Ordered from the least recently used request set to the most recently used one."""
        self._free_counts: dict[Hashable, NDArray[np.int64]] = {}
        self._installed_counts: dict[Hashable, NDArray[np.int64]] = {}
        self._outdated: set[int] = set()
        """The Sites whose results the next reader must drop. One switch of views changes hundreds of claims."""

    def rebuild(self, device_pools: Collection[DevicePool], view: View) -> None:
        """Compute the Site of each of the view's Nodes. A Site that has not changed keeps its cached results."""
        self._drop_outdated()
        self._free_counts.clear()
        self._installed_counts.clear()
        number_by_key: dict[_SiteKey, int] = {}
        number_of_row = []
        for key in _site_keys_of_nodes(device_pools, view):
            number = number_by_key.setdefault(key, len(number_by_key))  # a new key gets the next number
            number_of_row.append(number)

        sites = []
        old_numbers = []
        for key in number_by_key:
            old_number = self._number_by_key.get(key, NEW_SITE)
            old_numbers.append(old_number)
            sites.append(_build_site(key) if old_number == NEW_SITE else self.sites[old_number])

        self.sites = sites
        self.site_of = np.array(number_of_row, np.intp)
        self._number_by_key = number_by_key
        self._numbers_by_pool = _site_numbers_by_pool(sites)
        self._results = {request_set: results.renumbered(old_numbers) for request_set, results in self._results.items()}
        self.cost_limit = SelectorCostLimit(tuple(device_pools))

    def site(self, row: int) -> Site:
        """Return the devices of one Node."""
        site: Site = self.sites[self.site_of[row]]
        return site

    def results(self, request_set: RequestSet) -> "SiteResults":
        """Return the cached results of a request set. The caller fills in the UNKNOWN entries by searching."""
        self._drop_outdated()
        cached = self._results.pop(request_set, None)
        if cached is None:
            cached = SiteResults.unknown(len(self.sites))
            if len(self._results) >= _MAX_REQUEST_SETS:
                least_recently_used = next(iter(self._results))
                del self._results[least_recently_used]
        self._results[request_set] = cached
        return cached

    def free_counts(self, device_type: Hashable) -> NDArray[np.int64]:
        """Return the cached number of free devices of each Site. `counting` fills in the UNKNOWN entries."""
        self._drop_outdated()
        return self._counts_in(self._free_counts, device_type)

    def installed_counts(self, device_type: Hashable) -> NDArray[np.int64]:
        """Like `free_counts`, with the devices that are in use."""
        return self._counts_in(self._installed_counts, device_type)

    def _counts_in(self, cache: dict[Hashable, NDArray[np.int64]], device_type: Hashable) -> NDArray[np.int64]:
        if device_type not in cache:
            if len(cache) >= _MAX_REQUEST_SETS:
                cache.clear()
            cache[device_type] = np.full(len(self.sites), UNKNOWN, np.int64)
        return cache[device_type]

    def outdate(self, device_pool: DevicePoolId) -> None:
        """Forget the results of the Sites that reach a pool, because one of its devices was allocated or freed."""
        self._outdated.update(self._numbers_by_pool.get(device_pool, ()))

    def _drop_outdated(self) -> None:
        if not self._outdated:
            return
        numbers = list(self._outdated)
        self._outdated.clear()
        for counts in self._free_counts.values():
            counts[numbers] = UNKNOWN
        for results in self._results.values():
            results.outdate(numbers)

    def outdate_all(self) -> None:
        """Forget all results."""
        self._results.clear()
        self._free_counts.clear()
        self._installed_counts.clear()


class SiteResults(Frozen):
    """The cached search results of one set of requests. Each array has one entry for each Site.

    `SiteMap` numbers the Sites, and keeps one `SiteResults` for each set of requests. Two modules write into the
    arrays, at the number of a Site:

    - `site_search` writes `codes` and `scores` after it has searched the Site.
    - `warm_up` writes `warmth`. Evaluating selectors on many devices would block the event loop, and a search cannot
      pause. So that module evaluates them beforehand in short steps, which fills the devices' caches.
    """

    codes: NDArray[np.int8]
    """0 if the claims can be allocated, a DeviceReason if they cannot, or UNKNOWN."""
    scores: NDArray[np.int64]
    """The score of the allocation that the search found. Earlier entries of prioritized lists score higher."""
    warmth: NDArray[np.int8]
    """COLD, FIRST_FREE or ALL_DEVICES."""

    @classmethod
    def unknown(cls, site_count: int) -> "SiteResults":
        """Return the results before any search."""
        return cls(
            codes=np.full(site_count, UNKNOWN, np.int8),
            scores=np.zeros(site_count, np.int64),
            warmth=np.full(site_count, COLD, np.int8),
        )

    def renumbered(self, old_numbers: list[int]) -> "SiteResults":
        """Return the results for a rebuilt list of Sites, given each Site's earlier number or NEW_SITE."""
        # Append the values of a new Site, so that the index NEW_SITE selects them.
        codes = np.append(self.codes, np.int8(UNKNOWN))
        scores = np.append(self.scores, 0)
        warmth = np.append(self.warmth, np.int8(COLD))
        return SiteResults(codes[old_numbers], scores[old_numbers], warmth[old_numbers])

    def outdate(self, numbers: list[int]) -> None:
        """Forget the results of these Sites, because one of their devices was allocated or freed."""
        self.codes[numbers] = UNKNOWN
        # Other devices may be the first free ones now. This bit mask turns FIRST_FREE (1) into COLD (0), and leaves
        # ALL_DEVICES (2) as it is.
        self.warmth[numbers] &= ALL_DEVICES


# --- finding the Site of each Node --------------------------------------------------------------------------------


def _site_keys_of_nodes(device_pools: Collection[DevicePool], view: View) -> Iterable[_SiteKey]:
    """Return the key of each Node's Site, in the order of the rows."""
    node_count = len(view.columns)
    parts_of_row: list[list[_PartRef]] = [[] for _ in range(node_count)]
    skips_operations = [False] * node_count
    for device_pool in device_pools:
        for part_index, part in enumerate(device_pool.parts):
            # A device with `skipNodeOperations` needs a kubelet that supports that, so Nodes with and without that
            # support need different Sites. All devices of a part have the same value, which comes from their slice.
            needs_support = part.devices and part.devices[0].skipped_operations
            for row in _rows_that_reach(part.reach, view):
                parts_of_row[row].append((device_pool, part_index))
                if needs_support:
                    skips_operations[row] = bool(nodes_that_can_skip_operations(view)[row])
    return zip(map(tuple, parts_of_row), skips_operations, strict=True)


def _rows_that_reach(reach: Reach, view: View) -> Iterable[int]:
    """Return the rows of the Nodes that can use a slice or a device."""
    if reach.node_name:
        row = view.columns.row_of_name.get(reach.node_name)
        return () if row is None else (row,)
    if not reach.all_nodes and reach.node_selector is None:
        return ()
    rows: list[int] = np.flatnonzero(nodes_matching_selector(reach.node_selector, view)).tolist()
    return rows


def _build_site(key: _SiteKey) -> Site:
    """Build a Site, with its devices in kube-scheduler's order: by pool, and pools with binding conditions last."""
    parts, skips_operations = key
    devices_by_pool: dict[DevicePool, list[Device]] = {}
    for device_pool, part_index in parts:
        devices_by_pool.setdefault(device_pool, []).extend(device_pool.parts[part_index].devices)

    def search_order(device_pool: DevicePool) -> tuple[bool, DevicePoolId]:
        has_binding_conditions = any(device.spec.binding_conditions for device in devices_by_pool[device_pool])
        return has_binding_conditions, device_pool.id

    device_pools = sorted(devices_by_pool, key=search_order)
    devices: list[Device] = []
    for device_pool in device_pools:
        devices += devices_by_pool[device_pool]
    return Site(tuple(device_pools), tuple(devices), skips_operations)


def _site_numbers_by_pool(sites: Iterable[Site]) -> dict[DevicePoolId, list[int]]:
    numbers: dict[DevicePoolId, list[int]] = {}
    for number, site in enumerate(sites):
        for device_pool in site.device_pools:
            numbers.setdefault(device_pool.id, []).append(number)
    return numbers


def nodes_matching_selector(selector: Any, view: View) -> NDArray[np.bool_]:
    """Return the mask of the Nodes that the `nodeSelector` of a slice, device or allocation selects.

    None selects all.
    """
    if selector is None:
        return np.ones(len(view.columns), np.bool_)
    # The parser's complaints are discarded. Without any term, no Node is selected.
    terms = compile_node_selector(selector, "nodeSelector", Faults())
    return any_term(view, terms or ())


def nodes_that_can_skip_operations(view: View) -> NDArray[np.bool_]:
    """Return the mask of the Nodes whose kubelet can use a device without calling its driver's plugin.

    The mask is cached, so the caller must not change it.
    """
    return view.facet(
        SKIPS_OPERATIONS,
        lambda nodes: np.array([SKIPS_OPERATIONS in facts_of(node).features for node in nodes], np.bool_),
    )

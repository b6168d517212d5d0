"""Maps each Node to the devices that it can reach, and caches the results of the device search.

A *Site* is the list of devices that a Node reaches. Nodes with the same list share one Site, and so one search. A
*shape* is the requests of the claims that a Pod needs allocated. The replicas of a Deployment have the same shape.

Results are cached for each shape and Site. An allocation outdates only the results of the Sites that reach its pools.
For example, with 1,000 Nodes that each have their own GPUs, the first replica searches 1,000 Sites. The second replica
searches only the Site on which the first was placed.
"""

from collections.abc import Collection, Iterable
from typing import Any, Final

import numpy as np
from numpy.typing import NDArray

from berth_server.kinds.pod.devices.allocator import Site
from berth_server.kinds.pod.devices.claims import Requests
from berth_server.kinds.pod.devices.cost_limit import SelectorCostLimit
from berth_server.kinds.pod.devices.inventory import SKIPS_OPERATIONS, Device, DevicePool, PoolId
from berth_server.kinds.pod.devices.objects import Reach
from berth_server.kinds.pod.model.node import facts_of
from berth_server.kinds.pod.model.node_masks import any_term
from berth_server.kinds.pod.model.node_selectors import compile_node_selector
from berth_server.objects.faults import Faults
from berth_server.objects.frozen import Frozen
from berth_server.state.view import Rows, View

UNKNOWN: Final = -1
"""As a filter code: the Site has no cached result. As a Site's number: the Site did not exist before."""
# The values of `SiteResults.warmth`. Selectors were evaluated on none of a Site's devices, on its first free ones, or
# on all.
COLD = 0
FIRST_FREE = 1
ALL_DEVICES = 2
_MAX_SHAPES: Final = 64
Shape = tuple[Requests, ...]
_SiteKey = tuple[tuple[tuple[DevicePool, int], ...], bool]
"""Identifies a Site: the (pool, index into `pool.parts`) pairs that a Node reaches, and `Site.skips_operations`."""


class SiteResults(Frozen):
    """The cached search results of one shape. Each array has one entry for each Site."""

    codes: NDArray[np.int8]
    """0 if the claims can be allocated, a DeviceReason if they cannot, or UNKNOWN."""
    scores: NDArray[np.int64]
    """The score of the allocation that the search found. See `Demand.score`."""
    warmth: NDArray[np.int8]
    """On which of the Site's devices `warm_up` has evaluated the selectors: COLD (none), FIRST_FREE or ALL_DEVICES."""

    @classmethod
    def unknown(cls, sites: int) -> "SiteResults":
        """Return the results before any search."""
        return cls(np.full(sites, UNKNOWN, np.int8), np.zeros(sites, np.int64), np.full(sites, COLD, np.int8))

    def renumbered(self, old: list[int]) -> "SiteResults":
        """Return the results for a rebuilt list of Sites. `old` has each Site's earlier number, or UNKNOWN if new."""
        # UNKNOWN is -1, so as an index it selects the last entry. Append the values of a new Site there.
        codes = np.append(self.codes, np.int8(UNKNOWN))
        scores = np.append(self.scores, 0)
        return SiteResults(codes[old], scores[old], np.append(self.warmth, np.int8(COLD))[old])


class Layout:
    """The Sites of all Nodes, and their cached results. Rebuilt when a pool of devices or a Node's labels change."""

    def __init__(self) -> None:
        self.sites: list[Site] = []
        self.site_of: Rows = np.zeros(0, np.intp)
        """Each row's index in `sites`."""
        self.cost_limit = SelectorCostLimit(())
        self._numbers: dict[_SiteKey, int] = {}
        self._reaching: dict[PoolId, list[int]] = {}
        """The numbers of the Sites that reach each pool."""
        self._results: dict[Shape, SiteResults] = {}
        """Ordered from the least recently used shape to the most recently used one."""

    def rebuild(self, pools: Collection[DevicePool], view: View) -> None:
        """Compute the Site of each of the view's Nodes. A Site that has not changed keeps its cached results."""
        reached: list[list[tuple[DevicePool, int]]] = [[] for _ in range(len(view.columns))]
        skips = [False] * len(reached)
        for pool in pools:
            for part, (reach, devices) in enumerate(pool.parts):
                for row in _rows(reach, view):
                    reached[row].append((pool, part))
                    # A device with `skipNodeOperations` needs a kubelet that supports that, so such Nodes get another
                    # Site.
                    if devices and devices[0].skipped_operations:  # the devices of a part are of one slice
                        skips[row] = bool(skipping_nodes(view)[row])

        # Nodes with equal keys get the same Site number.
        numbers: dict[_SiteKey, int] = {}
        keys = zip(map(tuple, reached), skips, strict=True)
        self.site_of = np.array([numbers.setdefault(key, len(numbers)) for key in keys], np.intp)
        old_numbers = [self._numbers.get(key, UNKNOWN) for key in numbers]
        self.sites = [
            _site(key) if old == UNKNOWN else self.sites[old] for key, old in zip(numbers, old_numbers, strict=True)
        ]
        self._numbers = numbers
        self._reaching = {}
        for number, site in enumerate(self.sites):
            for pool in site.pools:
                self._reaching.setdefault(pool.id, []).append(number)
        self._results = {shape: results.renumbered(old_numbers) for shape, results in self._results.items()}
        self.cost_limit = SelectorCostLimit(tuple(pools))

    def site(self, row: int) -> Site:
        """Return the devices of one Node."""
        site: Site = self.sites[self.site_of[row]]
        return site

    def results(self, shape: Shape) -> SiteResults:
        """Return the cached results of a shape. The caller searches for the UNKNOWN entries, and fills them in."""
        cached = self._results.pop(shape, None)
        if cached is None:
            cached = SiteResults.unknown(len(self.sites))
            if len(self._results) >= _MAX_SHAPES:
                del self._results[next(iter(self._results))]  # the least recently used shape
        self._results[shape] = cached
        return cached

    def outdate(self, pool: PoolId) -> None:
        """Forget the results of the Sites that reach a pool, because one of its devices was allocated or freed."""
        if numbers := self._reaching.get(pool):
            for results in self._results.values():
                results.codes[numbers] = UNKNOWN
                # This bit mask keeps ALL_DEVICES, and turns FIRST_FREE into COLD: other devices are the first free now.
                results.warmth[numbers] &= ALL_DEVICES

    def outdate_all(self) -> None:
        """Forget all results."""
        self._results.clear()


def selected(selector: Any, view: View) -> NDArray[np.bool_]:
    """Return the mask of the Nodes that the `nodeSelector` of a slice, device or allocation selects.

    None selects all.
    """
    if selector is None:
        return np.ones(len(view.columns), np.bool_)
    # The parser's complaints are discarded. Without any term, no Node is selected.
    return any_term(view, compile_node_selector(selector, "nodeSelector", Faults()) or ())


def skipping_nodes(view: View) -> NDArray[np.bool_]:
    """Return the mask of the Nodes whose kubelet can use a device without calling its driver's plugin.

    The mask is cached, so the caller must not change it.
    """
    return view.facet(
        SKIPS_OPERATIONS,
        lambda nodes: np.array([SKIPS_OPERATIONS in facts_of(node).features for node in nodes], np.bool_),
    )


def _rows(reach: Reach, view: View) -> Iterable[int]:
    """Return the rows of the Nodes that can use a slice or a device."""
    if reach.node_name:
        row = view.columns.row_of_name.get(reach.node_name)
        return () if row is None else (row,)
    if not reach.all_nodes and reach.node_selector is None:
        return ()
    rows: list[int] = np.flatnonzero(selected(reach.node_selector, view)).tolist()
    return rows


def _site(key: _SiteKey) -> Site:
    """Build a Site, with its devices in kube-scheduler's order: by pool, and pools with binding conditions last."""
    parts, skips_operations = key
    devices: dict[DevicePool, list[Device]] = {pool: [] for pool, _ in parts}
    for pool, part in parts:
        _, part_devices = pool.parts[part]
        devices[pool] += part_devices
    pools = sorted(devices, key=lambda pool: (any(device.spec.binding_conditions for device in devices[pool]), pool.id))
    return Site(tuple(pools), tuple(device for pool in pools for device in devices[pool]), skips_operations)

"""Rejects Nodes that lack capacity for a Pod's requests, and scores the rest by the profile's scoring strategy.

This is kube-scheduler's NodeResourcesFit. The default strategy, LeastAllocated, scores the mean percentage of cpu and
memory that stays free: a Node with 50 % of its cpu and 70 % of its memory left scores 60.

Scores use *assumed* requests, in which a container that requests no cpu or memory counts with a small default amount.
Otherwise any number of such Pods would go to the same Node. The filter uses the real requests.

`filter_row` and `score_row` repeat `filter` and `score` for a single Node, without the overhead of numpy.
"""

from collections.abc import Collection, Hashable, Iterator, Mapping, Sequence
from typing import ClassVar, Final

import numpy as np
from typing_extensions import override

from berth.manifests.schema import Text
from berth_server.framework.contracts import (
    AN_OBJECT,
    MAX_NODE_SCORE,
    ArgumentError,
    CapacityFilter,
    Codes,
    Configurable,
    Lack,
    Nearest,
)
from berth_server.framework.fast_paths import RowFilter, RowScore
from berth_server.kinds.pod.devices.extended import delegated, lacking
from berth_server.kinds.pod.model.requests import ASSUMED_CPU, ASSUMED_MEMORY, CPU, EPHEMERAL_STORAGE, MEMORY, PODS
from berth_server.kinds.pod.model.spec import needs_of
from berth_server.kinds.pod.plugins.arguments import ScoringStrategy, ShapePoint, argument, interpolated
from berth_server.kinds.pod.plugins.flat import Flat
from berth_server.kinds.pod.plugins.hints import ROOM
from berth_server.kinds.pod.plugins.shares import (
    CPU_AND_MEMORY,
    Float64s,
    ScoredResources,
    by_use,
    capacities,
    quotient,
    scored_resources,
    used,
    used_of,
)
from berth_server.objects.frozen import Frozen
from berth_server.objects.item import Item, Requests
from berth_server.queue.events import QueueingHints
from berth_server.state.pool import Int64s, of_rows
from berth_server.state.view import Rows, View

LEAST: Final = "LeastAllocated"
MOST: Final = "MostAllocated"
RATIO: Final = "RequestedToCapacityRatio"
_ORDER: Final = {PODS: 1, CPU: 2, MEMORY: 3, EPHEMERAL_STORAGE: 4}
"""The rejection code of each resource, which is also the order of the checks.

Any other resource has the code _OTHER.
"""
_OTHER: Final = 5
_TALLIED_AS: Final = {CPU: ASSUMED_CPU, MEMORY: ASSUMED_MEMORY}
"""For scoring, the usage of cpu and memory is read from the columns that add up the assumed requests."""
_LINEAR: Final = (ShapePoint(utilization=0, score=0), ShapePoint(utilization=100, score=10))


class _Wanted(Frozen):
    """The Pod's requests, with the position of each resource in the Nodes' capacity and usage arrays."""

    requests: Requests
    """The requests, in the order in which they are checked."""
    indexes: list[int]
    """Each request's index in the capacity matrix, or -1 if no Node has the resource."""
    amounts: Int64s
    """int64[requests, 1]: the requested amounts."""
    asked: Sequence[tuple[tuple[str, int], int, int]]
    """For each request: its (name, amount), its index and its rejection code."""
    assumed: Int64s
    """int64[2, 1]: the cpu and memory that the Pod counts as requesting in the score."""
    delegated: Collection[str]
    """The resources that DynamicResources checks on the Nodes that do not advertise them."""
    scored: ScoredResources | None
    """The resources to score. None for the default strategy, whose fast path does without them."""


class NodeResourcesFit(Flat, Configurable, CapacityFilter, RowFilter, RowScore):
    """Filter: every request must fit. Score: the utilization that the Node would have with the Pod."""

    NAME: ClassVar[str] = "NodeResourcesFit"
    ARGUMENTS: ClassVar[Mapping[str, Sequence[object]]] = {
        "scoringStrategy": (LEAST, MOST, RATIO, AN_OBJECT),
        "ignoredResources": (),
        "ignoredResourceGroups": (),
    }
    ROW_LOCAL: ClassVar[bool] = True
    # The results depend on resource usage (not FIXED), and scores are from 0 to 100 already (not SCALED).
    FIXED: ClassVar[bool] = False
    SCALED: ClassVar[bool] = False
    DEFAULT_WEIGHT: ClassVar[int] = 1
    REASONS: ClassVar[tuple[str, ...]] = (
        "TooManyPods",
        "InsufficientCPU",
        "InsufficientMemory",
        "InsufficientEphemeralStorage",
        "InsufficientResource",
    )
    RESOLVABLE: ClassVar[tuple[str, ...]] = REASONS
    HINTS: ClassVar[QueueingHints] = dict.fromkeys(REASONS, ROOM)

    def __init__(
        self,
        scoringStrategy: object = LEAST,  # noqa: N803 -- the names in kube-scheduler's profiles
        ignoredResources: object = None,  # noqa: N803
        ignoredResourceGroups: object = None,  # noqa: N803
    ) -> None:
        """`scoringStrategy` is an object as in kube-scheduler, or a name, which is short for `{type: NAME}`."""
        given = {"type": scoringStrategy} if scoringStrategy in (LEAST, MOST, RATIO) else scoringStrategy
        strategy: ScoringStrategy = argument("scoringStrategy", given, ScoringStrategy)
        ratio = strategy.requested_to_capacity_ratio
        if ratio is not None and strategy.type != RATIO:
            raise ArgumentError(f"scoringStrategy.requestedToCapacityRatio: remove it, or set type to {RATIO}")
        self._strategy = strategy.type
        self._resources = strategy.resources or CPU_AND_MEMORY
        self._is_default = strategy.type == LEAST and self._resources == CPU_AND_MEMORY
        shape = _LINEAR if ratio is None else ratio.shape
        self._score_by_utilization = interpolated("scoringStrategy.requestedToCapacityRatio.shape", shape)
        self._ignored = frozenset(argument("ignoredResources", ignoredResources or [], tuple[Text, ...]))
        self._ignored_groups = frozenset(
            argument("ignoredResourceGroups", ignoredResourceGroups or [], tuple[Text, ...])
        )
        if any("/" in group for group in self._ignored_groups):
            raise ArgumentError("ignoredResourceGroups: a group is the part of a name before the slash, as example.com")

    @override
    def ignores(self, resource: str) -> bool:
        """Whether the profile turns off the check of a resource. As in kube-scheduler, it must be an extended one."""
        group, _, _ = resource.partition("/")
        if resource not in self._ignored and group not in self._ignored_groups:
            return False
        return "/" in resource and "kubernetes.io/" not in resource

    @override
    def prepare(self, item: Item, view: View) -> _Wanted:
        """Look up the array index of each requested resource."""
        # A request is (name, amount). Sort by the order of the checks, and then by name.
        requests = sorted(item.requests, key=lambda request: (_ORDER.get(request[0], _OTHER), request[0]))
        if self._ignored or self._ignored_groups:
            requests = [(name, units) for name, units in requests if not self.ignores(name)]
        known = view.columns.resources
        indexes = [known.get(name, -1) for name, _ in requests]
        codes = [_ORDER.get(name, _OTHER) for name, _ in requests]
        return _Wanted(
            requests=tuple(requests),
            indexes=indexes,
            amounts=np.array([[units] for _, units in requests], np.int64),
            asked=list(zip(requests, indexes, codes, strict=True)),
            assumed=np.array([[units] for units in needs_of(item).asked.assumed], np.int64),
            delegated=delegated(item, view),
            scored=None if self._is_default else self._scored(item.requests, needs_of(item).asked.assumed, view),
        )

    def _scored(self, requests: Requests, assumed: Sequence[int], view: View) -> ScoredResources:
        cpu, memory = assumed
        return scored_resources(self._resources, dict(requests) | {CPU: cpu, MEMORY: memory}, view, _TALLIED_AS)

    @override
    def class_key(self, item: Item) -> Hashable:
        """Return the requests, and the amounts that are assumed for scoring."""
        return item.requests, needs_of(item).asked.assumed

    @override
    def filter(self, prepared: _Wanted, view: View, rows: Rows | slice) -> Codes:
        """Compare the requests with the free capacity. Adding them to the usage instead could overflow int64."""
        free = by_use(view, "free", _free_now, rows)  # `by_use` caches each row until its usage changes
        if view.nominated is not None:
            free = free - view.nominated[:, rows]  # the capacity that is held for nominated Pods
        codes = np.zeros(free.shape[-1], np.uint8)
        # Iterate in reverse, so that the first insufficient resource sets the code.
        for (name, needs), index, code in reversed(prepared.asked):
            if name in prepared.delegated:
                # Check only the Nodes that advertise the resource. On the others, it comes from devices.
                if index >= 0:
                    np.putmask(codes, (free[index] < needs) & (view.columns.capacity[index, rows] > 0), code)
            elif index < 0:  # no Node has the resource
                codes[:] = code
            else:
                short = free[index] < needs
                if np.count_nonzero(short):
                    np.putmask(codes, short, code)
        return codes

    @override
    def filter_row(self, prepared: _Wanted, view: View, row: int) -> int:
        capacity = view.columns.capacity
        taken = view.used
        for (name, needs), index, code in prepared.asked:
            if name in prepared.delegated and (index < 0 or capacity.item(index, row) <= 0):
                continue  # on this Node, the resource comes from devices
            if index < 0:
                return code
            nominated = 0 if view.nominated is None else view.nominated.item(index, row)
            if capacity.item(index, row) - taken.item(index, row) - nominated < needs:
                return code
        return 0

    @override
    def words(self, prepared: _Wanted, view: View, row: int, code: int) -> tuple[str, ...]:
        """Return a message for every insufficient resource, as kube-scheduler does."""
        short = self._short(prepared, view, slice(row, row + 1))[:, 0]
        return tuple(
            "Too many pods" if name == PODS else f"Insufficient {name}"
            for (name, _), lacks in zip(prepared.requests, short, strict=True)
            if lacks
        )

    @override
    def lacks(self, prepared: _Wanted, view: View, row: int, code: int) -> tuple[Lack, ...]:
        return tuple(self._lacks(prepared, view, row))

    @override
    def nearest(self, prepared: _Wanted, view: View, rows: Rows, code: int) -> Nearest | None:
        """Return the Node with the fewest insufficient resources. Ties go to the smallest relative shortfall."""
        short = self._short(prepared, view, rows)
        asked = prepared.amounts.astype(np.float64)
        lack = np.where(short, 1.0 - self._free(prepared, view, rows) / asked, 0.0)
        # `lexsort` sorts by its last key first.
        row = int(rows[np.lexsort((lack.sum(axis=0), short.sum(axis=0)))[0]])
        return Nearest(row, lacks=tuple(self._lacks(prepared, view, row)))

    @override
    def score(self, prepared: _Wanted, view: View, rows: Rows | slice) -> Int64s:
        """Return the weighted mean of the scores of the resources, from 0 to 100."""
        capacity = capacities(view)
        if self._is_default and capacity.exact and capacity.complete:
            # The fast path: every Node has cpu and memory, in amounts for which float64 is exact.
            amounts = of_rows(capacity.amounts, rows)
            # An overcommitted row scores 0, not a negative number.
            scores = by_use(view, "left as assumed", _left_now, rows) - prepared.assumed.astype(np.float64)
            np.maximum(scores, 0.0, out=scores)
            scores *= MAX_NODE_SCORE
            scores /= amounts
            result: Int64s = scores.astype(np.int64)
            mean: Int64s = (result[0] + result[1]) >> 1  # of cpu and memory, rounded down
            return mean
        # The default strategy has no `scored`, and gets here only if the Nodes rule out its fast path.
        scored = prepared.scored or self._scored((), prepared.assumed[:, 0].tolist(), view)
        return self._weighted_mean(scored, view, rows)

    def _weighted_mean(self, scored: ScoredResources, view: View, rows: Rows | slice) -> Int64s:
        """Score the rows by any strategy and any resources, in exact integers."""
        capacity = scored.capacity(view, rows)
        weights = np.where(capacity > 0, scored.weights, 0)  # a resource that the Node lacks does not count
        capacity = np.maximum(capacity, 1)
        taken = np.minimum(scored.used(view, rows) + scored.requested, capacity)
        # The percentage that stays free for LeastAllocated, and the percentage in use for the other strategies.
        scores = quotient(capacity - taken if self._strategy == LEAST else taken, capacity)
        if self._strategy == RATIO:
            scores = self._score_by_utilization[scores]
            weights *= scores > 0  # kube-scheduler leaves out the resources that score 0
        total = (scores * weights).sum(axis=0)
        divisor = np.maximum(weights.sum(axis=0), 1)
        # kube-scheduler rounds this one strategy to the nearest integer, and the others down.
        mean: Int64s = (2 * total + divisor) // (2 * divisor) if self._strategy == RATIO else total // divisor
        return mean

    @override
    def score_row(self, prepared: _Wanted, view: View, row: int) -> int:
        """Score one row with the same float64 operations as `score`, so that both round alike."""
        capacity = capacities(view)
        if not self._is_default or not (capacity.exact and capacity.complete):
            return self.raw(prepared, view, row)
        scores = [
            int(max(amount - (used_of(view, index, row) + asked), 0.0) * MAX_NODE_SCORE / amount)
            for amount, index, asked in zip(
                capacity.amounts[:, row].tolist(), capacity.assumed, prepared.assumed[:, 0].tolist(), strict=True
            )
        ]
        return sum(scores) // 2  # the mean of cpu and memory

    @override
    def normalize(self, keys: Int64s) -> Int64s:
        """Return `keys` unchanged, because `score` already returns values from 0 to 100."""
        return keys

    @override
    def scale(self, keys: Int64s, low: int, high: int) -> Int64s:
        return keys

    @override
    def raw(self, prepared: _Wanted, view: View, row: int) -> int:
        """Return the score."""
        return int(self.score(prepared, view, slice(row, row + 1))[0])

    def _free(self, prepared: _Wanted, view: View, rows: Rows | slice) -> Int64s:
        """Return the free amount of each requested resource, as int64[requests, rows].

        Where DynamicResources checks a resource instead, exactly the requested amount counts as free.
        """
        capacity = view.columns.capacity
        taken = view.used
        if view.nominated is not None:
            capacity = capacity - view.nominated
        nothing = np.zeros(len(view.columns), np.int64)
        free = [capacity[index] - taken[index] if index >= 0 else nothing for index in prepared.indexes]
        for position, (name, needs) in enumerate(prepared.requests):
            if name in prepared.delegated:
                free[position] = np.where(lacking(view, name), needs, free[position])
        return np.array(free, np.int64).reshape(len(free), len(nothing))[:, rows]

    def _short(
        self, prepared: _Wanted, view: View, rows: Rows | slice
    ) -> np.ndarray[tuple[int, int], np.dtype[np.bool_]]:
        """Return bool[requests, rows]: whether the row has too little of the resource."""
        # A resource that a Node lacks has capacity -1, so it is insufficient for any request.
        return prepared.amounts > self._free(prepared, view, rows)

    def _lacks(self, prepared: _Wanted, view: View, row: int) -> Iterator[Lack]:
        free = self._free(prepared, view, slice(row, row + 1))[:, 0]
        for (name, needs), left in zip(prepared.requests, free.tolist(), strict=True):
            if needs > left:
                yield Lack(name, needs, max(left, 0))


def _free_now(view: View, rows: Rows | slice) -> Int64s:
    """Return the free capacity as int64[resources, rows]. It is negative where a Node lacks the resource."""
    free: Int64s = of_rows(view.columns.capacity, rows) - of_rows(view.used, rows)
    return free


def _left_now(view: View, rows: Rows | slice) -> Float64s:
    """Return the free cpu and memory for scoring, as float64[2, rows]. It is negative on an overcommitted Node."""
    have = capacities(view)
    return have.amounts[:, rows] - used(view, have.assumed, rows)

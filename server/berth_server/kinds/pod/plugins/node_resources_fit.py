"""Rejects Nodes that lack capacity for a Pod's requests, and scores the rest by the profile's scoring strategy.

This is kube-scheduler's NodeResourcesFit. This file reads the profile's arguments and connects the extension points.
`fit_filter` compares the requests with the free capacity, and `fit_score` computes the scores.
"""

from collections.abc import Hashable, Mapping, Sequence
from typing import ClassVar

from typing_extensions import override

from berth.manifests.schema import Text
from berth_server.framework.contracts import (
    AN_OBJECT,
    ArgumentError,
    CapacityFilter,
    Codes,
    Configurable,
    Lack,
    Nearest,
)
from berth_server.framework.fast_paths import RowFilter, RowScore
from berth_server.kinds.pod.devices.extended import delegated_resources
from berth_server.kinds.pod.model.requests import PODS
from berth_server.kinds.pod.model.spec import needs_of
from berth_server.kinds.pod.plugins.arguments import ScoringStrategy, parse_argument
from berth_server.kinds.pod.plugins.fit_filter import REASONS, RequestCheck
from berth_server.kinds.pod.plugins.fit_score import (
    CAPACITY_RATIO,
    LEAST_ALLOCATED,
    MOST_ALLOCATED,
    ScoredRequests,
    UtilizationScorer,
)
from berth_server.kinds.pod.plugins.flat import Flat
from berth_server.kinds.pod.plugins.hints import MORE_CAPACITY
from berth_server.objects.frozen import Frozen
from berth_server.objects.item import Item
from berth_server.queue.events import QueueingHints
from berth_server.state.pool import Int64s
from berth_server.state.view import Rows, View

_STRATEGY_NAMES = (LEAST_ALLOCATED, MOST_ALLOCATED, CAPACITY_RATIO)


class _Prepared(Frozen):
    """The Pod's requests, in the forms that the filter and the score need."""

    check: RequestCheck
    scored: ScoredRequests


class NodeResourcesFit(Flat, Configurable, CapacityFilter, RowFilter, RowScore):
    """Filter: every request must fit. Score: the utilization that the Node would have with the Pod."""

    NAME: ClassVar[str] = "NodeResourcesFit"
    ARGUMENTS: ClassVar[Mapping[str, Sequence[object]]] = {
        "scoringStrategy": (*_STRATEGY_NAMES, AN_OBJECT),
        "ignoredResources": (),
        "ignoredResourceGroups": (),
    }
    ROW_LOCAL: ClassVar[bool] = True
    # The results depend on resource usage (not FIXED), and scores are from 0 to 100 already (not SCALED).
    FIXED: ClassVar[bool] = False
    SCALED: ClassVar[bool] = False
    DEFAULT_WEIGHT: ClassVar[int] = 1
    REASONS: ClassVar[tuple[str, ...]] = REASONS
    RESOLVABLE: ClassVar[tuple[str, ...]] = REASONS
    HINTS: ClassVar[QueueingHints] = dict.fromkeys(REASONS, MORE_CAPACITY)

    def __init__(
        self,
        scoringStrategy: object = LEAST_ALLOCATED,  # noqa: N803 -- the names in kube-scheduler's profiles
        ignoredResources: object = None,  # noqa: N803
        ignoredResourceGroups: object = None,  # noqa: N803
    ) -> None:
        self._scorer = UtilizationScorer(_parse_strategy(scoringStrategy))
        self._ignored_names = _parse_names("ignoredResources", ignoredResources)
        self._ignored_groups = _parse_names("ignoredResourceGroups", ignoredResourceGroups)
        if any("/" in group for group in self._ignored_groups):
            raise ArgumentError("ignoredResourceGroups: a group is the part of a name before the slash, as example.com")

    @override
    def ignores(self, resource: str) -> bool:
        """Whether the profile turns off the check of a resource. As in kube-scheduler, it must be an extended one."""
        group, _, _ = resource.partition("/")
        is_listed = resource in self._ignored_names or group in self._ignored_groups
        is_extended = "/" in resource and "kubernetes.io/" not in resource
        return is_listed and is_extended

    @override
    def prepare(self, item: Item, view: View) -> _Prepared:
        requests = item.requests
        if self._ignored_names or self._ignored_groups:
            requests = tuple((name, amount) for name, amount in requests if not self.ignores(name))
        check = RequestCheck(requests, delegated_resources(item, view), view)
        return _Prepared(check, self._scorer.prepare(item, view))

    @override
    def class_key(self, item: Item) -> Hashable:
        """Return the requests, and the amounts that are assumed for scoring."""
        return item.requests, needs_of(item).asked.assumed

    @override
    def filter(self, prepared: _Prepared, view: View, rows: Rows | slice) -> Codes:
        return prepared.check.filter(view, rows)

    @override
    def filter_row(self, prepared: _Prepared, view: View, row: int) -> int:
        return prepared.check.filter_row(view, row)

    @override
    def words(self, prepared: _Prepared, view: View, row: int, code: int) -> tuple[str, ...]:
        """Return a message for every insufficient resource, as kube-scheduler does."""
        return tuple(_message_for(lack) for lack in prepared.check.lacks(view, row))

    @override
    def lacks(self, prepared: _Prepared, view: View, row: int, code: int) -> tuple[Lack, ...]:
        return prepared.check.lacks(view, row)

    @override
    def nearest(self, prepared: _Prepared, view: View, rows: Rows, code: int) -> Nearest | None:
        row = prepared.check.nearest_row(view, rows)
        return Nearest(row, lacks=prepared.check.lacks(view, row))

    @override
    def score(self, prepared: _Prepared, view: View, rows: Rows | slice) -> Int64s:
        return self._scorer.score(prepared.scored, view, rows)

    @override
    def score_row(self, prepared: _Prepared, view: View, row: int) -> int:
        return self._scorer.score_row(prepared.scored, view, row)

    @override
    def normalize(self, raw_scores: Int64s) -> Int64s:
        """Return `raw_scores` unchanged, because `score` already returns values from 0 to 100."""
        return raw_scores

    @override
    def scale(self, raw_scores: Int64s, low: int, high: int) -> Int64s:
        return raw_scores

    @override
    def raw(self, prepared: _Prepared, view: View, row: int) -> int:
        """Return the score."""
        return int(self.score(prepared, view, slice(row, row + 1))[0])


def _parse_strategy(value: object) -> ScoringStrategy:
    """Parse `scoringStrategy`: an object as in kube-scheduler, or a name, which is short for `{type: NAME}`."""
    as_object = {"type": value} if value in _STRATEGY_NAMES else value
    strategy: ScoringStrategy = parse_argument("scoringStrategy", as_object, ScoringStrategy)
    return strategy


def _parse_names(argument_name: str, value: object) -> frozenset[str]:
    return frozenset(parse_argument(argument_name, value or [], tuple[Text, ...]))


def _message_for(lack: Lack) -> str:
    return "Too many pods" if lack.resource == PODS else f"Insufficient {lack.resource}"

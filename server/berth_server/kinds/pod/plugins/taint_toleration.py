"""Rejects Nodes with untolerated NoSchedule or NoExecute taints, and penalizes untolerated PreferNoSchedule taints."""

from collections.abc import Hashable
from typing import ClassVar

import numpy as np
from typing_extensions import override

from berth_server.framework.extension_points import MAX_NODE_SCORE, Codes, LabelFilter, WordedScore
from berth_server.framework.fast_paths import IncrementalScore
from berth_server.kinds.pod.model.neighbours import is_being_set_up
from berth_server.kinds.pod.model.pod import tolerations_of
from berth_server.kinds.pod.model.taints import (
    PREFER_NO_SCHEDULE,
    Taint,
    Toleration,
    first_untolerated,
    tolerated,
)
from berth_server.kinds.pod.plugins.base import KubeSchedulerMessages
from berth_server.kinds.pod.plugins.nodes import Mask, evaluate_taints
from berth_server.kinds.pod.plugins.nodes import tolerated as tolerated_rows
from berth_server.objects.frozen import Frozen
from berth_server.objects.item import Item
from berth_server.objects.plural import counted
from berth_server.state.pool import Int64s
from berth_server.state.view import Rows, View


class _Prepared(Frozen):
    """The Pod's tolerations, evaluated on every row."""

    tolerations: tuple[Toleration, ...]
    tolerated: Mask
    """True for the rows whose NoSchedule and NoExecute taints are all tolerated."""
    penalties: Int64s
    """int64[N]: the number of untolerated PreferNoSchedule taints."""


class TaintToleration(KubeSchedulerMessages, LabelFilter, IncrementalScore, WordedScore):
    """Filter: the Pod must tolerate the Node's taints. Score: fewer untolerated PreferNoSchedule taints are better."""

    NAME: ClassVar[str] = "TaintToleration"
    # Scores are relative to the worst Node's.
    SCALED: ClassVar[bool] = True
    DEFAULT_WEIGHT: ClassVar[int] = 3
    REASONS: ClassVar[tuple[str, ...]] = ("UntoleratedTaint",)
    MESSAGES: ClassVar[tuple[str, ...]] = ("node(s) had untolerated taint(s)",)

    @override
    def prepare(self, item: Item, view: View) -> _Prepared:
        """Evaluate each distinct list of taints once."""
        tolerations = tolerations_of(item)
        penalties = _penalty_per_node(view, tolerations)
        return _Prepared(tolerations, tolerated_rows(view, tolerations), penalties)

    @override
    def class_key(self, item: Item) -> Hashable:
        return tolerations_of(item)

    @override
    def filter(self, prepared: _Prepared, view: View, rows: Rows | slice) -> Codes:
        return (~prepared.tolerated[rows]).astype(np.uint8)  # True becomes code 1, UntoleratedTaint

    def passes_after_start_up(self, item: Item, view: View, _new_after: int) -> Mask:
        """Ignore the taints that say that a Node does not work yet. Implements `StartUpFilter`."""
        tolerations = tolerations_of(item)

        def tolerates_the_rest(taints: tuple[Taint, ...]) -> bool:
            return all(taint.is_defect or not taint.repels or tolerated(taint, tolerations) for taint in taints)

        # The start-up taints of Karpenter can have any key.
        is_starting = view.facet("being set up", lambda nodes: np.array(list(map(is_being_set_up, nodes)), np.bool_))
        return evaluate_taints(view, tolerates_the_rest).astype(np.bool_) | is_starting

    @override
    def detail(self, prepared: _Prepared, view: View, row: int, code: int) -> str:
        """Name the first taint that is not tolerated."""
        taint = first_untolerated(view.pool.candidates()[row].status.taints, prepared.tolerations)
        assert taint is not None
        return f"node(s) had untolerated taint {{{taint.key}: {taint.value}}}"

    @override
    def score(self, prepared: _Prepared, view: View, rows: Rows | slice) -> Int64s:
        """Return the number of untolerated PreferNoSchedule taints."""
        return prepared.penalties[rows]

    @override
    def normalize(self, raw_scores: Int64s) -> Int64s:
        """Scale the counts linearly: a count of 0 scores 100 and the highest scores 0. If all are 0, all score 100."""
        return self.scale(raw_scores, low=0, high=int(raw_scores.max()))

    @override
    def scale(self, raw_scores: Int64s, low: int, high: int) -> Int64s:
        """Like `normalize`, for some of the rows. `high` is the highest count of all rows."""
        if not high:
            return np.full(len(raw_scores), MAX_NODE_SCORE, np.int64)
        return MAX_NODE_SCORE - raw_scores * MAX_NODE_SCORE // high

    @override
    def raw(self, prepared: _Prepared, view: View, row: int) -> int:
        """Return the number of untolerated PreferNoSchedule taints."""
        return int(prepared.penalties[row])

    @override
    def measured(self, prepared: _Prepared, view: View, row: int) -> str:
        return counted(self.raw(prepared, view, row), "PreferNoSchedule taint")


def _penalty_per_node(view: View, tolerations: tuple[Toleration, ...]) -> Int64s:
    """Return the number of untolerated PreferNoSchedule taints of each Node. It is cached until a Node changes."""
    # Only these tolerations can match a PreferNoSchedule taint. Without the others, more Pods share a cache key.
    relevant = tuple(toleration for toleration in tolerations if toleration.effect in ("", PREFER_NO_SCHEDULE))

    def count_untolerated(taints: tuple[Taint, ...]) -> int:
        soft_taints = [taint for taint in taints if taint.effect == PREFER_NO_SCHEDULE]
        return sum(1 for taint in soft_taints if not tolerated(taint, relevant))

    return view.facet(("disliked", relevant), lambda _: evaluate_taints(view, count_untolerated))

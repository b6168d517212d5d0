"""Taints keep Pods off that do not tolerate them; the milder effect only makes a Node less wanted."""

from collections.abc import Hashable
from dataclasses import dataclass
from typing import ClassVar

import numpy as np

from berth_server.framework.contracts import MAX_NODE_SCORE, Codes
from berth_server.kinds.pod.plugins.flat import Flat
from berth_server.kinds.pod.plugins.hints import CHANGED
from berth_server.kinds.pod.plugins.nodes import Mask, by_taints
from berth_server.kinds.pod.plugins.nodes import tolerated as tolerated_rows
from berth_server.kinds.pod.spec import needs_of
from berth_server.kinds.pod.taints import PREFER_NO_SCHEDULE, Taint, Toleration, first_untolerated, tolerated
from berth_server.objects.item import Item
from berth_server.queue.events import QueueingHints
from berth_server.state.pool import Int64s
from berth_server.state.view import Rows, View


@dataclass(frozen=True, slots=True)
class _Judged:
    """`disliked` int64[N]: how many taints of the milder effect are not tolerated."""

    tolerations: tuple[Toleration, ...]
    entered: Mask
    disliked: Int64s


class TaintToleration(Flat):
    """Filter and Score: taints that are tolerated; fewer taints of effect PreferNoSchedule are better."""

    NAME: ClassVar[str] = "TaintToleration"
    ROW_LOCAL: ClassVar[bool] = True
    FIXED: ClassVar[bool] = True
    SCALED: ClassVar[bool] = True
    DEFAULT_WEIGHT: ClassVar[int] = 3
    REASONS: ClassVar[tuple[str, ...]] = ("UntoleratedTaint",)
    MESSAGES: ClassVar[tuple[str, ...]] = ("node(s) had untolerated taint(s)",)
    HINTS: ClassVar[QueueingHints] = {"UntoleratedTaint": CHANGED}

    def prepare(self, item: Item, view: View) -> _Judged:
        """Judge every distinct list of taints."""
        tolerations = needs_of(item).tolerations
        mild = tuple(each for each in tolerations if each.effect in ("", PREFER_NO_SCHEDULE))
        disliked = view.facet(("disliked", mild), lambda _: by_taints(view, lambda taints: _disliked(taints, mild)))
        return _Judged(tolerations, tolerated_rows(view, tolerations), disliked)

    def class_key(self, item: Item) -> Hashable:
        """The tolerations."""
        return needs_of(item).tolerations

    def filter(self, prepared: _Judged, view: View, rows: Rows | slice) -> Codes:
        """See Filter."""
        del view
        return (~prepared.entered[rows]).astype(np.uint8)

    def detail(self, prepared: _Judged, view: View, row: int, code: int) -> str:
        """Name the first taint that is not tolerated."""
        del code
        taint = first_untolerated(view.pool.candidates()[row].status.taints, prepared.tolerations)
        return f"node(s) had untolerated taint {{{taint}}}"

    def score(self, prepared: _Judged, view: View, rows: Rows | slice) -> Int64s:
        """Return how many taints are disliked."""
        del view
        return prepared.disliked[rows]

    def normalize(self, keys: Int64s) -> Int64s:
        """Return 100 for none, 0 for the most, in proportion; 100 for all if nobody has any."""
        return self.scale(keys, 0, int(keys.max()))

    def scale(self, keys: Int64s, low: int, high: int) -> Int64s:
        """See Patched."""
        del low
        return MAX_NODE_SCORE - keys * MAX_NODE_SCORE // high if high else np.full(len(keys), MAX_NODE_SCORE, np.int64)

    def raw(self, prepared: _Judged, view: View, row: int) -> int:
        """Return how many taints are disliked."""
        del view
        return int(prepared.disliked[row])


def _disliked(taints: tuple[Taint, ...], tolerations: tuple[Toleration, ...]) -> int:
    return sum(taint.effect == PREFER_NO_SCHEDULE and not tolerated(taint, tolerations) for taint in taints)

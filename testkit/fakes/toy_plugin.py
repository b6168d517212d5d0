"""The toy kind's only plugin: it rejects full Workers and prefers the one with the most free seats."""

from collections.abc import Hashable, Mapping, Sequence
from typing import ClassVar

import numpy as np

from berth_server.framework.extension_points import Codes, NearestRejectedRow
from berth_server.objects.changes import ChangeKind
from berth_server.objects.item import Item
from berth_server.queue.events import ADDED, QueueingHint, QueueingHints, Scope
from berth_server.state.pool import Int64s
from berth_server.state.view import Rows, View


class Seats:
    """Filter and Score."""

    NAME: ClassVar[str] = "Seats"
    ARGUMENTS: ClassVar[Mapping[str, Sequence[object]]] = {}
    REASONS: ClassVar[tuple[str, ...]] = ("NoSeat",)
    HINTS: ClassVar[QueueingHints] = {
        "NoSeat": frozenset({ADDED, QueueingHint(ChangeKind.CAPACITY_RELEASED, Scope.POOL)})
    }
    ROW_LOCAL: ClassVar[bool] = True
    DEFAULT_WEIGHT: ClassVar[int] = 1

    def prepare(self, item: Item, view: View) -> object:
        return self

    def class_key(self, item: Item) -> Hashable:
        return None

    def filter(self, prepared: object, view: View, rows: Rows | slice) -> Codes:
        return (_free(view)[rows] < 1).astype(np.uint8)

    def detail(self, prepared: object, view: View, row: int, code: int) -> str:
        return "every seat is taken"

    def nearest(self, prepared: object, view: View, rows: Rows, code: int) -> NearestRejectedRow | None:
        return None

    def score(self, prepared: object, view: View, rows: Rows) -> Int64s:
        return _free(view)[rows]

    def normalize(self, raw_scores: Int64s) -> Int64s:
        return np.minimum(raw_scores, 100)

    def raw(self, prepared: object, view: View, row: int) -> int:
        return int(_free(view)[row])


def _free(view: View) -> Int64s:
    seats = view.columns.resources["seats"]
    free: Int64s = view.columns.capacity[seats] - view.used[seats]
    return free

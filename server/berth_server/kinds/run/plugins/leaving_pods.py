"""Keeps Runs from a Runtime Pod (row) that the guard is emptying, except the steps of a job that is there.

A job comes to an end, and the guard waits for that. No other Run gets an exception: the Runs of a person's workspace
may never stop coming, and a Run with an affinity can follow the next Run that matches.

The Pod keeps its slots for these Runs. Whatever counts the capacity of a pool uses `open_capacity`, which has none.
"""

from collections.abc import Hashable
from typing import ClassVar, Final

import numpy as np
from typing_extensions import override

from berth_server.framework.extension_points import FEASIBLE, Codes
from berth_server.framework.fast_paths import SignPlugin
from berth_server.kinds.run.plugins.workspace_placement import row_of_job
from berth_server.kinds.run.spec import parsed
from berth_server.objects.changes import ChangeKind
from berth_server.objects.item import Item
from berth_server.queue.events import ADDED, QueueingHint, QueueingHints, Scope
from berth_server.state.view import Rows, View

LEAVING_REASON: Final = "RuntimePodLeaving"
_LEAVING: Final = 1
_REOPENED: Final = QueueingHint(ChangeKind.CANDIDATE_CAPACITY, Scope.POOL)
_WORKSPACE_CHANGED: Final = QueueingHint(ChangeKind.RELATED_CHANGED, Scope.NAMESPACE)


class LeavingPods(SignPlugin):
    """Filter: rejects a Pod that the guard has marked. It comes first, because nothing else about that Pod matters."""

    NAME: ClassVar[str] = "LeavingPods"
    REASONS: ClassVar[tuple[str, ...]] = (LEAVING_REASON,)
    HINTS: ClassVar[QueueingHints] = {LEAVING_REASON: frozenset({ADDED, _REOPENED, _WORKSPACE_CHANGED})}

    @override
    def prepare(self, item: Item, view: View) -> Codes | None:
        """Return the code of every row, or None if no Pod is leaving."""
        rows = view.pool.leaving_rows()
        if not len(rows):
            return None
        codes = np.zeros(len(view.columns), np.uint8)
        codes[rows] = _LEAVING
        if (own_row := row_of_job(item, view)) is not None:
            codes[own_row] = FEASIBLE
        return codes

    @override
    def class_key(self, item: Item) -> Hashable:
        return item.job, parsed(item).workspace_name

    @override
    def signature(self, item: Item, view: View) -> Hashable:
        """All Runs without an exception are alike, so the queue rules them out together."""
        return row_of_job(item, view)

    @override
    def filter(self, prepared: Codes, view: View, rows: Rows | slice) -> Codes:
        return prepared[rows].copy()

    @override
    def detail(self, prepared: Codes, view: View, row: int, code: int) -> str:
        """Say why the Pod is closed."""
        return "an eviction or a rollout waits until the Pod is empty"

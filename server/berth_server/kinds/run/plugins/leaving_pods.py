"""Keeps Runs from a Runtime Pod (row) that the guard is emptying, except those whose workspace is there.

Such a Run can start nowhere else, so it loses nothing by trying. A Run with an affinity can follow the next Run that
matches, and so gets no exception: it might still be running at the guard's deadline.

The Pod keeps its slots for these Runs. Whatever counts the capacity of a pool uses `open_capacity`, which has none.
"""

from collections.abc import Hashable
from typing import ClassVar, Final

import numpy as np
from typing_extensions import override

from berth_server.framework.extension_points import FEASIBLE, Codes, FilterPlugin
from berth_server.kinds.run.plugins.workspace_placement import row_of_files
from berth_server.kinds.run.spec import parsed
from berth_server.objects.changes import ChangeKind
from berth_server.objects.item import Item
from berth_server.queue.events import ADDED, QueueingHint, QueueingHints, Scope
from berth_server.state.view import Rows, View

LEAVING_REASON: Final = "RuntimePodLeaving"
_LEAVING: Final = 1
_REOPENED: Final = QueueingHint(ChangeKind.CANDIDATE_CAPACITY, Scope.POOL)
_WORKSPACE_CHANGED: Final = QueueingHint(ChangeKind.RELATED_CHANGED, Scope.NAMESPACE)


class LeavingPods(FilterPlugin):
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
        if (own_row := row_of_files(item, view)) is not None:
            codes[own_row] = FEASIBLE
        return codes

    @override
    def class_key(self, item: Item) -> Hashable:
        """Return the name of the workspace."""
        return parsed(item).workspace_name

    @override
    def filter(self, prepared: Codes, view: View, rows: Rows | slice) -> Codes:
        return prepared[rows].copy()

    @override
    def detail(self, prepared: Codes, view: View, row: int, code: int) -> str:
        """Say why the Pod is closed."""
        return "an eviction or a rollout waits until the Pod is empty"

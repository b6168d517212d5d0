"""Rejects malformed Nodes, and cordoned Nodes unless the Pod tolerates the unschedulable taint."""

from collections.abc import Hashable
from typing import ClassVar

import numpy as np
from typing_extensions import override

from berth_server.framework.extension_points import Codes, LabelFilter
from berth_server.kinds.pod.model.node import facts_of
from berth_server.kinds.pod.model.spec import needs_of
from berth_server.kinds.pod.model.taints import UNSCHEDULABLE, tolerated
from berth_server.kinds.pod.plugins.base import NODE_CHANGED, NODE_READABLE, KubeSchedulerMessages
from berth_server.kinds.pod.plugins.nodes import any_unschedulable, unschedulable
from berth_server.objects.item import Item
from berth_server.queue.events import QueueingHints
from berth_server.state.view import Rows, View

# The filter's codes: the positions in REASONS, counted from 1. A feasible row has the code 0.
_INVALID = 1
_UNSCHEDULABLE = 2


class NodeUnschedulable(KubeSchedulerMessages, LabelFilter):
    """Filter: rejects Nodes that are cordoned or malformed."""

    NAME: ClassVar[str] = "NodeUnschedulable"
    REASONS: ClassVar[tuple[str, ...]] = ("InvalidNode", "NodeUnschedulable")
    MESSAGES: ClassVar[tuple[str, ...]] = ("node(s) can't be read", "node(s) were unschedulable")
    # A rejected Pod is retried when a Node is added or changed, and for InvalidNode also when one becomes readable.
    HINTS: ClassVar[QueueingHints] = {"InvalidNode": NODE_READABLE, "NodeUnschedulable": NODE_CHANGED}

    @override
    def prepare(self, item: Item, view: View) -> bool | None:
        """Return whether the Pod tolerates a cordon, or None if no Node is cordoned or malformed."""
        # A Node's availability is nonzero if Berth could not parse the Node.
        if not np.count_nonzero(view.columns.availability) and not any_unschedulable(view):
            return None
        return tolerated(UNSCHEDULABLE, needs_of(item).tolerations)

    @override
    def class_key(self, item: Item) -> Hashable:
        return needs_of(item).tolerations

    @override
    def filter(self, prepared: bool, view: View, rows: Rows | slice) -> Codes:
        """Return each row's code. `prepared` is True if the Pod tolerates a cordon."""
        codes = np.zeros(len(view.columns), np.uint8)
        if not prepared:
            codes[unschedulable(view)] = _UNSCHEDULABLE
        codes[view.columns.availability != 0] = _INVALID
        return codes[rows]

    @override
    def detail(self, prepared: bool, view: View, row: int, code: int) -> str:
        """For a malformed Node, return its parse error."""
        if code == _INVALID:
            fault = facts_of(view.pool.candidates()[row]).fault
            if fault is not None:
                return fault.message
        return super().detail(prepared, view, row, code)

"""Restricts a Pod that sets `spec.nodeName` to that Node."""

from collections.abc import Hashable
from typing import ClassVar

import numpy as np
from typing_extensions import override

from berth_server.framework.extension_points import Codes, LabelFilter
from berth_server.kinds.pod.plugins.base import KubeSchedulerMessages
from berth_server.objects.item import Item
from berth_server.queue.events import ADDED, QueueingHints
from berth_server.state.view import Rows, View


class NodeName(KubeSchedulerMessages, LabelFilter):
    """Filter: the Node that `spec.nodeName` names."""

    NAME: ClassVar[str] = "NodeName"
    REASONS: ClassVar[tuple[str, ...]] = ("OtherNode",)
    MESSAGES: ClassVar[tuple[str, ...]] = ("node(s) didn't match the requested node name",)
    HINTS: ClassVar[QueueingHints] = {"OtherNode": frozenset({ADDED})}  # retry the Pod when a Node is added

    @override
    def prepare(self, item: Item, view: View) -> str | None:
        """Return the Pod's node name, or None if it has none."""
        return item.assigned_name or None

    @override
    def class_key(self, item: Item) -> Hashable:
        return item.assigned_name

    @override
    def filter(self, prepared: str, view: View, rows: Rows | slice) -> Codes:
        # Reject every Node with code 1, OtherNode, except the Node that has the name `prepared`.
        codes = np.ones(len(view.columns), np.uint8)
        row = view.columns.row_of_name.get(prepared)
        if row is not None:
            codes[row] = 0
        return codes[rows]

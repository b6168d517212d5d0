"""Rejects Nodes on which another Pod already uses one of the Pod's host ports."""

from collections.abc import Hashable
from typing import ClassVar

import numpy as np
from typing_extensions import override

from berth_server.framework.extension_points import Codes, FilterPlugin
from berth_server.framework.fast_paths import CountsExclusions
from berth_server.kinds.pod.model.spec import HostPort, needs_of
from berth_server.kinds.pod.plugins.base import POD_REMOVED, KubeSchedulerMessages
from berth_server.kinds.pod.plugins.nodes import Mask, nodes_with_conflict
from berth_server.objects.item import Item
from berth_server.queue.events import QueueingHints
from berth_server.state.view import Rows, View


class NodePorts(KubeSchedulerMessages, FilterPlugin, CountsExclusions):
    """Filter: Nodes on which the Pod's host ports are free."""

    NAME: ClassVar[str] = "NodePorts"
    REASONS: ClassVar[tuple[str, ...]] = ("PortsTaken",)
    MESSAGES: ClassVar[tuple[str, ...]] = ("node(s) didn't have free ports for the requested pod ports",)
    RESOLVABLE: ClassVar[tuple[str, ...]] = ("PortsTaken",)  # an eviction can free a port
    HINTS: ClassVar[QueueingHints] = {"PortsTaken": POD_REMOVED}  # retry when a Pod is removed or a Node is added

    @override
    def prepare(self, item: Item, view: View) -> Mask | None:
        """Find the Nodes on which one of the Pod's host ports is in use."""
        wanted = needs_of(item).host_ports
        if not wanted:
            return None
        return nodes_with_conflict(view, HostPort, lambda port: any(map(port.conflicts, wanted)))

    @override
    def class_key(self, item: Item) -> Hashable:
        return needs_of(item).host_ports

    @override
    def exclusions(self, item: Item, view: View) -> list[tuple[HostPort, str]]:
        """Return the host ports. Two Pods with an equal host port never share a Node."""
        # The second value is the label of the domains that such Pods never share. "" means single Nodes.
        return [(port, "") for port in needs_of(item).host_ports]

    @override
    def filter(self, prepared: Mask, view: View, rows: Rows | slice) -> Codes:
        return prepared[rows].astype(np.uint8)  # True becomes code 1, PortsTaken

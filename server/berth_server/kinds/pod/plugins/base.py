"""How a Pod filter describes its rejections to the framework.

Each reason has queueing hints, which are the events after which a rejected Pod is retried. It also has kube-scheduler's
message, which the base class `KubeSchedulerMessages` looks up.

All Nodes form one pool of candidates, so every `Scope` used here covers the whole cluster. In the names of the events,
a candidate is a Node, and a target is a placed Pod.
"""

from typing import Any, ClassVar, Final

from berth_server.objects.changes import ChangeKind
from berth_server.queue.events import ADDED, CANDIDATE_ADDED_OR_CHANGED, QueueingHint, Scope
from berth_server.state.view import View

# Each set below has ADDED, the hint for a new Node.
NODE_CHANGED: Final = CANDIDATE_ADDED_OR_CHANGED
"""A Node was added, or its labels, taints or cordon changed."""
NODE_READABLE: Final = NODE_CHANGED | {QueueingHint(ChangeKind.CANDIDATE_AVAILABLE, Scope.POOL)}
"""As NODE_CHANGED, or a malformed Node became readable."""
MORE_CAPACITY: Final = frozenset(
    {
        ADDED,
        QueueingHint(ChangeKind.CANDIDATE_CAPACITY, Scope.POOL),
        QueueingHint(ChangeKind.CAPACITY_RELEASED, Scope.POOL),
    }
)
"""A Node was added, its capacity changed, or capacity in use was released."""
POD_REMOVED: Final = frozenset({ADDED, QueueingHint(ChangeKind.TARGET_REMOVED, Scope.NAMESPACE)})
"""A Node was added, or a Pod that may have conflicted was removed."""
NEIGHBOURS_CHANGED: Final = frozenset(
    {
        *NODE_CHANGED,
        QueueingHint(ChangeKind.CANDIDATE_REMOVED, Scope.POOL),
        QueueingHint(ChangeKind.TARGET_ADDED, Scope.NAMESPACE),
        QueueingHint(ChangeKind.TARGET_REMOVED, Scope.NAMESPACE),
        QueueingHint(ChangeKind.RELATED_CHANGED, Scope.NAMESPACE),
    }
)
"""Matching Pods or topology domains were added or removed, or a namespace's labels changed."""
SELECTORS_CHANGED: Final = NODE_CHANGED | {QueueingHint(ChangeKind.RELATED_CHANGED, Scope.NAMESPACE)}
"""A Node changed, or a Service or controller did. Their selectors decide whether default spread constraints apply."""
STORAGE_CHANGED: Final = SELECTORS_CHANGED
"""A Node or a storage object changed, or a reservation gave up its volumes."""
VOLUMES_FREED: Final = STORAGE_CHANGED | POD_REMOVED
"""As STORAGE_CHANGED, or a Pod was removed that may have used a volume or an attach slot."""


class KubeSchedulerMessages:
    """Gives a filter one fixed message for each reason, in the words of kube-scheduler."""

    MESSAGES: ClassVar[tuple[str, ...]] = ()
    """kube-scheduler's message for each entry of REASONS."""

    def words(self, prepared: Any, view: View, row: int, code: int) -> tuple[str, ...]:
        """Return kube-scheduler's messages for one row. Only NodeResourcesFit can return more than one."""
        del prepared, view, row  # only the overrides need them
        return (self.MESSAGES[code - 1],)  # code 0 means feasible, so the reasons count from 1

    def detail(self, prepared: Any, view: View, row: int, code: int) -> str:
        """Return the messages in one line."""
        return ", ".join(self.words(prepared, view, row, code))

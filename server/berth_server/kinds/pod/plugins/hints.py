"""The queueing hints that the Pod filters share: the events after which a rejected Pod is retried.

All Nodes form one pool of candidates, so every `Scope` used here covers the whole cluster. In the names of the events,
a candidate is a Node, and a target is a placed Pod.
"""

from typing import Final

from berth_server.objects.changes import ChangeKind
from berth_server.queue.events import ADDED, QueueingHint, Scope

# Each set below has ADDED, the hint for a new Node.
NODE_CHANGED: Final = frozenset({ADDED, QueueingHint(ChangeKind.CANDIDATE_CHANGED, Scope.POOL)})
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

"""The queueing hints that the Pod filters share: the events after which a rejected Pod is retried.

All Nodes form one pool of candidates, so every `Scope` used here covers the whole cluster. In the names of the events,
a candidate is a Node, and a target is a placed Pod.
"""

from typing import Final

from berth_server.objects.changes import ChangeKind
from berth_server.queue.events import ADDED, QueueingHint, Scope

# ADDED is the hint for a new Node.
CHANGED: Final = frozenset({ADDED, QueueingHint(ChangeKind.CANDIDATE_CHANGED, Scope.POOL)})
"""A Node was added, or its labels, taints or cordon changed."""
READABLE: Final = CHANGED | {QueueingHint(ChangeKind.CANDIDATE_AVAILABLE, Scope.POOL)}
"""As CHANGED, or a malformed Node became readable."""
ROOM: Final = frozenset(
    {
        ADDED,
        QueueingHint(ChangeKind.CANDIDATE_CAPACITY, Scope.POOL),
        QueueingHint(ChangeKind.CAPACITY_RELEASED, Scope.POOL),
    }
)
"""A Node was added, its capacity changed, or capacity in use was released."""
GONE: Final = frozenset({ADDED, QueueingHint(ChangeKind.TARGET_REMOVED, Scope.NAMESPACE)})
"""A Node was added, or a Pod that may have conflicted was removed."""
TARGETS: Final = frozenset(
    {
        *CHANGED,
        QueueingHint(ChangeKind.CANDIDATE_REMOVED, Scope.POOL),
        QueueingHint(ChangeKind.TARGET_ADDED, Scope.NAMESPACE),
        QueueingHint(ChangeKind.TARGET_REMOVED, Scope.NAMESPACE),
        QueueingHint(ChangeKind.RELATED_CHANGED, Scope.NAMESPACE),
    }
)
"""Matching Pods or topology domains were added or removed, or a namespace's labels changed."""
SELECTORS: Final = CHANGED | {QueueingHint(ChangeKind.RELATED_CHANGED, Scope.NAMESPACE)}
"""A Node changed, or a Service or controller did. Their selectors decide whether default spread constraints apply."""
STORAGE: Final = SELECTORS
"""A Node or a storage object changed, or a reservation gave up its volumes."""
VOLUMES: Final = STORAGE | GONE
"""As STORAGE, or a Pod was removed that may have used a volume or an attach slot."""

"""What can cure the reasons of filters of Nodes: all Nodes are one pool, so every scope is that pool or everything."""

from typing import Final

from berth_server.objects.changes import ChangeKind
from berth_server.queue.events import ADDED, QueueingHint, Scope

CHANGED: Final = frozenset({ADDED, QueueingHint(ChangeKind.CANDIDATE_CHANGED, Scope.POOL)})
"""Labels, taints, or whether it is cordoned."""
READABLE: Final = CHANGED | {QueueingHint(ChangeKind.CANDIDATE_AVAILABLE, Scope.POOL)}
ROOM: Final = frozenset(
    {
        ADDED,
        QueueingHint(ChangeKind.CANDIDATE_CAPACITY, Scope.POOL),
        QueueingHint(ChangeKind.CAPACITY_RELEASED, Scope.POOL),
    }
)
GONE: Final = frozenset({ADDED, QueueingHint(ChangeKind.TARGET_REMOVED, Scope.NAMESPACE)})
"""A Pod that stood in the way."""
TARGETS: Final = frozenset(
    {
        *CHANGED,
        QueueingHint(ChangeKind.CANDIDATE_REMOVED, Scope.POOL),
        QueueingHint(ChangeKind.TARGET_ADDED, Scope.NAMESPACE),
        QueueingHint(ChangeKind.TARGET_REMOVED, Scope.NAMESPACE),
        QueueingHint(ChangeKind.RELATED_CHANGED, Scope.NAMESPACE),
    }
)
"""Pods that are counted came or went, or a domain did, or a namespace has other labels."""
VOLUMES: Final = frozenset({*CHANGED, *GONE, QueueingHint(ChangeKind.RELATED_CHANGED, Scope.NAMESPACE)})

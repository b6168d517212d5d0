"""The kinds of cluster change that can wake a waiting item.

The state emits them as events, plugins list them in queueing hints, and the queue matches the two. They are coarse on
purpose: none refers to a single object, so the queue stores little for them.
"""

from enum import StrEnum


class ChangeKind(StrEnum):
    """The type of a cluster event."""

    CANDIDATE_ADDED = "candidate_added"
    CANDIDATE_REMOVED = "candidate_removed"
    CANDIDATE_AVAILABLE = "candidate_available"
    CANDIDATE_UNAVAILABLE = "candidate_unavailable"
    CANDIDATE_CAPACITY = "candidate_capacity"
    CANDIDATE_CHANGED = "candidate_changed"
    """The candidate's labels, Node or kind-specific status changed."""
    CAPACITY_RELEASED = "capacity_released"
    TARGET_ADDED = "target_added"
    TARGET_REMOVED = "target_removed"
    RELATED_CHANGED = "related_changed"
    """A related object, such as a workspace or a Namespace, changed."""

"""The types of cluster change that can wake a waiting item.

The state emits changes as events, plugins list them in queueing hints, and the queue matches events to hints. The types
are coarse on purpose: none refers to a single object, so the queue stores little for them.

A target is a placed item, which the affinity terms of other items can match.
"""

from enum import StrEnum
from typing import Final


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


FREEING: Final = frozenset(
    {
        ChangeKind.CAPACITY_RELEASED,
        ChangeKind.CANDIDATE_ADDED,
        ChangeKind.CANDIDATE_AVAILABLE,
        ChangeKind.CANDIDATE_CAPACITY,
        ChangeKind.CANDIDATE_CHANGED,
    }
)
"""The changes after which an item may fit on the candidate that they name."""

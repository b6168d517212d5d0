"""Cluster events, and the queueing hints that match them to rejection reasons.

Each filter declares which events can end its rejections. For example, a Pod that lacks CPU is tried again when capacity
is released in its pool, but not when a Namespace changes.

Events are coarse on purpose, so that the queue stores little. Each names a type of change and a pool, never an object.
"""

from collections.abc import Mapping, Sequence
from enum import Enum
from typing import Final

from msgspec import Struct

from berth_server.objects.candidate import PoolKey
from berth_server.objects.changes import ChangeKind
from berth_server.objects.frozen import Frozen
from berth_server.objects.item import Item


class Scope(Enum):
    """Where an event must happen to match a hint."""

    POOL = "pool"
    """In the item's pool."""
    NAMESPACE = "namespace"
    """In any pool with the same kind and namespace as the item's pool."""


class QueueingHint(Frozen):
    """Declares that a change of this type, within this scope, may make a rejected item schedulable."""

    change: ChangeKind
    scope: Scope


class ClusterEvent(Struct, frozen=True):
    """One change in the cluster. If `pool` has no name, it affects all pools of that kind in the namespace."""

    change: ChangeKind
    pool: PoolKey


class EventLocation(Struct, frozen=True):
    """Where an event has happened. Only the entries that are costly to try look at this."""

    candidate: str
    """The candidate's UID, or "" if that is not known."""
    changed_items: Sequence[Item] | None = None
    """The items that have come or gone there, or None if the candidate itself has changed."""


ANYWHERE: Final = EventLocation("")

EventIndexKey = tuple[ChangeKind, str, str]
"""An index key: (type of change, kind of the affected items, namespace of their pools)."""


def index_key(change: ChangeKind, pool: PoolKey) -> EventIndexKey:
    """Return the index key of a change, which is the same for all pools of one kind and namespace."""
    return change, pool.kind, pool.namespace


ADDED: Final = QueueingHint(ChangeKind.CANDIDATE_ADDED, Scope.POOL)
"""A hint that applies to every rejection reason, because any item may fit on a new candidate."""
CANDIDATE_ADDED_OR_CHANGED: Final = frozenset({ADDED, QueueingHint(ChangeKind.CANDIDATE_CHANGED, Scope.POOL)})
QueueingHints = Mapping[str, frozenset[QueueingHint]]
"""The hints of each rejection reason. If a reason has none, a rejected item waits until the item itself changes."""

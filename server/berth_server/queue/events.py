"""What happens in the cluster, and which reasons it can cure.

Events are coarse on purpose: they name a kind and a place, never an object, so that what is kept of them stays small.
"""

from collections.abc import Mapping
from dataclasses import dataclass
from enum import Enum
from typing import Final

from msgspec import Struct

from berth_server.objects.candidate import PoolKey
from berth_server.objects.changes import ChangeKind


class Scope(Enum):
    """Where an event must happen to be a cure."""

    POOL = "pool"
    """In the item's pool."""
    NAMESPACE = "namespace"
    """In the namespace of the item's pool, whatever the pool of its kind."""


@dataclass(frozen=True, slots=True)
class QueueingHint:
    """An event of this kind, so near to the item, may end what made it unschedulable."""

    kind: ChangeKind
    scope: Scope


class ClusterEvent(Struct, frozen=True):
    """One change. A `pool` without a name: all pools of that kind in the namespace are concerned."""

    kind: ChangeKind
    pool: PoolKey


Near = tuple[ChangeKind, str, str]
"""A change, the kind of items that it may concern, and the namespace of their pools."""


def near(change: ChangeKind, pool: PoolKey) -> Near:
    """Return where a change matters, whatever the pool of that kind and namespace."""
    return change, pool.kind, pool.namespace


ADDED: Final = QueueingHint(ChangeKind.CANDIDATE_ADDED, Scope.POOL)
"""Cures every reason: a candidate that is new was not rejected yet."""
QueueingHints = Mapping[str, frozenset[QueueingHint]]
"""Per reason word, what can cure it; none: only a change of the item itself."""

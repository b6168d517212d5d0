"""The records of the holds for items that still wait.

The remaining sort of hold is a reservation. It counts as the placed item itself, so `state.reservations` keeps it.

Each covers all that its owner needs on one candidate, also while only a part of that is free: capacity, host ports,
devices, volumes, attach slots, and anti-affinity in the topology domain. It counts against equal and lower priorities,
and ends when its owner no longer waits.

    cause                  is shown as          also ends when
    preemption, claims     nominatedNodeName    the owner cannot fit there any more
    retry                                       the time for the next retry has passed
    standing reservation                        the owner makes no progress

Each record is a related object, so it is part of dumps, replays and simulations. `state.hold_table` indexes them, and
filters read them as `View.holds`. Scores ignore holds, and so does required affinity: the owner may never come.

A standing reservation also has a soft form, which no filter reads. It only changes the order of the feasible
candidates: see `framework.steering`.
"""

from collections.abc import Mapping
from dataclasses import replace
from enum import Enum
from typing import Final

from berth_server.objects.candidate import PoolKey
from berth_server.objects.frozen import Frozen
from berth_server.objects.item import Item, Requests
from berth_server.objects.related import Related

HeldRow = tuple[int, Item]
"""The row of a candidate, and the waiting item for which it is held."""
NOMINATION: Final = "Nomination"
RETRY_HOLD: Final = "RetryHold"
STANDING: Final = "StandingReservation"
HOLD_KINDS: Final = (NOMINATION, RETRY_HOLD, STANDING)
"""The kinds of the related objects. An owner can have one of each."""
_ABOVE_ALL: Final = 2**31
"""Priorities are 32-bit integers."""


class HoldCause(Enum):
    """Why one item has a hold."""

    PREEMPTION = "preemption"
    CLAIMS = "claims"
    """The item is reserved, and its bind is slow: it waits for its claims, or for its caller."""
    RETRY = "retry"
    WITHDRAWN = "withdrawn"
    """Holds nothing. It overrides the item's status until that has the record's version, which its write sets."""


class Hold(Frozen):
    """The hold of one item, on the candidate of this name."""

    candidate: str
    cause: HoldCause = HoldCause.RETRY

    def related(self, item: Item) -> Related:
        """Return the object that the state stores."""
        kind = RETRY_HOLD if self.cause is HoldCause.RETRY else NOMINATION
        return Related(item.pool, kind, item.namespace, item.uid, item.uid, 0, self)


class Standing(Frozen):
    """The hold of an item or a tree that has waited long. `uid`, `kind`, `namespace` and `name` are its owner's."""

    uid: str
    kind: str
    namespace: str
    name: str
    priority: int
    order: tuple[int, int, str]
    """The owner's position in queue order."""
    pools: tuple[PoolKey, ...]
    members: frozenset[str]
    """The UIDs of the owner's pending items."""
    kept: Mapping[str, Requests]
    """The capacity that the owner needs on each candidate, by the candidate's UID."""
    created_at: int
    """In wall microseconds, as is `expected_start`."""
    expected_start: int | None = None
    """When declared maximum run times will have freed all of `kept`, or None if they do not."""
    window: float = 0.0
    """An item whose maximum run time is at most this many seconds may use the capacity (backfill)."""
    assignments: tuple[tuple[str, str], ...] = ()
    """The UID of each member that is to be placed, with that of its candidate."""
    is_soft: bool = False
    """True if it blocks nobody. Other items may then use `kept`, but only if they fit nowhere else."""
    gathered: tuple[tuple[str, str], ...] = ()
    """Like `assignments`, for the members of a gang that would fit right now, for example on a Node that has just been
    added. This part is always soft."""

    @property
    def title(self) -> str:
        """The owner's name for messages: `PodGroup ml/train`."""
        return f"{self.kind} {self.namespace}/{self.name}"

    @property
    def steers(self) -> bool:
        """Whether items that it does not block use its capacity last. That of a single item has no such effect."""
        return self.is_soft or len(self.members) > 1 or bool(self.gathered)

    def title_for(self, namespace: str) -> str:
        """Return the owner's name for a reader in that namespace, who must not learn the names of other tenants."""
        return self.title if namespace == self.namespace else f"a {self.kind} of another namespace"

    @property
    def related(self) -> Related:
        """The object that the state stores."""
        return Related(self.pools[0], STANDING, self.namespace, self.uid, self.uid, 0, self)


def above_holds(item: Item) -> Item:
    """Return the item as another scheduler sees it: no hold counts against it."""
    return replace(item, priority=_ABOVE_ALL, group=None, nominated="")

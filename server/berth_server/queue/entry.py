"""Queue entries, and the values that the queue returns about them.

An entry is what is scheduled in one attempt: an item or a whole tree of groups. `queue.order` orders the entries.
"""

from dataclasses import field, replace
from enum import Enum, IntEnum
from typing import Final

from berth_server.objects.candidate import PoolKey
from berth_server.objects.frozen import PSEUDONYM, Frozen, read_only
from berth_server.objects.item import Requests
from berth_server.queue.wait import WaitReason

_ABOVE_ALL: Final = 2**40
"""Added to an effective priority, this puts it above all others. Priorities are 32-bit integers."""
_LAST: Final = 2**64
"""A sort key above all others."""


class GroupBoost(IntEnum):
    """A boost in queue order for a group that is below its minimum."""

    NONE = 0
    """No boost. No item outside a group has one."""
    DEGRADED = 1
    """A running group that fell below its minimum. It goes before new work of the same priority."""
    PARTLY_BOUND = 2
    """A group with some members bound, but fewer than its minimum, and none started. It goes before all else."""


class EntryState(Enum):
    """The sub-queue that an entry is in."""

    ACTIVE = "active"
    """Ready to be popped."""
    BACKOFF = "backoff"
    """Waits for its backoff to end."""
    UNSCHEDULABLE = "unschedulable"
    """Waits for an event that matches its queueing hints, or for a change of the item itself."""
    IN_FLIGHT = "in_flight"
    """An attempt is under way."""
    RETRY_DELAY = "retry_delay"
    """Waits until a set time, such as the end of the item's own retry delay."""


@read_only
class QueueEntry:
    """The queue's view of an item, or of a tree of groups with all its members."""

    uid: str
    pool: PoolKey
    priority: int
    """Higher priorities go first."""
    arrival: int
    """The creation time, in wall microseconds."""
    is_group: bool = False
    """Whether the entry represents a tree of groups. `uid` is then the root's."""
    others: tuple[PoolKey, ...] = ()
    """The pools of the tree's members, other than `pool`."""
    boost: GroupBoost = GroupBoost.NONE
    sort_key: int = 0
    """The result of a custom QueueSort plugin, or 0 without such a plugin. Smaller values go first."""
    ordinal: int = 0
    """Orders the entries that were created in the same second: the entry that Berth saw first has the lowest number."""
    share: str | None = field(default=None, metadata=PSEUDONYM)
    """See `Item.share`. A tree has the share of its oldest waiting member."""
    slots: int = 0
    """Only stored dumps have this. Their migration turns it into `requests`."""
    requests: Requests = ()
    """What the entry would add to the use of its share."""
    is_exclusive: bool = False
    """Whether the entry is a session, which would add a whole candidate instead."""

    @property
    def all_pools(self) -> tuple[PoolKey, ...]:
        """Every pool in which the entry may be placed. Only a tree can have more than one."""
        return self.pool, *self.others

    @property
    def sort_key_and_arrival(self) -> int:
        """One number that orders the entries of equal priority. Smaller goes first."""
        # The shift puts the sort key above every time of arrival. `arrival` has whole seconds, so the ordinal takes the
        # place of its microseconds.
        return (self.sort_key << 64) + self.arrival + self.ordinal

    @property
    def effective_priority(self) -> int:
        """The priority combined with the boost. Higher goes first."""
        # Doubling leaves a gap for DEGRADED. At priority 5 an ordinary entry gets 10 and a degraded group 11,
        # which is still below the 12 of priority 6.
        effective_priority = 2 * self.priority
        if self.boost is GroupBoost.NONE:
            return effective_priority
        if self.boost is GroupBoost.DEGRADED:
            return effective_priority + 1
        return effective_priority + _ABOVE_ALL

    @property
    def order(self) -> tuple[int, int, str]:
        """The sort key among the entries of one share. It never changes, so a requeued entry keeps its position."""
        return -self.effective_priority, self.sort_key_and_arrival, self.uid

    def last_of_its_priority(self) -> "QueueEntry":
        """Return a copy that sorts after the other entries of its effective priority."""
        return replace(self, sort_key=_LAST)


class Popped(Frozen):
    """A new attempt on an entry. `attempt` is its ID, which the queue never reuses."""

    attempt: int
    entry: QueueEntry


class PendingRow(Frozen):
    """One entry as listings show it."""

    entry: QueueEntry
    state: EntryState
    position: int
    """The position among the entries in the same state, from 1."""
    pool_position: int
    """The position among the entries in the same state and pool, from 1."""
    attempts: int
    """The number of consecutive unschedulable outcomes."""
    errors: int
    """The number of consecutive attempts that ended in an error, such as a refused bind."""
    reasons: tuple[str, ...]
    """The rejection reasons of the last attempt. `message` has the same source.

    If the entry waits together with equivalent entries, these are the reasons of the latest rejection of any of them.
    """
    message: str
    not_before: float | None
    """The end of the backoff or retry delay in monotonic seconds, or None in other states."""
    wait_reason: WaitReason | None = None
    """None while the entry is active or in flight."""
    wait_until: float | None = None
    """When the entry is tried again at the latest, in monotonic seconds. None if only a change ends its wait."""
    is_due: bool = False
    """Whether the entry goes before smaller shares. See `queue.order`."""

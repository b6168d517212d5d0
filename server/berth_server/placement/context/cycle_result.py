"""The result of a scheduling or binding cycle, for an item or a tree of groups.

A cycle has two audiences. The client of the call gets the `answer`. The queue needs the `outcome`: either the entry is
finished (`Done`), or it must wait and be tried again (`Wait`). For example, if no Node fits, the answer has the
diagnosis, and the outcome is a `Wait` with the reason Unschedulable.

`Attempts.record` stores the result on the driver's attempt. When the attempt ends, the queue gets the outcome.
"""

from enum import Enum, auto
from typing import Any, Final, Generic, TypeVar

from msgspec import Struct

from berth_server.api.errors import POSTPONED, PlacementError, Reason
from berth_server.queue.wait import Wait, WaitReason

T_co = TypeVar("T_co", covariant=True)


class Done(Enum):
    """The ends of a cycle after which its entry does not wait. This is not the driver's call Done."""

    NOTHING = auto()
    """No cycle ran, or the call must not change the attempt's result."""
    RESERVED = auto()
    BOUND = auto()
    SETTLED = auto()
    """The item needs no scheduling: it is assigned, deleted, terminal, terminating, gated or uses another scheduler."""
    INVALID = auto()
    """The item's spec can never be scheduled."""
    CANCELLED = auto()
    """The item is a Run whose cancellation was requested."""


FAILED_BINDS: Final = (WaitReason.PRE_BIND_FAILED, WaitReason.BIND_REFUSED, WaitReason.ERROR, WaitReason.CONFLICT)
"""The ways in which a bind fails, worst first."""
CONFLICT: Final = Wait(WaitReason.CONFLICT)
"""The cluster has changed between the decision and its reservation or bind. The entry is tried again at once."""
RESERVED_FOR_OTHER: Final = Wait(WaitReason.RESERVED_FOR_OTHER, reasons=(WaitReason.RESERVED_FOR_OTHER.value,))
"""Another owner has reserved the item, or the item's last bind has an unknown outcome."""


class CycleResult(Struct, Generic[T_co], frozen=True):
    """What becomes of the entry, and the answer for the caller."""

    outcome: Done | Wait
    answer: T_co | Exception
    cause: str = ""
    """Why the item is invalid or cancelled, in one word, or the status with which its bind was refused."""
    detail: str = ""
    """The text that belongs to `cause`."""
    stale_version: int = 0
    """The item's version that a write conflict proved to be outdated."""
    decision_id: str = ""
    """The id under which the cycle has recorded its decision, if it has."""
    by_member: dict[str, Wait] | None = None
    """Set if several gang runs of one PodGroup were tried: a member's UID -> why its run waits."""

    @property
    def code(self) -> Done | WaitReason:
        """The outcome without its details."""
        return self.outcome.reason if isinstance(self.outcome, Wait) else self.outcome

    def unwrap(self) -> T_co:
        """Return the answer, or raise it if it is an error."""
        if isinstance(self.answer, Exception):
            raise self.answer
        return self.answer


def put_back(reason: WaitReason, message: str, until: float) -> CycleResult[Any]:
    """Return the result that sends an entry back to the queue undecided, until the monotonic time `until`."""
    text = f"{message}: call Done, and it returns to the queue."
    error = PlacementError(Reason.RESERVATION_CONFLICT, text, metadata={"why": POSTPONED})
    return CycleResult(Wait(reason, message, until), error)

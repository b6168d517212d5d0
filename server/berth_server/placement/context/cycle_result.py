"""The result of a scheduling or binding cycle, for an item or a tree of groups.

A cycle returns a `CycleResult`, `Attempts.record` keeps it, and `queueing.requeuer` decides from it where the key goes.
"""

from enum import Enum, auto
from typing import Generic, TypeVar

from msgspec import Struct

T_co = TypeVar("T_co", covariant=True)


class CycleStatus(Enum):
    """How a cycle ended."""

    NOTHING = auto()
    """No cycle ran, or the call leaves the attempt's result as it is."""
    RESERVED = auto()
    RESERVED_BY_OTHER = auto()
    """Another owner has the reservation, or a write of unknown outcome holds it."""
    BOUND = auto()
    SETTLED = auto()
    """The item is assigned, gone, terminal or terminating."""
    UNSCHEDULABLE = auto()
    NOT_JUDGED = auto()
    """The item has a constraint that Berth cannot evaluate."""
    HELD = auto()
    """Only a change of the item or its group can help."""
    CONFLICT = auto()
    INVALID = auto()
    CANCELLED = auto()
    RETRY_DELAY = auto()
    REFUSED = auto()
    """The API server refused the assignment, for a reason other than a conflict."""
    SELECTION_ERROR = auto()
    """A plugin failed."""
    ERROR = auto()


class CycleResult(Struct, Generic[T_co], frozen=True):
    """What the caller gets, and what the queue needs to know."""

    status: CycleStatus
    answer: T_co | Exception
    reasons: tuple[str, ...] = ()
    message: str = ""
    not_before: float = 0.0
    """The earliest retry, in monotonic seconds."""
    stale_version: int = 0
    """The version of the item that a conflict proved to be old."""
    decision_id: str = ""
    size: int = 1
    """How many items were to be placed."""

    def unwrap(self) -> T_co:
        """Return the answer, or raise it if it is an error."""
        if isinstance(self.answer, Exception):
            raise self.answer
        return self.answer

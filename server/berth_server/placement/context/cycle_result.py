"""The result of a scheduling or binding cycle, for an item or a tree of groups.

A cycle returns a `CycleResult`, and `Attempts.record` stores it. When the attempt ends, `queueing.requeuer` uses the
result to decide how to requeue the key, which is the queue entry of the item or tree.
"""

from enum import Enum, auto
from typing import Final, Generic, TypeVar

from msgspec import Struct

T_co = TypeVar("T_co", covariant=True)


class CycleStatus(Enum):
    """How a cycle ended."""

    NOTHING = auto()
    """No cycle ran, or the call must not change the attempt's result."""
    RESERVED = auto()
    RESERVED_BY_OTHER = auto()
    """Another owner has reserved the item, or the item's last bind has an unknown outcome."""
    BOUND = auto()
    SETTLED = auto()
    """The item needs no scheduling: it is assigned, deleted, terminal, terminating, gated or uses another scheduler."""
    UNSCHEDULABLE = auto()
    NOT_JUDGED = auto()
    """The item has a constraint that Berth cannot evaluate."""
    HELD = auto()
    """The item must wait until it or its group changes."""
    CONFLICT = auto()
    POSTPONED = auto()
    """No cycle ran, because a waiting item of higher priority must be tried first."""
    INVALID = auto()
    CANCELLED = auto()
    RETRY_DELAY = auto()
    REFUSED = auto()
    """The API server refused the assignment, for a reason other than a conflict."""
    PRE_BIND_FAILED = auto()
    """A claim could not be written, or did not become ready."""
    SELECTION_ERROR = auto()
    """A plugin failed."""
    ERROR = auto()


FAILED_BINDS: Final = (CycleStatus.PRE_BIND_FAILED, CycleStatus.REFUSED, CycleStatus.ERROR, CycleStatus.CONFLICT)
"""The ways in which a bind fails, worst first."""


class CycleResult(Struct, Generic[T_co], frozen=True):
    """The answer for the caller, and the details that the queue needs to requeue the key."""

    status: CycleStatus
    answer: T_co | Exception
    reasons: tuple[str, ...] = ()
    message: str = ""
    not_before: float = 0.0
    """The earliest retry, in monotonic seconds."""
    stale_version: int = 0
    """The item's version that a write conflict proved to be outdated."""
    decision_id: str = ""
    size: int = 1
    """The number of items that the cycle tried to place."""
    shared: bool = True
    """Whether an UNSCHEDULABLE result also applies to the keys that have the same signature."""
    is_preempting: bool = False
    """Whether the key of an UNSCHEDULABLE result waits for victims."""

    def unwrap(self) -> T_co:
        """Return the answer, or raise it if it is an error."""
        if isinstance(self.answer, Exception):
            raise self.answer
        return self.answer

"""Whether an item takes part in a cycle now, and if not, what it is told. Plain values; a kind gives them."""

from collections.abc import Sequence
from dataclasses import dataclass
from datetime import datetime
from enum import Enum

from berth_server.objects.candidate import CandidateRef


class IneligibleReason(Enum):
    """Why an item takes part in no cycle. One closed list for all kinds."""

    TERMINAL = "Terminal"
    TERMINATING = "Terminating"
    CANCELLED = "Cancelled"
    NO_RUNTIME = "NoRuntime"
    UNSUPPORTED_FIELD = "UnsupportedField"
    RETRY_DELAY = "RetryDelay"
    OTHER_SCHEDULER = "OtherScheduler"
    SCHEDULING_GATED = "SchedulingGated"
    NOT_JUDGED = "NotJudged"


@dataclass(frozen=True, slots=True)
class Ineligible:
    """The item takes part in no cycle, until `until` where that is known.

    `retry_at`: the same on the monotonic clock; the queue goes by this one.
    """

    why: IneligibleReason
    until: datetime | None = None
    detail: str = ""
    retry_at: float = 0.0


@dataclass(frozen=True, slots=True)
class AlreadyAssigned:
    """The item is assigned."""

    candidate: CandidateRef


@dataclass(frozen=True, slots=True)
class Violation:
    """One fault of the item's spec."""

    reason: str
    field: str
    message: str


@dataclass(frozen=True, slots=True)
class Invalid:
    """The spec is wrong by every rule known."""

    violations: Sequence[Violation]


@dataclass(frozen=True, slots=True)
class Member:
    """The item belongs to a group and is placed with it, never alone."""

    group: str


Settled = AlreadyAssigned | Ineligible | Invalid
Ineligibility = Settled | Member

"""The reasons why an item cannot be scheduled now, whatever capacity is free.

For example, a Pod has a scheduling gate, is bound already, or belongs to a gang. The `KindEligibility` of every kind
returns these types.
"""

from collections.abc import Sequence
from datetime import datetime
from enum import Enum

from berth_server.objects.candidate import CandidateRef
from berth_server.objects.frozen import Frozen


class IneligibleReason(Enum):
    """Why an item is not scheduled. All kinds share this list."""

    TERMINAL = "Terminal"
    TERMINATING = "Terminating"
    CANCELLED = "Cancelled"
    NO_RUNTIME = "NoRuntime"
    """A Run names no runtime."""
    UNSUPPORTED_FIELD = "UnsupportedField"
    RETRY_DELAY = "RetryDelay"
    OTHER_SCHEDULER = "OtherScheduler"
    SCHEDULING_GATED = "SchedulingGated"
    NOT_JUDGED = "NotJudged"
    """The item has a constraint that Berth cannot evaluate."""


class Ineligible(Frozen):
    """The item is not eligible for scheduling."""

    why: IneligibleReason
    until: datetime | None = None
    """When the item becomes eligible, if that is known."""
    detail: str = ""
    retry_at: float = 0.0
    """`until` on the monotonic clock, which the queue uses."""
    scheduler: str = ""
    """The name of the other scheduler that is responsible for the item, if that is the reason."""


class AlreadyAssigned(Frozen):
    """The item is already assigned to a candidate."""

    candidate: CandidateRef


class Violation(Frozen):
    """One error in the item's spec."""

    reason: str
    field: str
    message: str


class Invalid(Frozen):
    """The item's spec is invalid, as opposed to using a feature that this version does not support."""

    violations: Sequence[Violation]


class Member(Frozen):
    """The item belongs to a group and is placed with it, never alone."""

    group: str
    """The name of the item's PodGroup."""


LastingIneligibility = AlreadyAssigned | Ineligible | Invalid
"""A reason that lies in the item itself, and not in its membership of a group."""
Ineligibility = LastingIneligibility | Member


class WhyCannotStart(Enum):
    """Why a Runtime Pod cannot claim a Run. The value follows the Pod's name in a message."""

    GONE = "disappeared"
    ENDED = "ended"
    TERMINATING = "began to terminate"
    NOT_READY = "became unready"
    SILENT = "stopped its heartbeats"
    SESSION = "had a conflict between a session and another Run"

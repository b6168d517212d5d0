"""Why a key waits, and what ends that. docs/design/queue.md has the table of all reasons."""

from enum import Enum
from typing import Final

from berth_server.objects.frozen import Frozen


class WaitReason(Enum):
    """The values are public: `why`, `get pending` and the gauge of waiting keys show them."""

    UNSCHEDULABLE = "Unschedulable"
    NOT_JUDGED = "NotJudged"
    PREEMPTING = "Preempting"
    NOMINATED = "Nominated"
    PREEMPTION_LIMITED = "PreemptionLimited"
    PREEMPTION_CONTESTED = "PreemptionContested"
    PREEMPTION_BLOCKED = "PreemptionBlocked"

    BIND_REFUSED = "BindRefused"
    PRE_BIND_FAILED = "PreBindFailed"
    PLUGIN_FAILED = "PluginFailed"
    ERROR = "Error"

    NOT_ELIGIBLE = "NotEligible"
    RESERVED_FOR_OTHER = "ReservedForOther"
    RETRY_DELAY = "RetryDelay"
    WARMING_UP = "WarmingUp"
    HEAD_START = "HeadStart"
    STALE_VIEW = "StaleView"
    BRAKE = "Brake"

    CONFLICT = "Conflict"
    POSTPONED = "Postponed"
    MORE_MEMBERS = "MoreMembers"


REJECTED: Final = frozenset(
    {
        WaitReason.UNSCHEDULABLE,
        WaitReason.NOT_JUDGED,
        WaitReason.PREEMPTING,
        WaitReason.NOMINATED,
        WaitReason.PREEMPTION_LIMITED,
        WaitReason.PREEMPTION_CONTESTED,
        WaitReason.PREEMPTION_BLOCKED,
    }
)
"""No candidate fits. These also end with an event that matches a queueing hint, and then leave a backoff."""
FAILED: Final = frozenset(
    {WaitReason.BIND_REFUSED, WaitReason.PRE_BIND_FAILED, WaitReason.PLUGIN_FAILED, WaitReason.ERROR}
)
"""These last for the whole backoff."""
IMMEDIATE: Final = frozenset({WaitReason.CONFLICT, WaitReason.POSTPONED, WaitReason.MORE_MEMBERS})
"""The key waits only for its turn, and keeps its position."""

PREEMPTION_LEAD: Final = "preemption: "
"""In the message of a preemptor, this stands between the rejections and what preemption has found."""


class Wait(Frozen):
    """The one value for "this key waits". It ends at `until`, or when the key is activated."""

    reason: WaitReason
    message: str = ""
    until: float | None = None
    """In monotonic seconds."""
    reasons: tuple[str, ...] = ()
    """The words of the filters, which select the queueing hints, or the word for why the key is not eligible."""
    shared: bool = False
    """Whether it applies to every key with the same signature."""
    size: int = 1
    """The number of items that the attempt tried to place. Large groups back off longer."""

    def __post_init__(self) -> None:
        if self.reason in REJECTED and not self.reasons:
            raise ValueError("a rejection needs a reason, or no event could wake the item")


NOT_TRIED: Final = Wait(WaitReason.POSTPONED)

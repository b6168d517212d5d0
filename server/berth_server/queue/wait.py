"""Why an entry waits after a scheduling attempt, and what ends the wait.

An attempt that leaves something to do ends with a `Wait`, which `placement` passes to `SchedulingQueue.done`. The
reason decides where the entry goes. Three sets of reasons are defined below: REJECTED, BACKS_OFF and IMMEDIATE. With
any other reason, the entry waits until `Wait.until` or until it is activated, for example because its item changed.

docs/reference/queue.md has a table of all reasons.
"""

from enum import Enum
from typing import Final

from berth_server.objects.frozen import Frozen

PREEMPTION_LEAD: Final = "preemption: "
"""In a preemptor's message, this text separates the filters' rejections from the result of preemption."""


class WaitReason(Enum):
    """Why an entry waits. The values are public: `berth why`, `berth get pending` and a gauge show them."""

    UNSCHEDULABLE = "Unschedulable"
    NOT_JUDGED = "NotJudged"
    """The item has a constraint that Berth cannot evaluate."""
    PREEMPTING = "Preempting"
    """The item's victims are terminating."""
    NOMINATED = "Nominated"
    """A candidate is kept for the item, but devices or volumes there are not released yet."""
    PREEMPTION_LIMITED = "PreemptionLimited"
    """A configured limit on evictions is reached."""
    PREEMPTION_CONTESTED = "PreemptionContested"
    """Another scheduler would take the capacity that an eviction frees."""
    PREEMPTION_BLOCKED = "PreemptionBlocked"
    """Evicting is not safe now, for example because the view of the cluster is old."""

    BIND_REFUSED = "BindRefused"
    PRE_BIND_FAILED = "PreBindFailed"
    PLUGIN_FAILED = "PluginFailed"
    ERROR = "Error"

    NOT_ELIGIBLE = "NotEligible"
    """The item cannot be scheduled as it is, for example because its group does not exist."""
    RESERVED_FOR_OTHER = "ReservedForOther"
    """Someone else is placing the item, for example a caller that has reserved it."""
    AWAITS_TARGET = "AwaitsTarget"
    """The Run requires a Run that a caller has reserved, but not bound yet."""
    RETRY_DELAY = "RetryDelay"
    WARMING_UP = "WarmingUp"
    """The item's device selectors are being evaluated in the background."""
    HEAD_START = "HeadStart"
    """Another scheduler may be binding to the same capacity, and gets a few seconds to finish."""
    STALE_VIEW = "StaleView"
    """The bind conflicted with a change that the watch has not shown yet."""
    BRAKE = "Brake"
    """The item's workload is paused, because its binds are refused or stall."""

    CONFLICT = "Conflict"
    """The cluster changed between the decision and the bind."""
    POSTPONED = "Postponed"
    """An entry that is earlier in the queue was woken before this entry was planned."""
    MORE_MEMBERS = "MoreMembers"
    """Some members of a group were bound, and others remain."""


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
"""No candidate fits. An event that matches a queueing hint also ends these waits, but the backoff still applies."""
FAILED: Final = frozenset(
    {WaitReason.BIND_REFUSED, WaitReason.PRE_BIND_FAILED, WaitReason.PLUGIN_FAILED, WaitReason.ERROR}
)
"""The attempt ended in an error."""
BACKS_OFF: Final = FAILED | {WaitReason.AWAITS_TARGET}
"""The entry waits for its whole backoff, even if the queue is idle."""
IMMEDIATE: Final = frozenset({WaitReason.CONFLICT, WaitReason.POSTPONED, WaitReason.MORE_MEMBERS})
"""The entry is active again at once, and keeps its position in the queue."""
WAIT_REASONS: Final = tuple(reason.value for reason in WaitReason if reason not in IMMEDIATE)
"""The reasons that listings and metrics show."""


class Wait(Frozen):
    """One wait of an entry. It ends at `until`, or when the entry is activated."""

    reason: WaitReason
    message: str = ""
    until: float | None = None
    """In monotonic seconds. None if the wait has no time limit of its own."""
    reasons: tuple[str, ...] = ()
    """The filters' rejection reasons, which select the queueing hints. For NOT_ELIGIBLE, the reason for that."""
    applies_to_class: bool = False
    """Whether the rejection also applies to every entry that looks the same to the filters."""
    size: int = 1
    """The number of items that the attempt tried to place. Large groups back off longer."""

    def __post_init__(self) -> None:
        if self.reason in REJECTED and not self.reasons:
            raise ValueError("a rejection needs a reason, or no event could wake the item")


NOT_TRIED: Final = Wait(WaitReason.POSTPONED)
"""The placeholder for an entry that has no wait yet. Its reason is in IMMEDIATE, so listings do not show it."""

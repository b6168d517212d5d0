"""Why an entry waits after a scheduling attempt, and what ends the wait.

An attempt that leaves something to do ends with a `Wait`, which `placement` passes to `PendingQueue.done`. The reason
decides where the entry goes. Three sets of reasons are defined below: REJECTED, FAILED and IMMEDIATE. With any other
reason, the entry waits until `Wait.until` or until it is activated, for example because its item changed.

docs/design/queue.md has a table of all reasons.

The wait after a failed attempt has an exponential backoff: 1 s, 2 s, 4 s, 8 s, and then 10 s each time.
"""

from collections.abc import Callable
from enum import Enum
from math import sqrt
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
    """An entry of higher priority was woken before this entry was planned."""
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
"""The attempt ended in an error. The entry waits for its whole backoff, even if the queue is idle."""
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
    shared: bool = False
    """Whether the rejection also applies to every entry that looks the same to the filters."""
    size: int = 1
    """The number of items that the attempt tried to place. Large groups back off longer."""

    def __post_init__(self) -> None:
        if self.reason in REJECTED and not self.reasons:
            raise ValueError("a rejection needs a reason, or no event could wake the item")


NOT_TRIED: Final = Wait(WaitReason.POSTPONED)
"""The placeholder for an entry that has no wait yet. Its reason is in IMMEDIATE, so listings do not show it."""

Jitter = Callable[[], float]
"""Returns a number in [0, 1)."""
BASE: Final = 1.0
"""The first backoff, in seconds."""
LIMIT: Final = 10.0
"""The longest backoff of a single item, in seconds."""
PREEMPTOR_BACKOFF: Final = 5.0
"""The backoff, in seconds, of an entry that waits for its victims to terminate."""
_JITTER_SHARE: Final = 0.1
_DOUBLINGS: Final = 9
"""Caps the exponent, because 2.0**1024 overflows. Nine doublings are 512 s."""


def backoff(failures: int, jitter: Jitter, limit: float = LIMIT) -> float:
    """Return the seconds to wait after n consecutive failures: min(limit, 2^(n-1)), minus up to 10% of jitter."""
    full = min(limit, BASE * 2.0 ** min(failures - 1, _DOUBLINGS))
    return full * (1 - _JITTER_SHARE * jitter())


def limit_of(size: int) -> float:
    """Return the longest backoff for an entry of `size` items. Large groups wait longer, as they cost more to try."""
    return LIMIT * sqrt(max(size, 1))

"""What preemption adds to the wait of a rejected entry: a message, a reason, and a time at which to plan again.

An attempt fails even if it starts a preemption, so every path through `DefaultPreemption` ends in such a wait. The time
is needed because many obstacles, such as a PodDisruptionBudget, can pass without an event that wakes the entry.
"""

from typing import Final

from berth_server.objects.frozen import Frozen
from berth_server.objects.item import Item
from berth_server.placement.cycle.post_filter import PostFilterRequest
from berth_server.placement.preemption.ongoing import Ongoing
from berth_server.queue.wait import PREEMPTION_LEAD, WaitReason

SOON_SECONDS: Final = 1.0
"""When to plan again if the obstacle passes by itself within moments, such as a change of the cluster."""
RECHECK_SECONDS: Final = 15.0
"""When to plan again if time, a budget's status or the end of a foreign Pod can make a victim available."""
LATER_SECONDS: Final = 300.0
"""When to plan again otherwise. Queueing hints cover only the first filter that rejects each candidate."""


class PreemptionWait(Frozen):
    """Why a preemptor waits. `text` is appended to the filters' message."""

    text: str
    reason: WaitReason = WaitReason.UNSCHEDULABLE
    seconds: float | None = None
    """When to plan again even without an event."""
    is_own: bool = False
    """Whether this applies to this preemptor alone. Otherwise the queue applies it to all equal entries too."""


def wait_for_place(ongoing: Ongoing, text: str, *, rests: bool = False) -> PreemptionWait:
    """Return the wait of a preemptor that has a place. The actuator ends it when the last victim has gone.

    A gang's attempts are costly, so it also `rests` while only the victims of others are in its way.
    """
    if ongoing.awaited:
        return PreemptionWait(text, WaitReason.PREEMPTING, LATER_SECONDS, is_own=True)
    # Without victims nothing wakes the entry. A pause keeps it from spinning if its next attempt fails again.
    if ongoing.is_writing:
        return PreemptionWait(text, WaitReason.NOMINATED, SOON_SECONDS, is_own=True)
    return PreemptionWait(text, WaitReason.PREEMPTING if rests else WaitReason.NOMINATED, RECHECK_SECONDS, is_own=True)


def format_suffix(request: PostFilterRequest, text: str) -> str:
    """Return `text` as the end of the filters' message, with kube-scheduler's separator."""
    separator = ". " if isinstance(request.preemptor, Item) else ", pod group "
    return f"{separator}{PREEMPTION_LEAD}{text}"

"""Times the retry delays of group members, so that a tree is tried again when a member's delay ends.

A Run that has failed waits before its next execution. That delay is over as soon as the wall clock or the monotonic
clock says so. But the wall clock can jump back, and put a member back into its delay. So a delay that is over only by
the wall clock gets a second timer, for its end by the monotonic clock.
"""

from collections.abc import Callable
from typing import Final

from berth_server.framework.eligibility import Ineligible
from berth_server.objects.item import Item
from berth_server.placement.context.reader import Reader
from berth_server.placement.context.timers import Timers

_DISTANT_PAST: Final = 0
"""At this wall time, only the monotonic clock can have ended a delay."""


class MemberRetryDelays:
    """At most one timer for each member, by UID. `on_end` is called with a member whose timer has run out."""

    def __init__(self, reader: Reader, timers: Timers, on_end: Callable[[Item], None]) -> None:
        self._reader = reader
        self._on_end = on_end
        self._running_delays = timers.deadlines(self._timer_ran_out)
        self._monotonic_ends = timers.deadlines(self._timer_ran_out)
        """The timers of the delays that are over by the wall clock only."""

    def is_delayed(self, uid: str) -> bool:
        """Whether the member is in its retry delay."""
        return uid in self._running_delays

    def has_timer(self, uid: str) -> bool:
        """Whether the member is in its retry delay, or a jump of the wall clock could put it back there."""
        return uid in self._running_delays or uid in self._monotonic_ends

    def cancel(self, uid: str) -> None:
        """Remove the member's timer, if it has one."""
        self._running_delays.cancel(uid)
        self._monotonic_ends.cancel(uid)

    def restart(self, member: Item) -> None:
        """Set the timer of a waiting member anew. A member without a delay gets none."""
        self.cancel(member.uid)
        end = self._end_of_delay(member, wall=self._reader.clock.wall())
        if end is not None:
            self._running_delays.set(member.uid, end)
            return
        monotonic_end = self._end_of_delay(member, wall=_DISTANT_PAST)
        if monotonic_end is not None:
            self._monotonic_ends.set(member.uid, monotonic_end)

    def _end_of_delay(self, member: Item, *, wall: int) -> float | None:
        """Return the monotonic time at which the delay ends if the wall clock shows `wall`, or None if it is over."""
        eligibility = self._reader.kind(member).eligibility
        delay = eligibility.delayed(member, wall=wall, monotonic=self._reader.clock.monotonic())
        return delay.retry_at if isinstance(delay, Ineligible) else None

    def _timer_ran_out(self, uid: str) -> None:
        member = self._reader.state.items[uid]
        self.restart(member)  # a jump of the wall clock may have extended the delay
        self._on_end(member)

"""Tracks each candidate's pulse (whether its heartbeat is fresh, stale or skewed), and when the pulse will change.

The candidates that send heartbeats are Runtime Pods. A dead Pod sends no event when its heartbeat expires, so expiry
needs a timer. A cluster loaded from files has a frozen clock: every timestamp is treated as a first observation, and
nothing expires. Only `ClusterState` changes this data.
"""

import math

from berth_server.objects.clock import SECOND, ScheduleWakeup, ignored
from berth_server.objects.heap import LazyHeap
from berth_server.state.freshness import Heartbeat, Pulse, first_sight, judge, observe

_CLOCK_STEP_SECONDS = 0.5
"""If the offset between the wall and monotonic clocks shifts by more than this, all heartbeats are re-evaluated."""


class Heartbeats:
    """Candidate UID -> heartbeat and pulse."""

    __slots__ = ("_due", "_frozen_at", "_heartbeats", "_offset", "_pulses", "_schedule_wakeup")

    def __init__(self, frozen_at: int | None = None, schedule_wakeup: ScheduleWakeup = ignored) -> None:
        """`frozen_at` is the time of a frozen clock in wall microseconds, or None if time advances.

        `schedule_wakeup` is called with each time at which a pulse may change.
        """
        self._schedule_wakeup = schedule_wakeup
        self._frozen_at = frozen_at
        self._heartbeats: dict[str, Heartbeat] = {}
        self._pulses: dict[str, Pulse] = {}
        self._due: LazyHeap[str, float] = LazyHeap()
        """The UIDs by the time at which their pulse may change.

        A heartbeat replaces its candidate's timer, so the timers of live candidates never fire.
        """
        self._offset: float | None = None
        """Wall time minus monotonic time, in seconds. It changes only when the wall clock is set."""

    def observe(self, uid: str, stamp: int | None, *, monotonic: float, wall: int) -> Pulse:
        """Record a heartbeat's timestamp and return the current pulse."""
        if self._offset is None:
            self._offset = wall / SECOND - monotonic
        before = self._heartbeats.get(uid)
        if self._frozen_at is not None:
            # A frozen monotonic clock stays at 0.
            self._heartbeats[uid] = first_sight(stamp, monotonic=0.0, wall=self._frozen_at)
        elif before is None:
            self._heartbeats[uid] = first_sight(stamp, monotonic=monotonic, wall=wall)
        else:
            self._heartbeats[uid] = observe(before, stamp, monotonic=monotonic)
        return self._update_pulse(uid, monotonic, wall)

    def pin(self, uid: str, pulse: Pulse) -> None:
        """Set a pulse from a dump, without a heartbeat. It does not expire."""
        self._pulses[uid] = pulse

    def forget(self, uid: str) -> None:
        """Forget a removed candidate. If it reappears, its next heartbeat counts as the first."""
        self._heartbeats.pop(uid, None)
        self._pulses.pop(uid, None)
        self._due.discard(uid)

    def pulse(self, uid: str) -> Pulse:
        """Return the pulse as of the last `observe` or `advance`."""
        return self._pulses[uid]

    def advance(self, *, monotonic: float, wall: int) -> list[str]:
        """Advance the time, and return the UIDs of the candidates whose pulse changed."""
        if self._frozen_at is not None:
            return []
        offset = wall / SECOND - monotonic
        due = []
        if self._offset is not None and abs(offset - self._offset) > _CLOCK_STEP_SECONDS:
            # The wall clock has jumped, which changes the skew of every timestamp.
            self._offset = offset
            due = list(self._heartbeats)
        while (head := self._due.head()) is not None:
            due_at, uid = head
            if due_at > monotonic:
                break
            self._due.pop()
            due.append(uid)
        changed = []
        for uid in due:
            before = self._pulses[uid]
            if self._update_pulse(uid, monotonic, wall) is not before:
                changed.append(uid)
        return changed

    def next_change(self) -> float:
        """Return the next monotonic time at which `advance` may find a change, or infinity if there is none."""
        head = self._due.head()
        if head is None:
            return math.inf
        due_at, _uid = head
        return due_at

    def _update_pulse(self, uid: str, monotonic: float, wall: int) -> Pulse:
        """Evaluate a candidate's heartbeat, store and return its pulse, and set the timer for the next change."""
        if self._frozen_at is not None:
            monotonic = 0.0
            wall = self._frozen_at
        pulse, until = judge(self._heartbeats[uid], monotonic=monotonic, wall=wall)
        self._pulses[uid] = pulse
        if self._frozen_at is None and until < math.inf:
            # Check again at `until`. The bound is inclusive, so if that is now, check just afterwards.
            due = until if until > monotonic else math.nextafter(monotonic, math.inf)
            self._due.push(uid, due)
            self._schedule_wakeup(due)
        else:
            self._due.discard(uid)
        return pulse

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
_FROZEN_MONOTONIC = 0.0
"""The time at which a frozen monotonic clock stays."""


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
            self._heartbeats[uid] = first_sight(stamp, monotonic=_FROZEN_MONOTONIC, wall=self._frozen_at)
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
        due_uids = []
        if self._detect_wall_clock_jump(monotonic, wall):
            due_uids = list(self._heartbeats)  # the jump changes the skew of every timestamp
        due_uids += self._pop_due_timers(monotonic)

        changed_uids = []
        for uid in due_uids:
            before = self._pulses[uid]
            if self._update_pulse(uid, monotonic, wall) is not before:
                changed_uids.append(uid)
        return changed_uids

    def _detect_wall_clock_jump(self, monotonic: float, wall: int) -> bool:
        """Return whether the wall clock was set to another time. Each jump is reported once."""
        offset = wall / SECOND - monotonic
        has_jumped = self._offset is not None and abs(offset - self._offset) > _CLOCK_STEP_SECONDS
        if has_jumped:
            self._offset = offset
        return has_jumped

    def _pop_due_timers(self, monotonic: float) -> list[str]:
        due_uids = []
        while (head := self._due.head()) is not None:
            due_at, uid = head
            if due_at > monotonic:
                break
            self._due.pop()
            due_uids.append(uid)
        return due_uids

    def next_change(self) -> float:
        """Return the next monotonic time at which `advance` may find a change, or infinity if there is none."""
        head = self._due.head()
        if head is None:
            return math.inf
        due_at, _uid = head
        return due_at

    def _update_pulse(self, uid: str, monotonic: float, wall: int) -> Pulse:
        """Evaluate a candidate's heartbeat, store and return its pulse, and set the timer for the next change."""
        heartbeat = self._heartbeats[uid]
        if self._frozen_at is None:
            pulse, valid_until = judge(heartbeat, monotonic=monotonic, wall=wall)
        else:
            pulse, _ = judge(heartbeat, monotonic=_FROZEN_MONOTONIC, wall=self._frozen_at)
            valid_until = math.inf
        self._pulses[uid] = pulse
        self._set_timer(uid, valid_until, monotonic)
        return pulse

    def _set_timer(self, uid: str, valid_until: float, monotonic: float) -> None:
        if valid_until == math.inf:
            self._due.discard(uid)
            return
        # The pulse still holds at `valid_until` itself. So if that is now, check just afterwards.
        due_at = valid_until if valid_until > monotonic else math.nextafter(monotonic, math.inf)
        self._due.push(uid, due_at)
        self._schedule_wakeup(due_at)

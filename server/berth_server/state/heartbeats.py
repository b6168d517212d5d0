"""Tracks each candidate's *pulse*: whether its heartbeat is fresh.

The candidates that send heartbeats are Runtime Pods. A dead Pod sends no event when its heartbeat expires, so expiry
needs a timer. A cluster loaded from files has a frozen clock: every timestamp is treated as a first observation, and
nothing expires. Only `ClusterState` changes this data.

A heartbeat's timestamp comes from another machine's clock, so Berth does not rely on its value. A heartbeat is fresh if
Berth recently saw the timestamp change. After such a change the value is checked only for large skew, because the
kruntimes reaper, which gives up on silent Pods, does rely on the value. A timestamp in the future never keeps a
heartbeat fresh for longer. Callers pass in the time.
"""

import math
from enum import IntEnum

from msgspec import Struct

from berth_server.objects.clock import SECOND, ScheduleWakeup, ignored
from berth_server.objects.heap import LazyHeap

_CLOCK_STEP_SECONDS = 0.5
"""If the offset between the wall and monotonic clocks shifts by more than this, all heartbeats are re-evaluated."""
_FROZEN_MONOTONIC = 0.0
"""The time at which a frozen monotonic clock stays."""


class Pulse(IntEnum):
    """The status of a heartbeat."""

    FRESH = 0
    STALE = 1
    """The timestamp is missing, or has not changed for too long."""
    SKEWED = 2
    """The timestamp is more than MAX_SKEW_SECONDS away from Berth's wall clock."""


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
        return self._due.first_rank(default=math.inf)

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


# --- one heartbeat ------------------------------------------------------------------------------------------------

TRUST_SECONDS = 15.0
"""How long a heartbeat stays fresh. The bound is inclusive: it is still fresh at 15.000 s."""
MAX_SKEW_SECONDS = 30.0
"""The largest allowed skew from Berth's wall clock, inclusive. Beyond it the kruntimes reaper gives up on a Pod."""
_NEVER = math.inf
_NOT_TRUSTED = -1.0
"""As `Heartbeat.trusted_for`: the heartbeat is not fresh even at the moment when it is seen."""


class Heartbeat(Struct, frozen=True):
    """The last observed heartbeat of one candidate."""

    stamp: int | None
    """The timestamp in wall microseconds, or None if it is missing or invalid."""
    seen_at: float
    """When Berth first saw this timestamp, in monotonic seconds."""
    moved: bool
    """Whether Berth saw the timestamp change. If not, `trusted_for` applies."""
    trusted_for: float = TRUST_SECONDS
    """The seconds after `seen_at` for which a first heartbeat is trusted. Negative means not at all."""
    skewed: bool = False
    """Whether the first observed timestamp was more than MAX_SKEW_SECONDS in the future."""


def first_sight(stamp: int | None, *, monotonic: float, wall: int) -> Heartbeat:
    """Record a candidate's first heartbeat, which is trusted for 15 s minus the age of its timestamp."""
    if stamp is None:
        return Heartbeat(None, monotonic, moved=False, trusted_for=_NOT_TRUSTED)
    age = (wall - stamp) / SECOND
    if age < -MAX_SKEW_SECONDS:  # the timestamp is too far in the future
        return Heartbeat(stamp, monotonic, moved=False, trusted_for=_NOT_TRUSTED, skewed=True)
    return Heartbeat(stamp, monotonic, moved=False, trusted_for=TRUST_SECONDS - max(age, 0.0))


def observe(before: Heartbeat, stamp: int | None, *, monotonic: float) -> Heartbeat:
    """Record a later heartbeat. An unchanged timestamp has no effect."""
    if stamp == before.stamp:
        return before
    if stamp is None:
        return Heartbeat(None, monotonic, moved=False, trusted_for=_NOT_TRUSTED)
    return Heartbeat(stamp, monotonic, moved=True)


def judge(heartbeat: Heartbeat, *, monotonic: float, wall: int) -> tuple[Pulse, float]:
    """Return the pulse, and the monotonic time after which it may change without an event (infinity if never)."""
    if heartbeat.moved:
        return _judge_changed_heartbeat(heartbeat, monotonic, wall)
    return _judge_first_heartbeat(heartbeat, monotonic)


def _judge_first_heartbeat(heartbeat: Heartbeat, monotonic: float) -> tuple[Pulse, float]:
    """Berth has not seen the timestamp change to a valid one, so it is fresh only for as long as it was trusted."""
    if heartbeat.skewed:
        return Pulse.SKEWED, _NEVER
    seconds_left = heartbeat.seen_at + heartbeat.trusted_for - monotonic
    if seconds_left >= 0:
        return Pulse.FRESH, monotonic + seconds_left
    return Pulse.STALE, _NEVER


def _judge_changed_heartbeat(heartbeat: Heartbeat, monotonic: float, wall: int) -> tuple[Pulse, float]:
    """Berth saw the timestamp change, so it is fresh for TRUST_SECONDS from then on, unless its value is far off."""
    seconds_left = heartbeat.seen_at + TRUST_SECONDS - monotonic
    if seconds_left < 0:
        return Pulse.STALE, _NEVER

    assert heartbeat.stamp is not None
    seconds_ahead = (heartbeat.stamp - wall) / SECOND
    if seconds_ahead > MAX_SKEW_SECONDS:
        # A future timestamp comes back within the bound as the wall clock advances.
        seconds_until_valid = seconds_ahead - MAX_SKEW_SECONDS
        return Pulse.SKEWED, monotonic + min(seconds_left, seconds_until_valid)
    if seconds_ahead < -MAX_SKEW_SECONDS:
        return Pulse.SKEWED, monotonic + seconds_left  # then it becomes stale

    # The pulse changes when the heartbeat expires, or when its timestamp falls too far behind the wall clock.
    seconds_until_skewed = seconds_ahead + MAX_SKEW_SECONDS
    return Pulse.FRESH, monotonic + min(seconds_left, seconds_until_skewed)

"""Decides whether a Runtime Pod's heartbeat is fresh, and when that result will change without an event.

A heartbeat's timestamp comes from another machine's clock, so Berth does not rely on its value. A heartbeat is fresh if
Berth recently saw the timestamp change. After such a change the value is checked only for large skew, because the
kruntimes reaper, which gives up on silent Pods, does rely on the value. A timestamp in the future never keeps a
heartbeat fresh for longer. Callers pass in the time.
"""

import math
from enum import IntEnum

from msgspec import Struct

from berth_server.objects.clock import SECOND

TRUST_SECONDS = 15.0
"""How long a heartbeat stays fresh. The bound is inclusive: it is still fresh at 15.000 s."""
MAX_SKEW_SECONDS = 30.0
"""The largest allowed skew from Berth's wall clock, inclusive. Beyond it the kruntimes reaper gives up on a Pod."""
_NEVER = math.inf
_NOT_TRUSTED = -1.0
"""As `Heartbeat.trusted_for`: the heartbeat is not fresh even at the moment when it is seen."""


class Pulse(IntEnum):
    """The status of a heartbeat."""

    FRESH = 0
    STALE = 1
    """The timestamp is missing, or has not changed for too long."""
    SKEWED = 2
    """The timestamp is more than MAX_SKEW_SECONDS away from Berth's wall clock."""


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

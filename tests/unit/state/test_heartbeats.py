"""When a heartbeat counts as fresh, stale or skewed.

A *pulse* is the verdict on a candidate's heartbeat. It must change on time, with a bounded number of timers.
"""

import math
from random import Random

import pytest

from berth_server.objects.clock import SECOND
from berth_server.state.heartbeats import Heartbeat, Heartbeats, Pulse, first_sight, judge, observe
from testkit.builders import MONOTONIC, NOW
from testkit.fakes.clock import FakeClock

FRESH, STALE, SKEWED = Pulse.FRESH, Pulse.STALE, Pulse.SKEWED


class Monitor:
    """Heartbeats on a clock that a test moves."""

    def __init__(self, frozen_at: int | None = None) -> None:
        self.clock = FakeClock(monotonic=MONOTONIC, wall=NOW)
        self.heartbeats = Heartbeats(frozen_at)

    def beat(self, uid: str, age: float | None = 0.0) -> Pulse:
        """Observe a stamp that is `age` seconds old now."""
        stamp = None if age is None else self.clock.wall() - round(age * SECOND)
        return self.heartbeats.observe(uid, stamp, monotonic=self.clock.monotonic(), wall=self.clock.wall())

    def advance(self, seconds: float = 0.0) -> list[str]:
        """Advance the clock, and return the UIDs whose pulse changed."""
        self.clock.advance(seconds)
        return sorted(self.heartbeats.advance(monotonic=self.clock.monotonic(), wall=self.clock.wall()))

    def changes(self, horizon: float) -> list[tuple[float, str, Pulse]]:
        """Advance to just past each timer in turn, and return each change as (time, UID, new pulse)."""
        seen, end = [], self.clock.monotonic() + horizon
        while (due := self.heartbeats.next_change()) < end:
            changed = self.advance(max(due - self.clock.monotonic(), 0.0) + 1e-6)
            passed = round(self.clock.monotonic() - MONOTONIC, 3)
            seen += [(passed, uid, self.heartbeats.pulse(uid)) for uid in changed]
        return seen


def test_each_expiry_is_a_timer() -> None:
    """A writer that stops sends no event, but its pulse still changes on time."""
    monitor = Monitor()
    monitor.beat("first", 5.0)
    monitor.beat("ahead", -20.0)
    monitor.beat("slow", 400.0)
    monitor.clock.advance(1)
    monitor.beat("slow", 20.0)
    assert monitor.changes(100) == [
        (10.0, "first", Pulse.STALE),
        (11.0, "slow", Pulse.SKEWED),
        (15.0, "ahead", Pulse.STALE),
        (16.0, "slow", Pulse.STALE),
    ]
    assert monitor.heartbeats.next_change() == math.inf


def test_a_writer_that_is_ahead_comes_back_by_itself() -> None:
    """A stamp 40 s ahead is skewed until the wall clock is within 30 s of it."""
    monitor = Monitor()
    monitor.beat("p", 0.0)
    monitor.clock.advance(1)
    assert monitor.beat("p", -40.0) is Pulse.SKEWED
    assert monitor.changes(100) == [(11.0, "p", Pulse.FRESH), (16.0, "p", Pulse.STALE)]


def test_the_boundary_itself_is_fresh() -> None:
    """At exactly 15 s nothing has changed yet."""
    monitor = Monitor()
    monitor.beat("p")
    assert monitor.advance(15.0) == []
    assert monitor.heartbeats.pulse("p") is Pulse.FRESH
    assert monitor.advance(0.001) == ["p"]
    assert monitor.heartbeats.pulse("p") is Pulse.STALE


def test_a_heartbeat_every_5_s_changes_nothing() -> None:
    """A live writer is always fresh, and no change is reported."""
    monitor = Monitor()
    for _ in range(100):
        assert monitor.beat("p", 0.2) is Pulse.FRESH
        assert monitor.advance(5.0) == []


def test_a_heartbeat_replaces_its_timer() -> None:
    """The timer of an earlier heartbeat, or of a removed candidate, wakes nothing."""
    monitor = Monitor()
    monitor.beat("live")
    monitor.beat("removed")
    monitor.heartbeats.forget("removed")
    monitor.clock.advance(5)
    monitor.beat("live")
    assert monitor.heartbeats.next_change() == MONOTONIC + 20
    monitor.beat("live", None)
    assert monitor.heartbeats.next_change() == math.inf


def test_timers_stay_bounded() -> None:
    """Timers of superseded heartbeats do not accumulate, however often heartbeats arrive."""
    monitor = Monitor()
    uids = [f"p{number}" for number in range(20)]
    for _ in range(200):
        monitor.clock.advance(0.001)
        for uid in uids:
            monitor.beat(uid)
    assert len(monitor.heartbeats._due._heap) <= 64 + 2 * len(uids)
    assert monitor.advance(14.9) == []
    assert monitor.advance(1.0) == sorted(uids)


def test_a_stepped_wall_clock_changes_every_verdict_at_once() -> None:
    """NTP steps the local clock by an hour and back. The pulse turns skewed, then fresh, without any heartbeat."""
    monitor = Monitor()
    monitor.beat("p", 1.0)
    monitor.beat("q", 1.0)
    monitor.advance(1.0)
    monitor.beat("p", 0.0)
    monitor.clock.step_wall(-3600)
    assert monitor.advance(0.1) == ["p"], "q was never seen to move: nothing but its age is known"
    assert monitor.heartbeats.pulse("p") is Pulse.SKEWED
    monitor.clock.step_wall(3600)
    assert monitor.advance(0.1) == ["p"]
    assert monitor.heartbeats.pulse("p") is Pulse.FRESH


def test_a_wall_clock_that_drifts_is_followed() -> None:
    """Drift in steps too small to detect individually is detected once it adds up."""
    monitor = Monitor()
    monitor.beat("p", 500.0)
    monitor.advance()
    skewed_after = 0
    for step in range(1, 200):
        monitor.clock.step_wall(0.4)
        monitor.clock.advance(1e-6)
        monitor.beat("p", 0.4 * step)
        monitor.advance()
        if monitor.heartbeats.pulse("p") is Pulse.SKEWED:
            skewed_after = step
            break
    assert skewed_after == 76, "30 s are 75 steps"


def test_a_candidate_that_returns_is_seen_for_the_first_time() -> None:
    """After `forget`, an old timestamp is stale, although it would otherwise have counted as a change."""
    monitor = Monitor()
    monitor.beat("p", 100.0)
    monitor.clock.advance(1)
    monitor.heartbeats.forget("p")
    assert monitor.beat("p", 20.0) is Pulse.STALE
    assert monitor.advance(100.0) == []


def test_forgotten_candidates_are_not_judged() -> None:
    """The timer of a forgotten candidate does nothing."""
    monitor = Monitor()
    monitor.beat("p")
    monitor.heartbeats.forget("p")
    assert monitor.advance(16.0) == []
    monitor.heartbeats.forget("p")


@pytest.mark.parametrize(
    ("age", "want"),
    [
        pytest.param(15.0, Pulse.FRESH, id="15 s before"),
        pytest.param(15.1, Pulse.STALE, id="older"),
        pytest.param(-30.1, Pulse.SKEWED, id="ahead"),
        pytest.param(None, Pulse.STALE, id="missing"),
    ],
)
def test_a_clock_that_stands_still(age: float | None, want: Pulse) -> None:
    """With a stopped clock, every timestamp is evaluated as if seen for the first time, and nothing expires."""
    monitor = Monitor(frozen_at=NOW)
    monitor.beat("p", 500.0)
    assert monitor.beat("p", age) is want
    monitor.clock.step_wall(3600)
    assert monitor.advance(3600.0) == []
    assert monitor.heartbeats.pulse("p") is want
    assert monitor.heartbeats.next_change() == math.inf


def test_random_lives_agree_with_a_fresh_look(seed: int) -> None:
    """The cached pulse always equals the pulse computed from scratch."""
    rng = Random(seed)
    monitor = Monitor()
    for _ in range(3000):
        uid = rng.choice("abcdef")
        match rng.randrange(5):
            case 0 | 1:
                monitor.beat(uid, rng.choice((None, 0.0, 14.0, 15.0, 20.0, 30.0, 31.0, -1.0, -29.0, -31.0, -50.0)))
            case 2:
                monitor.heartbeats.forget(uid)
            case 3:
                monitor.clock.step_wall(rng.choice((-40.0, -5.0, 5.0, 40.0)))
                monitor.advance()
            case _:
                monitor.advance(rng.choice((0.1, 1.0, 5.0, 10.0)))
                twin = Heartbeats()
                for known, heartbeat in monitor.heartbeats._heartbeats.items():
                    twin._heartbeats[known] = heartbeat
                    want = twin._update_pulse(known, monitor.clock.monotonic(), monitor.clock.wall())
                    assert monitor.heartbeats.pulse(known) is want


def at(age: float) -> int:
    """Return a timestamp that is `age` seconds old. A negative age is in the future."""
    return NOW - round(age * SECOND)


def judged(heartbeat: Heartbeat, after: float = 0.0, *, wall_step: float = 0.0) -> tuple[Pulse, float]:
    """Return the pulse after `after` seconds and a wall clock step, and how long that pulse stays valid."""
    wall = NOW + round((after + wall_step) * SECOND)
    pulse, until = judge(heartbeat, monotonic=MONOTONIC + after, wall=wall)
    return pulse, until - (MONOTONIC + after)


def seen_first(age: float | None) -> Heartbeat:
    """Return a heartbeat whose timestamp is observed for the first time."""
    return first_sight(None if age is None else at(age), monotonic=MONOTONIC, wall=NOW)


def seen_to_move(age: float | None) -> Heartbeat:
    """Return a heartbeat whose timestamp replaced an earlier one."""
    before = first_sight(at(500), monotonic=MONOTONIC - 500, wall=NOW - 500 * SECOND)
    return observe(before, None if age is None else at(age), monotonic=MONOTONIC)


@pytest.mark.parametrize(
    ("age", "want_pulse", "want_holds"),
    [
        pytest.param(0.0, FRESH, 15.0, id="now"),
        pytest.param(5.0, FRESH, 10.0, id="5 s old: trusted for what is left"),
        pytest.param(14.9, FRESH, 0.1, id="14.9 s old"),
        pytest.param(15.0, FRESH, 0.0, id="15 s old: inclusive"),
        pytest.param(15.000001, STALE, math.inf, id="a microsecond beyond 15 s"),
        pytest.param(15.1, STALE, math.inf, id="15.1 s old"),
        pytest.param(30.1, STALE, math.inf, id="30.1 s old: stale, for it was never seen to move"),
        pytest.param(3600.0, STALE, math.inf, id="an hour old"),
        pytest.param(-0.05, FRESH, 15.0, id="50 ms ahead: a clock is never exact"),
        pytest.param(-30.0, FRESH, 15.0, id="30 s ahead: inclusive, and never more than 15 s of trust"),
        pytest.param(-30.000001, SKEWED, math.inf, id="a microsecond beyond 30 s ahead"),
        pytest.param(-30.1, SKEWED, math.inf, id="30.1 s ahead"),
        pytest.param(-3600.0, SKEWED, math.inf, id="an hour ahead"),
        pytest.param(None, STALE, math.inf, id="missing"),
    ],
)
def test_first_sight(age: float | None, want_pulse: Pulse, want_holds: float) -> None:
    """A timestamp seen for the first time is trusted until it is 15 s old, and for at most 15 s."""
    pulse, holds = judged(seen_first(age))
    assert pulse is want_pulse
    assert holds == pytest.approx(want_holds)


@pytest.mark.parametrize(
    ("age", "want_pulse", "want_holds"),
    [
        pytest.param(0.0, FRESH, 15.0, id="now"),
        pytest.param(15.1, FRESH, 14.9, id="15.1 s old: it moved, until it is 30 s old"),
        pytest.param(29.9, FRESH, 0.1, id="29.9 s old"),
        pytest.param(30.0, FRESH, 0.0, id="30 s old: inclusive"),
        pytest.param(30.1, SKEWED, 15.0, id="30.1 s old"),
        pytest.param(3600.0, SKEWED, 15.0, id="an hour old: stale once it stops moving"),
        pytest.param(-0.05, FRESH, 15.0, id="50 ms ahead"),
        pytest.param(-30.0, FRESH, 15.0, id="30 s ahead: inclusive"),
        pytest.param(-30.1, SKEWED, 0.1, id="30.1 s ahead: comes within bounds by itself"),
        pytest.param(-40.0, SKEWED, 10.0, id="40 s ahead"),
        pytest.param(-3600.0, SKEWED, 15.0, id="an hour ahead: stale once it stops moving"),
        pytest.param(None, STALE, math.inf, id="taken away"),
    ],
)
def test_seen_to_move(age: float | None, want_pulse: Pulse, want_holds: float) -> None:
    """A changed timestamp is trusted for 15 s of local time, unless it is over 30 s off the local wall clock."""
    pulse, holds = judged(seen_to_move(age))
    assert pulse is want_pulse
    assert holds == pytest.approx(want_holds)


@pytest.mark.parametrize(
    ("heartbeat", "after", "want"),
    [
        pytest.param(seen_first(5.0), 10.0, FRESH, id="first sight, 15 s old"),
        pytest.param(seen_first(5.0), 10.001, STALE, id="first sight, older"),
        pytest.param(seen_first(-20.0), 15.0, FRESH, id="first sight ahead, after 15 s"),
        pytest.param(seen_first(-20.0), 15.001, STALE, id="a stamp ahead never extends trust"),
        pytest.param(seen_first(-3600.0), 3600.0, SKEWED, id="skewed at first sight, until it moves"),
        pytest.param(seen_to_move(0.0), 15.0, FRESH, id="moved, after 15 s"),
        pytest.param(seen_to_move(0.0), 15.001, STALE, id="moved, later"),
        pytest.param(seen_to_move(20.0), 10.0, FRESH, id="moved by a slow clock, 30 s old"),
        pytest.param(seen_to_move(20.0), 10.001, SKEWED, id="moved by a slow clock, older"),
        pytest.param(seen_to_move(-40.0), 9.999, SKEWED, id="moved by a fast clock, still too far ahead"),
        pytest.param(seen_to_move(-40.0), 10.0, FRESH, id="moved by a fast clock, 30 s ahead by now"),
        pytest.param(seen_to_move(-3600.0), 15.001, STALE, id="not moving wins over being ahead"),
    ],
)
def test_time_passes(heartbeat: Heartbeat, after: float, want: Pulse) -> None:
    """The pulse changes at the limit without any event."""
    assert judged(heartbeat, after)[0] is want


@pytest.mark.parametrize(
    ("wall_step", "want"),
    [
        pytest.param(30.0, FRESH, id="forward within bounds"),
        pytest.param(30.1, SKEWED, id="forward beyond"),
        pytest.param(-30.0, FRESH, id="back within bounds"),
        pytest.param(-3600.0, SKEWED, id="back an hour"),
    ],
)
def test_our_wall_clock_is_stepped(wall_step: float, want: Pulse) -> None:
    """Skew is measured against the current wall clock, but the time since the last change is not."""
    assert judged(seen_to_move(0.0), wall_step=wall_step)[0] is want


@pytest.mark.parametrize(
    "heartbeat",
    [pytest.param(seen_first(5.0), id="first sight"), pytest.param(seen_to_move(5.0), id="moved")],
)
def test_the_same_stamp_again_is_no_heartbeat(heartbeat: Heartbeat) -> None:
    """Observing an unchanged timestamp does not extend its freshness."""
    assert observe(heartbeat, at(5.0), monotonic=MONOTONIC + 14) == heartbeat


def test_a_stamp_that_goes_back_has_moved() -> None:
    """Any change of the timestamp counts, so a writer whose clock was set back 20 s is still alive."""
    heartbeat = observe(seen_to_move(0.0), at(20.0), monotonic=MONOTONIC + 1)
    assert judged(heartbeat, 1.0)[0] is FRESH
    assert judged(heartbeat, 10.5)[0] is SKEWED


def test_a_stamp_that_is_taken_away_and_given_back_has_moved() -> None:
    """A missing timestamp is stale immediately, and the next timestamp counts as a change."""
    taken = observe(seen_to_move(0.0), None, monotonic=MONOTONIC + 1)
    assert judged(taken, 1.0)[0] is STALE
    assert judged(observe(taken, at(0.0), monotonic=MONOTONIC + 2), 16.9)[0] is FRESH

"""The per-caller rate limiter."""

import pytest

from berth_server.api.errors import PlacementError, Reason
from berth_server.auth.rate_limiter import RateLimiter
from testkit.fakes.clock import FakeClock


def taken(pace: RateLimiter, identity: str, tries: int = 100) -> int:
    """Return how many calls in a row are let through."""
    for number in range(tries):
        try:
            pace.take(identity)
        except PlacementError:
            return number
    return tries


def test_a_burst_and_then_the_rate() -> None:
    """A caller gets a burst of 20 and then 10 calls a second. Idle time never raises the burst above 20."""
    clock = FakeClock()
    pace = RateLimiter(clock, rate=10.0, burst=20.0)
    assert taken(pace, "a") == 20
    clock.advance(0.5)
    assert taken(pace, "a") == 5
    clock.advance(3600)
    assert taken(pace, "a") == 20


def test_one_caller_costs_the_others_nothing() -> None:
    """Each caller has its own bucket, and rejected calls use no tokens."""
    clock = FakeClock()
    pace = RateLimiter(clock, rate=10.0, burst=20.0)
    for _ in range(1000):
        taken(pace, "greedy")
    assert taken(pace, "modest") == 20
    clock.advance(1.0)
    assert taken(pace, "greedy") == 10


def test_the_refusal_says_when_to_come_again() -> None:
    """A retry after that delay succeeds."""
    clock = FakeClock()
    pace = RateLimiter(clock, rate=10.0, burst=1.0)
    pace.take("a")
    with pytest.raises(PlacementError) as caught:
        pace.take("a")
    assert (caught.value.reason, caught.value.metadata) == (Reason.OVER_LIMIT, {"limit": "10", "subject": "a"})
    assert caught.value.retry_after == pytest.approx(0.1)
    clock.advance(0.1 + 1e-9)
    pace.take("a")


def test_what_is_remembered_is_bounded() -> None:
    """The number of buckets is capped, however many callers there are."""
    pace = RateLimiter(FakeClock())
    for number in range(10_000):
        pace.take(str(number))
    assert len(pace._buckets) == 4096


def test_reads_leave_tokens_for_the_same_callers_writes():
    limiter = RateLimiter(FakeClock(), rate=10, burst=20)
    for _ in range(19):
        limiter.take("a", is_read=True)
    with pytest.raises(PlacementError):
        limiter.take("a", is_read=True)
    limiter.take("a")

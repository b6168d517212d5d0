"""Limits the call rate of each caller, so that one caller cannot monopolize the event loop."""

from collections import OrderedDict
from typing import Final

from berth_server.api.errors import PlacementError, Reason
from berth_server.objects.clock import Clock
from berth_server.objects.frozen import Mutable

CALLS_PER_SECOND: Final = 1000.0
BURST: Final = 2000.0
"""The number of calls that an idle caller may make at once."""
BYTES_PER_CALL: Final = 1024
"""A large request counts as several calls: one for each this many bytes."""
_MAX_BUCKETS: Final = 4096
_MIN_WAIT_SECONDS: Final = 0.001
"""The shortest wait, in seconds."""


class _Bucket(Mutable):
    """A caller had `left` tokens at the monotonic time `at`. A token pays for one call."""

    left: float
    at: float


class RateLimiter:
    """A token bucket for each identity, refilled at `rate` tokens a second up to `burst`."""

    def __init__(self, clock: Clock, rate: float = CALLS_PER_SECOND, burst: float = BURST) -> None:
        self._clock = clock
        self._rate = rate
        self._burst = burst
        self._buckets: OrderedDict[str, _Bucket] = OrderedDict()

    def take(self, identity: str) -> None:
        """Take one token, or raise PlacementError OVER_LIMIT. A rejected call takes no token."""
        wait = self.wait(identity, count=1.0)
        if wait > 0:
            raise PlacementError(
                Reason.OVER_LIMIT,
                f"{identity} exceeded the limit of {self._rate:g} calls a second. Retry later.",
                metadata={"limit": f"{self._rate:g}", "subject": identity},
                retry_after=wait,
            )

    def charge(self, identity: str, size: int, paid: float = 1.0) -> None:
        """Take one token for each BYTES_PER_CALL of a request's `size`, minus the `paid` tokens already taken.

        The bucket may go negative, which delays the caller's next calls. For example, a request of 10 KiB that has paid
        for one call takes nine more tokens.
        """
        if (bucket := self._buckets.get(identity)) is not None:
            bucket.left -= max(size / BYTES_PER_CALL - paid, 0.0)

    def wait(self, identity: str, count: float) -> float:
        """Take `count` tokens and return 0, or take none and return the seconds until they are available.

        `count` must be less than `burst`.
        """
        now = self._clock.monotonic()
        bucket = self._buckets.get(identity)
        if bucket is None:
            bucket = self._buckets[identity] = _Bucket(self._burst, now)
            # Evict the least recently used bucket, which has usually refilled by now.
            while len(self._buckets) > _MAX_BUCKETS:
                self._buckets.popitem(last=False)
        self._buckets.move_to_end(identity)
        bucket.left = min(self._burst, bucket.left + (now - bucket.at) * self._rate)
        bucket.at = now
        if bucket.left < count:
            # The minimum prevents a loop of zero-length waits caused by rounding.
            return max((count - bucket.left) / self._rate, _MIN_WAIT_SECONDS)
        bucket.left -= count
        return 0.0

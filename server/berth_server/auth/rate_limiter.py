"""How many calls one caller may make, so that none takes the whole event loop. Counts, and knows no message."""

from collections import OrderedDict
from dataclasses import dataclass
from typing import Final

from berth_server.api.errors import PlacementError, Reason
from berth_server.objects.clock import Clock

CALLS_PER_SECOND: Final = 1000.0
BURST: Final = 2000.0
"""Calls at once after a pause."""
BYTES_PER_CALL: Final = 1024
_MOST: Final = 4096
_SHORTEST: Final = 0.001
"""Seconds."""


@dataclass(slots=True)
class _Bucket:
    left: float
    at: float


class RateLimiter:
    """A bucket of tokens for each identity, refilled at `rate` a second up to `burst`."""

    def __init__(self, clock: Clock, rate: float = CALLS_PER_SECOND, burst: float = BURST) -> None:
        self._clock = clock
        self._rate = rate
        self._burst = burst
        self._buckets: OrderedDict[str, _Bucket] = OrderedDict()

    def take(self, identity: str) -> None:
        """Count one call. Raises PlacementError OVER_LIMIT for one too many, which costs the caller nothing more."""
        wait = self.wait(identity, 1.0)
        if wait > 0:
            raise PlacementError(
                Reason.OVER_LIMIT,
                f"{identity} exceeded the limit of {self._rate:g} calls a second. Retry later.",
                metadata={"limit": f"{self._rate:g}", "subject": identity},
                retry_after=wait,
            )

    def charge(self, identity: str, size: int, paid: float = 1.0) -> None:
        """Count a request by its bytes if that is more than it `paid` to get in. Later calls pay off the debt."""
        if (bucket := self._buckets.get(identity)) is not None:
            bucket.left -= max(size / BYTES_PER_CALL - paid, 0.0)

    def wait(self, identity: str, count: float) -> float:
        """Count calls, or return how many seconds it takes until they may be made; then they are not counted.

        `count` must be less than `burst`.
        """
        now = self._clock.monotonic()
        bucket = self._buckets.get(identity)
        if bucket is None:
            bucket = self._buckets[identity] = _Bucket(self._burst, now)
            # Whoever was not seen for longest has a full bucket by now, or was too many to be told apart.
            while len(self._buckets) > _MOST:
                self._buckets.popitem(last=False)
        self._buckets.move_to_end(identity)
        bucket.left = min(self._burst, bucket.left + (now - bucket.at) * self._rate)
        bucket.at = now
        if bucket.left < count:
            # Never so short that a rounding makes it another wait of nothing.
            return max((count - bucket.left) / self._rate, _SHORTEST)
        bucket.left -= count
        return 0.0

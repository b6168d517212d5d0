"""Limits the call rate of each caller, so that one caller cannot monopolize the event loop.

Each caller has a bucket of tokens, which refills at a steady rate. A request pays in two steps. Before it is served, it
takes a token: `take` raises if there is none, and `try_take` says how long to wait, which suits a stream. Once its size
is known, `charge` takes more tokens for a large request. Nothing here sleeps.
"""

from collections import OrderedDict
from typing import Final

from berth_server.api.errors import PlacementError, Reason
from berth_server.objects.clock import Clock
from berth_server.objects.token_bucket import TokenBucket

CALLS_PER_SECOND: Final = 1000.0
BURST: Final = 2000.0
"""The number of calls that an idle caller may make at once."""
BYTES_PER_CALL: Final = 1024
"""A large request counts as several calls: one for each this many bytes."""
_SHARE_KEPT_FROM_READS: Final = 0.05
"""Reads leave this share of a bucket, so that a flood of them cannot stop the same caller's renewals."""
_MAX_BUCKETS: Final = 4096
_MIN_WAIT_SECONDS: Final = 0.001
"""The shortest wait. Without it, rounding could cause a loop of waits of zero length."""


class RateLimiter:
    """A token bucket for each identity, refilled at `rate` tokens a second up to `burst`."""

    def __init__(self, clock: Clock, rate: float = CALLS_PER_SECOND, burst: float = BURST) -> None:
        self._clock = clock
        self._rate = rate
        self._burst = burst
        self._buckets: OrderedDict[str, TokenBucket] = OrderedDict()

    def take(self, identity: str, *, is_read: bool = False) -> None:
        """Take one token, or raise PlacementError OVER_LIMIT. A rejected call takes no token."""
        leaving = _SHARE_KEPT_FROM_READS * self._burst if is_read else 0.0
        seconds_until_available = self.try_take(identity, count=1.0, leaving=leaving)
        if seconds_until_available > 0:
            raise PlacementError(
                Reason.OVER_LIMIT,
                f"{identity} exceeded the limit of {self._rate:g} calls a second. Retry later.",
                metadata={"limit": f"{self._rate:g}", "subject": identity},
                retry_after=seconds_until_available,
            )

    def try_take(self, identity: str, count: float, leaving: float = 0.0) -> float:
        """Take `count` tokens and return 0, or take none and return the seconds until they are available.

        `leaving` tokens must remain. The sum of both must be less than `burst`.
        """
        bucket = self._refilled_bucket(identity)
        if bucket.balance >= count + leaving:
            bucket.balance -= count
            return 0.0
        return max(bucket.seconds_to_reach(count + leaving), _MIN_WAIT_SECONDS)

    def charge(self, identity: str, size: int, paid: float = 1.0) -> None:
        """Take one token for each BYTES_PER_CALL of a request's `size`, minus the `paid` tokens already taken.

        The bucket may go negative, which delays the caller's next calls. For example, a request of 10 KiB that has paid
        for one call takes nine more tokens.
        """
        bucket = self._buckets.get(identity)
        if bucket is None:
            return
        unpaid_tokens = size / BYTES_PER_CALL - paid
        if unpaid_tokens > 0:
            bucket.balance -= unpaid_tokens

    def _refilled_bucket(self, identity: str) -> TokenBucket:
        """Return the caller's bucket, with the tokens that it has earned since its last call."""
        bucket = self._buckets.get(identity)
        if bucket is None:
            bucket = self._add_full_bucket(identity)
        self._buckets.move_to_end(identity)
        bucket.refill(self._clock.monotonic())
        return bucket

    def _add_full_bucket(self, identity: str) -> TokenBucket:
        bucket = TokenBucket(self._rate, self._burst)
        self._buckets[identity] = bucket
        # Evict the least recently used bucket, which has usually refilled by now.
        while len(self._buckets) > _MAX_BUCKETS:
            self._buckets.popitem(last=False)
        return bucket

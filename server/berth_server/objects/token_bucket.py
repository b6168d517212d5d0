"""A token bucket, which allows a burst and then a steady rate. The caller passes in the time, as monotonic seconds."""

from math import inf

from berth_server.objects.frozen import Mutable


class TokenBucket(Mutable):
    """Gains `rate` tokens a second, up to `burst`. It starts full, and can be overdrawn."""

    rate: float
    burst: float
    balance: float = 0.0
    """The tokens at the time `refilled_at`. A debt is negative."""
    refilled_at: float = -inf

    def tokens_at(self, now: float) -> float:
        """Return the balance, with the tokens that the bucket has gained by `now`."""
        return min(self.balance + (now - self.refilled_at) * self.rate, self.burst)

    def refill(self, now: float) -> None:
        """Bring the balance up to date."""
        self.balance = self.tokens_at(now)
        self.refilled_at = now

    def take(self, count: float, now: float) -> None:
        """Take tokens, even if the bucket has too few."""
        self.refill(now)
        self.balance -= count

    def seconds_to_reach(self, count: float) -> float:
        """Return how long after `refilled_at` the bucket has `count` tokens. It is negative if it had more by then."""
        return (count - self.balance) / self.rate

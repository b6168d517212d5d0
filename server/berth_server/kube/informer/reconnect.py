"""The backoff between retries of a list or watch. The caller passes in the time and the random jitter.

Consecutive failures back off exponentially, and Retry-After is honoured. A watch that the server closes normally is
reopened at once, unless it was very short. A long-lived watch resets the backoff.
"""

from typing import Final

BASE_SECONDS: Final = 0.2
CAP_SECONDS: Final = 10.0
HEALTHY_SECONDS: Final = 10.0
"""A watch that lasted this long resets the backoff, even if it ended with an error."""
SHORT_SECONDS: Final = 1.0
"""A watch that closes sooner counts as a failure, because reopening it at once would be a hot loop."""


class Reconnect:
    """The backoff of one kind. Times are monotonic seconds, and `chance` is a random number from 0 to 1 for jitter."""

    def __init__(self) -> None:
        self.failures = 0
        self._not_before = 0.0

    def failed(self, now: float, *, chance: float, lived: float = 0.0, retry_after: float = 0.0) -> None:
        """Record that a request failed, or that a watch ended with an error after `lived` seconds."""
        self.failures = 1 if lived >= HEALTHY_SECONDS else self.failures + 1
        longest = min(CAP_SECONDS, BASE_SECONDS * 2.0 ** min(self.failures - 1, 16))
        # Jitter keeps at least half of the delay, so that retries never come in a burst.
        self._not_before = now + max(longest * (0.5 + chance / 2), retry_after)

    def closed(self, now: float, *, chance: float, lived: float) -> None:
        """Record that the server closed a watch normally after `lived` seconds."""
        if lived < SHORT_SECONDS:
            self.failed(now, chance=chance)
        else:
            self.failures = 0

    def listed(self) -> None:
        """Record a successful list. The failure count stays, so a watch that fails after each list still backs off."""
        self._not_before = 0.0

    def wait(self, now: float) -> float:
        """Return the seconds until the next request may be sent."""
        return max(self._not_before - now, 0.0)

"""Decides how long an informer waits before its next request, so that it does not flood an API server in trouble."""

import random
from typing import Final

BASE_SECONDS: Final = 0.2
CAP_SECONDS: Final = 10.0
"""The backoff after failures starts at BASE_SECONDS, and doubles up to this limit."""
HEALTHY_SECONDS: Final = 10.0
"""A watch that lasted this long resets the backoff, even if it ended with an error."""
SHORT_WATCH_SECONDS: Final = 1.0
"""A watch that closes sooner counts as a failure, because reopening it at once would be a hot loop."""
_MAX_DOUBLINGS: Final = 16
"""Limits the exponent of the backoff, so that it cannot overflow."""


def random_chance() -> float:
    """Return a random number from 0 to 1, for the argument `chance` of `RequestBackoff`."""
    return random.random()  # noqa: S311 -- spreads retries


class RequestBackoff:
    """The backoff of one kind. Times are monotonic seconds, and `chance` is a random number from 0 to 1 for jitter.

    Consecutive failures back off exponentially, and Retry-After is honoured. A watch that the server closes normally is
    reopened at once, unless it was very short. A long-lived watch resets the backoff.
    """

    def __init__(self) -> None:
        self.failures = 0
        self._not_before = 0.0
        self._has_seen_expired_version = False
        """Whether an expired version is among the consecutive failures."""

    def record_failure(self, now: float, *, chance: float, lived: float = 0.0, retry_after: float = 0.0) -> None:
        """Record that a request failed, or that a watch ended with an error after `lived` seconds."""
        if lived >= HEALTHY_SECONDS:
            self._reset()
        self.failures += 1

        doublings = min(self.failures - 1, _MAX_DOUBLINGS)
        full_delay = min(CAP_SECONDS, BASE_SECONDS * 2.0**doublings)
        # Jitter keeps at least half of the delay, so that retries never come in a burst.
        jittered_delay = full_delay * (0.5 + chance / 2)
        self._not_before = now + max(jittered_delay, retry_after)

    def record_expired_version(self, now: float, *, chance: float, lived: float) -> None:
        """Record that a watch ended after `lived` seconds because the server no longer has its resource version.

        A server that has restarted says so at once. The outage is then over, so its failures must not delay the next
        list. Only versions that expire again and again back off.
        """
        if not self._has_seen_expired_version:
            self._reset()
        self.record_failure(now, chance=chance, lived=lived)
        self._has_seen_expired_version = True

    def record_closed_watch(self, now: float, *, chance: float, lived: float) -> None:
        """Record that the server closed a watch normally after `lived` seconds."""
        if lived < SHORT_WATCH_SECONDS:
            self.record_failure(now, chance=chance)
        else:
            self._reset()

    def record_list(self) -> None:
        """Record a successful list. The failure count stays, so a watch that fails after each list still backs off."""
        self._not_before = 0.0

    def seconds_left(self, now: float) -> float:
        """Return the seconds until the next request may be sent."""
        return max(self._not_before - now, 0.0)

    def _reset(self) -> None:
        self.failures = 0
        self._has_seen_expired_version = False

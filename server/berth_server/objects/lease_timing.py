"""The three durations of leader election, and the timeouts that follow from them.

`kube` runs the election with a `Timing`, and `config` checks the user's values with `Timing.faults`. A leader's last
write must be applied before a standby can take over. With the defaults, the Lease lasts 15 s, a write may take 9 s and
the margin is 1 s, so a write may start until 5 s after a renewal was sent.
"""

from collections.abc import Iterator
from typing import ClassVar, Final

from berth_server.objects.frozen import Frozen

_LONGEST_LEASE: Final = 3600.0
"""Over a longer time, the clocks of two machines could drift apart by more than the margin."""
_RETRY_FACTOR: Final = 1.2
"""The renew deadline must exceed this many retry periods, as in client-go."""
_SHORTEST_REQUEST: Final = 1.0


class Timing(Frozen):
    """The durations of the election, in seconds. The defaults are those of Kubernetes components."""

    lease: float = 15.0
    """How long a standby waits after the last renewal before it takes over."""
    renew: float = 10.0
    """The renew deadline: a leader gives up after this long without a renewal."""
    retry: float = 2.0
    """The interval between renewals."""
    write: ClassVar[float] = 9.0
    """The longest time between sending an ordinary write and the API server applying it. Some writes get extra time."""
    margin: ClassVar[float] = 1.0
    """The safety margin between the last write and the end of the lease."""

    @property
    def request(self) -> float:
        """The timeout of one request. As in client-go, one request that hangs leaves time for another."""
        return max(self.renew / 2, _SHORTEST_REQUEST)

    @property
    def poll(self) -> float:
        """The interval at which a standby reads the Lease."""
        return self.retry / 2

    @property
    def again(self) -> float:
        """The delay after a failed request."""
        return self.retry / 4

    def lease_for(self, window: float) -> float:
        """Return the lease duration that lets writes start until `window` seconds after a renewal was sent."""
        return window + self.write + self.margin

    def faults(self) -> Iterator[str]:
        """Yield each reason why a leader cannot work safely with these times."""
        lease = f"leaseDuration ({self.lease:g}s)"
        renew = f"renewDeadline ({self.renew:g}s)"
        retry = f"retryPeriod ({self.retry:g}s)"
        if self.lease <= self.renew:
            yield f"{lease} must exceed {renew}, so that a leader gives up before another replica leads"
        if self.renew <= _RETRY_FACTOR * self.retry:
            yield f"{renew} must exceed {_RETRY_FACTOR} times {retry}, so that a leader has time to renew"
        # Renewals come every `retry` seconds, so writes must be able to start for at least that long after each.
        least = self.lease_for(self.retry)
        if self.lease < least:
            yield f"{lease} must be at least {least:g}s with {retry}, so that a write ends before another replica leads"
        if self.lease > _LONGEST_LEASE:
            yield f"{lease} must be at most {_LONGEST_LEASE:g}s, because the clocks of replicas drift apart"

"""Who leads, as one replica can know it: a state machine over what the Lease showed and when. Pure: it asks nobody.

Every instant is one of this machine's monotonic clock. The stamps in a Lease are those of other clocks, so they are
only compared for being the same. A leader counts from the moment at which it sent its last renewal, and everybody else
from the moment at which they saw it: so a leader gives up before anybody else can take over.
"""

from collections import OrderedDict
from dataclasses import dataclass, replace
from enum import Enum
from math import inf
from typing import Final

_KEPT_RENEWALS: Final = 64
"""Of more renewals than these none can still be the one that the Lease shows."""


@dataclass(frozen=True, slots=True)
class Timing:
    """Seconds. `lease`, `renew` and `retry` are those of Kubernetes' own components.

    `lease`: how long a leader that is silent is waited for. `renew`: after that long without a renewal a leader gives
    up. `retry`: from one renewal to the next. `poll`: between two looks of those who wait. `request`: how long one
    request may take. `again`: the pause after one that failed. `write`: how long a write that is sent may still take to
    land. `margin`: what a write keeps away from the end of the lease.
    """

    lease: float = 15.0
    renew: float = 10.0
    retry: float = 2.0
    poll: float = 1.0
    request: float = 3.0
    again: float = 0.5
    write: float = 9.0
    margin: float = 1.0


@dataclass(frozen=True, slots=True)
class LeaseRecord:
    """A Lease. An empty `holder`: nobody leads. `renewed`, `acquired`: stamps as they are written, never interpreted.

    `duration`: seconds that the holder may be silent. `address`: where it can be called, if it says so. `version`: the
    resourceVersion; empty in one that is to be written.
    """

    holder: str = ""
    duration: float = 0.0
    renewed: str = ""
    acquired: str = ""
    transitions: int = 0
    address: str = ""
    version: str = ""


class LeaderState(Enum):
    """Where a replica stands. Nothing leads back from LOST: the process ends, and begins anew."""

    WAITING = "waiting"
    LEADING = "leading"
    LOST = "lost"


class Election:
    """One replica's part in it. `candidate` False: it looks, and never leads."""

    def __init__(self, identity: str, timing: Timing | None = None, *, candidate: bool = True) -> None:
        """`identity`: unique to this process for ever: a name that is used again could be taken for its predecessor."""
        self.identity = identity
        self.timing = timing or Timing()
        self.candidate = candidate
        self.state = LeaderState.WAITING
        self.record: LeaseRecord | None = None
        """The newest Lease that was seen. It stays when the Lease is deleted, whose holder may not know yet."""
        self.absent = True
        """Whether there was no Lease at the last look."""
        self._seen_at = 0.0
        self._renewed_at = -inf
        self._sent: OrderedDict[str, float] = OrderedDict()

    # --- what happens ---------------------------------------------------------------------------------------------

    def sends(self, renewed: str, now: float) -> None:
        """A proposal with that stamp is about to be sent. Its answer may be lost, and it may still land."""
        self._sent[renewed] = now
        while len(self._sent) > _KEPT_RENEWALS:
            self._sent.popitem(last=False)

    def sees(self, record: LeaseRecord | None, now: float) -> None:
        """The Lease is so; None: there is none. `now`: when that was known, not when it was asked."""
        self.absent = record is None
        if record is not None and record != self.record:
            self.record, self._seen_at = record, now
        if record is None or self.state is LeaderState.LOST:
            return
        if record.holder != self.identity:
            if self.state is LeaderState.LEADING:
                self.state = LeaderState.LOST
            return
        # A renewal whose answer was lost did land. It counts from when it was sent.
        self._renewed_at = max(self._renewed_at, self._sent.get(record.renewed, self._renewed_at))
        if self.state is LeaderState.WAITING and now < self._gives_up_at:
            self.state = LeaderState.LEADING

    def passes(self, now: float) -> None:
        """Time goes on: a leader that could not renew in time leads no more."""
        if self.state is LeaderState.LEADING and now >= self._gives_up_at:
            self.state = LeaderState.LOST

    # --- what follows ---------------------------------------------------------------------------------------------

    def proposal(self, now: float, stamp: str, address: str) -> LeaseRecord | None:
        """Return the Lease that is to be written now, at the version that was seen; None: it is for others to write."""
        mine = LeaseRecord(self.identity, self.timing.lease, stamp, stamp, 0, address)
        known = self.record
        if self.state is LeaderState.LOST or not self.candidate:
            return None
        if known is None:
            return mine
        if self.state is LeaderState.LEADING:
            return replace(mine, acquired=known.acquired, transitions=known.transitions)
        if not self._is_free(known, now):
            return None
        moved = known.holder != self.identity
        return replace(mine, transitions=known.transitions + moved)

    def may_write(self, now: float) -> bool:
        """Whether a write that is sent now is over before anybody else can lead."""
        if self.state is not LeaderState.LEADING:
            return False
        return now + self.timing.write <= self._renewed_at + self.timing.lease - self.timing.margin

    def leader(self, now: float) -> LeaseRecord | None:
        """Return the Lease of somebody else who leads as far as is known; None: nobody does, or this replica."""
        known = self.record
        if known is None or known.holder in {"", self.identity} or self._is_free(known, now):
            return None
        return known

    def wait(self, now: float) -> float:
        """Return the seconds until the next look or renewal, if all goes well."""
        timing = self.timing
        if self.state is LeaderState.LEADING:
            return max(0.0, min(self._renewed_at + timing.retry, self._gives_up_at) - now)
        known = self.record
        if known is None or self._is_free(known, now):
            return timing.poll
        return min(timing.poll, self._free_at(known) - now)

    def left(self, now: float) -> float:
        """Return how many seconds a request may take now: to the moment at which a leader gives up, at most."""
        if self.state is LeaderState.LEADING:
            return max(0.0, min(self.timing.request, self._gives_up_at - now))
        return self.timing.request

    @property
    def _gives_up_at(self) -> float:
        return self._renewed_at + self.timing.renew

    def _is_free(self, known: LeaseRecord, now: float) -> bool:
        if known.holder in {"", self.identity}:
            return True
        return now >= self._free_at(known)

    def _free_at(self, known: LeaseRecord) -> float:
        # A holder may ask for longer; whoever asks for less, or for nothing, gets what everybody gets.
        return self._seen_at + max(known.duration, self.timing.lease)

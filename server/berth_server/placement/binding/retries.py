"""Keeps the place of an item whose bind has failed, for a few retries. See `state.holds`.

Otherwise one error of a webhook would give the place to the next item in the queue. A gang would then stay partly
bound, and a Pod whose volume was made for one Node would lose that Node.
"""

from dataclasses import dataclass
from typing import Final

from berth_server.objects.item import Item
from berth_server.placement.context.breaker import CircuitBreaker
from berth_server.placement.context.ingest import Ingest, Update
from berth_server.placement.context.reader import Reader
from berth_server.placement.context.refused_candidates import MEMORY_SECONDS
from berth_server.placement.context.timers import Timers
from berth_server.state.holds import Hold
from berth_server.state.reservations import End, Reservation

HELD_RETRIES: Final = 6
"""With the usual backoff, these take 35 s. An item that still fails then must let others have the place."""
HOLD_SECONDS: Final = 20.0
"""How long a hold waits for the next retry."""
_FAILED_WRITES: Final = frozenset({End.REFUSED, End.INVALIDATED, End.PRE_BIND_FAILED})


@dataclass(frozen=True, slots=True)
class Failures:
    """The failed binds of one item."""

    count: int = 0
    in_pre_bind: bool = False
    """Whether the last one failed before the assignment was sent."""

    @property
    def is_persistent(self) -> bool:
        """Whether the item has used up its held retries."""
        return self.count > HELD_RETRIES


class Retries:
    """Counts the failed binds of the items in the queue, and owns their holds. Not thread-safe."""

    def __init__(self, reader: Reader, ingest: Ingest, breaker: CircuitBreaker, timers: Timers) -> None:
        self._reader = reader
        self._ingest = ingest
        self._breaker = breaker
        self._failures: dict[str, Failures] = {}
        self._memory_ends = timers.deadlines(self._forget)
        ingest.subscribe(self._updated)

    def failures(self, uid: str) -> Failures:
        """Return the recent failures of an item."""
        return self._failures.get(uid) or Failures()

    def reservation_ended(self, reservation: Reservation, end: End) -> None:
        """Replace a driver's reservation by a hold if its write has failed. Outside callers retry by themselves."""
        item = self._reader.state.items.get(reservation.item.uid)
        if end not in _FAILED_WRITES or not reservation.attempt_id or item is None or not self._is_queued(item):
            return
        now = self._reader.clock.monotonic()
        failures = self._failures[item.uid] = Failures(self.failures(item.uid).count + 1, end is End.PRE_BIND_FAILED)
        self._memory_ends.set(item.uid, now + MEMORY_SECONDS)
        # A paused workload sends another item as each probe, so its holds would never end. Keep only those whose loss
        # could be for good.
        is_tied = bool(
            item.group or reservation.pre_bound or any(self._reader.kind(item).eligibility.claim_names(item))
        )
        hold = Hold(reservation.candidate.name).related(item)
        if failures.is_persistent or (self._breaker.is_braked(item) and not is_tied):
            self._reader.state.remove_related(hold.key)
        else:
            self._ingest.put_own(hold, HOLD_SECONDS)

    def _updated(self, change: Update) -> None:
        before, after = change.before, change.after
        if before is not None and before.uid in self._failures and (after is None or not self._is_queued(after)):
            self._forget(before.uid)

    def _is_queued(self, item: Item) -> bool:
        return self._reader.kind(item).eligibility.is_queued(item)

    def _forget(self, uid: str) -> None:
        del self._failures[uid]
        self._memory_ends.cancel(uid)

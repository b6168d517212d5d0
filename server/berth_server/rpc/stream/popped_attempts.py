"""Tracks the attempts that were popped on one stream, so that their calls can leave out what the server knows.

A driver need not wait for a result only to send it back. A Reserve without a candidate takes the choice of its
attempt's Score, and a Bind without a reservation takes that of its attempt's Reserve. If that result is missing, for
example because nothing fits, the call is *skipped*.
"""

from collections.abc import Iterable
from typing import Final

from berth_server.api.results import PoppedItem
from berth_server.objects.candidate import CandidateRef
from berth_server.objects.frozen import Mutable
from berth_server.rpc.codec.encode import put_candidate
from berth_server.rpc.codec.queue import MAX_LEASE
from berth_server.rpc.stream.call import Call

FREE_CALLS: Final = 16
"""How many calls of each attempt are exempt from the caller's rate limit, and from the line of reads.

That is enough for three tries of the four calls. Without a bound, one Pop would lift both limits for good.
"""


class PoppedAttempt(Mutable):
    """An attempt that was popped on this stream, and is not done."""

    item_uid: str
    """Empty if the attempt is for a group."""
    popped_at: float
    """In monotonic seconds."""
    free_calls_left: int = FREE_CALLS
    may_fit: bool = True
    """False if the last Filter has failed, or has decided that the item waits."""
    chosen: CandidateRef | None = None
    """What the Score after that Filter has chosen."""
    reservation_id: str = ""


class PoppedAttempts:
    """The open attempts of one stream. Their number is bounded by the unexpired leases."""

    def __init__(self) -> None:
        self._by_id: dict[str, PoppedAttempt] = {}
        """Oldest first."""
        self._id_of_item: dict[str, str] = {}
        """The ID of the newest attempt for each item's UID."""

    def ids(self) -> list[str]:
        """Return the IDs of all attempts, although their leases may have ended."""
        return list(self._by_id)

    def of(self, call: Call) -> PoppedAttempt | None:
        """Return the attempt that the call belongs to. A Score has no attempt ID, so its item decides."""
        if call.verb != "score":
            return self._by_id.get(call.attempt_id)
        item = call.message.score.item
        return self._by_id.get(self._id_of_item.get(item.run.uid or item.pod.uid, ""))

    def take_free_call(self, call: Call) -> bool:
        """Count the call as one of the FREE_CALLS of its attempt. Return False if none is left for it."""
        attempt = self.of(call)
        if attempt is None or attempt.free_calls_left == 0:
            return False
        attempt.free_calls_left -= 1
        return True

    def fill_in_earlier_result(self, call: Call) -> None:
        """Complete a Reserve or a Bind, or skip it. A call of any other attempt stays invalid."""
        attempt = self.of(call)
        if attempt is None:
            return
        if call.verb == "reserve" and attempt.chosen:
            put_candidate(call.message.reserve.candidate, attempt.chosen)
        elif call.verb == "bind" and attempt.reservation_id:
            call.message.bind.reservation_id = attempt.reservation_id
        else:
            call.skip()

    def record(self, call: Call, now: float) -> None:
        """Keep what later calls need of a finished call. `now` is in monotonic seconds."""
        result = call.result
        if call.verb == "pop":
            self._add(result or (), now)
        elif attempt := self.of(call):
            match call.verb:
                case "filter":
                    attempt.may_fit = result is not None and result.diagnosis.feasible > 0
                    attempt.chosen = None
                case "score":
                    attempt.chosen = result.chosen if result and attempt.may_fit else None
                case "reserve" if result:
                    attempt.reservation_id = result.reservation_id
                case "done" if call.has_succeeded:
                    self._forget(call.attempt_id)

    def _add(self, popped: Iterable[PoppedItem], now: float) -> None:
        for each in popped:
            self._by_id[each.attempt_id] = PoppedAttempt("" if each.is_group else each.item.uid, popped_at=now)
            if not each.is_group:
                self._id_of_item[each.item.uid] = each.attempt_id

        while self._by_id:
            oldest_id = next(iter(self._by_id))
            if now - self._by_id[oldest_id].popped_at <= MAX_LEASE:
                break
            self._forget(oldest_id)

    def _forget(self, attempt_id: str) -> None:
        attempt = self._by_id.pop(attempt_id)
        if self._id_of_item.get(attempt.item_uid) == attempt_id:
            del self._id_of_item[attempt.item_uid]

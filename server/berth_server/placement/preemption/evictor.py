"""Evicts victim units in two steps: it announces the eviction in each victim's status, then removes the victims.

For a Pod, the announcement is the condition `DisruptionTarget`, and the removal is its deletion. A preemption calls
these methods, in this order:

1. `begin` counts the victims as leaving, so that no other plan chooses them.
2. `announce` writes the announcements.
3. `remove` removes the victims. Once the first removal may have been applied, the eviction is *committed*.
4. `conclude` is always called, even if a step has failed or was skipped. If victims remain, it starts a clean-up in the
   background, which retries its writes. A committed group loses its other members too, whatever happens to the
   preemptor. Anything else is called off: the victims are spared, and their announcements are withdrawn.

A leader can crash between these steps. So the announcement to a group's members includes a *mark*, with the time and a
digest of the members. From the marks, `resume` learns whether a group is *split*, which means that it has lost a
member. It concludes a split group as committed, and calls off the others. Marks expire after `marks.LIFETIME_SECONDS`.
"""

from collections.abc import Awaitable, Callable, Iterable
from functools import partial
from itertools import count
from math import inf
from typing import Final

from berth_server.api.ports import ConflictError, KubeError, NotFoundError, OutcomeUnknownError
from berth_server.objects.clock import Clock
from berth_server.objects.frozen import Frozen, Mutable
from berth_server.objects.item import Item
from berth_server.objects.writes import Unassignment, Write
from berth_server.placement.context.parts import Telemetry
from berth_server.placement.context.reader import Reader
from berth_server.placement.context.timers import Timers
from berth_server.placement.preemption import marks
from berth_server.placement.preemption.departures import BudgetCharge, Departures, has_stayed
from berth_server.placement.preemption.ongoing import Eviction, EvictionCause
from berth_server.placement.writes.dispatcher import Dispatcher, Lane, for_each
from berth_server.placement.writes.reconciler import RETRY_LIMIT
from berth_server.placement.writes.requests import WriteRequest, change_item, is_forbidden, ref_of
from berth_server.queue.backoff import backoff

PROTECTION_SECONDS: Final = 600.0
"""An item whose eviction the API server has refused is not chosen again for this long."""
_LATE_SECONDS: Final = 10.0
"""The margin after its timeout in which a write of unknown outcome is assumed to be still possible."""


_CleanUpWrites = Callable[[Eviction], Awaitable[None]]


class _CleanUp(Mutable):
    """The writes that complete or call off an eviction after its preemption has stopped writing."""

    eviction: Eviction
    send_writes: _CleanUpWrites
    give_up_at: float
    """The monotonic time at which the unit's mark expires. Until then, failed writes are retried with a backoff."""
    failures: int = 0


class _SendResult(Frozen):
    """The result of a write to one victim. With neither a write nor an error, the write was not needed."""

    is_written: bool = False
    error: KubeError | None = None


class _RefusedVictims:
    """The items whose eviction the API server has refused within the last PROTECTION_SECONDS."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._protected_until: dict[str, float] = {}
        """By the item's UID. The dict is ordered by the time, so the entries that have expired are at its start."""

    def __contains__(self, uid: str) -> bool:
        return self._protected_until.get(uid, -inf) > self._clock.monotonic()

    def add(self, uid: str) -> None:
        """Protect an item from now on, and drop the entries that have expired."""
        self._protected_until.pop(uid, None)  # so that it moves to the end of the dict
        self._protected_until[uid] = self._clock.monotonic() + PROTECTION_SECONDS
        while True:
            oldest_uid = next(iter(self._protected_until))
            if oldest_uid in self:
                return
            del self._protected_until[oldest_uid]


class Evictor:
    """Sends the writes of evictions. A unit that has lost one member is evicted whole."""

    def __init__(
        self,
        reader: Reader,
        dispatcher: Dispatcher,
        telemetry: Telemetry,
        departures: Departures,
        timers: Timers,
    ) -> None:
        self._reader = reader
        self._dispatcher = dispatcher
        self._telemetry = telemetry
        self._departures = departures
        self._latest_eviction: dict[str, Eviction] = {}
        """The latest eviction of each item, by its UID.

        A spared victim can be chosen again while its first eviction is still being called off. That first eviction
        must then neither withdraw the new announcement nor spare the victim.
        """
        self._refused = _RefusedVictims(reader.clock)
        self._retries = timers.deadlines(self._retry)
        self._clean_ups: dict[int, _CleanUp] = {}
        """The clean-ups that wait for a retry, by the serial number of their entry in `_retries`."""
        self._serials = count()
        self._has_resumed = False
        self.uncertain_until = -inf
        """Until when a write of unknown outcome may still be applied. The leader keeps its Lease until then."""

    def is_protected(self, uid: str) -> bool:
        """Whether the API server has recently refused to evict the item."""
        return uid in self._refused

    def begin(self, eviction: Eviction) -> None:
        """Treat the victims as leaving. The caller must `conclude` the eviction."""
        self._latest_eviction.update(dict.fromkeys(eviction.remaining, eviction))
        self._departures.evicting.update(eviction.remaining)
        self._departures.charge(eviction.charge)

    async def announce(self, eviction: Eviction) -> bool:
        """Write the announcement to the victims that lack it. Return whether all have it now."""
        unannounced = eviction.remaining.keys() - eviction.announced
        return await for_each(unannounced, partial(self._announce, eviction))

    async def remove(self, eviction: Eviction, is_wanted: Callable[[], bool]) -> bool:
        """Remove the victims, and return whether all are gone. `is_wanted` can stop that until it is committed."""
        # Until the eviction is committed, removals go one at a time, so that a refusal leaves the unit whole. That can
        # take several rounds, because a victim that has gone by itself commits nothing.
        while eviction.remaining and not eviction.is_committed:
            if not await self._remove(eviction, min(eviction.remaining), is_wanted):
                return False
        return await for_each(eviction.remaining, partial(self._remove, eviction))

    def conclude(self, eviction: Eviction) -> int:
        """Complete a committed unit in the background, and call off anything else. Return how many items are spared."""
        give_up_at = self._reader.clock.monotonic() + marks.LIFETIME_SECONDS
        must_complete = eviction.is_committed and eviction.is_all_or_nothing
        if must_complete:
            self._start_clean_up(eviction, self._remove_remaining, give_up_at)
            return 0

        spared_count = self._spare(eviction)
        self._start_clean_up(eviction, self._withdraw_remaining, give_up_at)
        return spared_count

    def resume(self) -> None:
        """Complete or call off the evictions that the previous leader left. Only the first call has an effect."""
        if self._has_resumed:
            return
        self._has_resumed = True
        for unit in marks.find_interrupted(self._reader.state, self._reader.clock.wall()):
            eviction = self._reconstruct_eviction(unit)
            self._telemetry.log.warning(
                "found an interrupted eviction of a group",
                item=unit.items[0].title,
                members=len(unit.items),
                action="complete" if unit.is_split else "call off",
            )
            self.begin(eviction)
            self.conclude(eviction)

    def _reconstruct_eviction(self, unit: marks.Interrupted) -> Eviction:
        # The preemptor is not known any more, so the victims' message says only "preemptor".
        writes = self._reader.kind(unit.items[0]).writes.eviction(None, "preemptor", unit.mark)
        cause = EvictionCause("Preempted with the other members of its group")
        victims = {item.uid: item for item in unit.items}
        eviction = Eviction(victims, writes, cause, BudgetCharge({}), is_all_or_nothing=True)
        eviction.announced = {item.uid for item in unit.items if item.eviction_mark}
        eviction.maybe_announced = set(eviction.announced)
        eviction.is_committed = unit.is_split
        return eviction

    # --- one write ------------------------------------------------------------------------------------------------

    async def _announce(self, eviction: Eviction, uid: str) -> bool:
        """Announce the eviction to one victim. Return False if the write has failed."""
        result = await self._send(eviction, uid, eviction.writes.announce)
        if result.is_written or isinstance(result.error, OutcomeUnknownError):
            eviction.maybe_announced.add(uid)
        if result.error is not None:
            return False
        eviction.announced.add(uid)
        return True

    async def _remove(self, eviction: Eviction, uid: str, is_wanted: Callable[[], bool] = lambda: True) -> bool:
        """Remove one victim. Return True if it is gone or leaving, and False if it stays for now."""

        def may_remove(item: Item) -> bool:
            return is_wanted() and self._reader.kind(item).eligibility.can_evict(item)

        write = eviction.writes.remove
        if isinstance(write, Unassignment):
            victim = self._reader.state.items.get(uid) or eviction.remaining[uid]
            write = self._reader.kind(victim).writes.unassigned(victim, write.reason, write.message)
        result = await self._send(eviction, uid, write, may_remove)
        if isinstance(result.error, OutcomeUnknownError):
            eviction.maybe_removed.add(uid)
            self._commit(eviction)
            return False
        if not self._is_certainly_going(eviction, uid, result):
            return False

        victim = self._pop_victim(eviction, uid)
        self._departures.evicted(uid)
        is_evicted_by_berth = result.is_written or uid in eviction.maybe_removed  # by this write or an earlier try
        if is_evicted_by_berth:
            self._commit(eviction)
            self._report(victim, eviction.cause)
        return True

    def _is_certainly_going(self, eviction: Eviction, uid: str, removal: _SendResult) -> bool:
        """Whether a victim is known to be gone or leaving after this try to remove it."""
        if removal.is_written:
            return True
        if removal.error is not None:
            # Only "not found" proves that the victim is gone. A conflict usually means that its name now has another
            # UID, but only the watch can confirm that.
            return isinstance(removal.error, NotFoundError)
        # Nothing was sent: either the victim no longer runs, or it still runs and may not be removed.
        return self._find_running_victim(eviction, uid) is None

    async def _withdraw(self, eviction: Eviction, uid: str) -> bool:
        """Take the announcement back from one victim. Return False if the write has failed."""

        def is_needed(_: Item) -> bool:
            return uid in eviction.maybe_announced and self._latest_eviction.get(uid) is eviction

        result = await self._send(eviction, uid, eviction.writes.withdraw, is_needed)
        if result.error is not None:
            return False

        is_gone = self._find_running_victim(eviction, uid) is None
        victim = self._pop_victim(eviction, uid)
        if is_gone and uid in eviction.maybe_removed:
            self._report(victim, eviction.cause)  # its removal was applied after all
        return True

    async def _send(
        self, eviction: Eviction, uid: str, write: Write | None, is_needed: Callable[[Item], bool] = lambda _: True
    ) -> _SendResult:
        """Write to a victim, if it still runs and `is_needed` agrees just before the write is sent."""

        def build_request() -> WriteRequest[int] | None:
            item = self._find_running_victim(eviction, uid)
            if item and write and is_needed(item):
                return change_item(item, write)
            return None

        title = eviction.remaining[uid].title
        try:
            is_written = await self._dispatcher.send_if_needed(build_request, Lane.EVICT)
        except (ConflictError, NotFoundError) as error:
            return _SendResult(error=error)
        except KubeError as error:
            self._record_failure(eviction, uid, title, error)
            return _SendResult(error=error)
        return _SendResult(is_written)

    def _record_failure(self, eviction: Eviction, uid: str, title: str, error: KubeError) -> None:
        self._telemetry.metrics.eviction_errors.inc()
        self._telemetry.log.warning("a write of an eviction failed", item=title, reason=str(error))
        if isinstance(error, OutcomeUnknownError):
            applied_by = self._reader.clock.monotonic() + error.timeout + _LATE_SECONDS
            self.uncertain_until = max(self.uncertain_until, applied_by)
        elif is_forbidden(error):
            eviction.is_refused = True
            self._refused.add(uid)

    def _find_running_victim(self, eviction: Eviction, uid: str) -> Item | None:
        """Return the current version of a victim, or None if it no longer needs to be evicted."""
        item = self._reader.state.items.get(uid)
        if item is None or item.terminating:
            return None
        return item if has_stayed(eviction.remaining[uid], item) else None

    def _pop_victim(self, eviction: Eviction, uid: str) -> Item:
        """Take a victim that needs no further write out of the eviction, and return it."""
        victim = eviction.remaining.pop(uid)
        self._forget_if_latest(eviction, [uid])
        return victim

    def _commit(self, eviction: Eviction) -> None:
        eviction.is_committed = True
        eviction.charge.evicted_at = self._reader.clock.monotonic()

    def _report(self, item: Item, cause: EvictionCause) -> None:
        """Count and log the eviction of an item, and record its Event."""
        self._telemetry.metrics.evictions.inc()
        self._telemetry.log.info("evicted", item=item.title, run_uid=item.uid, decision_id=cause.decision_id)
        self._telemetry.recorder.record(
            ref_of(item), "Preempted", cause.note, related=cause.related, decision_id=cause.decision_id
        )

    # --- after the preemption -------------------------------------------------------------------------------------

    def _spare(self, eviction: Eviction) -> int:
        """Stop treating the remaining victims as leaving. Return how many of them were certainly not removed."""
        if not eviction.is_committed:
            self._departures.refund(eviction.charge)
        for uid in eviction.remaining:
            if self._latest_eviction.get(uid) is eviction:
                self._departures.spare(uid)
        return len(eviction.remaining.keys() - eviction.maybe_removed)

    def _forget_if_latest(self, eviction: Eviction, uids: Iterable[str]) -> None:
        for uid in uids:
            if self._latest_eviction.get(uid) is eviction:
                del self._latest_eviction[uid]

    async def _remove_remaining(self, eviction: Eviction) -> None:
        # The result of the announcements is ignored: one member that refuses must not keep the others running.
        await self.announce(eviction)
        await self.remove(eviction, lambda: True)

    async def _withdraw_remaining(self, eviction: Eviction) -> None:
        await for_each(eviction.remaining, partial(self._withdraw, eviction))

    def _start_clean_up(self, eviction: Eviction, send_writes: _CleanUpWrites, give_up_at: float) -> None:
        """If victims remain, call `send_writes` in the background until none does."""
        if eviction.remaining:
            self._start_try(_CleanUp(eviction, send_writes, give_up_at))

    def _start_try(self, clean_up: _CleanUp) -> None:
        self._dispatcher.tasks.start(self._try_clean_up(clean_up), "clean up an eviction")

    async def _try_clean_up(self, clean_up: _CleanUp) -> None:
        eviction = clean_up.eviction
        await clean_up.send_writes(eviction)
        if not eviction.remaining:
            return

        clean_up.failures += 1
        retry_at = self._reader.clock.monotonic() + backoff(clean_up.failures, jitter=lambda: 0.0, limit=RETRY_LIMIT)
        if retry_at >= clean_up.give_up_at:
            self._give_up(eviction)
            return
        serial = next(self._serials)
        self._clean_ups[serial] = clean_up
        self._retries.set(serial, retry_at)

    def _give_up(self, eviction: Eviction) -> None:
        first_victim = next(iter(eviction.remaining.values()))
        self._telemetry.log.error("gave up on an eviction", item=first_victim.title)
        self._spare(eviction)
        self._forget_if_latest(eviction, eviction.remaining)

    def _retry(self, serial: int) -> None:
        self._start_try(self._clean_ups.pop(serial))

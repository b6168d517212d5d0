"""Evicts victim units in two steps: it announces the eviction in each victim's status, then removes the victims.

A *unit* is one item, or all members of a group of disruption mode `all`. For a Pod, the announcement is the condition
`DisruptionTarget`, and the removal is its deletion. `Actuator` and `Resizes` call `begin`, `announce`, `remove` and
`conclude`, in that order.

An eviction can be called off until its first removal may have been applied. The announcements are then withdrawn. After
that removal it is *committed*: the other members of the unit follow, whatever happens to the preemptor. `marks` carries
that across a failover.
"""

from collections.abc import Callable, Iterable
from functools import partial
from itertools import count
from math import inf
from typing import Final

import msgspec

from berth_server.api.ports import ConflictError, KubeError, NotFoundError, ObjectRef, OutcomeUnknownError
from berth_server.objects.frozen import Frozen, Mutable
from berth_server.objects.item import Item
from berth_server.objects.writes import EvictionWrites, Write
from berth_server.placement.context.reader import Reader
from berth_server.placement.context.telemetry import Telemetry
from berth_server.placement.context.timers import Timers
from berth_server.placement.preemption import marks
from berth_server.placement.preemption.departures import BudgetCharge, Departures
from berth_server.placement.writes.dispatcher import Dispatcher, Lane, for_each
from berth_server.placement.writes.reconciler import RETRY_LIMIT
from berth_server.placement.writes.requests import WriteRequest, change_item, is_forbidden, ref_of
from berth_server.queue.backoff import backoff

PROTECTION_SECONDS: Final = 600.0
"""An item whose eviction the API server has refused is not chosen again for this long."""
_LATE_SECONDS: Final = 10.0
"""The margin after its timeout in which a write of unknown outcome is assumed to be still possible."""


class EvictionCause(Frozen):
    """The content of the victims' Events."""

    note: str
    related: ObjectRef | None = None
    decision_id: str = ""


class Eviction(Mutable, eq=False):
    """The eviction of one victim unit. The sets hold UIDs."""

    remaining: dict[str, Item]
    """The items that have yet to be removed, as they were when they were chosen."""
    writes: EvictionWrites
    cause: EvictionCause
    charge: BudgetCharge
    is_unit: bool
    """Whether the items must all go once one has gone."""
    announced: set[str] = msgspec.field(default_factory=set)
    """The items that need no further announcement."""
    touched: set[str] = msgspec.field(default_factory=set)
    """The items on which the announcement may have been written."""
    unsure: set[str] = msgspec.field(default_factory=set)
    """The items whose removal had an unknown outcome."""
    is_committed: bool = False
    """Whether a removal has been applied, or may have been."""
    is_refused: bool = False
    """Whether the API server has forbidden one of the writes."""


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
        self._owners: dict[str, Eviction] = {}
        """The latest eviction of each item, by its UID.

        An earlier one must not withdraw the announcement of a later.
        """
        self._refused: dict[str, float] = {}
        """When the protection of each item ends, by its UID. The dict is ordered by that time."""
        self._retries = timers.deadlines(self._retry)
        self._clean_ups: dict[int, Callable[[], None]] = {}
        """What to retry, by serial number."""
        self._serials = count()
        self._has_resumed = False
        self.uncertain_until = -inf
        """Until when a write of unknown outcome may still be applied."""

    def is_protected(self, uid: str) -> bool:
        """Whether the API server has recently refused to evict the item."""
        return self._refused.get(uid, -inf) > self._reader.clock.monotonic()

    def begin(self, eviction: Eviction) -> None:
        """Treat the victims as leaving. The caller must `conclude` the eviction."""
        self._owners.update(dict.fromkeys(eviction.remaining, eviction))
        self._departures.evicting.update(eviction.remaining)
        self._departures.charge(eviction.charge)

    async def announce(self, eviction: Eviction) -> bool:
        """Write the announcement to the victims that lack it. Return whether all have it now."""
        return await for_each(eviction.remaining.keys() - eviction.announced, partial(self._announce, eviction))

    async def remove(self, eviction: Eviction, is_wanted: Callable[[], bool]) -> bool:
        """Remove the victims, and return whether all are gone. `is_wanted` is asked just before the first write."""
        # The first removal goes alone: if it is refused, the unit is still whole.
        while eviction.remaining and not eviction.is_committed:
            if not await self._remove(eviction, min(eviction.remaining), is_wanted):
                return False
        return await for_each(eviction.remaining, partial(self._remove, eviction))

    def conclude(self, eviction: Eviction) -> int:
        """Complete a committed unit in the background, and call off anything else. Return how many items are spared."""
        now = self._reader.clock.monotonic()
        completes = eviction.is_committed and eviction.is_unit
        spared = 0 if completes else self._spare(eviction)
        if eviction.remaining:
            self._clean_up(eviction, completes=completes, failures=0, until=now + marks.LIFETIME_SECONDS)
        return spared

    def resume(self) -> None:
        """Complete or call off the evictions that the previous leader left. Only the first call has an effect."""
        if self._has_resumed:
            return
        self._has_resumed = True
        for unit in marks.interrupted(self._reader.state, self._reader.clock.wall()):
            # The preemptor is not known any more, so the victims' message says only "preemptor".
            writes = self._reader.kind(unit.items[0]).writes.eviction(None, "preemptor", unit.mark)
            cause = EvictionCause("Preempted with the other members of its group")
            eviction = Eviction({item.uid: item for item in unit.items}, writes, cause, BudgetCharge({}), is_unit=True)
            eviction.announced = {item.uid for item in unit.items if item.eviction_mark}
            eviction.touched = set(eviction.announced)
            eviction.is_committed = unit.is_split
            self._telemetry.log.warning(
                "found an interrupted eviction of a group",
                item=unit.items[0].title,
                members=len(unit.items),
                action="complete" if unit.is_split else "call off",
            )
            self.begin(eviction)
            self.conclude(eviction)

    # --- one write ------------------------------------------------------------------------------------------------

    async def _announce(self, eviction: Eviction, uid: str) -> bool:
        """Announce the eviction to one victim. Return False if the write has failed."""
        is_written, error = await self._send(eviction, uid, eviction.writes.announce)
        if is_written or isinstance(error, OutcomeUnknownError):
            eviction.touched.add(uid)
        if error is None:
            eviction.announced.add(uid)
        return error is None

    async def _remove(self, eviction: Eviction, uid: str, is_wanted: Callable[[], bool] = lambda: True) -> bool:
        """Remove one victim. Return True if it is gone or leaving, and False if it stays for now."""

        def may_remove(item: Item) -> bool:
            return is_wanted() and self._reader.kind(item).eligibility.can_evict(item)

        is_written, error = await self._send(eviction, uid, eviction.writes.remove, may_remove)
        if not (is_written or error) and self._victim(eviction, uid) is not None:
            return False  # `may_remove` has said no, so the victim is spared
        if isinstance(error, OutcomeUnknownError):
            eviction.unsure.add(uid)
            self._commit(eviction)
        # Only "not found" proves that the victim is gone. A conflict usually means that its name now has another UID,
        # but only the watch can confirm that.
        if error is not None and not isinstance(error, NotFoundError):
            return False
        victim = eviction.remaining.pop(uid)
        self._disown(eviction, [uid])
        self._departures.evicted(uid)
        if is_written or uid in eviction.unsure:
            self._commit(eviction)
            self._report(victim, eviction.cause)
        return True

    async def _withdraw(self, eviction: Eviction, uid: str) -> bool:
        """Take the announcement back from one victim. Return False if the write has failed."""

        def is_needed(_: Item) -> bool:
            return uid in eviction.touched and self._owners.get(uid) is eviction

        _, error = await self._send(eviction, uid, eviction.writes.withdraw, is_needed)
        if error is not None:
            return False
        item = self._victim(eviction, uid)
        victim = eviction.remaining.pop(uid)
        self._disown(eviction, [uid])
        if item is None and uid in eviction.unsure:
            self._report(victim, eviction.cause)  # its removal was applied after all
        return True

    def _victim(self, eviction: Eviction, uid: str) -> Item | None:
        """Return the current version of a victim, or None if it no longer needs to be evicted."""
        item = self._reader.state.items.get(uid)
        if item is None or not item.holds_capacity or item.terminating:
            return None
        is_where_chosen = item.assigned_name == eviction.remaining[uid].assigned_name
        return item if is_where_chosen else None

    async def _send(
        self, eviction: Eviction, uid: str, write: Write | None, is_needed: Callable[[Item], bool] = lambda _: True
    ) -> tuple[bool, KubeError | None]:
        """Write to a victim that is still there. Return whether a write has succeeded, and the error if one failed."""

        def desired() -> WriteRequest[int] | None:
            item = self._victim(eviction, uid)
            return change_item(item, write) if item and write and is_needed(item) else None

        title = eviction.remaining[uid].title
        try:
            return await self._dispatcher.send_if_needed(desired, Lane.EVICT), None
        except (ConflictError, NotFoundError) as error:
            return False, error
        except KubeError as error:
            self._telemetry.metrics.eviction_errors.inc()
            self._telemetry.log.warning("a write of an eviction failed", item=title, reason=str(error))
            if isinstance(error, OutcomeUnknownError):
                applied_by = self._reader.clock.monotonic() + error.timeout + _LATE_SECONDS
                self.uncertain_until = max(self.uncertain_until, applied_by)
            elif is_forbidden(error):
                eviction.is_refused = True
                self._protect(uid)
            return False, error

    def _protect(self, uid: str) -> None:
        """Keep an item from being chosen for PROTECTION_SECONDS, and drop the protections that have ended."""
        self._refused.pop(uid, None)  # so that it moves to the end of the dict
        self._refused[uid] = self._reader.clock.monotonic() + PROTECTION_SECONDS
        while not self.is_protected(oldest := next(iter(self._refused))):
            del self._refused[oldest]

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
            if self._owners.get(uid) is eviction:
                self._departures.spare(uid)
        return len(eviction.remaining.keys() - eviction.unsure)

    def _disown(self, eviction: Eviction, uids: Iterable[str]) -> None:
        for uid in uids:
            if self._owners.get(uid) is eviction:
                del self._owners[uid]

    def _clean_up(self, eviction: Eviction, *, completes: bool, failures: int, until: float) -> None:
        """In the background, remove the remaining victims if `completes`, or else withdraw their announcements.

        Failed writes are retried with a backoff up to the monotonic time `until`, when the unit's mark expires.
        """

        async def work() -> None:
            if completes:
                await self.announce(eviction)  # one member that refuses it must not keep the others running
                await self.remove(eviction, lambda: True)
            else:
                await for_each(eviction.remaining, partial(self._withdraw, eviction))
            at = self._reader.clock.monotonic() + backoff(failures + 1, jitter=lambda: 0.0, limit=RETRY_LIMIT)
            if eviction.remaining and at < until:
                again = partial(self._clean_up, eviction, completes=completes, failures=failures + 1, until=until)
                serial = next(self._serials)
                self._clean_ups[serial] = again
                self._retries.set(serial, at)
            elif eviction.remaining:
                self._telemetry.log.error("gave up on an eviction", item=next(iter(eviction.remaining.values())).title)
                self._spare(eviction)
                self._disown(eviction, eviction.remaining)

        self._dispatcher.tasks.start(work(), "clean up an eviction")

    def _retry(self, serial: int) -> None:
        self._clean_ups.pop(serial)()

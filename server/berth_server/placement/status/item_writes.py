"""Remembers the status that each pending item should show, until the reconciler has written it.

An urgent change goes before other texts, and waits only a second after the item's last write. Any other message is
written at most once a minute per item, unless a Runtime Pod has become unavailable or available. Much can happen during
that time: the item may be reserved or bound. So before each try, `needed_write` checks that the status is still true
and still new.
"""

from dataclasses import replace
from functools import partial
from math import inf
from typing import Final

from berth_server.objects.item import Item, Stage
from berth_server.objects.stored_texts import RESERVED_BY_CALLER
from berth_server.placement.context.ingest import Ingest
from berth_server.placement.context.reader import Reader
from berth_server.placement.status.wanted_status import WAITING_FOR_CLAIMS, StatusComparer, WantedStatus, reason_to_show
from berth_server.placement.writes.dispatcher import Lane
from berth_server.placement.writes.reconciler import Reconciler
from berth_server.placement.writes.requests import WriteRequest, note_item
from berth_server.state.kept_places import KeepCause, KeptPlace
from berth_server.state.reservation_records import State
from berth_server.state.reservations import Reservations

STATUS_MESSAGE: Final = "a status message"
"""With an item's UID, the key of its write in the reconciler."""
WITHDRAWN_NOMINATION: Final = KeptPlace("", KeepCause.WITHDRAWN)
"""Stands in the table of kept places for a nomination that has ended, but that the item's status may still show."""
NOTE_PAUSE_SECONDS: Final = 60.0
"""The least time between two messages of an item. An urgent message waits only _URGENT_PAUSE_SECONDS."""
_URGENT_PAUSE_SECONDS: Final = 1.0


class ItemStatusWrites:
    """The unwritten status of each item, and the pace of its writes."""

    def __init__(
        self,
        reader: Reader,
        ingest: Ingest,
        reservations: Reservations,
        reconciler: Reconciler,
        comparer: StatusComparer,
    ) -> None:
        self._reader = reader
        self._ingest = ingest
        self._reservations = reservations
        self._reconciler = reconciler
        self._comparer = comparer
        self.wanted: dict[str, WantedStatus] = {}
        """The status that has yet to be written, by the item's UID. An entry alone schedules no write."""
        self._last_sent_at: dict[str, float] = {}
        """When each item's last message was sent, in monotonic seconds, by UID."""

    def owes_nomination(self, uid: str) -> bool:
        """Whether the item's nomination has changed, and that change has not been written yet."""
        return uid in self.wanted and self.wanted[uid].owes_nomination

    # --- scheduling a write -----------------------------------------------------------------------------------------

    def schedule(self, item: Item) -> None:
        """Write the item's wanted status once the pause after its last message is over."""
        if self._comparer.is_urgent(item, self.wanted[item.uid]):
            lane = Lane.CONDITION
            pause = _URGENT_PAUSE_SECONDS
        elif self._comparer.reports_other_availability(item, self.wanted[item.uid]):
            lane = Lane.STATUS  # one unready Pod can change thousands of messages, which must not delay a first one
            pause = _URGENT_PAUSE_SECONDS
        else:
            lane = Lane.STATUS
            pause = NOTE_PAUSE_SECONDS
        due = self._last_sent_at.get(item.uid, -inf) + pause
        delay = due - self._reader.clock.monotonic()
        self._reconciler.reconcile((STATUS_MESSAGE, item.uid), partial(self.needed_write, item.uid), lane, delay)

    def schedule_without_pause(self, uid: str) -> None:
        """Write the item's wanted status before all ordinary messages."""
        self._reconciler.reconcile((STATUS_MESSAGE, uid), partial(self.needed_write, uid), Lane.URGENT)

    async def write_now(self, uid: str, lane: Lane) -> None:
        """Try once to write the item's wanted status, and wait for the answer."""
        await self._reconciler.confirm((STATUS_MESSAGE, uid), partial(self.needed_write, uid), lane)

    def cancel(self, uid: str) -> None:
        """Drop the item's unwritten status."""
        self.wanted.pop(uid, None)
        self._reconciler.forget((STATUS_MESSAGE, uid))

    def forget(self, uid: str) -> None:
        """Drop the item's unwritten status, and the time of its last message."""
        self.cancel(uid)
        self._last_sent_at.pop(uid, None)

    # --- the write itself -------------------------------------------------------------------------------------------

    def needed_write(self, uid: str) -> WriteRequest[int | None] | None:
        """Return the write that the item needs now, or None. The reconciler calls this before each try.

        Returning a write starts the pause before the item's next message, unless the write changes a nomination.
        """
        item = self._reader.state.items.get(uid)
        wanted = self.wanted.get(uid)
        if item is None or wanted is None:
            return None
        if not self.is_still_true(item, wanted) or not self._comparer.needs_write(item, wanted):
            return None

        if not wanted.owes_nomination:  # the message that follows a nomination must not wait for it
            self._last_sent_at[uid] = self._reader.clock.monotonic()

        nomination = self._reader.state.kept_places.nomination(item)
        nominated_candidate = nomination.candidate if nomination else None
        message = self._comparer.full_message(item, wanted)
        patch = self._reader.kind(item).writes.waiting(item, message, reason_to_show(item, wanted), nominated_candidate)
        return note_item(item, patch).then(partial(self._write_ended, uid, wanted))

    def is_still_true(self, item: Item, wanted: WantedStatus) -> bool:
        """Whether `wanted` still describes the item, which may have been reserved or bound since it was reported."""
        reservation = self._reservations.of_item(item.uid)
        if wanted.reason == WAITING_FOR_CLAIMS:
            return reservation is not None and reservation.state is State.PRE_BINDING
        if wanted.reason == RESERVED_BY_CALLER:
            return reservation is not None and reservation.state.is_unsent
        # A reserved item may be bound at any moment. If the bind fails, the next attempt reports again.
        return reservation is None and item.stage is Stage.PENDING

    def _write_ended(self, uid: str, written: WantedStatus, version: int | None) -> None:
        """Handle the end of a write. `version` is the item's resourceVersion after it."""
        if not version or self.wanted.get(uid) is not written:
            return  # nothing was written, or a newer status is wanted by now
        del self.wanted[uid]

        item = self._reader.state.items.get(uid)
        if item is None or not written.owes_nomination:
            return
        if self._reader.state.kept_places.nomination(item) == WITHDRAWN_NOMINATION:
            # The record hides the old nomination until the watch shows this version of the item.
            self._ingest.put_own(replace(WITHDRAWN_NOMINATION.related(item), version=version))

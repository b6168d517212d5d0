"""Records a caller's reservation in the status of its Pod, from which the next leader takes it over.

`nominatedNodeName` has the Node, as for any slow bind (KEP-5278). The message of the condition PodScheduled has the
rest, as the JSON of a `StoredReservation`. The bind overwrites both. `inheritance` reads them.

The record has the *term*, the seconds that each renewal grants, but not the expiry. So a renewal costs no write. A Run
has no such field, and its reservation is not recorded.
"""

import asyncio
from collections.abc import Sequence
from math import ceil, inf
from typing import Annotated, Final

import msgspec
from msgspec import Meta, Struct

from berth_server.api.requests import MAX_HOLD
from berth_server.groups.model.assembly import members_below
from berth_server.kinds.pod.model.objects import POD
from berth_server.kinds.pod.writes import RECORD_PREFIX, RESERVED_BY_CALLER
from berth_server.objects.assumptions import ReservedDevice
from berth_server.objects.item import Item
from berth_server.placement.binding.pre_bind import NOMINATE_SECONDS
from berth_server.placement.callers.losses import LOSSES, Loss
from berth_server.placement.context.parts import ContextParts
from berth_server.placement.status.reporter import Reporter
from berth_server.placement.writes.dispatcher import for_each
from berth_server.state.cluster import ClusterState
from berth_server.state.reservation_ids import ID_PATTERN
from berth_server.state.reservations import End, Reservation

_HAND_OVER_SECONDS: Final = 3.0
"""How long a shutdown waits for the records that are not written yet."""
_AGAIN_SECONDS: Final = 0.1
"""The pause before a shutdown repeats the writes that have failed."""


class StoredReservation(Struct, frozen=True, omit_defaults=True, rename="camel"):
    """The record of one Pod's reservation. Most fields are those of `Reservation`.

    Replicas of other versions read this during an upgrade, so add only fields that have a default.
    """

    id: Annotated[str, Meta(pattern=ID_PATTERN.pattern)]
    owner: Annotated[str, Meta(min_length=1, max_length=4096)]
    node_uid: str
    created_at: Annotated[int, Meta(ge=0)]
    profile: str = ""
    group_uid: str = ""
    members: Annotated[int, Meta(ge=1)] = 1
    """The number of reservations in its hold: 1, or those of its tree."""
    placed: Annotated[int, Meta(ge=0)] = 0
    """The `placed_members` of its tree. Binds do not change that number, so it shows whether records are missing."""
    term: Annotated[int, Meta(ge=1, le=MAX_HOLD)] = MAX_HOLD
    fingerprint: int | None = None
    """A checksum of the Pod as it was when it last fitted."""
    devices: tuple[ReservedDevice, ...] = ()
    evicted_priority: int | None = None
    """The highest priority that a preemption has evicted for this place, if any."""


class ReservationRecords:
    """Writes and removes records. The reservation of a single Pod that is bound within a second costs no write."""

    def __init__(self, context: ContextParts, reporter: Reporter) -> None:
        self._reader = context.reader
        self._reservations = context.reservations
        self._log = context.telemetry.log
        self._reporter = reporter
        self._due = context.timers.deadlines(self._record)
        """When to record each hold, by `Reservation.key`: the UID of a tree's root, or a single reservation's ID."""

    def store_soon(self, reservation: Reservation) -> None:
        """Record a new or changed reservation in a second, unless it has been bound or has ended by then."""
        if reservation.item.kind == POD:
            self._due.set_earliest(reservation.key, self._reader.clock.monotonic() + NOMINATE_SECONDS)

    async def store_now(self, held: Sequence[Reservation]) -> None:
        """Write the pending records and removals for these reservations now, and wait. A failure is retried later."""
        for key in dict.fromkeys(reservation.key for reservation in held):
            if key in self._due:
                self._due.cancel(key)
                self._record(key)
        # `owed` has the UIDs of the Pods whose nomination is still to be written. `confirm` writes one at once.
        owed = set(self._reporter.owed())
        await for_each([member.item.uid for member in held if member.item.uid in owed], self._reporter.confirm)

    def ended(self, reservation: Reservation, end: End) -> None:
        """Remove the record, and with it the nomination, which would keep the capacity."""
        self._due.cancel(reservation.id)
        # The nomination of a Pod that is preempting is the preemption's, and must stay.
        if not self._reader.state.holds.is_preempting(reservation.item.uid):
            self.withdraw(reservation.item, LOSSES[end], reservation.id)

    def withdraw(self, item: Item, loss: Loss, reservation_id: str = "") -> None:
        """Replace an item's record by the cause of its end."""
        self._reporter.withdraw(item.uid, loss.status_message(reservation_id), "ReservationEnded")

    def _record(self, key: str) -> None:
        """Have the records of the hold with this `Reservation.key` written, unless a bind has been sent."""
        state = self._reader.state
        held = self._reservations.of_key(key)
        if not all(member.item.kind == POD and member.is_callers and member.state.is_unsent for member in held):
            return
        placed = placed_members(state, key)
        for member in held:
            record = StoredReservation(
                id=member.id,
                owner=member.owner,
                node_uid=member.candidate.uid,
                created_at=member.created_at,
                profile=member.profile,
                group_uid=member.group,
                members=len(held),
                placed=placed,
                term=ceil(member.term) or MAX_HOLD,  # a reservation that was made for one bind has the term 0
                fingerprint=member.fingerprint,
                devices=member.devices,
                evicted_priority=member.evicted_priority,
            )
            message = RECORD_PREFIX + msgspec.json.encode(record).decode()
            if not state.items[member.item.uid].message.endswith(message):
                self._reporter.reserved(member.item.uid, member.candidate.name, message, RESERVED_BY_CALLER)

    async def hand_over(self) -> None:
        """Write all pending records and removals, because this process ends. Give up after a few seconds."""
        self._due.pass_time(inf)  # runs `_record` now for all holds that are scheduled
        try:
            async with asyncio.timeout(_HAND_OVER_SECONDS):
                while self._reader.replica.leader and (owed := self._reporter.owed()):
                    await for_each(owed, self._reporter.confirm)
                    await asyncio.sleep(_AGAIN_SECONDS if self._reporter.owed() else 0)
        except TimeoutError:
            self._log.warning("some reservations do not pass to the next leader", pods=len(self._reporter.owed()))


def placed_members(state: ClusterState, root_uid: str) -> int:
    """Count the members of a tree that are assigned or reserved. Without such a tree, return 0."""
    root = state.groups.get(root_uid)
    if root is None:
        return 0
    return sum(state.items[uid].assigned or uid in state.reserved for uid in members_below(state, root))

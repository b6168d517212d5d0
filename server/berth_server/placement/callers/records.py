"""Records a caller's reservation in the status of its Pod, from which the next leader takes it over.

`nominatedNodeName` has the Node, as for any slow bind (KEP-5278). The message of the condition PodScheduled has the
rest, as the JSON of a `StoredReservation`. The bind overwrites both. `restore` reads them.

This module sends nothing itself. It tells the reporter which status a Pod should have. The reporter then owes the Pod a
write until the status is so. Its `confirm` sends an owed write at once.

The reservation of a Run is not recorded, because a Run's status has no field like `nominatedNodeName`.
"""

import asyncio
from collections.abc import Sequence
from math import ceil, inf
from typing import Annotated, Final

import msgspec
from msgspec import Meta, Struct, field

from berth_server.api.requests import MAX_HOLD
from berth_server.groups.model.assembly import members_below
from berth_server.objects.assumptions import ReservedDevice
from berth_server.objects.candidate import POD
from berth_server.objects.item import Item
from berth_server.objects.stored_texts import RESERVED_BY_CALLER, reservation_message
from berth_server.placement.binding.pre_bind import NOMINATE_SECONDS
from berth_server.placement.callers.end_causes import END_CAUSES, EndCause
from berth_server.placement.context.parts import ContextParts
from berth_server.placement.status.reporter import PendingStatusReporter
from berth_server.placement.writes.dispatcher import for_each
from berth_server.state.cluster import ClusterState
from berth_server.state.reservation_records import ID_PATTERN, End, Reservation

_HAND_OVER_SECONDS: Final = 3.0
"""How long a shutdown waits for the records that are not written yet."""
_RETRY_PAUSE_SECONDS: Final = 0.1
"""The pause before a shutdown repeats the writes that have failed."""


class StoredReservation(Struct, frozen=True, omit_defaults=True, rename="camel"):
    """The record of one Pod's reservation.

    Replicas of other versions read this during an upgrade, so add only fields that have a default.
    """

    id: Annotated[str, Meta(pattern=ID_PATTERN.pattern)]
    """The reservation's ID, which the caller goes on using with the next leader."""
    owner: Annotated[str, Meta(min_length=1, max_length=4096)]
    """The caller that may renew and bind the reservation."""
    node_uid: str
    """The Pod's `nominatedNodeName` has the Node's name. The UID reveals a Node that was recreated under that name."""
    created_at: Annotated[int, Meta(ge=0)]
    """In wall microseconds. It is the same for all records of a hold."""
    profile: str = ""
    """The profile whose filters check the reservation."""
    group_uid: str = ""
    """The UID of the root of the Pod's tree, or empty if the Pod was reserved alone."""
    members: Annotated[int, Meta(ge=1)] = 1
    """The number of reservations in its hold: 1, or those of its tree."""
    placed: Annotated[int, Meta(ge=0)] = 0
    """The `placed_members` of its tree. Binds do not change that number, so it shows whether records are missing."""
    ttl: Annotated[int, Meta(ge=1, le=MAX_HOLD)] = field(default=MAX_HOLD, name="term")
    """The seconds that each renewal grants. The expiry is not stored, so that a renewal costs no write."""
    fingerprint: int | None = None
    """A checksum of the Pod as it was when it last fitted."""
    devices: tuple[ReservedDevice, ...] = ()
    """The devices that were chosen for the Pod's claims. The caller may have prepared them."""
    evicted_priority: int | None = None
    """The highest priority that a preemption has evicted for this place, if any."""


class ReservationRecords:
    """Writes and removes records.

    A record is written at one of three times:

    - `store_soon`: a second after the reservation has begun or changed. So a Pod that is bound at once costs no write.
    - `store_now`: when the next step depends on the record, as does the first bind of a gang.
    - `hand_over`: when this process shuts down.

    If the reservation ends without a bind, `withdraw` replaces the record by the cause.
    """

    def __init__(self, context: ContextParts, reporter: PendingStatusReporter) -> None:
        self._reader = context.reader
        self._reservations = context.reservations
        self._log = context.telemetry.log
        self._reporter = reporter
        self._due_records = context.timers.deadlines(self._ask_reporter_to_store)
        """When to record each hold, by `Reservation.hold_id`."""

    def store_soon(self, reservation: Reservation) -> None:
        """Record a new or changed reservation in a second, unless it has been bound or has ended by then."""
        if reservation.item.kind == POD:
            self._due_records.set_earliest(reservation.hold_id, self._reader.clock.monotonic() + NOMINATE_SECONDS)

    async def store_now(self, reservations: Sequence[Reservation]) -> None:
        """Write the pending records and removals for these reservations now, and wait. A failure is retried later."""
        hold_ids = dict.fromkeys(reservation.hold_id for reservation in reservations)
        for hold_id in hold_ids:
            if hold_id in self._due_records:
                self._due_records.cancel(hold_id)
                self._ask_reporter_to_store(hold_id)

        owed_uids = set(self._reporter.uids_owed_a_write())
        uids_to_write = [reservation.item.uid for reservation in reservations if reservation.item.uid in owed_uids]
        await for_each(uids_to_write, self._reporter.confirm)

    def reservation_ended(self, reservation: Reservation, end: End) -> None:
        """Remove the record, and with it the nomination, which would keep the capacity."""
        self._due_records.cancel(reservation.id)
        # The nomination of a Pod that is preempting is the preemption's, and must stay.
        if not self._reader.state.kept_places.is_preempting(reservation.item.uid):
            self.withdraw(reservation.item, END_CAUSES[end], reservation.id)

    def withdraw(self, item: Item, end_cause: EndCause, reservation_id: str = "") -> None:
        """Replace an item's record by the cause of its end."""
        self._reporter.withdraw(item.uid, end_cause.status_message(reservation_id), "ReservationEnded")

    async def hand_over(self) -> None:
        """Write all pending records and removals, because this process ends. Give up after a few seconds."""
        self._due_records.run_expired_timers(inf)  # makes all scheduled records due now
        try:
            async with asyncio.timeout(_HAND_OVER_SECONDS):
                await self._send_owed_writes()
        except TimeoutError:
            self._log.warning(
                "some reservations do not pass to the next leader", pods=len(self._reporter.uids_owed_a_write())
            )

    async def _send_owed_writes(self) -> None:
        """Send the reporter's pending writes until none is left, or this replica no longer leads."""
        while self._reader.replica.leader:
            owed_uids = self._reporter.uids_owed_a_write()
            if not owed_uids:
                return
            await for_each(owed_uids, self._reporter.confirm)
            some_have_failed = bool(self._reporter.uids_owed_a_write())
            await asyncio.sleep(_RETRY_PAUSE_SECONDS if some_have_failed else 0)

    def _ask_reporter_to_store(self, hold_id: str) -> None:
        """Have the reporter write the records of the hold with this `Reservation.hold_id`."""
        state = self._reader.state
        members = self._reservations.of_hold(hold_id)
        if not all(_can_be_recorded(member) for member in members):
            return

        placed_count = placed_members(state, hold_id)
        for member in members:
            message = _record_as_message(member, hold_size=len(members), placed_count=placed_count)
            is_already_written = state.items[member.item.uid].message.endswith(message)
            if not is_already_written:
                self._reporter.reserved(member.item.uid, member.candidate.name, message, RESERVED_BY_CALLER)


def _can_be_recorded(reservation: Reservation) -> bool:
    """Whether this is a caller's reservation of a Pod, whose bind has not been sent."""
    return reservation.item.kind == POD and reservation.is_callers and reservation.state.is_unsent


def _record_as_message(reservation: Reservation, *, hold_size: int, placed_count: int) -> str:
    record = StoredReservation(
        id=reservation.id,
        owner=reservation.owner,
        node_uid=reservation.candidate.uid,
        created_at=reservation.created_at,
        profile=reservation.profile,
        group_uid=reservation.group,
        members=hold_size,
        placed=placed_count,
        ttl=ceil(reservation.ttl) or MAX_HOLD,  # a reservation that was made for one bind has the TTL 0
        fingerprint=reservation.fingerprint,
        devices=reservation.devices,
        evicted_priority=reservation.evicted_priority,
    )
    return reservation_message(msgspec.json.encode(record).decode())


def placed_members(state: ClusterState, root_uid: str) -> int:
    """Count the members of a tree that are assigned or reserved. Without such a tree, return 0."""
    root = state.groups.get(root_uid)
    if root is None:
        return 0
    count = 0
    for uid in members_below(state, root):
        if state.items[uid].assigned or uid in state.reserved:
            count += 1
    return count

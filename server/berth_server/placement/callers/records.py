"""Records a caller's reservation in the status of its Pod, from which the next leader takes it over.

`nominatedNodeName` has the Node, as for any slow bind (KEP-5278), and the message of PodScheduled has the rest. The
binding overwrites both. The term is written, but renewals are not. A Run has no such field.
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
_AGAIN_SECONDS: Final = 0.1


class StoredReservation(Struct, frozen=True, omit_defaults=True, rename="camel"):
    """Replicas of other versions read this during an upgrade, so add only fields that have a default."""

    id: Annotated[str, Meta(pattern=ID_PATTERN.pattern)]
    owner: Annotated[str, Meta(min_length=1, max_length=4096)]
    node_uid: str
    created_at: Annotated[int, Meta(ge=0)]
    profile: str = ""
    group_uid: str = ""
    members: Annotated[int, Meta(ge=1)] = 1
    """The size of the hold."""
    placed: Annotated[int, Meta(ge=0)] = 0
    """The `placed_members` of its tree. Binds do not change that number."""
    term: Annotated[int, Meta(ge=1, le=MAX_HOLD)] = MAX_HOLD
    fingerprint: int | None = None
    devices: tuple[ReservedDevice, ...] = ()
    evicted_priority: int | None = None


class ReservationRecords:
    """Writes and removes records. The reservation of a single Pod that is bound within a second costs no write."""

    def __init__(self, context: ContextParts, reporter: Reporter) -> None:
        self._reader = context.reader
        self._reservations = context.reservations
        self._log = context.telemetry.log
        self._reporter = reporter
        self._due = context.timers.deadlines(self._record)
        """By `Reservation.key`."""

    def store_soon(self, reservation: Reservation) -> None:
        """Record a new or changed reservation if it lasts."""
        if reservation.item.kind == POD:
            self._due.set_earliest(reservation.key, self._reader.clock.monotonic() + NOMINATE_SECONDS)

    async def store_now(self, held: Sequence[Reservation]) -> None:
        """Write what the status of these reservations' items lacks, and wait. A failed write is retried later."""
        for key in dict.fromkeys(reservation.key for reservation in held):
            if key in self._due:
                self._due.cancel(key)
                self._record(key)
        owed = set(self._reporter.owed())
        await for_each([one.item.uid for one in held if one.item.uid in owed], self._reporter.confirm)

    def ended(self, reservation: Reservation, end: End) -> None:
        """Remove the record, and with it the nomination, which would keep the capacity."""
        self._due.cancel(reservation.id)
        if not self._reader.state.holds.is_preempting(reservation.item.uid):
            self.withdraw(reservation.item, LOSSES[end], reservation.id)

    def withdraw(self, item: Item, loss: Loss, reservation_id: str = "") -> None:
        """Replace an item's record by the cause of its end."""
        self._reporter.withdraw(item.uid, loss.status_message(reservation_id), "ReservationEnded")

    def _record(self, key: str) -> None:
        state = self._reader.state
        held = self._reservations.of_key(key)
        if not all(one.item.kind == POD and one.is_callers and one.state.is_unsent for one in held):
            return
        placed = placed_members(state, key)
        for one in held:
            record = StoredReservation(
                id=one.id,
                owner=one.owner,
                node_uid=one.candidate.uid,
                created_at=one.created_at,
                profile=one.profile,
                group_uid=one.group,
                members=len(held),
                placed=placed,
                term=ceil(one.term) or MAX_HOLD,
                fingerprint=one.fingerprint,
                devices=one.devices,
                evicted_priority=one.evicted_priority,
            )
            message = RECORD_PREFIX + msgspec.json.encode(record).decode()
            if not state.items[one.item.uid].message.endswith(message):
                self._reporter.reserved(one.item.uid, one.candidate.name, message, RESERVED_BY_CALLER)

    async def hand_over(self) -> None:
        """Write what is still owed, because this process ends."""
        self._due.pass_time(inf)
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

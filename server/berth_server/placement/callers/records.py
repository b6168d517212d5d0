"""Records a caller's reservation in the status of its Pod, from which the next leader takes it over.

`nominatedNodeName` has the Node, as for any slow bind (KEP-5278), and the message of PodScheduled has the rest. The
binding overwrites both. Renewals are not written, so the next leader grants the longest term. A Run has no such field.
"""

import asyncio
from collections import defaultdict
from collections.abc import Sequence
from math import inf
from typing import Annotated, Final

import msgspec
from msgspec import Struct

from berth_server.api.errors import PlacementError
from berth_server.api.requests import MAX_HOLD
from berth_server.framework.contracts import PluginError
from berth_server.kinds.pod.model.objects import POD
from berth_server.objects.item import Item
from berth_server.placement.binding.pre_bind import NOMINATE_SECONDS
from berth_server.placement.callers.losses import LOSSES, NEW_LEADER, Loss, Losses
from berth_server.placement.context.parts import ContextParts
from berth_server.placement.cycle.reserve import cycle_of, invalidity
from berth_server.placement.status.reporter import RESERVED_BY_CALLER, Reporter
from berth_server.placement.writes.dispatcher import for_each
from berth_server.state.reservations import End, Reservation

_PREFIX: Final = "a controller has reserved its Node: "
_HAND_OVER_SECONDS: Final = 3.0
_AGAIN_SECONDS: Final = 0.1


class _Stored(Struct, frozen=True, omit_defaults=True, rename="camel"):
    """Replicas of other versions read this during an upgrade, so add only fields that have a default."""

    id: str
    owner: str
    node_uid: str
    created_at: Annotated[int, msgspec.Meta(ge=0, lt=2**55)]
    profile: str = ""
    group_uid: str = ""
    members: int = 1


class ReservationRecords:
    """A reservation that is bound within NOMINATE_SECONDS costs no write. Not thread-safe."""

    def __init__(self, context: ContextParts, reporter: Reporter, losses: Losses) -> None:
        self._reader, self._ingest, self._reservations = context.reader, context.ingest, context.reservations
        self._log = context.telemetry.log
        self._reporter = reporter
        self._losses = losses
        self._due = context.timers.deadlines(self._record)
        """By the ID of a reservation, or the UID of the root of its tree."""
        self._has_taken_over = False

    def began(self, reservation: Reservation) -> None:
        """Record the reservation if it lasts."""
        if reservation.item.kind == POD:
            self._due.set(_key(reservation), self._reader.clock.monotonic() + NOMINATE_SECONDS)

    def ended(self, reservation: Reservation, end: End) -> None:
        """Remove the record, and with it the nomination, which would keep the capacity."""
        self._due.cancel(reservation.id)
        if not self._reader.state.holds.is_preempting(reservation.item.uid):
            self._withdraw(reservation.item, LOSSES[end])

    def _withdraw(self, item: Item, loss: Loss) -> None:
        self._reporter.withdraw(item.uid, f"its reservation has ended: {loss.clause}", "ReservationEnded")

    def _record(self, key: str) -> None:
        alone = self._reservations.get(key)
        held = [alone] if alone else self._reservations.of_group(key)
        if not all(one.item.kind == POD and one.is_callers and one.state.is_unsent for one in held):
            return
        for one in held:
            stored = _Stored(one.id, one.owner, one.candidate.uid, one.created_at, one.profile, one.group, len(held))
            message = _PREFIX + msgspec.json.encode(stored).decode()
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

    def take_over(self) -> None:
        """Restore the recorded reservations once, before this replica decides anything as the leader."""
        if self._has_taken_over or not (self._reader.replica.leader and self._ingest.synced):
            return
        self._has_taken_over = True
        holds: defaultdict[tuple[int, str, str], list[tuple[Item, _Stored]]] = defaultdict(list)
        for item in map(self._reader.state.items.__getitem__, sorted(self._reader.state.holds.nominees())):
            if self._reader.kind(item).eligibility.is_ours(item) and (stored := _stored(item)):
                holds[stored.created_at, stored.owner, stored.group_uid or item.uid].append((item, stored))
        # All are in place before any is checked, because one may be the affinity target of another. If two no longer
        # fit together, the older one had ended, and goes.
        for reservation in [held for key in sorted(holds) for held in self._restore(holds[key])]:
            if self._reservations.get(reservation.id):
                self._check(reservation)
        self._ingest.flush_events()

    def _restore(self, members: Sequence[tuple[Item, _Stored]]) -> list[Reservation]:
        state, until, held = self._reader.state, self._reader.clock.monotonic() + MAX_HOLD, list[Reservation]()
        ids, first = {stored.id for _, stored in members}, members[0][1]
        is_copy = any(map(self._reservations.get, ids)) or self._reservations.of_group(first.group_uid)
        if is_copy or not len(ids) == len(members) == first.members:
            for item, _ in members:
                self._withdraw(item, NEW_LEADER)
            return []
        for item, stored in members:
            candidate = state.candidate_named(item.pool, item.nominated)
            if candidate is not None and candidate.uid == stored.node_uid:
                terms = stored.owner, "", until, stored.created_at, stored.profile
                held.append(Reservation(stored.id, item, candidate, *terms, group=stored.group_uid))
        if len(held) < len(members):
            self._losses.ended([*ids, first.group_uid], first.owner, End.CANDIDATE_GONE)
            for item, _ in members:
                self._withdraw(item, LOSSES[End.CANDIDATE_GONE])
            return []
        self._reservations.inherit(held)
        self._due.cancel(_key(held[0]))
        return held

    def _check(self, reservation: Reservation) -> None:
        """Run the filters, and choose the volumes and devices again."""
        try:
            if (invalid := invalidity(self._reader, reservation)) is not None:
                self._reservations.drop(reservation, invalid[0])
                return
            cycle = cycle_of(self._reader, reservation)
            row = cycle.view.columns.row_of_uid[reservation.candidate.uid]
            self._reader.state.assume(reservation.item.uid, cycle.reserve(row))
        except (PluginError, PlacementError):  # the upgrade may have removed its profile
            self._reservations.drop(reservation, End.REJECTED)


def _key(reservation: Reservation) -> str:
    return reservation.group or reservation.id


def _stored(item: Item) -> _Stored | None:
    try:
        return msgspec.json.decode(item.message.partition(_PREFIX)[2], type=_Stored)
    except msgspec.DecodeError:
        return None

"""Restores the callers' reservations that the previous leader has stored in the status of their Pods.

`records` writes them, one for each Pod. A new leader reads them once, before it decides anything:

1. Collect the records into holds: that of one Pod, or those of one tree.
2. Reserve each hold whose records are complete, and whose Nodes still exist.
3. Run the filters on each reservation, and choose its volumes and devices again.

Any user who can update a Pod's status can forge a record. So Berth checks each record like any other reservation, with
the priority and the group of its own Pod.
"""

from collections import defaultdict
from collections.abc import Sequence
from typing import Final

import msgspec

from berth_server.api.errors import PlacementError
from berth_server.framework.contracts import PluginError
from berth_server.kinds.pod.devices.reserved import devices_in, reserve_preferring
from berth_server.kinds.pod.writes import RECORD_PREFIX
from berth_server.objects.clock import SECOND
from berth_server.objects.item import Item
from berth_server.placement.callers.losses import LOSSES, NEW_LEADER, Losses
from berth_server.placement.callers.records import ReservationRecords, StoredReservation, placed_members
from berth_server.placement.context.parts import ContextParts
from berth_server.placement.cycle.loss_causes import device_loss
from berth_server.placement.cycle.validity import cycle_of, fingerprint_of, invalidity, strength
from berth_server.placement.groups.trees import Trees
from berth_server.state.reservations import EXTENDER, End, Reservation

RETURN_SECONDS: Final = 10.0
"""How long a caller may take to find a new leader, or to repeat its wait."""
_MOST_CLOCK_SKEW: Final = 3600 * SECOND
"""By how much the clock of the previous leader may have been ahead."""
_Members = Sequence[tuple[Item, StoredReservation]]
"""The Pods of one hold, each with its record."""


class Inheritance:
    """Takes over from the last leader. Afterwards each record has a reservation, or is being removed from its Pod."""

    def __init__(self, context: ContextParts, records: ReservationRecords, losses: Losses) -> None:
        self._reader = context.reader
        self._ingest = context.ingest
        self._reservations = context.reservations
        self._log = context.telemetry.log
        self._records = records
        self._losses = losses

    def restore(self) -> None:
        """Restore all holds before any is checked, because one may be the affinity target of another."""
        reader = self._reader
        reservations = self._reservations
        holds = [held for root, members in self._recorded() if (held := self._inherit(root, members))]
        # The hold that would win a conflict, as by its priority, goes first, because it also chooses its devices first.
        holds.sort(key=lambda held: strength(reader, reservations, held), reverse=True)
        for held in holds:
            for reservation in held:
                if reservations.get(reservation.id):  # an earlier check may have ended it
                    self._check(reservation)
        self._ingest.flush_events()

    def _recorded(self) -> list[tuple[str, _Members]]:
        """Return (the UID of the tree's root or "", members) for each stored hold.

        The highest priority comes first, and then the newest. If two have the same ID or tree, only the first is
        restored.
        """
        state = self._reader.state
        trees = Trees(self._reader)
        # By (UID of the root, UID of the queue key, owner, creation time), which the records of one hold share.
        holds: defaultdict[tuple[str, str, str, int], list[tuple[Item, StoredReservation]]] = defaultdict(list)
        # A record comes with a `nominatedNodeName`, so only the nominated items can have one.
        for item in [state.items[uid] for uid in sorted(state.holds.nominees())]:
            if record := self._record_of(item):
                root = trees.root_of_member(item) if record.group_uid else None
                root_uid = root.uid if root else ""
                # A declared gang may have another UID on this replica. The caller still uses the old one.
                self._ingest.declared.add_alias(item, record.group_uid, root_uid)
                holds[root_uid, root_uid or item.uid, record.owner, record.created_at].append((item, record))

        def precedence(hold: tuple[str, _Members]) -> tuple[int, int]:
            _, members = hold
            item, record = members[0]
            return state.groups.priority_of(item), record.created_at

        return sorted(((root, members) for (root, *_), members in holds.items()), key=precedence, reverse=True)

    def _record_of(self, item: Item) -> StoredReservation | None:
        """Return the record in an item's status, or None. A malformed record is removed."""
        if RECORD_PREFIX not in item.message or not self._reader.kind(item).eligibility.is_ours(item):
            return None
        try:
            _, _, text = item.message.partition(RECORD_PREFIX)
            record = msgspec.json.decode(text, type=StoredReservation)
        except (msgspec.DecodeError, RecursionError) as error:
            fault = str(error)
        else:
            fault = _fault_of(record, self._reader.clock.wall())
            if not fault:
                return record
        self._log.warning("refused a malformed record of a reservation", item=item.title, reason=fault)
        self._records.withdraw(item, NEW_LEADER)  # the status then says that it did not pass to the new leader
        return None

    def _inherit(self, root: str, members: _Members) -> list[Reservation]:
        """Reserve all members of a stored hold, without running the filters. If one fails, remove all its records."""
        if not self._is_whole(root, [record for _, record in members]):
            for item, _ in members:
                self._records.withdraw(item, NEW_LEADER)
            return []
        held = [reservation for item, record in members if (reservation := self._reservation(item, record, root))]
        if len(held) < len(members):
            for item, record in members:
                self._losses.ended(record.id, root, record.owner, End.CANDIDATE_GONE)
                self._records.withdraw(item, LOSSES[End.CANDIDATE_GONE], record.id)
            return []
        self._reservations.inherit(held)
        return held

    def _is_whole(self, root: str, records: Sequence[StoredReservation]) -> bool:
        """Whether a stored hold is complete, and does not repeat the ID or the tree of one that is restored already.

        It is complete if each member has a record, or has been bound since. The previous leader may have crashed after
        it had stored only a part of a gang.
        """
        ids = {record.id for record in records}
        repeats_id = len(ids) < len(records) or any(map(self._reservations.get, ids))
        if repeats_id or self._reservations.of_group(root):
            return False
        # Each record says how many reservations its hold had, and how many members were assigned or reserved in all.
        size = max(record.members for record in records)
        placed_then = max(size, *(record.placed for record in records))
        return len(records) == size or len(records) + placed_members(self._reader.state, root) >= placed_then

    def _reservation(self, item: Item, record: StoredReservation, root: str) -> Reservation | None:
        """Build the reservation of a record. Return None if the Node is gone, or was recreated under the same name."""
        candidate = self._reader.state.candidate_named(item.pool, item.nominated)
        if candidate is None or candidate.uid != record.node_uid:
            return None
        return Reservation(
            record.id,
            item,
            candidate,
            owner=record.owner,
            attempt_id="",
            held_until=self._reader.clock.monotonic() + max(record.term, RETURN_SECONDS),
            created_at=record.created_at,
            profile=record.profile,
            group=root,
            term=record.term,
            # A checksum of the item as it was when it last fitted. A record may lack it.
            fingerprint=fingerprint_of(item) if record.fingerprint is None else record.fingerprint,
            is_inherited=True,
            devices=record.devices,
            evicted_priority=record.evicted_priority,
        )

    def _check(self, reservation: Reservation) -> None:
        """End an inherited reservation unless it still fits, with the same devices."""
        try:
            invalid = invalidity(self._reader, self._reservations, reservation)
            end = invalid.end if invalid else self._assume_claims(reservation)
        except (PluginError, PlacementError):  # the upgrade may have removed its profile
            end = End.REJECTED
        if end is None:
            reservation.fingerprint = fingerprint_of(reservation.item)
        else:
            self._reservations.drop(reservation, end)

    def _assume_claims(self, reservation: Reservation) -> End | None:
        """Choose the volumes and devices again. Return how the reservation must end, or None if it stays.

        The caller may have prepared the recorded devices, so no others will do.
        """
        cycle = cycle_of(self._reader, reservation)
        row = cycle.view.columns.row_of_uid[reservation.candidate.uid]
        assumed = reserve_preferring(cycle, row, reservation.devices)
        devices = devices_in(assumed)
        has_recorded_devices = {device.id for device in reservation.devices} <= {device.id for device in devices}
        if not has_recorded_devices:
            # Either a device is gone or tainted, or another item has it now.
            return device_loss(cycle.view, reservation) or End.CROWDED
        reservation.devices = devices
        self._reader.state.assume(reservation.item.uid, assumed)
        return None


def _fault_of(record: StoredReservation, wall: int) -> str:
    """Return why a decoded record cannot be genuine, or ""."""
    if record.created_at > wall + _MOST_CLOCK_SKEW:
        return "createdAt is in the future"
    return "its owner is no caller" if record.owner == EXTENDER else ""

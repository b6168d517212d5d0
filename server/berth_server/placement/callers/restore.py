"""Restores the callers' reservations that the previous leader has stored in the status of their Pods.

A new leader does this once, before it decides anything:

1. Read the stored holds. A hold is the reservation of one Pod, or those of one tree, with a record for each Pod.
2. Reserve each hold whose records are complete, and whose Nodes still exist.
3. Run the filters on each reservation, and choose its volumes and devices again. The devices must be the recorded ones.

A hold that fails a step loses its records, and the status of its Pods tells the caller why.

Any user who can update a Pod's status can forge a record. So Berth checks each record like any other reservation, with
the priority and the group of its own Pod.
"""

from collections import defaultdict
from collections.abc import Sequence
from functools import partial
from typing import Final, NamedTuple

import msgspec

from berth_server.api.errors import PlacementError
from berth_server.framework.extension_points import PluginError
from berth_server.kinds.pod.devices.reserved import devices_in, reserve_preferring
from berth_server.objects.clock import SECOND
from berth_server.objects.frozen import Frozen
from berth_server.objects.item import Item
from berth_server.objects.stored_texts import reservation_in
from berth_server.placement.callers.end_causes import END_CAUSES, NEW_LEADER, EndCauses
from berth_server.placement.callers.records import ReservationRecords, StoredReservation, placed_members
from berth_server.placement.context.parts import ContextParts
from berth_server.placement.cycle.validity import cycle_of, device_loss, fingerprint_of, keep_order, revalidate
from berth_server.placement.groups.trees import Trees
from berth_server.state.reservation_records import EXTENDER, End, Reservation

RETURN_SECONDS: Final = 10.0
"""How long a caller may take to find a new leader, or to repeat its wait."""

_MOST_CLOCK_SKEW: Final = 3600 * SECOND
"""By how much the clock of the previous leader may have been ahead."""


class RecordedPod(Frozen):
    """A Pod, and the record in its status."""

    item: Item
    record: StoredReservation


class StoredHold(Frozen):
    """The Pods of one hold that have a record."""

    root_uid: str
    """The UID of the root of their tree, or "" for a single Pod."""
    pods: Sequence[RecordedPod]


class ReservationRestorer:
    """Takes over from the last leader. Afterwards each record has a reservation, or is being removed from its Pod."""

    def __init__(self, context: ContextParts, records: ReservationRecords, end_causes: EndCauses) -> None:
        self._reader = context.reader
        self._ingest = context.ingest
        self._reservations = context.reservations
        self._stored_holds = StoredHoldReader(context, records)
        self._records = records
        self._end_causes = end_causes

    def restore(self) -> None:
        """Reserve all holds before any is checked, because one may be the affinity target of another."""
        restored_holds = []
        for stored_hold in self._stored_holds.read_holds():
            reservations = self._reserve_hold(stored_hold)
            if reservations:
                restored_holds.append(reservations)

        # The hold that would win a conflict, as by its priority, goes first, because it also chooses its devices first.
        restored_holds.sort(key=partial(keep_order, self._reader, self._reservations), reverse=True)
        for reservations in restored_holds:
            for reservation in reservations:
                if self._reservations.get(reservation.id) is not None:  # an earlier check may have ended it
                    self._keep_or_drop(reservation)
        self._ingest.flush_events()

    # --- reserving ------------------------------------------------------------------------------------------------

    def _reserve_hold(self, hold: StoredHold) -> list[Reservation]:
        """Reserve all Pods of a hold, without running the filters. If that is impossible, remove all its records."""
        if self._is_duplicate(hold) or not self._is_complete(hold):
            for pod in hold.pods:
                self._records.withdraw(pod.item, NEW_LEADER)
            return []

        reservations = []
        for pod in hold.pods:
            reservation = self._build_reservation(pod, hold.root_uid)
            if reservation is None:
                self._report_node_gone(hold)
                return []
            reservations.append(reservation)
        self._reservations.inherit(reservations)
        return reservations

    def _is_duplicate(self, hold: StoredHold) -> bool:
        """Whether the hold uses an ID twice, or has the ID or the tree of a hold that is already restored."""
        ids = {pod.record.id for pod in hold.pods}
        if len(ids) < len(hold.pods):
            return True
        if any(self._reservations.get(reservation_id) for reservation_id in ids):
            return True
        return bool(self._reservations.of_group(hold.root_uid))

    def _is_complete(self, hold: StoredHold) -> bool:
        """Whether each Pod of the hold has a record, or has been bound since.

        Suppose that a hold of 4 has only 3 records. If the fourth member is bound, the bind has removed its record, and
        the 3 are restored. If not, the previous leader has crashed while it stored the hold, and the 3 are no gang.

        To tell these apart, each record has the number of the tree's members that are assigned or reserved. A bind
        leaves that number unchanged, so a complete hold must reach it again once it is restored.
        """
        record_count = len(hold.pods)
        hold_size = max(pod.record.members for pod in hold.pods)
        if record_count == hold_size:
            return True

        recorded_placed = max(pod.record.placed for pod in hold.pods)
        placed_before = max(hold_size, recorded_placed)
        placed_if_restored = record_count + placed_members(self._reader.state, hold.root_uid)
        return placed_if_restored >= placed_before

    def _build_reservation(self, pod: RecordedPod, root_uid: str) -> Reservation | None:
        """Build the reservation of a record. Return None if the Node is gone, or was recreated under the same name."""
        item = pod.item
        record = pod.record
        candidate = self._reader.state.candidate_named(item.pool, item.nominated)
        if candidate is None or candidate.uid != record.node_uid:
            return None
        return Reservation(
            record.id,
            item,
            candidate,
            owner=record.owner,
            attempt_id="",
            # A record has no expiry. So grant a whole TTL, and at least the time that the caller needs to come back.
            held_until=self._reader.clock.monotonic() + max(record.ttl, RETURN_SECONDS),
            created_at=record.created_at,
            profile=record.profile,
            group=root_uid,
            ttl=record.ttl,
            # A checksum of the item as it was when it last fitted. A record may lack it.
            fingerprint=fingerprint_of(item) if record.fingerprint is None else record.fingerprint,
            is_inherited=True,
            devices=record.devices,
            evicted_priority=record.evicted_priority,
        )

    def _report_node_gone(self, hold: StoredHold) -> None:
        """Remember the cause for the caller's next call, and replace each record by it."""
        for pod in hold.pods:
            self._end_causes.ended(pod.record.id, hold.root_uid, pod.record.owner, End.CANDIDATE_GONE)
            self._records.withdraw(pod.item, END_CAUSES[End.CANDIDATE_GONE], pod.record.id)

    # --- checking -------------------------------------------------------------------------------------------------

    def _keep_or_drop(self, reservation: Reservation) -> None:
        """End an inherited reservation unless it still fits, with the same devices."""
        try:
            invalid = revalidate(self._reader, self._reservations, reservation)
            end = invalid.end if invalid else self._choose_claims_again(reservation)
        except (PluginError, PlacementError):  # for example, an upgrade has removed the reservation's profile
            end = End.REJECTED

        if end is None:
            # The item fits as it is now, so a later conflict must not be blamed on a change before this check.
            reservation.fingerprint = fingerprint_of(reservation.item)
        else:
            self._reservations.drop(reservation, end)

    def _choose_claims_again(self, reservation: Reservation) -> End | None:
        """Choose the volumes and devices again. Return how the reservation must end, or None if it stays.

        The caller may have prepared the recorded devices, so no others will do.
        """
        cycle = cycle_of(self._reader, reservation)
        row = cycle.view.columns.row_of_uid[reservation.candidate.uid]
        assumed = reserve_preferring(cycle, row, reservation.devices)
        chosen_devices = devices_in(assumed)

        recorded_ids = {device.id for device in reservation.devices}
        chosen_ids = {device.id for device in chosen_devices}
        if not recorded_ids.issubset(chosen_ids):
            # Either a device is gone or tainted, or another item has it now.
            return device_loss(cycle.view, reservation) or End.CROWDED

        # Only now do the chosen volumes and devices count as taken.
        reservation.devices = chosen_devices
        self._reader.state.assume(reservation.item.uid, assumed)
        return None


class _HoldIdentity(NamedTuple):
    """What the records of one hold have in common."""

    root_uid: str
    entry_uid: str
    """The UID of the root, or of the single Pod."""
    owner: str
    created_at: int


class StoredHoldReader:
    """Collects the records that `records` has written into holds. Removes malformed ones, which may be forged."""

    def __init__(self, context: ContextParts, records: ReservationRecords) -> None:
        self._reader = context.reader
        self._ingest = context.ingest
        self._trees = Trees(context.reader)
        self._log = context.telemetry.log
        self._records = records

    def read_holds(self) -> list[StoredHold]:
        """Return all stored holds. The highest priority comes first, and then the newest."""
        state = self._reader.state
        # A record comes with a `nominatedNodeName`, so only the nominated items can have one.
        nominated_items = [state.items[uid] for uid in sorted(state.kept_places.nominees())]

        pods_by_hold: defaultdict[_HoldIdentity, list[RecordedPod]] = defaultdict(list)
        for item in nominated_items:
            record = self._read_record(item)
            if record is None:
                continue
            root_uid = self._root_uid_of(item, record)
            # A gang that is declared by labels has no PodGroup. Berth derives its UID from the workload that it sees
            # first, so this replica may have another UID for it. The caller still uses the old one.
            self._ingest.declared.add_alias(item, record.group_uid, root_uid)
            identity = _HoldIdentity(root_uid, root_uid or item.uid, record.owner, record.created_at)
            pods_by_hold[identity].append(RecordedPod(item, record))

        holds = [StoredHold(identity.root_uid, pods) for identity, pods in pods_by_hold.items()]
        return sorted(holds, key=self._priority_and_creation_time, reverse=True)

    def _read_record(self, item: Item) -> StoredReservation | None:
        """Return the record in an item's status, or None if it has no valid one."""
        json_text = reservation_in(item.message)
        if json_text is None or not self._reader.kind(item).eligibility.is_ours(item):
            return None

        try:
            record = msgspec.json.decode(json_text, type=StoredReservation)
        except (msgspec.DecodeError, RecursionError) as error:
            self._refuse_record(item, str(error))
            return None

        if record.created_at > self._reader.clock.wall() + _MOST_CLOCK_SKEW:
            self._refuse_record(item, "createdAt is in the future")
            return None
        if record.owner == EXTENDER:
            self._refuse_record(item, "its owner is no caller")
            return None
        return record

    def _refuse_record(self, item: Item, reason: str) -> None:
        self._log.warning("refused a malformed record of a reservation", item=item.title, reason=reason)
        self._records.withdraw(item, NEW_LEADER)  # the status then says that it did not pass to the new leader

    def _root_uid_of(self, item: Item, record: StoredReservation) -> str:
        """Return the UID of the root of the item's tree. Return "" if it was reserved alone, or the tree is gone."""
        if not record.group_uid:
            return ""
        root = self._trees.root_of_member(item)
        return root.uid if root else ""

    def _priority_and_creation_time(self, hold: StoredHold) -> tuple[int, int]:
        first_pod = hold.pods[0]
        return self._reader.state.groups.priority_of(first_pod.item), first_pod.record.created_at

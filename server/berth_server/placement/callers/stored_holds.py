"""Reads the records that the previous leader has left in the status of Pods, and collects them into holds.

`records` writes one record for each Pod that a caller has reserved. Any user who can update a Pod's status can forge a
record, so a record may be malformed.
"""

from collections import defaultdict
from collections.abc import Sequence
from typing import Final, NamedTuple

import msgspec

from berth_server.kinds.pod.writes import RECORD_PREFIX
from berth_server.objects.clock import SECOND
from berth_server.objects.frozen import Frozen
from berth_server.objects.item import Item
from berth_server.placement.callers.loss_messages import NEW_LEADER
from berth_server.placement.callers.records import ReservationRecords
from berth_server.placement.callers.stored_reservation import StoredReservation
from berth_server.placement.context.parts import ContextParts
from berth_server.placement.groups.trees import Trees
from berth_server.state.reservation_records import EXTENDER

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


class _HoldIdentity(NamedTuple):
    """What the records of one hold have in common."""

    root_uid: str
    entry_uid: str
    """The UID of the root, or of the single Pod."""
    owner: str
    created_at: int


class StoredHoldReader:
    """Finds the stored holds. It removes malformed records from their Pods."""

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
            # A declared gang may have another UID on this replica. The caller still uses the old one.
            self._ingest.declared.add_alias(item, record.group_uid, root_uid)
            identity = _HoldIdentity(root_uid, root_uid or item.uid, record.owner, record.created_at)
            pods_by_hold[identity].append(RecordedPod(item, record))

        holds = [StoredHold(identity.root_uid, pods) for identity, pods in pods_by_hold.items()]
        return sorted(holds, key=self._priority_and_creation_time, reverse=True)

    def _read_record(self, item: Item) -> StoredReservation | None:
        """Return the record in an item's status, or None if it has no valid one."""
        if RECORD_PREFIX not in item.message or not self._reader.kind(item).eligibility.is_ours(item):
            return None

        _, _, json_text = item.message.partition(RECORD_PREFIX)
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

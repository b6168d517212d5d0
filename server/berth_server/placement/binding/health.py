"""The brake: records how binds go, and pauses the workloads whose binds keep failing.

For example, a webhook denies every bind of a Deployment with 1,000 Pods. Trying them all again and again would only add
load. But the API server does not say what else it would refuse, so only what has failed is held back.

Two things pause a workload:

- Too many binds have stalled. Then no entry of the workload is tried, because each stalled bind holds capacity, and
  maybe a connection.
- Binds keep being refused. Then one entry is tried every few seconds, as a probe. A probe that is bound ends the pause.

Otherwise all entries are tried, because a partial limit would let lower priorities take the capacity.

`scope_records` adds up troubled binds by the item's workload, by its tenant, and by its kind, such as "Pod". A stall
counts in all three scopes, and each has a limit on stalls. For refusals, each scope has its own part in the brake:

- The tenant has the brake. That engages at MOST_FAILURES failures of at least DIFFERENT_ITEMS items, and is released
  when something that was failing is bound, or no refused item is left.
- The workload decides whom the tenant's brake holds back: only a workload with a refusal since its last success, and
  an item that was itself refused. So a new workload still gets its try.
- The kind pauses nothing. But once it has reached the same limits, a single refusal with the same cause engages the
  brake of any further tenant. That helps if Berth has lost a right in the whole cluster.

`item_failures` has the record of one item, `scope_records` those of the scopes, and `brake_backlogs` the entries that
wait.
"""

from itertools import islice
from typing import Final

from berth_server.objects.item import Item
from berth_server.objects.workload import Workload, workload_of
from berth_server.placement.binding.brake_backlogs import PROBE_SECONDS, BrakeBacklogs
from berth_server.placement.binding.failures import (
    BindFailure,
    describe_brakes,
    describe_refusals,
    describe_stalls,
    describe_workload,
)
from berth_server.placement.binding.item_failures import ItemFailures
from berth_server.placement.binding.refused_candidates import MEMORY_SECONDS, RefusedCandidates
from berth_server.placement.binding.scope_records import ScopeRecord, ScopeRecords, scopes_of
from berth_server.placement.context.ingest import Ingest
from berth_server.placement.context.reader import Reader
from berth_server.placement.context.timers import Timers
from berth_server.placement.status.item_writes import NOTE_PAUSE_SECONDS
from berth_server.queue.pending import PendingQueue
from berth_server.queue.wait import Wait, WaitReason
from berth_server.state.reservation_records import Reservation

MOST_FAILURES: Final = 20
"""A brake engages when the items that were refused since the last success have failed this often together."""
DIFFERENT_ITEMS: Final = 5
"""At least this many items must share those failures, so that a single broken item engages no brake."""


class BindHealth:
    """Decides what waits after failed binds. Refusals count only for drivers, because callers retry by themselves."""

    def __init__(self, reader: Reader, ingest: Ingest, queue: PendingQueue, timers: Timers) -> None:
        self._clock = reader.clock
        self.refused_candidates = RefusedCandidates(reader, ingest, timers)
        """The candidates on which binds have failed, so that similar items try others first."""
        self._failures: dict[str, ItemFailures] = {}
        """By the UID of the item."""
        self._records = ScopeRecords(on_brake_released=self._resume_entries)
        self._backlogs = BrakeBacklogs(self._records, queue, reader.clock, timers)

    def _resume_entries(self) -> None:
        self._backlogs.schedule_round(delay=0.0)

    # --- recording outcomes ---------------------------------------------------------------------------------------

    def record_success(self, reservation: Reservation) -> None:
        """Record a successful bind. If the item or its workload was failing, this releases the tenant's brake."""
        item = reservation.item
        self.refused_candidates.record_success(item, reservation.candidate.uid)
        if self.has_no_troubled_binds:
            return

        workload = workload_of(item)
        if self._was_failing(item, workload):
            cause = self._records.get(workload.tenant).cause
            if cause is not None:
                self._backlogs.note_fixed_cause(cause)
            for scope in scopes_of(workload):
                self._records.clear_refusals(scope)
        else:
            # A workload that was never refused says nothing about the others of its tenant. The success only shows that
            # the kind as a whole is not refused.
            self._records.clear_refusals(item.kind)

    def record_failure(self, reservation: Reservation, *, in_pre_bind: bool = False) -> ItemFailures:
        """Count a failed bind of a pending item, once for each reservation."""
        uid = reservation.item.uid
        record = self._failures.setdefault(uid, ItemFailures())
        if record.reservation_id == reservation.id:
            return record  # this failure is counted already

        record.count = 1 if self._has_expired(record) else record.count + 1
        record.in_pre_bind = in_pre_bind
        record.status = ""
        record.is_final = False
        record.at = self._clock.monotonic()
        record.reservation_id = reservation.id
        return record

    def _has_expired(self, record: ItemFailures) -> bool:
        """Whether an item's last failure was so long ago that its count starts again."""
        return self._clock.monotonic() >= record.at + MEMORY_SECONDS

    def record_refusal(self, reservation: Reservation, cause: BindFailure) -> bool:
        """Record a failure that is likely to be repeated. Return whether it engages the brake of the tenant."""
        item = reservation.item
        failures = self.record_failure(reservation)
        self.refused_candidates.record_refusal(item, reservation.candidate.uid)

        # Only an item's first refusal counts for its workload. If one Pod keeps failing while others of its workload
        # are bound, that says nothing about them.
        workload = workload_of(item)
        if failures.refused_in_workload != workload:
            self._forget_refusal(item.uid)  # a change of its labels may have moved it from another workload
            self._records.add_refusal(workload, item.uid)
        failures.refused_in_workload = workload
        failures.status = cause.status
        failures.is_final = cause.is_final
        self._backlogs.end_probe(workload)

        tenant_record = self._records.add_refusal(workload.tenant, item.uid)
        kind_record = self._records.add_refusal(item.kind, item.uid)
        return self._engage_brake_if_due(tenant_record, kind_record, cause)

    def _engage_brake_if_due(self, tenant: ScopeRecord, kind: ScopeRecord, cause: BindFailure) -> bool:
        """Update the brakes after a refusal. Return whether that of the tenant has engaged just now.

        A scope's brake is engaged by setting its `cause`.
        """
        if kind.cause is None and self._has_too_many_refusals(kind):
            kind.cause = cause

        if tenant.cause is not None:
            tenant.cause = cause  # a brake that is already engaged reports the latest cause
            return False

        # While a whole kind is refused for one cause, a tenant needs no further proof.
        engages = self._has_too_many_refusals(tenant) or kind.cause == cause
        if engages:
            tenant.next_probe_at = self._clock.monotonic() + PROBE_SECONDS
            tenant.cause = cause
        return engages

    def _has_too_many_refusals(self, record: ScopeRecord) -> bool:
        # Each refused item has at least one failure, so counting more than MOST_FAILURES items would change nothing.
        counted_uids = islice(record.refused, MOST_FAILURES)
        failure_count = sum(self._failures[uid].count for uid in counted_uids)
        return failure_count >= MOST_FAILURES and len(record.refused) >= DIFFERENT_ITEMS

    def record_stall(self, item: Item) -> bool:
        """Count a bind as stalled in all three scopes, until `end_stall`. Return whether this pauses its workload."""
        workload = workload_of(item)
        was_paused = self._records.has_too_many_stalls(workload)
        self._records.add_stall(workload, item.uid)
        return not was_paused and self._records.has_too_many_stalls(workload)

    def end_stall(self, item: Item) -> None:
        """Stop counting a bind as stalled, because its outcome is known."""
        if self.has_no_troubled_binds or not self._is_stalled(item):
            return
        workload = workload_of(item)
        was_paused = self._records.has_too_many_stalls(workload)
        self._records.remove_stall(workload, item.uid)
        if was_paused and not self._records.has_too_many_stalls(workload):
            self._resume_entries()

    def _is_stalled(self, item: Item) -> bool:
        """Whether the item's bind counts as stalled. The widest scope, its kind, has every stall."""
        return item.uid in self._records.get(item.kind).stalled

    def forget(self, uid: str) -> None:
        """Forget an item that is no longer pending."""
        if uid in self._failures:
            self._forget_refusal(uid)
            del self._failures[uid]

    def _forget_refusal(self, uid: str) -> None:
        workload = self._failures[uid].refused_in_workload
        if workload is not None:
            self._records.remove_refusal(workload, uid)

    # --- what follows from them -----------------------------------------------------------------------------------

    @property
    def has_no_troubled_binds(self) -> bool:
        """Whether no bind has been refused or has stalled, so that no workload is paused."""
        return self._records.is_empty

    def hold_back_if_paused(self, uid: str, item: Item) -> Wait | None:
        """Hold back the entry with this UID if its workload is paused, and return its wait. Otherwise return None.

        `item` is the entry's item, or a member of its tree.
        """
        workload = workload_of(item)
        if self._may_be_tried(uid, item, workload):
            return None
        self._backlogs.add(workload, uid, was_refused=self._was_refused(item.uid))
        # `BrakeBacklogs` activates the entry when the pause ends. This deadline only serves to refresh its status
        # message, so it follows NOTE_PAUSE_SECONDS, the least time between two messages of an item.
        until = self._clock.monotonic() + NOTE_PAUSE_SECONDS
        return Wait(WaitReason.BRAKE, f"scheduling is paused: {self.reason_for(item)}", until)

    def _may_be_tried(self, entry_uid: str, item: Item, workload: Workload) -> bool:
        if self._records.has_too_many_stalls(workload):
            return False
        return self._backlogs.is_probe(workload, entry_uid) or self.brake_cause_for(item) is None

    def failures(self, uid: str) -> ItemFailures:
        """Return the recent failures of an item."""
        failures = self._failures.get(uid)
        if failures is None or self._has_expired(failures):
            return ItemFailures()
        return failures

    def brake_cause_for(self, item: Item) -> BindFailure | None:
        """Return the failure that limits the item to probes, or None if it is not limited.

        In a tenant whose brake is engaged, a workload that was never refused still gets its try.
        """
        workload = workload_of(item)
        if not self._was_failing(item, workload):
            return None
        return self._records.get(workload.tenant).cause

    def reason_for(self, item: Item) -> str:
        """Return why the item is held back, with the remedy, or "" if it is not."""
        workload = workload_of(item)
        cause = self.brake_cause_for(item)
        if cause is not None:
            return describe_refusals(item.kind, describe_workload(workload), cause)
        if self._records.has_too_many_stalls(workload):
            # The message has the tenant's number, whichever scope has reached its limit.
            stalls_of_tenant = len(self._records.get(workload.tenant).stalled)
            return describe_stalls(stalls_of_tenant, describe_workload(workload))
        return ""

    def reason(self) -> str:
        """Return which workloads are held back, with the remedy, or "" if none is."""
        return describe_brakes(self._records.causes_of_braked_tenants(), self._records.stalls_of_paused_tenants())

    def _was_failing(self, item: Item, workload: Workload) -> bool:
        """Whether the item was ever refused, or any item of its workload since the workload's last success."""
        return bool(self._records.get(workload).refused) or self._was_refused(item.uid)

    def _was_refused(self, uid: str) -> bool:
        return uid in self._failures and self._failures[uid].refused_in_workload is not None

"""The brake, a circuit breaker that pauses the workloads whose binds keep failing.

For example, a webhook denies every bind of a Deployment with 1,000 Pods. Trying them all again and again would only add
load. But the API server does not say what else it would refuse, so only what has failed is held back: a workload, a
tenant (all items of one kind in one namespace), or a whole kind. `failure_records` counts the failures of each.

Two things pause a workload:

- Too many binds have *stalled*: they are slow, or their outcome is unknown. Then no entry of the workload is tried,
  because each such bind holds capacity, and maybe a connection.
- Binds keep being refused with an error that is likely to repeat, such as a 403. Then one entry is tried every few
  seconds, as a probe. A probe that is bound ends the pause.

Otherwise all entries are tried, because a partial limit would let lower priorities take the capacity.
"""

from collections.abc import Iterable
from itertools import chain, islice
from math import inf
from typing import Final

import msgspec

from berth_server.api.ports import STALL_SECONDS
from berth_server.objects.clock import Clock
from berth_server.objects.frozen import Mutable
from berth_server.objects.item import Item
from berth_server.objects.workload import Workload, workload_of
from berth_server.placement.binding.failure_records import ItemFailures, ScopeRecord, ScopeRecords, scopes_of
from berth_server.placement.binding.failures import (
    BindFailure,
    describe_brakes,
    describe_refusals,
    describe_stalls,
    describe_workload,
    summarize_brakes,
)
from berth_server.placement.binding.refused_candidates import MEMORY_SECONDS, RefusedCandidates
from berth_server.placement.context.ingest import Ingest
from berth_server.placement.context.reader import Reader
from berth_server.placement.context.timers import Deadlines, Timers
from berth_server.placement.status.item_writes import NOTE_PAUSE_SECONDS
from berth_server.queue.entry import EntryState
from berth_server.queue.scheduling_queue import SchedulingQueue
from berth_server.queue.wait import Wait, WaitReason
from berth_server.state.reservation_records import Reservation

MOST_FAILURES: Final = 20
"""A brake engages when the items that were refused since the last success have failed this often together."""
DIFFERENT_ITEMS: Final = 5
"""At least this many items must share those failures, so that a single broken item engages no brake."""

PROBE_SECONDS: Final = 5.0
"""The time between the probes of one tenant. All tenants together get one probe in each round."""


class BindBrake:
    """Decides what waits after failed binds. Refusals count only for drivers, because callers retry by themselves.

    `failure_records` adds up troubled binds by the item's workload, by its tenant, and by its kind, such as "Pod". A
    stall counts in all three scopes, and each has a limit on stalls. For refusals, each scope has its own part in the
    brake:

    - The tenant has the brake. That engages at MOST_FAILURES failures of at least DIFFERENT_ITEMS items, and is
      released when something that was failing is bound, or no refused item is left.
    - The workload decides whom the tenant's brake holds back: only a workload with a refusal since its last success,
      and an item that was itself refused. So a new workload still gets its try.
    - The kind pauses nothing. But once it has reached the same limits, a single refusal with the same cause engages the
      brake of any further tenant. That helps if Berth has lost a right in the whole cluster.
    """

    def __init__(self, reader: Reader, ingest: Ingest, queue: SchedulingQueue, timers: Timers) -> None:
        self._clock = reader.clock
        self.refused_candidates = RefusedCandidates(reader, ingest, timers)
        """The candidates on which binds have failed, so that similar items try others first."""
        self._failures: dict[str, ItemFailures] = {}
        """By the UID of the item."""
        self._records = ScopeRecords(on_brake_released=self._resume_entries)
        self._paused = PausedEntries(self._records, queue, reader.clock, timers)

    def _resume_entries(self) -> None:
        self._paused.schedule_round(delay=0.0)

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
                self._paused.note_fixed_cause(cause)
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
        if record.count == 1:
            record.first_at = record.at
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
        self._paused.end_probe(workload)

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
        self._paused.add(workload, uid, was_refused=self._was_refused(item.uid))
        # `PausedEntries` activates the entry when the pause ends. This deadline only serves to refresh its status
        # message, so it follows NOTE_PAUSE_SECONDS, the least time between two messages of an item.
        until = self._clock.monotonic() + NOTE_PAUSE_SECONDS
        return Wait(WaitReason.BRAKE, f"scheduling is paused: {self.reason_for(item)}", until)

    def _may_be_tried(self, entry_uid: str, item: Item, workload: Workload) -> bool:
        if self._records.has_too_many_stalls(workload):
            return False
        return self._paused.is_probe(workload, entry_uid) or self.brake_cause_for(item) is None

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

    def summary(self) -> str:
        """Like `reason`, without the names of tenants."""
        return summarize_brakes([*self._records.causes_of_braked_tenants(), *self._records.stalls_of_paused_tenants()])

    def _was_failing(self, item: Item, workload: Workload) -> bool:
        """Whether the item was ever refused, or any item of its workload since the workload's last success."""
        return bool(self._records.get(workload).refused) or self._was_refused(item.uid)

    def _was_refused(self, uid: str) -> bool:
        return uid in self._failures and self._failures[uid].refused_in_workload is not None


_ROUND_SECONDS: Final = STALL_SECONDS
_ENTRIES_A_ROUND: Final = 512
"""The most entries that one round activates after stalls.

All paused entries might only be put back again, and an API server binds fewer than this in a round.
"""
_NEXT_ROUND: Final = ""
"""The key of the only deadline that this module sets."""


class _PausedWorkload(Mutable):
    """The UIDs of one workload's entries that are held back. The dicts serve as ordered sets, oldest first."""

    untried: dict[str, None] = msgspec.field(default_factory=dict)
    """The entries whose own bind was never refused."""
    refused: dict[str, None] = msgspec.field(default_factory=dict)
    """The entries whose own bind was refused."""
    waits_for_stalls: bool = False
    """Whether the entries wait because of stalls. Then a round activates only a limited number."""

    @property
    def is_empty(self) -> bool:
        return not self.untried and not self.refused

    def remove(self, uid: str) -> None:
        self.untried.pop(uid, None)
        self.refused.pop(uid, None)


class PausedEntries:
    """Keeps the queue entries that are held back because binds keep failing, and activates them again.

    Each paused workload has a list of entries. While there is such a list or a probe, a timer goes through the
    lists again and again. Each round treats a list in the first of these ways that applies:

    1. Too many binds are still stalled: no entry is activated.
    2. The tenant's brake is not engaged: the pause is over, and the entries are activated.
    3. The workload has had no refusal since its last success: the entries that were never refused are activated, if
       any.
    4. Otherwise one entry may be activated as a *probe*, whose bind shows whether the refusals have ended.

    Probes have two limits: one in PROBE_SECONDS for each tenant, and one in each round for all tenants together. When a
    success has released one tenant's brake, the next round lifts the second limit for the tenants with the same cause.
    """

    def __init__(self, records: ScopeRecords, queue: SchedulingQueue, clock: Clock, timers: Timers) -> None:
        self._records = records
        self._queue = queue
        self._clock = clock
        self._by_workload: dict[Workload, _PausedWorkload] = {}
        """In the order in which the workloads get probes."""
        self._probes: dict[Workload, str] = {}
        """Workload -> the UID of the entry that may pass as its probe, until that entry's attempt has ended."""
        self._shared_next_probe_at = -inf
        """The limit that all tenants share: the monotonic time before which none may have the next probe."""
        self._fixed_cause: BindFailure | None = None
        """The cause of a brake that a success has released since the last round."""
        self._round_timer: Deadlines[str] = timers.deadlines(lambda _: self._run_round())

    def add(self, workload: Workload, uid: str, *, was_refused: bool) -> None:
        """Put an entry into the list of its workload."""
        paused = self._by_workload.setdefault(workload, _PausedWorkload())
        paused.waits_for_stalls = self._records.has_too_many_stalls(workload)
        if was_refused:
            paused.refused[uid] = None
        else:
            paused.untried[uid] = None
        self.schedule_round(_ROUND_SECONDS)

    def is_probe(self, workload: Workload, uid: str) -> bool:
        """Whether a round has chosen this entry as the workload's probe."""
        return self._probes.get(workload) == uid

    def end_probe(self, workload: Workload) -> None:
        """End the workload's probe, if it has one, because a bind of the workload was refused."""
        self._probes.pop(workload, None)

    def note_fixed_cause(self, cause: BindFailure) -> None:
        """Note that a success has released a brake, so that tenants with the same cause get their probes sooner."""
        self._fixed_cause = cause

    def schedule_round(self, delay: float) -> None:
        """Have a round run in at most `delay` seconds, unless it would have nothing to do."""
        if self._by_workload or self._probes:
            self._round_timer.set_earliest(_NEXT_ROUND, self._clock.monotonic() + delay)

    # --- a round --------------------------------------------------------------------------------------------------

    def _run_round(self) -> None:
        self._end_unused_probes()

        entries_left = _ENTRIES_A_ROUND
        for workload, paused in list(self._by_workload.items()):
            released_count = self._release_entries(workload, paused, entries_left)
            entries_left -= released_count
            if paused.is_empty:
                del self._by_workload[workload]
            elif released_count > 0:
                # Move the list to the end, so that the other workloads come first in the next round.
                self._by_workload[workload] = self._by_workload.pop(workload)

        self._fixed_cause = None
        self.schedule_round(_ROUND_SECONDS)

    def _end_unused_probes(self) -> None:
        """End the probes whose attempt is over without a refusal, and let their tenants probe again at once.

        A probe that found no capacity has cost the API server nothing.
        """
        for workload, uid in list(self._probes.items()):
            if self._queue.state_of(uid) not in (EntryState.ACTIVE, EntryState.IN_FLIGHT):
                del self._probes[workload]
                self._records.get(workload.tenant).next_probe_at = -inf

    def _release_entries(self, workload: Workload, paused: _PausedWorkload, entries_left: int) -> int:
        """Take the entries that may be tried out of the list, and activate them. Return their number."""
        if self._records.has_too_many_stalls(workload):
            return 0

        now = self._clock.monotonic()
        uids = self._choose_entries(workload, paused, entries_left, now)
        for uid in uids:
            paused.remove(uid)
            if self._queue.waits_for(uid, WaitReason.BRAKE):
                self._queue.activate(uid, now)
        return len(uids)

    def _choose_entries(self, workload: Workload, paused: _PausedWorkload, entries_left: int, now: float) -> list[str]:
        """Return the entries that leave the list now. If that is a probe, it counts as begun."""
        tenant = self._records.get(workload.tenant)
        if tenant.cause is None:  # the brake is not engaged
            return _within_limit(chain(paused.refused, paused.untried), paused, entries_left)
        if paused.untried and not self._records.get(workload).refused:
            # The tenant's brake is engaged, but this workload has had no refusal since its last success.
            return _within_limit(paused.untried, paused, entries_left)
        if not self._is_probe_due(tenant, now):
            return []

        self._drop_entries_that_left_the_queue(paused)
        probe = self._choose_probe(paused)
        if probe is None:
            return []
        self._begin_probe(workload, probe, tenant, now)
        return [probe]

    def _begin_probe(self, workload: Workload, uid: str, tenant: ScopeRecord, now: float) -> None:
        """Let an entry pass the brake, and put off the next probe under both limits."""
        self._probes[workload] = uid
        tenant.next_probe_at = now + PROBE_SECONDS
        self._shared_next_probe_at = now + _ROUND_SECONDS

    def _is_probe_due(self, tenant: ScopeRecord, now: float) -> bool:
        if now < tenant.next_probe_at:
            return False
        if tenant.cause == self._fixed_cause:
            return True  # the same cause has just ended for another tenant, so the limit for all tenants is lifted
        return now >= self._shared_next_probe_at

    def _drop_entries_that_left_the_queue(self, paused: _PausedWorkload) -> None:
        paused.untried = {uid: None for uid in paused.untried if uid in self._queue}
        paused.refused = {uid: None for uid in paused.refused if uid in self._queue}

    def _choose_probe(self, paused: _PausedWorkload) -> str | None:
        """Return the entry that is most likely to be bound: the newest untried one, or else the oldest refused one."""
        for uid in chain(reversed(paused.untried), paused.refused):
            if self._queue.waits_for(uid, WaitReason.BRAKE):
                return uid
        return None


def _within_limit(uids: Iterable[str], paused: _PausedWorkload, entries_left: int) -> list[str]:
    """Return all UIDs. After stalls, return only as many as this round may still activate."""
    if not paused.waits_for_stalls:
        return list(uids)
    return list(islice(uids, max(entries_left, 0)))

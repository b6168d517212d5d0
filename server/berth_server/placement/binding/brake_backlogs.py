"""Keeps the queue entries that are held back because binds keep failing, and activates them again.

`health` pauses a workload for one of two reasons. Too many binds have stalled. Or binds keep being refused, and have
engaged the brake of the workload's tenant.

Each paused workload has a backlog of entries. While any backlog has entries, a timer goes through the backlogs again
and again. Each round treats a backlog in the first of these ways that applies:

1. Too many binds are still stalled: no entry is activated.
2. The tenant's brake is not engaged: the pause is over, and the entries are activated.
3. The workload has had no refusal since its last success: the entries that were never refused are activated, if any.
4. Otherwise one entry may be activated as a *probe*, whose bind shows whether the refusals have ended.

Probes have two limits: one in PROBE_SECONDS for each tenant, and one in each round for all tenants together. When a
success has released one tenant's brake, the next round lifts the second limit for the tenants with the same cause.
"""

from collections.abc import Iterable
from itertools import chain, islice
from math import inf
from typing import Final

import msgspec

from berth_server.api.ports import STALL_SECONDS
from berth_server.objects.clock import Clock
from berth_server.objects.frozen import Mutable
from berth_server.objects.workload import Workload
from berth_server.placement.binding.failures import BindFailure
from berth_server.placement.binding.scope_records import ScopeRecord, ScopeRecords
from berth_server.placement.context.timers import Deadlines, Timers
from berth_server.queue.entry import EntryState
from berth_server.queue.pending import PendingQueue
from berth_server.queue.wait import WaitReason

PROBE_SECONDS: Final = 5.0
"""The time between the probes of one tenant. All tenants together get one probe in each round."""
_ROUND_SECONDS: Final = STALL_SECONDS
_ENTRIES_A_ROUND: Final = 512
"""The most entries that one round activates after stalls.

A whole backlog might only be put back again, and an API server binds fewer than this in a round.
"""
_NEXT_ROUND: Final = ""
"""The key of the only deadline that this module sets."""


class _Backlog(Mutable):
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


class BrakeBacklogs:
    """The backlogs of all workloads. While there is a backlog or a probe, a round is scheduled."""

    def __init__(self, records: ScopeRecords, queue: PendingQueue, clock: Clock, timers: Timers) -> None:
        self._records = records
        self._queue = queue
        self._clock = clock
        self._by_workload: dict[Workload, _Backlog] = {}
        """In the order in which the workloads get probes."""
        self._probes: dict[Workload, str] = {}
        """Workload -> the UID of the entry that may pass as its probe, until that entry's attempt has ended."""
        self._shared_next_probe_at = -inf
        """The limit that all tenants share: the monotonic time before which none may have the next probe."""
        self._fixed_cause: BindFailure | None = None
        """The cause of a brake that a success has released since the last round."""
        self._round_timer: Deadlines[str] = timers.deadlines(lambda _: self._run_round())

    def add(self, workload: Workload, uid: str, *, was_refused: bool) -> None:
        """Put an entry into the backlog of its workload."""
        backlog = self._by_workload.setdefault(workload, _Backlog())
        backlog.waits_for_stalls = self._records.has_too_many_stalls(workload)
        if was_refused:
            backlog.refused[uid] = None
        else:
            backlog.untried[uid] = None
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
        for workload, backlog in list(self._by_workload.items()):
            released_count = self._release_entries(workload, backlog, entries_left)
            entries_left -= released_count
            if backlog.is_empty:
                del self._by_workload[workload]
            elif released_count > 0:
                # Move the backlog to the end, so that the other workloads come first in the next round.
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

    def _release_entries(self, workload: Workload, backlog: _Backlog, entries_left: int) -> int:
        """Take the entries that may be tried out of a backlog, and activate them. Return their number."""
        if self._records.has_too_many_stalls(workload):
            return 0

        now = self._clock.monotonic()
        uids = self._choose_entries(workload, backlog, entries_left, now)
        for uid in uids:
            backlog.remove(uid)
            if self._queue.waits_for(uid, WaitReason.BRAKE):
                self._queue.activate(uid, now)
        return len(uids)

    def _choose_entries(self, workload: Workload, backlog: _Backlog, entries_left: int, now: float) -> list[str]:
        """Return the entries that leave the backlog now. If that is a probe, it counts as begun."""
        tenant = self._records.get(workload.tenant)
        if tenant.cause is None:  # the brake is not engaged
            return _within_limit(chain(backlog.refused, backlog.untried), backlog, entries_left)
        if backlog.untried and not self._records.get(workload).refused:
            # The tenant's brake is engaged, but this workload has had no refusal since its last success.
            return _within_limit(backlog.untried, backlog, entries_left)
        if not self._is_probe_due(tenant, now):
            return []

        self._drop_entries_that_left_the_queue(backlog)
        probe = self._choose_probe(backlog)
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

    def _drop_entries_that_left_the_queue(self, backlog: _Backlog) -> None:
        backlog.untried = {uid: None for uid in backlog.untried if uid in self._queue}
        backlog.refused = {uid: None for uid in backlog.refused if uid in self._queue}

    def _choose_probe(self, backlog: _Backlog) -> str | None:
        """Return the entry that is most likely to be bound: the newest untried one, or else the oldest refused one."""
        for uid in chain(reversed(backlog.untried), backlog.refused):
            if self._queue.waits_for(uid, WaitReason.BRAKE):
                return uid
        return None


def _within_limit(uids: Iterable[str], backlog: _Backlog, entries_left: int) -> list[str]:
    """Return all UIDs. After stalls, return only as many as this round may still activate."""
    if not backlog.waits_for_stalls:
        return list(uids)
    return list(islice(uids, max(entries_left, 0)))

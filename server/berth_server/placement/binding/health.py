"""Records how binds go, and pauses the workloads whose binds keep failing. This pause is the *brake*.

For example, a webhook denies every bind of a Deployment with 1,000 Pods. Trying them all again and again would only add
load. But the API server does not say what else it would refuse, so only what has failed is held back.

A bind is *refused* if the API server answers with an error that is likely to repeat. It has *stalled* if it takes long,
or its outcome is unknown. Both are recorded in three *scopes*:

- the item's workload, such as the Pods of one ReplicaSet;
- its *tenant*, which is all items of its kind in its namespace. This catches many Jobs of one Pod each;
- its kind. This catches a lost right.

Together they give a workload's *window*, which is how many of its keys may be tried:

    none    while too many binds have stalled: each holds capacity, and maybe a connection
    one     every few seconds, as a *probe*, while binds keep being refused
    all     otherwise. A narrower window would let lower priorities take the capacity

`brake` puts a key that may not be tried into its workload's *line*. While any line has keys, a timer runs *rounds*,
which activate as many keys as the windows allow. A probe that is bound opens the window.
"""

from itertools import chain, islice
from math import inf
from typing import Final

import msgspec

from berth_server.api.ports import STALL_SECONDS
from berth_server.objects.frozen import Mutable
from berth_server.objects.item import Item
from berth_server.objects.workload import Tenant, Workload, workload_of
from berth_server.placement.binding.failures import BindFailure, of_tenants, of_workload, refusing, stalling
from berth_server.placement.binding.refused_candidates import MEMORY_SECONDS, RefusedCandidates
from berth_server.placement.context.ingest import Ingest
from berth_server.placement.context.reader import Reader
from berth_server.placement.context.timers import Deadlines, Timers
from berth_server.placement.status.reporter import NOTE_PAUSE_SECONDS
from berth_server.queue.key import KeyState
from berth_server.queue.pending import PendingQueue
from berth_server.queue.wait import Wait, WaitReason
from berth_server.state.reservations import Reservation

HELD_RETRIES: Final = 6
"""For how many retries an item keeps its place after a failed bind.

With the usual backoff, these take 35 s. An item that still fails then must let others have its place.
"""
MOST_FAILURES: Final = 20
DIFFERENT_ITEMS: Final = 5
"""A brake engages when this many items were refused since the last success, and have MOST_FAILURES together."""
PROBE_SECONDS: Final = 5.0
"""The time between the probes of one tenant. All tenants together get one probe in each round of STALL_SECONDS."""
MOST_STALLED: Final = (32, 128, 256)
"""How many stalled binds close the window: of (a workload, a tenant, a kind).

The last limit holds back only the tenants that have a stalled bind.
"""
_KEYS_A_ROUND: Final = 512
"""The most keys that one round activates after stalls.

A whole backlog might only be put back again, and an API server binds fewer than this in a round.
"""
_Scope = Workload | Tenant | str
"""A string names a kind."""


class _Record(Mutable):
    """The binds of a workload, a tenant or a kind. The sets hold the UIDs of items."""

    stalled: set[str] = msgspec.field(default_factory=set)
    """The binds that take long, or whose outcome is unknown."""
    refused: set[str] = msgspec.field(default_factory=set)
    """The items that were refused since the last success.

    A workload's record gets an item only at its first refusal. If one Pod keeps failing while others of its workload
    are bound, it says nothing about them.
    """
    cause: BindFailure | None = None
    """The failure that has engaged the brake, or None. A workload's record never has one."""
    probe_at: float = -inf
    """For a tenant: the monotonic time from which it may have its next probe."""


class Failures(Mutable):
    """The failed binds of one pending item."""

    count: int = 0
    in_pre_bind: bool = False
    """Whether the last bind failed before the assignment was sent."""
    at: float = -inf
    """The monotonic time of the last failure."""
    reservation_id: str = ""
    """The reservation of the last failure, so that no failure is counted twice."""
    refused_as: Workload | None = None
    """The workload under which its refusal is recorded, or None if it was never refused."""
    status: str = ""
    """How the API server has refused the last bind, if it has."""

    @property
    def is_persistent(self) -> bool:
        """Whether the item has used up its held retries."""
        return self.count > HELD_RETRIES


class _Line(Mutable):
    """The UIDs of the keys of one workload that the brake holds back, oldest first."""

    untried: dict[str, None] = msgspec.field(default_factory=dict)
    refused: dict[str, None] = msgspec.field(default_factory=dict)
    has_stalled: bool = False
    """Whether the keys wait because of stalls. Then a round activates only a limited number."""


class BindHealth:
    """Decides what waits after failed binds. Refusals count only for drivers, because callers retry by themselves."""

    def __init__(self, reader: Reader, ingest: Ingest, queue: PendingQueue, timers: Timers) -> None:
        self._clock = reader.clock
        self._queue = queue
        self.places = RefusedCandidates(reader, ingest, timers)
        """The candidates on which binds have failed, so that similar items try others first."""
        self._records: dict[_Scope, _Record] = {}
        self._failures: dict[str, Failures] = {}
        """By the UID of the item."""
        self._lines: dict[Workload, _Line] = {}
        """The keys that are held back, by workload. The workloads are in the order in which they get probes."""
        self._probes: dict[Workload, str] = {}
        """Workload -> the UID of the key that may pass as its probe, until that key's attempt has ended."""
        self._probe_at = -inf
        """The monotonic time from which any tenant may have the next probe."""
        self._cured: BindFailure | None = None
        """The cause of a brake that has just opened. Other tenants with that cause then ignore `_probe_at`."""
        self._rounds: Deadlines[str] = timers.deadlines(lambda _: self._round())
        """The time of the next round. It is the only deadline here, so its key is empty."""

    # --- outcomes -------------------------------------------------------------------------------------------------

    def bound(self, reservation: Reservation) -> None:
        """Record a successful bind."""
        item = reservation.item
        self.places.bound(item, reservation.candidate.uid)
        if not self._records:
            return
        workload = workload_of(item)
        # A workload that was never refused says nothing about the others of its tenant.
        was_failing = self._record(workload).refused or self._was_refused(item.uid)
        if was_failing:
            self._cured = self._cause(workload) or self._cured
        # Any success shows that the kind as a whole is not refused.
        for scope in _scopes(workload) if was_failing else [item.kind]:
            self._record(scope).refused.clear()
            self._tidy(scope)

    def failed(self, reservation: Reservation, *, in_pre_bind: bool = False) -> Failures:
        """Count a failed bind of a pending item, once for each reservation."""
        uid = reservation.item.uid
        failures = self._failures.setdefault(uid, Failures())
        if failures.reservation_id != reservation.id:
            failures.count = self.failures(uid).count + 1  # this starts again at 1 once the last failure is old
            failures.in_pre_bind = in_pre_bind
            failures.status = ""
            failures.at = self._clock.monotonic()
            failures.reservation_id = reservation.id
        return failures

    def refused(self, reservation: Reservation, cause: BindFailure) -> bool:
        """Record a failure that is likely to be repeated. Return whether it engages the brake of the tenant."""
        item = reservation.item
        failures = self.failed(reservation)
        self.places.refused(item, reservation.candidate.uid)
        workload = workload_of(item)
        if failures.refused_as != workload:
            self._forget_refusal(item.uid)  # its labels may have changed
            self._records.setdefault(workload, _Record()).refused.add(item.uid)
        failures.refused_as = workload
        failures.status = cause.status
        self._probes.pop(workload, None)

        tenant = self._records.setdefault(workload.tenant, _Record())
        kind = self._records.setdefault(item.kind, _Record())
        tenant.refused.add(item.uid)
        kind.refused.add(item.uid)
        if kind.cause is None and self._has_too_many(kind):
            kind.cause = cause
        # While a whole kind is refused for one cause, a tenant needs no further proof.
        engages = tenant.cause is None and (self._has_too_many(tenant) or kind.cause == cause)
        if engages:
            tenant.probe_at = self._clock.monotonic() + PROBE_SECONDS
        # A brake that is already engaged reports the latest cause.
        if engages or tenant.cause:
            tenant.cause = cause
        return engages

    def _has_too_many(self, record: _Record) -> bool:
        # Each refused item has at least one failure, so counting more than MOST_FAILURES items would change nothing.
        failures = sum(self._failures[uid].count for uid in islice(record.refused, MOST_FAILURES))
        return failures >= MOST_FAILURES and len(record.refused) >= DIFFERENT_ITEMS

    def stalled(self, item: Item) -> bool:
        """Count a bind as stalled until it is `answered`. Return whether this closes the window of its workload."""
        workload = workload_of(item)
        was_closed = self._is_closed(workload)
        for scope in _scopes(workload):
            self._records.setdefault(scope, _Record()).stalled.add(item.uid)
        return not was_closed and self._is_closed(workload)

    def answered(self, item: Item) -> None:
        """Stop counting a bind as stalled, because its outcome is known."""
        if not self._records or item.uid not in self._record(item.kind).stalled:
            return
        workload = workload_of(item)
        was_closed = self._is_closed(workload)
        for scope in _scopes(workload):
            self._record(scope).stalled.discard(item.uid)
            self._tidy(scope)
        if was_closed and not self._is_closed(workload):
            self._round_in(0.0)

    def forget(self, uid: str) -> None:
        """Forget an item that is no longer pending."""
        if uid in self._failures:
            self._forget_refusal(uid)
            del self._failures[uid]

    def _forget_refusal(self, uid: str) -> None:
        workload = self._failures[uid].refused_as
        if workload is None:
            return
        for scope in _scopes(workload):
            self._record(scope).refused.discard(uid)
            self._tidy(scope)

    def _tidy(self, scope: _Scope) -> None:
        """Open a scope's brake if it has no refused item left, and drop its record if that is empty."""
        record = self._record(scope)
        if record.cause and not record.refused:
            record.cause = None
            self._round_in(0.0)
        if not (record.refused or record.stalled):
            self._records.pop(scope, None)

    # --- questions ------------------------------------------------------------------------------------------------

    @property
    def is_well(self) -> bool:
        """Whether no bind has been refused or has stalled, so that `brake` need not be asked."""
        return not self._records

    def failures(self, uid: str) -> Failures:
        """Return the recent failures of an item."""
        failures = self._failures.get(uid)
        return failures if failures and self._clock.monotonic() < failures.at + MEMORY_SECONDS else Failures()

    def refusal_for(self, item: Item) -> BindFailure | None:
        """Return the failure that limits the item to probes, or None if it is not limited.

        In a tenant whose brake is engaged, a workload that was never refused still gets its try.
        """
        workload = workload_of(item)
        was_failing = self._record(workload).refused or self._was_refused(item.uid)
        return self._cause(workload) if was_failing else None

    def reason_for(self, item: Item) -> str:
        """Return why the item is held back, with the remedy, or "" if it is not."""
        workload = workload_of(item)
        if cause := self.refusal_for(item):
            return refusing(item.kind, of_workload(workload), cause)
        stalled = len(self._record(workload.tenant).stalled)
        return stalling(stalled, of_workload(workload)) if self._is_closed(workload) else ""

    def reason(self) -> str:
        """Return which workloads are held back, with the remedy, or "" if none is."""
        workloads = [scope for scope in self._records if isinstance(scope, Workload)]
        tenants = (scope for scope in self._records if isinstance(scope, Tenant))
        refused = {tenant: cause for tenant in tenants if (cause := self._record(tenant).cause)}
        closed = {workload.tenant for workload in workloads if self._is_closed(workload)}
        return of_tenants(refused, {tenant: len(self._record(tenant).stalled) for tenant in closed})

    def _record(self, scope: _Scope) -> _Record:
        return self._records.get(scope) or _Record()

    def _was_refused(self, uid: str) -> bool:
        return uid in self._failures and self._failures[uid].refused_as is not None

    def _cause(self, workload: Workload) -> BindFailure | None:
        return self._record(workload.tenant).cause

    def _is_closed(self, workload: Workload) -> bool:
        """Whether so many binds have stalled that no key of the workload may be tried."""
        if not self._record(workload.tenant).stalled:
            return False
        limits = zip(_scopes(workload), MOST_STALLED, strict=True)
        return any(len(self._record(scope).stalled) >= most for scope, most in limits)

    # --- the brake ------------------------------------------------------------------------------------------------

    def brake(self, uid: str, item: Item) -> Wait | None:
        """Return the wait of a key that may not be tried now, and put the key in line. Return None if it may be tried.

        `item` is the key's item, or a member of its tree.
        """
        workload = workload_of(item)
        is_probe = self._probes.get(workload) == uid
        if not self._is_closed(workload) and (is_probe or self.refusal_for(item) is None):
            return None
        line = self._lines.setdefault(workload, _Line())
        line.has_stalled = self._is_closed(workload)
        part_of_line = line.refused if self._was_refused(item.uid) else line.untried
        part_of_line[uid] = None
        self._round_in(STALL_SECONDS)
        # A round activates the key. This deadline only serves to refresh its status message.
        until = self._clock.monotonic() + NOTE_PAUSE_SECONDS
        return Wait(WaitReason.BRAKE, f"scheduling is paused: {self.reason_for(item)}", until)

    def _round_in(self, seconds: float) -> None:
        if self._lines or self._probes:
            self._rounds.set_earliest("", self._clock.monotonic() + seconds)

    def _round(self) -> None:
        """Activate as many of the keys that are held back as their windows allow."""
        self._end_unused_probes()
        left = _KEYS_A_ROUND
        for workload, line in list(self._lines.items()):
            activated = 0 if self._is_closed(workload) else self._open(workload, line, left)
            left -= activated
            is_empty = not (line.untried or line.refused)
            if activated or is_empty:
                del self._lines[workload]
            if activated and not is_empty:
                self._lines[workload] = line  # its next turn comes after the others
        self._cured = None
        self._round_in(STALL_SECONDS)

    def _end_unused_probes(self) -> None:
        """End the probes whose attempt is over without a refusal, and let their tenants probe again at once.

        A probe that found no capacity has cost the API server nothing.
        """
        for workload, uid in list(self._probes.items()):
            if self._queue.state_of(uid) not in (KeyState.ACTIVE, KeyState.IN_FLIGHT):
                del self._probes[workload]
                self._record(workload.tenant).probe_at = -inf

    def _open(self, workload: Workload, line: _Line, most: int) -> int:
        """Activate the keys of a workload, or one as a probe. Return how many have left its line."""
        tenant = self._record(workload.tenant)
        now = self._clock.monotonic()
        limit = max(most, 0) if line.has_stalled else None
        # A probe must be due for this tenant, and for all tenants together. If the same cause has just ended for
        # another tenant, the second limit does not apply.
        is_due = tenant.probe_at <= now and (self._probe_at <= now or tenant.cause == self._cured)
        if tenant.cause is None:  # the brake is open
            keys = list(islice(chain(line.refused, line.untried), limit))
        elif line.untried and not self._record(workload).refused:
            # The tenant's brake is engaged, but this workload has had no refusal since its last success.
            keys = list(islice(line.untried, limit))
        elif is_due and (probe := self._next_probe(line)):
            keys = [probe]
            self._probes[workload] = probe
            tenant.probe_at = now + PROBE_SECONDS
            self._probe_at = now + STALL_SECONDS
        else:
            return 0
        for uid in keys:
            line.untried.pop(uid, None)
            line.refused.pop(uid, None)
            if self._queue.waits_for(uid, WaitReason.BRAKE):
                self._queue.activate(uid, now)
        return len(keys)

    def _next_probe(self, line: _Line) -> str:
        """Drop the keys that are gone. Return the one most likely to be bound: the newest untried, else the oldest."""
        line.untried = dict.fromkeys(filter(self._queue.__contains__, line.untried))
        line.refused = dict.fromkeys(filter(self._queue.__contains__, line.refused))
        keys = chain(reversed(line.untried), line.refused)
        # "" means that no key of the line waits for the brake right now.
        return next((uid for uid in keys if self._queue.waits_for(uid, WaitReason.BRAKE)), "")


def _scopes(workload: Workload) -> tuple[_Scope, ...]:
    return workload, workload.tenant, workload.tenant.kind

"""Pauses the workloads whose binds keep failing, and no others.

Further attempts would only add load. Repeated refusals engage the brake of a tenant (one kind of item in one
namespace). It parks the keys (items or group trees) of the workloads that were refused, and lets one through at a time,
as a probe, until one is bound. A workload that has not been refused is always tried.

Only binds of keys popped from the queue can engage a brake; direct Bind calls cannot.
"""

from collections import defaultdict
from collections.abc import Collection, Iterable
from dataclasses import dataclass, field
from math import inf
from typing import Final

from berth_server.objects.clock import Clock, ScheduleWakeup
from berth_server.objects.item import Item
from berth_server.placement.context.stalls import Parked, Resume, Stalls
from berth_server.placement.context.workload import Tenant, Workload, tenant_of, workload_of

REFUSALS_IN_A_ROW: Final = 20
DIFFERENT_ITEMS: Final = 5
PROBE_SECONDS: Final = 5.0
PROBE_GAP_SECONDS: Final = 0.5
"""The time between the probes of different tenants. It bounds the load when every tenant is refused."""
_MOST_NAMED: Final = 3


@dataclass(frozen=True, slots=True)
class BindFailure:
    """Why a bind failed. It omits the API server's text, which may name objects that the reader may not see."""

    status: str
    """Such as `403 Forbidden`."""
    remedy: str
    """What to check."""


UNREACHABLE: Final = BindFailure("Unreachable", "the connection to the API server")


@dataclass(slots=True)
class _Streak:
    """Refusals in a row for one cause."""

    cause: BindFailure | None = None
    count: int = 0
    items: set[str] = field(default_factory=set)
    """At most DIFFERENT_ITEMS UIDs."""

    def add(self, uid: str, cause: BindFailure) -> None:
        if cause != self.cause:
            self.cause, self.count, self.items = cause, 0, set()
        self.count += 1
        if len(self.items) < DIFFERENT_ITEMS:
            self.items.add(uid)

    @property
    def is_long(self) -> bool:
        return self.count >= REFUSALS_IN_A_ROW and len(self.items) >= DIFFERENT_ITEMS


@dataclass(slots=True)
class _Failing:
    """A workload that has been refused, and not bound since."""

    refused: set[str] = field(default_factory=set)
    """The UIDs of its refused items that are still pending."""
    untried: Parked = field(default_factory=dict)
    tried: Parked = field(default_factory=dict)

    def next_probe(self) -> str:
        """Remove the parked key that is most likely to be bound: the newest untried one, else the oldest."""
        return self.untried.popitem()[1] if self.untried else self.tried.pop(next(iter(self.tried)))

    def parked(self) -> list[str]:
        return [*self.untried.values(), *self.tried.values()]


@dataclass(slots=True)
class _Brake:
    """The refusals of one tenant. The brake is engaged once it has a cause."""

    streak: _Streak = field(default_factory=_Streak)
    workloads: dict[Workload, _Failing] = field(default_factory=dict)
    """In the order in which they get probes."""
    cause: BindFailure | None = None
    probe_at: float = inf
    probe: str = ""
    """The UID of the key that may pass. It is cleared when the probe's bind is refused."""

    def next_to_probe(self) -> Workload | None:
        return next((workload for workload, keys in self.workloads.items() if keys.untried or keys.tried), None)


class CircuitBreaker:
    """Tracks the results of binds, and tells the work queue which keys to park."""

    def __init__(self, clock: Clock, schedule_wakeup: ScheduleWakeup, resume: Resume) -> None:
        """`schedule_wakeup` is called with the time of the next probe."""
        self._clock = clock
        self._schedule_wakeup = schedule_wakeup
        self._resume = resume
        self.stalls = Stalls(clock, schedule_wakeup, resume)
        self._brakes: dict[Tenant, _Brake] = {}
        self._streaks: defaultdict[str, _Streak] = defaultdict(_Streak)
        """By kind, across all namespaces. A long streak suggests a lost right."""
        self._bound: defaultdict[str, int] = defaultdict(int)
        self._refused: dict[str, tuple[Workload, int]] = {}
        """For each refused item: its workload, and the number of binds of its kind before its first refusal."""
        self._parked_in: dict[str, Parked] = {}
        """Where each pending item's key was last parked."""
        self._probed_at = -inf

    # --- outcomes -------------------------------------------------------------------------------------------------

    def bound(self, item: Item) -> None:
        """Record a successful bind. If the item's workload was failing, this releases the brake of its tenant."""
        self._bound[item.kind] += 1
        self._streaks.pop(item.kind, None)
        brake = self._brakes.get(tenant_of(item)) if self._brakes else None
        if brake is None or workload_of(item) not in brake.workloads:
            return
        del self._brakes[tenant_of(item)]
        for failing in brake.workloads.values():
            self._resume(failing.parked())
        # Other tenants may have had the same cause, such as a lost right. So their probes need not take turns.
        for other in list(self._waiting()) if brake.cause else ():
            if other.cause == brake.cause and other.probe_at <= self._clock.monotonic():
                self._resume_probe(other)

    def refused(self, item: Item, cause: BindFailure) -> bool:
        """Record a failed bind, and return whether it engages the brake of the item's tenant."""
        workload = workload_of(item)
        before, bound = self._refused.get(item.uid, (workload, self._bound[item.kind]))
        if before != workload:
            self.forget(item.uid)
        self._refused[item.uid] = workload, bound
        brake = self._brakes.setdefault(workload.tenant, _Brake())
        brake.workloads.setdefault(workload, _Failing()).refused.add(item.uid)
        brake.streak.add(item.uid, cause)
        self._streaks[item.kind].add(item.uid, cause)
        brake.probe = ""
        if not (brake.cause or brake.streak.is_long or self._streaks[item.kind].is_long):
            return False
        engages, brake.cause = brake.cause is None, cause
        if engages:
            brake.probe_at = self._clock.monotonic() + PROBE_SECONDS
        return engages

    def has_failed(self, uid: str) -> bool:
        """Whether a bind of this pending item has failed before."""
        return uid in self._refused

    def is_alone(self, uid: str) -> bool:
        """Whether no brake limits the retries of this item, and others of its kind were bound since it was refused."""
        if uid not in self._refused:
            return False
        workload, bound_before = self._refused[uid]
        return self._engaged(workload) is None and self._bound[workload.tenant.kind] > bound_before

    def forget(self, uid: str) -> None:
        """Forget an item that is no longer pending. A workload stops failing with the last of its refused items."""
        if key := self._unpark(uid):
            self._resume([key])  # a tree may have other members
        if uid not in self._refused:
            return
        workload, _ = self._refused.pop(uid)
        brake = self._brakes.get(workload.tenant)
        if brake is None or workload not in brake.workloads:
            return
        failing = brake.workloads[workload]
        failing.refused.discard(uid)
        if not failing.refused:
            del brake.workloads[workload]
            if not brake.workloads:
                del self._brakes[workload.tenant]
            self._resume(failing.parked())

    # --- messages -------------------------------------------------------------------------------------------------

    def reason(self, kind: str = "") -> str:
        """Return what is paused of `kind` (default: any kind), with the remedy, or "" if nothing is."""
        braked: defaultdict[tuple[str, BindFailure], list[str]] = defaultdict(list)
        for tenant, brake in self._brakes.items():
            if brake.cause is not None and kind in {"", tenant.kind}:
                braked[tenant.kind, brake.cause].append(tenant.namespace)
        reasons = [_refusing(of_kind, _namespaces(names), cause) for (of_kind, cause), names in braked.items()]
        stalled = [tenant for tenant in self.stalls.paused_tenants() if kind in {"", tenant.kind}]
        if stalled:
            count = sum(map(self.stalls.of, stalled))
            reasons.append(_stalling(count, _namespaces({tenant.namespace for tenant in stalled})))
        return "; ".join(reasons[:_MOST_NAMED])

    def is_braked(self, item: Item) -> bool:
        """Whether the item's workload is paused because of refusals. A pause because of slow binds is brief."""
        return self._engaged(workload_of(item)) is not None

    def reason_for(self, item: Item) -> str:
        """Return why the item's workload is paused, with the remedy, or "" if it is not."""
        workload = workload_of(item)
        where = f"{workload.owner} in namespace {item.namespace}" if workload.owner else f"namespace {item.namespace}"
        if (brake := self._engaged(workload)) and brake.cause:
            return _refusing(item.kind, where, brake.cause)
        return _stalling(self.stalls.of(workload.tenant), where) if self.stalls.pauses(workload) else ""

    # --- taking keys ----------------------------------------------------------------------------------------------

    @property
    def is_idle(self) -> bool:
        """Whether no bind has failed or stalled, so that `parks` need not be asked."""
        return not self._brakes and not self.stalls

    def parks(self, uid: str, item: Item) -> bool:
        """Decide whether a key must wait until it is resumed. `item` is the key's item, or a member of its tree."""
        workload = workload_of(item)
        brake = self._engaged(workload)
        self._unpark(item.uid)
        if self.stalls.pauses(workload):
            parked = self.stalls.parking(workload)
        elif brake is None or brake.probe == uid:
            return False
        elif self._due_at(brake) <= self._clock.monotonic():
            self._start_probe(brake, workload, uid)
            return False
        else:
            failing = brake.workloads[workload]
            parked = failing.tried if self.has_failed(item.uid) else failing.untried
            self._schedule_wakeup(self._due_at(brake))
        parked[item.uid] = uid
        self._parked_in[item.uid] = parked
        return True

    def ended(self, uid: str) -> None:
        """Record the end of an attempt. If it was a probe that found no capacity, allow the next probe at once."""
        for brake in self._brakes.values():
            if brake.probe == uid:
                brake.probe, brake.probe_at, self._probed_at = "", -inf, -inf
                self._schedule_wakeup(self._clock.monotonic())

    def next_due(self) -> float:
        """Return the monotonic time of the next probe or batch, or infinity if no key waits for one."""
        return min([self.stalls.next_due(), *map(self._due_at, self._waiting())])

    def pass_time(self, now: float) -> None:
        """Resume a key as a probe, if one is due. The tenant that has waited longest goes first."""
        self.stalls.pass_time(now)
        brake = min(self._waiting(), key=lambda brake: brake.probe_at, default=None)
        if brake is not None and self._due_at(brake) <= now:
            self._resume_probe(brake)

    def _unpark(self, item_uid: str) -> str:
        return self._parked_in.pop(item_uid, {}).pop(item_uid, "")

    def _engaged(self, workload: Workload) -> _Brake | None:
        brake = self._brakes.get(workload.tenant)
        return brake if brake is not None and brake.cause is not None and workload in brake.workloads else None

    def _waiting(self) -> Iterable[_Brake]:
        return (brake for brake in self._brakes.values() if brake.cause and brake.next_to_probe())

    def _due_at(self, brake: _Brake) -> float:
        return max(brake.probe_at, self._probed_at + PROBE_GAP_SECONDS)

    def _resume_probe(self, brake: _Brake) -> None:
        workload = brake.next_to_probe()
        if workload is not None:
            self._start_probe(brake, workload, brake.workloads[workload].next_probe())
            self._resume([brake.probe])

    def _start_probe(self, brake: _Brake, workload: Workload, uid: str) -> None:
        brake.workloads[workload] = brake.workloads.pop(workload)  # its next turn comes after the others
        self._probed_at = self._clock.monotonic()
        brake.probe, brake.probe_at = uid, self._probed_at + PROBE_SECONDS
        self._schedule_wakeup(self._probed_at + PROBE_GAP_SECONDS)


def _refusing(kind: str, where: str, cause: BindFailure) -> str:
    problem = f"the API server keeps refusing to bind {kind}s of {where} ({cause.status})"
    if cause == UNREACHABLE:
        problem = f"Berth cannot connect to bind {kind}s of {where}"
    return f"{problem}: check {cause.remedy}; one bind is tried every few seconds"


def _stalling(count: int, where: str) -> str:
    return (
        f"{count} writes of {where} are slow or have an unknown outcome:"
        " check the admission webhooks and the connection to the API server"
    )


def _namespaces(names: Collection[str]) -> str:
    more = f" and {len(names) - _MOST_NAMED} more" if len(names) > _MOST_NAMED else ""
    return f"namespace{'s' * (len(names) > 1)} {', '.join(sorted(names)[:_MOST_NAMED])}{more}"

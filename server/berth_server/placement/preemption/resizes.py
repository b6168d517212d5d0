"""Preempts for running items whose resize is deferred, as kube-scheduler 1.38 does.

For example, a running Pod grows from 2 to 4 cpu, and the kubelet defers the resize because the Node is full. Berth then
evicts Pods of lower priority on that Node.

Such an item is not queued and gets no nomination, so a timer drives its attempts. The ledger already counts its new
size, which keeps what the victims free, and the kubelet retries the resize when they have gone. `ResizeReporter` shows
the result.
"""

import asyncio
from collections.abc import Callable
from dataclasses import InitVar, dataclass, field
from functools import partial
from typing import Final

from berth_server.kinds.pod.writes import RESIZE_EVALUATED, shows_resize_evaluated
from berth_server.objects.frozen import Frozen
from berth_server.objects.item import Item
from berth_server.objects.tasks import Tasks
from berth_server.placement.context.ingest import Ingest
from berth_server.placement.context.parts import Telemetry
from berth_server.placement.context.reader import Reader
from berth_server.placement.context.timers import Timers
from berth_server.placement.context.updates import Update
from berth_server.placement.preemption.evictor import Evictor
from berth_server.placement.preemption.limits import EvictionLimits
from berth_server.placement.preemption.ongoing import Eviction, EvictionCause, build_unit_eviction
from berth_server.placement.preemption.planner import PreemptionPlanner
from berth_server.placement.preemption.search.resize import shortage
from berth_server.placement.preemption.search.result import NoPreemption, Preemption
from berth_server.placement.preemption.validity import Validator
from berth_server.placement.writes.dispatcher import Lane, for_each
from berth_server.placement.writes.reconciler import Reconciler
from berth_server.placement.writes.requests import WriteRequest, note_item, ref_of
from berth_server.queue.wait import PREEMPTION_LEAD

RECHECK_SECONDS: Final = 10.0
"""How often a deferred resize is looked at again. That covers failed writes, stuck victims and a change of leader."""


@dataclass(eq=False)
class Resizes:
    """Preempts for the items whose resize is deferred. Subscribe `updated` to `Ingest`."""

    _planner: PreemptionPlanner
    _telemetry: Telemetry
    _reporter: "ResizeReporter"
    _tasks: Tasks
    _evictor: Evictor
    _validator: Validator
    _limits: EvictionLimits
    _lock: asyncio.Lock
    """The lock that all preemptors hold while they plan, so that each plan sees the victims of the earlier ones."""
    _objection: Callable[[str], str]
    """Returns why the leader may not evict items of a kind now, or ""."""
    timers: InitVar[Timers]
    _attempting: set[str] = field(default_factory=set)
    """The UIDs of the items for which an attempt is under way."""
    _deferred: dict[str, set[str]] = field(default_factory=dict)
    """The UIDs of the items whose resize is deferred, by the name of their candidate."""

    def __post_init__(self, timers: Timers) -> None:
        self._reader = self._planner.reader
        self._rechecks = timers.deadlines(self._recheck)
        """When each deferred resize is looked at next, by the item's UID."""

    def updated(self, change: Update) -> None:
        """Follow the items whose resize is deferred."""
        before = change.before
        after = change.after
        # `resizing_from` has an item's old requests, and is set only while its resize is deferred.
        if after is not None and after.resizing_from is not None:
            self._follow(after)
        elif before is not None and before.resizing_from is not None:
            self._forget(before)

        # If the item has left its candidate or has shrunk, a deferred resize on that candidate may fit now.
        if before is None or before.assigned_name not in self._deferred:
            return
        if _may_free_capacity(before, after):
            for uid in self._deferred[before.assigned_name]:
                self._reporter.may_fit(uid)

    def _follow(self, item: Item) -> None:
        """Start the attempts for a deferred resize, unless they have started, or Berth must not preempt for it."""
        if item.uid in self._rechecks or not self._reader.kind(item).eligibility.is_ours(item):
            return
        if self._reader.profile_of(item).preempts_to_resize:
            self._deferred.setdefault(item.assigned_name, set()).add(item.uid)
            self._rechecks.set(item.uid, self._reader.clock.monotonic())

    def _forget(self, item: Item) -> None:
        self._rechecks.cancel(item.uid)
        self._limits.forget(item.uid)
        neighbours = self._deferred.get(item.assigned_name, set())
        neighbours.discard(item.uid)
        if not neighbours:
            self._deferred.pop(item.assigned_name, None)

    def _recheck(self, uid: str) -> None:
        """Report the resize if it fits by now, and start an attempt unless one is under way. The timer calls this."""
        self._reporter.may_fit(uid)
        self._rechecks.set(uid, self._reader.clock.monotonic() + RECHECK_SECONDS)
        if uid not in self._attempting:
            self._attempting.add(uid)
            self._tasks.start(self._attempt(uid), f"preempt for the resize of {uid}")

    async def _attempt(self, uid: str) -> None:
        """Plan and carry out one preemption for the resize of an item."""
        evictions: list[Eviction] = []
        try:
            async with self._lock:
                plan = await self._plan(uid)
                if plan is None:
                    return
                evictions = self._begin_evictions(plan)
            await self._evict(plan, evictions)
        finally:
            self._attempting.discard(uid)
            spared_victims = sum(self._evictor.conclude(eviction) for eviction in evictions)
            self._limits.give_back(spared_victims)  # they do not count against the rate limit

    async def _plan(self, uid: str) -> Preemption | None:
        """Return a plan that has victims and may be carried out now. Report why the resize waits."""
        item = self._reader.state.items.get(uid)
        if item is None or self._is_leaving(item) or not self._reader.replica.leader:
            return None
        objection = self._objection(item.kind) or self._limits.objection(uid, self._reader.clock.monotonic())
        if objection:
            self._reporter.lacks_capacity(item, objection)
            return None

        plan = await self._planner.for_resize(item)
        if isinstance(plan, NoPreemption):
            self._reporter.lacks_capacity(item, plan.message)
            return None
        if not plan.victims:  # the items that are leaving anyway free enough
            self._reporter.lacks_capacity(item, "not eligible due to a terminating pod on the node.")
            return None
        self._reporter.lacks_capacity(item, f"preempting {len(plan.items)} victims")
        return plan

    def _begin_evictions(self, plan: Preemption) -> list[Eviction]:
        item = plan.placed[0].item  # the plan's only member is the resizing item
        cause = EvictionCause(f"Preempted by {item.kind.lower()} {item.uid} on node {item.assigned_name}")
        evictions = [build_unit_eviction(self._reader, unit, item, plan, cause) for unit in plan.victims]
        for eviction in evictions:
            self._evictor.begin(eviction)
        self._limits.take(len(plan.items), self._reader.clock.monotonic())
        self._telemetry.log.info("preempting for a resize", preemptor=item.title, victims=len(plan.items))
        return evictions

    async def _evict(self, plan: Preemption, evictions: list[Eviction]) -> None:
        """Announce the evictions, check the victims again, and remove them while the resize still needs that.

        Nothing is retried here. `_attempt` calls off whatever is left undone, and the next attempt plans anew.
        """
        item = plan.placed[0].item  # the plan's only member is the resizing item
        all_announced = await for_each(evictions, self._evictor.announce)
        if not all_announced or self._validator.victim_objection(plan):
            if _is_any_refused(evictions):
                self._count_repeat(item)
            return

        def is_wanted() -> bool:
            return self._still_lacks_capacity(item) and not _is_any_refused(evictions)

        await for_each(evictions, lambda eviction: self._evictor.remove(eviction, is_wanted))

        has_evicted = any(eviction.is_committed for eviction in evictions)
        if has_evicted:
            self._telemetry.metrics.preemption_budget_violations.inc(plan.cost.violations)
        if has_evicted or _is_any_refused(evictions):
            self._count_repeat(item)

    def _still_lacks_capacity(self, planned: Item) -> bool:
        """Whether an item still wants the size for which the plan was made, and does not fit with that size."""
        current = self._reader.state.items.get(planned.uid)
        if current is None or self._is_leaving(current):
            return False
        if current.requests != planned.requests:
            return False
        return bool(shortage(self._reader.state, current))

    def _is_leaving(self, item: Item) -> bool:
        """Whether the resizing item is itself going, for example as the victim of another preemptor."""
        return item.terminating or self._validator.departures.is_leaving(item.uid)

    def _count_repeat(self, item: Item) -> None:
        """Count a preemption against the item's `maxRepeats`."""
        if item.uid in self._rechecks:  # otherwise the resize is over, and the count would stay for ever
            self._limits.count_repeat(item.uid, self._reader.clock.monotonic())


def _is_any_refused(evictions: list[Eviction]) -> bool:
    return any(eviction.is_refused for eviction in evictions)


def _may_free_capacity(before: Item, after: Item | None) -> bool:
    """Whether an item has left its candidate, or has changed its size there."""
    if after is None or not after.uses_capacity:
        return True
    return before.requests != after.requests or before.resizing_from != after.resizing_from


_WHAT: Final = "the evaluation of a resize"
"""With an item's UID, the key of its write in the reconciler."""


class ResizeReporter(Frozen):
    """Writes the condition and the Events of deferred resizes. No decision waits for them.

    A resize that fits gets the condition SchedulerEvaluationCompleted, which the kubelet removes when it has looked at
    the resize again. A resize that does not fit gets the Event FailedScheduling. The Pod runs, so PodScheduled stays
    True.
    """

    reader: Reader
    ingest: Ingest
    reconciler: Reconciler
    telemetry: Telemetry

    def lacks_capacity(self, item: Item, outcome: str) -> None:
        """Record an Event, unless the resize fits by now. `outcome` says what preemption does about it."""
        if lacking := shortage(self.reader.state, item):
            resources = " and ".join(sorted(lacking))
            note = f"the resize lacks {resources} on node {item.assigned_name}. {PREEMPTION_LEAD}{outcome}"
            self.telemetry.recorder.record(ref_of(item), "FailedScheduling", note)

    def may_fit(self, uid: str) -> None:
        """Set the condition if the item's resize fits, and is still deferred."""
        self.reconciler.reconcile((_WHAT, uid), partial(self._desired, uid), Lane.CONDITION)

    def _desired(self, uid: str) -> WriteRequest[int | None] | None:
        """Return the write of the condition, or None if it is not due. The reconciler calls this before each try."""
        state = self.reader.state
        item = state.items.get(uid)
        if item is None or item.resizing_from is None:
            return None  # no resize is deferred any more
        if not (self.reader.replica.leader and self.ingest.synced):
            return None
        # Without its Node, an item has no shortage, but does not fit either.
        has_candidate = state.occupancy.assigned_to(item) in state.candidates
        if not has_candidate or shortage(state, item):
            return None
        if shows_resize_evaluated(item):
            return None  # it has the condition already
        # The write fails if the item has changed, so the condition never vouches for a later size.
        return note_item(item, RESIZE_EVALUATED)

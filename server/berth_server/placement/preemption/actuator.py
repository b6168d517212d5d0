"""Carries out preemptions, and holds the freed capacity until the preemptor is scheduled.

    decide -> try the binding as a dry run -> write the nominations and taints -> announce the evictions
           -> check again -> remove the victims -> wait

No victim is removed unless all the earlier steps have succeeded for all victims. A step that fails is retried a few
times. If it keeps failing, or the plan no longer holds, the remaining evictions are called off.
"""

import asyncio
from collections import Counter
from collections.abc import Iterable, Sequence
from dataclasses import InitVar, dataclass, field, replace
from functools import partial
from math import inf
from typing import Final

import msgspec

from berth_server.groups.algorithm.context import Pause
from berth_server.groups.model.assembly import ReadyTree
from berth_server.groups.model.outcome import Placed
from berth_server.objects.changes import ChangeKind
from berth_server.objects.clock import SECOND
from berth_server.objects.frozen import Mutable
from berth_server.objects.group import Group
from berth_server.objects.item import Item, is_waiting
from berth_server.objects.steps import ShortSteps
from berth_server.objects.tasks import Tasks
from berth_server.placement.context.ingest import Update
from berth_server.placement.context.parts import ContextParts
from berth_server.placement.context.reader import Reader
from berth_server.placement.cycle.rivals import is_foreign
from berth_server.placement.preemption.bind_check import BindCheck
from berth_server.placement.preemption.departures import BudgetCharge
from berth_server.placement.preemption.evictor import Eviction, EvictionCause, Evictor
from berth_server.placement.preemption.limits import EvictionLimits
from berth_server.placement.preemption.lost_places import lost_place
from berth_server.placement.preemption.marks import mark_of
from berth_server.placement.preemption.search.result import Preemption
from berth_server.placement.preemption.search.units import Unit
from berth_server.placement.preemption.tainter import Tainter
from berth_server.placement.preemption.validity import Validator, pending_of
from berth_server.placement.status.reporter import Reporter
from berth_server.placement.writes.dispatcher import for_each
from berth_server.state.holds import Hold, HoldCause
from berth_server.state.reservations import End, State

RETRY_SECONDS: Final = (0.2, 1.0, 3.0)
"""The pauses after a failed write. After the last, the preemptor gets a new plan instead."""
HOLD_SECONDS: Final = 60.0
"""How long capacity stays held after the last victim has gone, if the preemptor is not tried."""
GIVE_WAY_SECONDS: Final = 15.0
"""Longer than the backoff of the higher priority that must plan first."""
DID_NOT_FIT: Final = "the freed capacity did not make it fit"
_REVIEW_SHARE: Final = 0.02
"""The share of the time that reviews may take. In a busy cluster, nearly every event asks for one."""
_HARMLESS: Final = frozenset({ChangeKind.CANDIDATE_AVAILABLE, ChangeKind.CAPACITY_RELEASED})
"""The changes that cannot cost a preemptor its place. A new candidate can, because it may add a topology domain."""


def subject_of(preemptor: Item | ReadyTree) -> Item | Group:
    """Return the item, or the root of the tree. Its UID is that of the queue key."""
    return preemptor if isinstance(preemptor, Item) else preemptor.objects[preemptor.tree.uid]


def eviction_of(
    reader: Reader, unit: Unit, preemptor: Item | ReadyTree, plan: Preemption, cause: EvictionCause
) -> Eviction:
    """Return the eviction of one of a plan's victims."""
    kind = reader.kind(unit.items[0])
    is_unit = len(unit.items) > 1
    member = next((member.item for member in plan.placed if member.item.kind == kind.name), None)
    mark = mark_of(unit.items, reader.clock.wall()) if is_unit else ""
    counts = Counter(key for keys in unit.budgets for key in keys)
    versions = {use.budget.key: use.budget.version for use in plan.budgets} if counts else {}
    charge = BudgetCharge({key: (versions[key], count) for key, count in counts.items()})
    writes = kind.writes.eviction(member, subject_of(preemptor).kind.lower(), mark)
    return Eviction({item.uid: item for item in unit.items}, writes, cause, charge, is_unit)


class Ongoing(Mutable, eq=False):
    """A preemption, from its decision until its members are scheduled or it is given up. The sets hold UIDs."""

    preemptor: Item | ReadyTree
    plan: Preemption
    profile: str
    waiting: set[str]
    """The nominated members that are still pending."""
    awaited: set[str]
    """The victims and other items that are still leaving."""
    had_to_wait: bool
    tainted: frozenset[str] = frozenset()
    """The candidates that must have a taint before a victim is touched."""
    evictions: list[Eviction] = msgspec.field(default_factory=list)
    intruders: dict[str, set[str]] = msgspec.field(default_factory=dict)
    """The items of no higher priority that another scheduler has bound to its candidates, by candidate."""
    is_writing: bool = False
    """Whether the writes are under way, or will be retried."""
    has_tried: asyncio.Event = msgspec.field(default_factory=asyncio.Event)
    """Set while no try of its writes is under way, from the end of the first on."""
    failures: int = 0
    has_victims: bool = False
    """Whether its plan has victims, or continues a plan that had some. The metric counts only those."""
    has_progress: bool = False
    """Whether a member was scheduled."""
    is_counted: bool = False
    """Whether it has been counted against the limit on repeats."""
    result: str = "displaced"
    """The metric's label, if it ends with no member scheduled."""

    @property
    def uid(self) -> str:
        """The UID of the preemptor's queue key."""
        return subject_of(self.preemptor).uid


@dataclass(eq=False)
class Actuator:
    """Owns each preemption from its plan until the preemptor is placed or gives up. A key has at most one.

    Subscribe `updated` to `Ingest`.
    """

    context: InitVar[ContextParts]
    _tasks: Tasks
    _bind_check: BindCheck
    _reporter: Reporter
    _evictor: Evictor
    _validator: Validator
    _limits: EvictionLimits
    _tainter: Tainter | None
    ongoing: dict[str, Ongoing] = field(default_factory=dict)
    """By the UID of the preemptor's queue key."""
    _of_member: dict[str, Ongoing] = field(default_factory=dict)
    _awaiting: dict[str, list[Ongoing]] = field(default_factory=dict)
    _dry_runs: set[asyncio.Task[str]] = field(default_factory=set)
    """Those in flight. Their preemptions hold capacity already, but no other may evict or lose its place for that."""

    def __post_init__(self, context: ContextParts) -> None:
        self._reader = context.reader
        self._ingest = context.ingest
        self._telemetry = context.telemetry
        self._reservations = context.reservations
        self._queue = context.queue
        self._departures = self._validator.departures
        self._timers = context.timers.deadlines(self._retry_or_end)
        """When each preemption retries its writes, or else stops holding capacity."""
        self.giving_way = context.timers.deadlines(self._wake)
        """The keys that must not preempt for the moment, because a higher priority has taken over their victims."""
        self._reviews = context.timers.deadlines(self._start_review)
        self._next_review = -inf

    def start(
        self, preemptor: Item | ReadyTree, plan: Preemption, profile: str, message: str, cause: EvictionCause
    ) -> Ongoing:
        """Hold the capacity and condemn the victims at once, and start the writes. `message` is for the members."""
        state = self._reader.state
        pending = pending_of(preemptor)
        names = {member.item.uid: state.candidates[member.candidate].name for member in plan.placed}
        has_victims = bool(plan.victims)
        # The members of a tree's own earlier preemption may all be reserved by now, and so not among the pending ones.
        earlier = [self.ongoing.get(subject_of(preemptor).uid), *(self._of_member.get(item.uid) for item in pending)]
        for other in dict.fromkeys(filter(None, earlier)):
            is_own = other.uid == subject_of(preemptor).uid
            if is_own and not plan.victims:
                # This plan continues the earlier one, so the metric counts the two once.
                has_victims = other.has_victims
                other.has_victims = False
            self.end(other, DID_NOT_FIT if is_own else "its group has changed")
        is_callers = subject_of(preemptor).uid in self._reader.waiters
        for item in pending:
            if is_callers:
                # The plan replaces what was kept between two calls. If that outlasted a plan that is called off, it
                # would call off the plans that count on these victims too, and all would start again for ever.
                state.remove_related(Hold("").related(item).key)
            if item.uid in names:
                self._reporter.nominate(item.uid, names[item.uid], message)
            else:
                self._reporter.withdraw(item.uid, message)
        evictions = [eviction_of(self._reader, unit, preemptor, plan, cause) for unit in plan.victims]
        for eviction in evictions:
            self._evictor.begin(eviction)
        self._limits.take(len(plan.items), self._reader.clock.monotonic())
        ongoing = self._track(preemptor, plan, profile)
        ongoing.evictions = evictions
        ongoing.is_writing = True
        ongoing.has_victims = has_victims
        dry_run = asyncio.create_task(self._bind_check.dry_run(ongoing.uid, plan))
        self._tasks.add(dry_run)
        self._tasks.start(self._write(ongoing, [dry_run, *self._dry_runs]), f"preempt for {ongoing.uid}")
        self._dry_runs.add(dry_run)
        return ongoing

    def follow(self, preemptor: Item | ReadyTree, plan: Preemption, profile: str) -> Ongoing:
        """Wait for the victims and the awaited items of a plan whose members are nominated."""
        for member in plan.placed:
            self._ingest.put_own(Hold(member.item.nominated, HoldCause.PREEMPTION).related(member.item))
        ongoing = self._track(preemptor, plan, profile)
        self._taint(ongoing)
        return ongoing

    def explain(self, item: Item, message: str) -> None:
        """Replace the message of a nominated item, because it now waits for something else."""

        async def write() -> None:
            await self._reporter.confirm(item.uid)  # if it fails, the reporter retries it

        self._reporter.nominate(item.uid, item.nominated, message)
        self._tasks.start(write(), f"explain the wait of {item.uid}")

    def _taint(self, ongoing: Ongoing) -> None:
        if self._tainter is not None and self._tainter.is_allowed:
            ongoing.tainted = frozenset(member.candidate for member in ongoing.plan.placed)
            self._tainter.want(ongoing.tainted)

    def _track(self, preemptor: Item | ReadyTree, plan: Preemption, profile: str) -> Ongoing:
        awaited = set(filter(self._departures.is_leaving, (item.uid for item in (*plan.items, *plan.awaited))))
        ongoing = Ongoing(preemptor, plan, profile, {member.item.uid for member in plan.placed}, awaited, bool(awaited))
        self.ongoing[ongoing.uid] = ongoing
        self._of_member.update(dict.fromkeys(ongoing.waiting, ongoing))
        for uid in awaited:
            self._awaiting.setdefault(uid, []).append(ongoing)
        self._review_soon()
        return ongoing

    def end(self, ongoing: Ongoing, why: str, result: str = "") -> None:
        """Stop holding capacity for a preemption. Its remaining evictions are called off."""
        if not self._is_current(ongoing):
            return
        del self.ongoing[ongoing.uid]
        if self._tainter is not None:
            self._tainter.release(ongoing.tainted)
        for uid in ongoing.awaited:
            self._awaiting[uid].remove(ongoing)
            if not self._awaiting[uid]:
                del self._awaiting[uid]
        if ongoing.uid in self._timers:  # no task is running, so nothing else would conclude the evictions
            self._timers.cancel(ongoing.uid)
            self._conclude(ongoing)
        for uid in sorted(ongoing.waiting):
            del self._of_member[uid]
            self._reporter.withdraw(uid, f"preemption: {why}")
        reservations = filter(None, map(self._reservations.of_item, ongoing.waiting))
        ongoing.has_progress |= any(held.state is State.BOUND for held in reservations)  # the watch may lag
        if ongoing.has_progress:
            self._limits.forget(ongoing.uid)
        label = "scheduled" if ongoing.has_progress else result or ongoing.result
        if ongoing.has_victims:
            self._telemetry.metrics.preemptions[label].inc()
        title = subject_of(ongoing.preemptor).title
        self._telemetry.log.info("preemption ended", preemptor=title, result=label, reason=why)

    def _is_current(self, ongoing: Ongoing) -> bool:
        return self.ongoing.get(ongoing.uid) is ongoing

    # --- the writes -----------------------------------------------------------------------------------------------

    async def _write(self, ongoing: Ongoing, dry_runs: Sequence[asyncio.Task[str]] = ()) -> None:
        try:
            why = await self._admit(ongoing, *dry_runs) if dry_runs else ""
            if why == "":
                why = await self._try_writes(ongoing)
        except Exception:
            self._written(ongoing, "internal error")
            raise
        finally:
            ongoing.has_tried.set()
        self._written(ongoing, why)

    async def _admit(self, ongoing: Ongoing, own: asyncio.Task[str], *earlier: asyncio.Task[str]) -> str | None:
        """Wait for the dry runs, and return as `_try_writes` does."""
        try:
            why = await own
        finally:
            self._dry_runs.discard(own)
            self._review_soon()
        # The plan counts on the victims of the earlier preemptions, and avoids their places.
        if not why and ongoing.evictions and any([await other for other in earlier]):
            why = "it was planned beside a preemption that was called off"
        if not why and ongoing.evictions and (lower := self._displaceable(ongoing)):
            # If this plan displaces one of them, that spares victims on which this plan counts.
            for other in lower:
                await other.has_tried.wait()
                await self._call_off_if_displaced(other)
            why = await self._objection(ongoing)
        if not self._is_current(ongoing):
            return None
        if not why:
            self._taint(ongoing)
            of_drivers = [held for held in self._validator.yielding(ongoing.plan) if not held.is_callers]
            self._reservations.drop_all(of_drivers, End.YIELDED)
        return why

    async def _call_off_if_displaced(self, ongoing: Ongoing) -> None:
        """Check a preemption that waits to retry a failed write, as that retry would.

        Otherwise a higher priority would evict its own victims now, learn later that these stay, and evict again.
        """

        def waits_to_retry() -> bool:
            return self._is_current(ongoing) and ongoing.is_writing and ongoing.uid in self._timers

        if waits_to_retry() and (why := await self._objection(ongoing)) and waits_to_retry():
            self._timers.cancel(ongoing.uid)
            self._written(ongoing, why)

    def _displaceable(self, ongoing: Ongoing) -> set[Ongoing]:
        """Return the preemptions of lower priority that have yet to remove an item that this one awaits."""
        sharing = (other for item in ongoing.plan.awaited for other in self._awaiting.get(item.uid, ()))
        return {other for other in sharing if other.is_writing and other.plan.priority < ongoing.plan.priority}

    async def _try_writes(self, ongoing: Ongoing) -> str | None:
        """Return "" if all writes have succeeded, None if one has failed, or else why the plan no longer holds."""
        evictions = ongoing.evictions
        if ongoing.failures and (why := await self._objection(ongoing)):
            return why
        if not await for_each(sorted(ongoing.waiting), self._reporter.confirm) or not self._is_current(ongoing):
            return None
        if self._tainter is not None and not await self._tainter.confirm(ongoing.tainted):
            return None if self._tainter.is_allowed else "the API server has refused the taint"
        if not await for_each(evictions, self._evictor.announce):
            return None
        if (evictions or self._validator.revoked(ongoing.plan)) and (why := await self._objection(ongoing)):
            return why
        if self._is_current(ongoing):
            self._reservations.drop_all(self._validator.revoked(ongoing.plan), End.YIELDED)
        return "" if await self._remove_victims(ongoing) else None

    async def _remove_victims(self, ongoing: Ongoing) -> bool:
        """Evict the victims for as long as the preemptor needs all of them. Return whether all writes succeeded."""
        size = len(ongoing.waiting)

        def is_wanted() -> bool:
            is_refused = ongoing.result == "failed"
            return self._is_current(ongoing) and len(ongoing.waiting) == size and not is_refused

        async def remove(eviction: Eviction) -> bool:
            is_done = await self._evictor.remove(eviction, is_wanted)
            if eviction.is_refused:
                ongoing.result = "failed"
            return is_done

        return await for_each(ongoing.evictions, remove)

    async def _objection(self, ongoing: Ongoing) -> str:
        pause = ShortSteps(self._reader.clock)
        is_begun = not ongoing.is_writing or any(eviction.is_committed for eviction in ongoing.evictions)
        return await self._validator.objection(
            ongoing.preemptor, ongoing.plan, ongoing.profile, pause, is_begun=is_begun
        )

    def _written(self, ongoing: Ongoing, why: str | None) -> None:
        """Retry, call off or await a preemption. `why` is the result of `_try_writes`."""
        is_refused = any(eviction.is_refused for eviction in ongoing.evictions)
        has_evicted = any(eviction.is_committed for eviction in ongoing.evictions)
        if is_refused or has_evicted:
            self._count_repeat(ongoing)
        if why is None and self._is_current(ongoing) and not is_refused and ongoing.failures < len(RETRY_SECONDS):
            self._set_timer(ongoing, RETRY_SECONDS[ongoing.failures])
            ongoing.failures += 1
            return
        if why and not has_evicted and self._is_ahead_of_heir(ongoing):
            self.giving_way.set(ongoing.uid, self._reader.clock.monotonic() + GIVE_WAY_SECONDS)
        self._conclude(ongoing)
        if not self._is_current(ongoing):
            return
        if why != "":
            ongoing.result = "cancelled" if why else "failed"
            why = why or "a write failed"
            title = subject_of(ongoing.preemptor).title
            self._telemetry.log.warning("called off a preemption", preemptor=title, reason=why)
            if not has_evicted:
                self.end(ongoing, f"called off: {why}")
                self._wake(ongoing.uid)
                return
        if has_evicted:
            self._telemetry.metrics.preemption_budget_violations.inc(ongoing.plan.cost.violations)
        self._displace(ongoing)
        self._wake_if_drained(ongoing)

    def _count_repeat(self, ongoing: Ongoing) -> None:
        """Count a preemption once against its preemptor's limit, unless the preemptor has made progress or is gone."""
        if ongoing.is_counted or ongoing.has_progress:
            return
        ongoing.is_counted = True
        if ongoing.uid in self._reader.state.items or self._reader.state.groups.get(ongoing.uid):
            self._limits.count_repeat(ongoing.uid, self._reader.clock.monotonic())

    def _is_ahead_of_heir(self, ongoing: Ongoing) -> bool:
        """Whether a higher priority counts on its victims, but is behind it in the queue.

        A partly bound gang goes first. Both are now called off, and in that order would repeat their plans for ever.
        """
        sharing = (other for item in ongoing.plan.items for other in self._awaiting.get(item.uid, ()))
        heirs = (self._queue.key(other.uid) for other in sharing if other.plan.priority > ongoing.plan.priority)
        own = self._queue.key(ongoing.uid)
        return own is not None and any(heir is not None and own.order < heir.order for heir in heirs)

    def _conclude(self, ongoing: Ongoing) -> None:
        evictions = ongoing.evictions
        ongoing.evictions = []
        self._limits.give_back(sum(map(self._evictor.conclude, evictions)))
        ongoing.is_writing = False

    def _displace(self, ongoing: Ongoing) -> None:
        """Take the preemptor's candidates from nominees of lower priority that no longer fit beside it."""
        state = self._reader.state
        placed = ongoing.plan.placed
        lower = [
            nominee for nominee in self._nominees(placed) if state.groups.priority_of(nominee) < ongoing.plan.priority
        ]
        for item in lower:
            if item.uid not in self._of_member and self._reader.kind(item).eligibility.is_ours(item):
                self._reporter.withdraw(item.uid, "preemption: a higher priority took its nominated place")
                self._wake(item.uid)
        self._review_soon()

    def _nominees(self, placed: Sequence[Placed]) -> Iterable[Item]:
        state = self._reader.state
        candidates = filter(None, map(state.candidates.get, {member.candidate for member in placed}))
        return [item for candidate in candidates for item in state.holds.nominees_on(candidate)]

    # --- reviews --------------------------------------------------------------------------------------------------

    def _review_soon(self) -> None:
        self._reviews.set_earliest("review preemptions", max(self._reader.clock.monotonic(), self._next_review))

    def _start_review(self, name: str) -> None:
        self._tasks.start(self._review(), name)

    async def _review(self) -> None:
        """End each preemption whose members will not fit where they are nominated, so that they plan again."""
        clock = self._reader.clock
        began = clock.monotonic()
        pause = ShortSteps(clock)
        # If two no longer fit together, the end of the first makes the other fit again. So start with the lowest
        # priority, and among equals with one that has evicted nobody, and then with the newest.
        newest_first = reversed(self.ongoing.values())
        for ongoing in sorted(newest_first, key=lambda ongoing: (ongoing.plan.priority, ongoing.has_victims)):
            if ongoing.is_writing:
                continue  # it checks its own plan, and asks for a review when it has written
            why = await self._validator.lost_place(ongoing.preemptor, ongoing.plan, ongoing.profile, pause)
            if why:
                await self.pause_lost_places(ongoing, pause)
            if why and self._is_current(ongoing) and not self._dry_runs:  # each asks for a review when it ends
                self.end(ongoing, why)
                self._wake(ongoing.uid, skip_backoff=bool(ongoing.awaited))
        self._next_review = began + (clock.monotonic() - began) / _REVIEW_SHARE

    async def pause_lost_places(self, ongoing: Ongoing, pause: Pause) -> None:
        """Pause preemption on each candidate on which the members would still fit, but for the intruders."""
        clock = self._reader.clock
        seconds = self._limits.config.repeat_pause
        for uid, intruders in list(ongoing.intruders.items()):
            members = tuple(member for member in ongoing.plan.placed if member.candidate == uid)
            plan = replace(ongoing.plan, placed=members)
            misfit = partial(self._validator.lost_place, ongoing.preemptor, plan, ongoing.profile, pause)
            is_taken = await misfit() and not await misfit(without=intruders)
            if is_taken and (candidate := self._reader.state.candidates.get(uid)):
                ongoing.intruders.pop(uid, None)
                self._ingest.put_own(lost_place(candidate, clock.wall() + round(seconds * SECOND)), seconds)
                self._ingest.flush_events()

    # --- events ---------------------------------------------------------------------------------------------------

    def updated(self, change: Update) -> None:
        """Follow the members, groups and candidates of the ongoing preemptions."""
        before = change.before
        after = change.after
        if before is not None and not is_waiting(after):
            self._stopped_waiting(before.uid, after)
        if self.ongoing and after and not (before and before.assigned) and is_foreign(self._reader, after):
            self._note_intruder(after)
        if change.group and self._reader.state.groups.get(change.group) is None:
            self._group_deleted(change.group)
        # No event reports that an item has grown.
        is_resized = before is not None and after is not None and before.requests != after.requests
        if self.ongoing and (is_resized or any(event.change not in _HARMLESS for event in change.events)):
            self._review_soon()
        removed = {event.subject for event in change.events if event.change is ChangeKind.CANDIDATE_REMOVED}
        if removed:
            self._end_those_nominated_to(removed)

    def _group_deleted(self, uid: str) -> None:
        self._limits.forget(uid)
        if ongoing := self.ongoing.get(uid):
            self.end(ongoing, "its group was deleted", "cancelled")

    def _end_those_nominated_to(self, removed: set[str]) -> None:
        for ongoing in list(self.ongoing.values()):
            waiting = (member for member in ongoing.plan.placed if member.item.uid in ongoing.waiting)
            if any(member.candidate in removed for member in waiting):
                self.end(ongoing, "its nominated place is gone", "cancelled")
                self._wake(ongoing.uid)

    def _note_intruder(self, item: Item) -> None:
        state = self._reader.state
        candidate = state.candidate_named(item.pool, item.assigned_name)
        if candidate is None:
            return
        for nominee in state.holds.nominees_on(candidate):
            ongoing = self._of_member.get(nominee.uid)
            # A higher priority may take what was freed, with any scheduler.
            if ongoing is not None and state.groups.priority_of(item) <= ongoing.plan.priority:
                ongoing.intruders.setdefault(candidate.uid, set()).add(item.uid)

    def _stopped_waiting(self, uid: str, item: Item | None) -> None:
        self._bind_check.forget(uid)
        if item is None or item.resizing_from is None:  # otherwise it is still a preemptor; see `resizes`
            self._limits.forget(uid)
        ongoing = self._of_member.pop(uid, None)
        if ongoing is not None:
            ongoing.waiting.discard(uid)
            ongoing.has_progress |= item is not None and item.assigned
            if not ongoing.waiting:
                self.end(ongoing, "it was scheduled" if ongoing.has_progress else "it no longer waits", "cancelled")
            elif item is None or not item.assigned:
                # The member's replacement would have no nomination. The next plan awaits the same victims.
                self.end(ongoing, "a member no longer waits", "cancelled")
                self._wake(ongoing.uid)

    def left(self, uid: str) -> None:
        """Stop waiting for an item that is gone, stuck or spared."""
        for ongoing in self._awaiting.pop(uid, ()):
            ongoing.awaited.discard(uid)
            if uid in self._departures.stuck:
                ongoing.result = "timed_out"
            self._wake_if_drained(ongoing)

    def _wake_if_drained(self, ongoing: Ongoing) -> None:
        if not ongoing.awaited and not ongoing.is_writing:
            self._set_timer(ongoing, HOLD_SECONDS)
            if ongoing.had_to_wait:
                self._wake(ongoing.uid, skip_backoff=True)

    def _wake(self, uid: str, *, skip_backoff: bool = False) -> None:
        self._queue.activate(uid, self._reader.clock.monotonic(), reset=skip_backoff)

    def _set_timer(self, ongoing: Ongoing, seconds: float) -> None:
        self._timers.set(ongoing.uid, self._reader.clock.monotonic() + seconds)

    def _retry_or_end(self, uid: str) -> None:
        ongoing = self.ongoing[uid]
        if ongoing.is_writing:
            ongoing.has_tried.clear()
            self._tasks.start(self._write(ongoing), f"preempt for {uid}")
        else:
            self._limits.waited_in_vain.add(uid)
            self.end(ongoing, "it did not use the freed capacity in time")
            self._wake(uid)

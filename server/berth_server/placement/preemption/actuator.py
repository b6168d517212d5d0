"""Carries out preemptions, and holds the freed capacity until the preemptor is scheduled.

`DefaultPreemption` passes each plan to `Actuator.start`. For example, a Pod needs a Node on which two victims run:

1. `start` nominates the Pod in memory, which holds its place, and counts the victims as leaving.
2. `_admit` waits for a dry run of the Pod's binding.
3. `_try_writes` writes the nomination and the taints, and announces the eviction in each victim's status. It checks the
   plan again, and only then removes the victims.
4. `left` is called as each victim goes. The last one wakes the Pod, and its next attempt places it as usual.
5. `updated` sees the bind, and ends the preemption.

No victim is removed unless all the earlier steps have succeeded for all victims. A step that fails is retried a few
times. If it keeps failing, or the plan no longer holds, the remaining evictions are called off.

While a preemptor waits, changes of the cluster start a *review*, which ends the preemption if the place is lost. The
*members* of a preemptor are the items that its plan places. A plan *awaits* items that are leaving anyway, such as the
victims of an earlier plan.
"""

import asyncio
from collections.abc import Iterable, Sequence
from dataclasses import InitVar, dataclass, field, replace
from functools import partial
from math import inf
from typing import Final

from berth_server.groups.algorithm.context import Pause
from berth_server.groups.model.assembly import ReadyTree
from berth_server.groups.model.outcome import Placed
from berth_server.objects.changes import ChangeKind
from berth_server.objects.clock import SECOND
from berth_server.objects.item import Item, is_waiting
from berth_server.objects.steps import ShortSteps
from berth_server.objects.tasks import Tasks
from berth_server.placement.context.ingest import Update
from berth_server.placement.context.parts import ContextParts
from berth_server.placement.cycle.sharing import is_foreign
from berth_server.placement.preemption.bind_check import BindCheck
from berth_server.placement.preemption.evictor import Eviction, EvictionCause, Evictor
from berth_server.placement.preemption.limits import EvictionLimits
from berth_server.placement.preemption.lost_places import lost_place
from berth_server.placement.preemption.ongoing import Ongoing, eviction_of, subject_of
from berth_server.placement.preemption.search.result import Preemption
from berth_server.placement.preemption.tainter import Tainter
from berth_server.placement.preemption.validity import Validator, pending_of
from berth_server.placement.status.reporter import Reporter
from berth_server.placement.writes.dispatcher import for_each
from berth_server.state.holds import Hold, HoldCause
from berth_server.state.reservations import End, State

RETRY_SECONDS: Final = (0.2, 1.0, 3.0)
"""The pauses after a failed write. After the last, the preemptor gets a new plan instead."""
HOLD_SECONDS: Final = 60.0
"""How long capacity stays held after the last victim has gone, if the preemptor does not use it."""
GIVE_WAY_SECONDS: Final = 15.0
"""How long a key may not preempt after a higher priority has taken over its victims.

It is longer than the backoff of that higher priority, which must plan first.
"""
DID_NOT_FIT: Final = "the freed capacity did not make it fit"
_REVIEW_SHARE: Final = 0.02
"""The share of the time that reviews may take. In a busy cluster, nearly every event asks for one."""
_HARMLESS: Final = frozenset({ChangeKind.CANDIDATE_AVAILABLE, ChangeKind.CAPACITY_RELEASED})
"""The changes that cannot cost a preemptor its place. A new candidate can, because it may add a topology domain."""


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
    """The preemption of each nominated member that still waits, by the member's UID."""
    _awaiting: dict[str, list[Ongoing]] = field(default_factory=dict)
    """The preemptions that wait for each leaving item, by that item's UID."""
    _dry_runs: set[asyncio.Task[str]] = field(default_factory=set)
    """The dry runs of bindings that are in flight. Each returns "" or why the binding would fail.

    Their preemptions hold capacity already, but may yet be called off. So no other preemption may evict, or lose its
    place, because of them.
    """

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
        """Begin a preemption: hold the capacity and count the victims as leaving at once, and start the writes.

        This replaces any earlier preemption of the same members. `message` is for the status of the members.
        """
        state = self._reader.state
        pending = pending_of(preemptor)
        candidate_names = {member.item.uid: state.candidates[member.candidate].name for member in plan.placed}
        has_victims = bool(plan.victims)
        # The members of a tree's own earlier preemption may all be reserved by now, and so not among the pending ones.
        earlier = [self.ongoing.get(subject_of(preemptor).uid), *(self._of_member.get(item.uid) for item in pending)]
        for replaced in dict.fromkeys(filter(None, earlier)):
            is_own = replaced.uid == subject_of(preemptor).uid
            if is_own and not plan.victims:
                # This plan continues the earlier one, so the metric counts the two once.
                has_victims = replaced.has_victims
                replaced.has_victims = False
            self.end(replaced, DID_NOT_FIT if is_own else "its group has changed")
        is_callers = subject_of(preemptor).uid in self._reader.waiters
        for item in pending:
            if is_callers:
                # The plan replaces the place that was kept for the caller between two of its calls. Suppose that hold
                # stayed, and this plan were called off: the hold would then call off the other plans that count on
                # these victims too, and all would start again for ever.
                hold_key = Hold("").related(item).key  # the key depends only on the item, not on the candidate
                state.remove_related(hold_key)
            if item.uid in candidate_names:
                self._reporter.nominate(item.uid, candidate_names[item.uid], message)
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
        """Take over a preemption of an earlier leader: its members are nominated, and only have to wait."""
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
        """Create the record of a preemption, and index it by its members and by the items that it waits for."""
        awaited = set(filter(self._departures.is_leaving, (item.uid for item in (*plan.items, *plan.awaited))))
        waiting = {member.item.uid for member in plan.placed}
        ongoing = Ongoing(preemptor, plan, profile, waiting, awaited, had_to_wait=bool(awaited))
        self.ongoing[ongoing.uid] = ongoing
        self._of_member.update(dict.fromkeys(ongoing.waiting, ongoing))
        for uid in awaited:
            self._awaiting.setdefault(uid, []).append(ongoing)
        self._review_soon()
        return ongoing

    def end(self, ongoing: Ongoing, why: str, result: str = "") -> None:
        """Stop holding capacity for a preemption, and call off its remaining evictions.

        `why` goes to the log and to the status of the members. `result` overrides the metric's label, unless a member
        was scheduled.
        """
        if not self._is_current(ongoing):
            return
        del self.ongoing[ongoing.uid]
        if self._tainter is not None:
            self._tainter.release(ongoing.tainted)
        for uid in ongoing.awaited:
            self._awaiting[uid].remove(ongoing)
            if not self._awaiting[uid]:
                del self._awaiting[uid]
        # A preemption with a timer is between two tries, or has written. So no task would conclude its evictions.
        if ongoing.uid in self._timers:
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
        """Whether a preemption has neither ended nor been replaced. Either can happen at any await."""
        return self.ongoing.get(ongoing.uid) is ongoing

    # --- the writes -----------------------------------------------------------------------------------------------

    async def _write(self, ongoing: Ongoing, dry_runs: Sequence[asyncio.Task[str]] = ()) -> None:
        """Make one try of a preemption's writes. Only the first try gets `dry_runs`, with its own dry run first."""
        try:
            # `why` is "" while all is well. `_admit` and `_try_writes` describe the other values.
            why = await self._admit(ongoing, *dry_runs) if dry_runs else ""
            if why == "":
                why = await self._try_writes(ongoing)
        except Exception:
            self._after_writes(ongoing, "internal error")
            raise
        finally:
            ongoing.has_tried.set()
        self._after_writes(ongoing, why)

    async def _admit(self, ongoing: Ongoing, own_dry_run: asyncio.Task[str], *earlier: asyncio.Task[str]) -> str | None:
        """Wait for this preemption's dry run, and for the `earlier` ones that were in flight when it started.

        Return "" if the writes may begin, None if the preemption has ended meanwhile, or else why it must be called
        off.
        """
        try:
            why = await own_dry_run
        finally:
            self._dry_runs.discard(own_dry_run)
            self._review_soon()
        # The plan counts on the victims of the earlier preemptions, and avoids their places.
        if not why and ongoing.evictions and any([await other for other in earlier]):
            why = "it was planned beside a preemption that was called off"
        if not why and ongoing.evictions and (lower := self._displaceable(ongoing)):
            # This plan awaits the victims of preemptions of lower priority. If it takes the place of one of those, that
            # one is called off and spares its victims. So settle them first, and then check this plan again.
            for other in lower:
                await other.has_tried.wait()
                await self._call_off_if_displaced(other)
            why = await self._objection(ongoing)
        if not self._is_current(ongoing):
            return None
        if not why:
            self._taint(ongoing)
            # Reservations of lower priority that wait for their claims give way now. Those of callers end only after
            # the last check, in `_try_writes`.
            of_drivers = [held for held in self._validator.yielding(ongoing.plan) if not held.is_callers]
            self._reservations.drop_all(of_drivers, End.YIELDED)
        return why

    async def _call_off_if_displaced(self, ongoing: Ongoing) -> None:
        """If a preemption waits to retry a failed write, check its plan now, and call it off if that no longer holds.

        Otherwise a higher priority would evict its own victims now, learn only at that retry that the victims of this
        preemption stay, and evict again.
        """

        def waits_to_retry() -> bool:
            return self._is_current(ongoing) and ongoing.is_writing and ongoing.uid in self._timers

        if waits_to_retry() and (why := await self._objection(ongoing)) and waits_to_retry():
            self._timers.cancel(ongoing.uid)
            self._after_writes(ongoing, why)

    def _displaceable(self, ongoing: Ongoing) -> set[Ongoing]:
        """Return the preemptions of lower priority that have yet to remove an item that this one awaits."""
        sharing = (other for item in ongoing.plan.awaited for other in self._awaiting.get(item.uid, ()))
        return {other for other in sharing if other.is_writing and other.plan.priority < ongoing.plan.priority}

    async def _try_writes(self, ongoing: Ongoing) -> str | None:
        """Write the nominations, the taints and the announcements, check the plan again, and remove the victims.

        Return "" if all writes have succeeded, None if one has failed, or else why the plan no longer holds.
        """
        evictions = ongoing.evictions
        # Before a retry, check the plan, because the cluster has had time to change.
        if ongoing.failures and (why := await self._objection(ongoing)):
            return why
        # `confirm` writes a member's nomination. The preemption may end during those writes.
        if not await for_each(sorted(ongoing.waiting), self._reporter.confirm) or not self._is_current(ongoing):
            return None
        if self._tainter is not None and not await self._tainter.confirm(ongoing.tainted):
            return None if self._tainter.is_allowed else "the API server has refused the taint"
        if not await for_each(evictions, self._evictor.announce):
            return None
        # The last check is needed only if somebody is harmed: a victim, or a caller whose reservation is `revoked`.
        if (evictions or self._validator.revoked(ongoing.plan)) and (why := await self._objection(ongoing)):
            return why
        if self._is_current(ongoing):
            self._reservations.drop_all(self._validator.revoked(ongoing.plan), End.YIELDED)
        return "" if await self._remove_victims(ongoing) else None

    async def _remove_victims(self, ongoing: Ongoing) -> bool:
        """Evict the victims for as long as the preemptor needs all of them. Return whether all writes succeeded."""
        member_count = len(ongoing.waiting)

        def is_wanted() -> bool:
            is_refused = ongoing.result == "failed"  # `remove` below sets this when the API server forbids an eviction
            all_still_wait = len(ongoing.waiting) == member_count
            return self._is_current(ongoing) and all_still_wait and not is_refused

        async def remove(eviction: Eviction) -> bool:
            is_done = await self._evictor.remove(eviction, is_wanted)
            if eviction.is_refused:
                ongoing.result = "failed"
            return is_done

        return await for_each(ongoing.evictions, remove)

    async def _objection(self, ongoing: Ongoing) -> str:
        """Return why a preemption's plan no longer holds, or ""."""
        pause = ShortSteps(self._reader.clock)
        is_begun = not ongoing.is_writing or any(eviction.is_committed for eviction in ongoing.evictions)
        return await self._validator.objection(
            ongoing.preemptor, ongoing.plan, ongoing.profile, pause, is_begun=is_begun
        )

    def _after_writes(self, ongoing: Ongoing, why: str | None) -> None:
        """Decide after a try of the writes: retry them, call the preemption off, or wait for the victims to go.

        `why` is the result of `_try_writes`: "" for success, None for a failed write, or else why the plan no longer
        holds. A preemption that has already evicted is not ended here, so that it keeps what it has freed.
        """
        is_refused = any(eviction.is_refused for eviction in ongoing.evictions)
        has_evicted = any(eviction.is_committed for eviction in ongoing.evictions)
        if is_refused or has_evicted:
            self._count_repeat(ongoing)
        has_write_failed = why is None
        may_retry = not is_refused and ongoing.failures < len(RETRY_SECONDS)
        if has_write_failed and may_retry and self._is_current(ongoing):
            self._set_timer(ongoing, RETRY_SECONDS[ongoing.failures])
            ongoing.failures += 1
            return
        if why and not has_evicted and self._is_ahead_of_higher_priority(ongoing):
            self.giving_way.set(ongoing.uid, self._reader.clock.monotonic() + GIVE_WAY_SECONDS)
        self._conclude(ongoing)
        if not self._is_current(ongoing):
            return
        if why != "":
            ongoing.result = "failed" if has_write_failed else "cancelled"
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
        still_exists = ongoing.uid in self._reader.state.items or self._reader.state.groups.get(ongoing.uid)
        if still_exists:
            self._limits.count_repeat(ongoing.uid, self._reader.clock.monotonic())

    def _is_ahead_of_higher_priority(self, ongoing: Ongoing) -> bool:
        """Whether a higher priority counts on this preemption's victims, but is behind it in the queue.

        That can happen because a partly bound gang goes before all other keys. Both preemptions are now called off, and
        in that order they would repeat their plans for ever.
        """
        sharing = (other for item in ongoing.plan.items for other in self._awaiting.get(item.uid, ()))
        higher_keys = (self._queue.key(other.uid) for other in sharing if other.plan.priority > ongoing.plan.priority)
        own_key = self._queue.key(ongoing.uid)
        return own_key is not None and any(
            higher is not None and own_key.order < higher.order for higher in higher_keys
        )

    def _conclude(self, ongoing: Ongoing) -> None:
        """End a preemption's writes: complete or call off each eviction, and refund the spared victims to the rate."""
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
            # A nominee with a preemption of its own is left to the review.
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
        """Schedule a review, as soon as _REVIEW_SHARE allows."""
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
            # The place may be lost to a preemption whose dry run will fail. Each dry run asks for a review at its end.
            if why and self._is_current(ongoing) and not self._dry_runs:
                self.end(ongoing, why)
                self._wake(ongoing.uid, skip_backoff=bool(ongoing.awaited))
        # For example, a review that took 0.1 s allows the next one 5 s after its start.
        self._next_review = began + (clock.monotonic() - began) / _REVIEW_SHARE

    async def pause_lost_places(self, ongoing: Ongoing, pause: Pause) -> None:
        """Pause preemption on each candidate on which another scheduler has taken what this preemption freed.

        That is so if the members no longer fit there, but would without the *intruders*, the items that the other
        scheduler has bound there.
        """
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
        was_assigned = before is not None and before.assigned
        if self.ongoing and after and not was_assigned and is_foreign(self._reader, after):  # another scheduler's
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
        """Record that another scheduler has bound an item to a candidate that is held for a preemptor."""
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
        """Handle an update after which an item is not waiting. `item` is None if it was deleted."""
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
        """If the writes are done and the last awaited item has gone, wake the preemptor and start HOLD_SECONDS."""
        if not ongoing.awaited and not ongoing.is_writing:
            self._set_timer(ongoing, HOLD_SECONDS)
            if ongoing.had_to_wait:
                self._wake(ongoing.uid, skip_backoff=True)

    def _wake(self, uid: str, *, skip_backoff: bool = False) -> None:
        self._queue.activate(uid, self._reader.clock.monotonic(), reset=skip_backoff)

    def _set_timer(self, ongoing: Ongoing, seconds: float) -> None:
        self._timers.set(ongoing.uid, self._reader.clock.monotonic() + seconds)

    def _retry_or_end(self, uid: str) -> None:
        """Handle a preemption's timer: retry its writes, or end it because HOLD_SECONDS have passed."""
        ongoing = self.ongoing[uid]
        if ongoing.is_writing:
            ongoing.has_tried.clear()
            self._tasks.start(self._write(ongoing), f"preempt for {uid}")
        else:
            self._limits.waited_in_vain.add(uid)
            self.end(ongoing, "it did not use the freed capacity in time")
            self._wake(uid)

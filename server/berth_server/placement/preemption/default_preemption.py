"""The PostFilter that preempts: decides whether an unschedulable item or tree may evict now, and whom.

It runs after each attempt of a driver in which the filters found no place, if preemption is enabled:

1. If the preemptor has evicted already, and its victims are still leaving, it goes on waiting (`_waits`).
2. Otherwise `planner` chooses the victims and the placement (`_preempt`).
3. The plan must pass the limits on evictions, and a last check against the current state (`_start_if_allowed`).
4. `actuator` carries the plan out in the background (`_start`).

The attempt fails in any case. The result only says why the key waits, and when to try it again. The rules of
eligibility and the messages are those of kube-scheduler 1.38.
"""

import asyncio
from collections.abc import Hashable, Iterable
from typing import Final

from typing_extensions import override

from berth_server.api.decisions import Basis, Placement, Preempted, RecordedVictim, Result
from berth_server.api.ports import ObjectRef
from berth_server.api.results import Diagnosis
from berth_server.framework.contracts import PluginError
from berth_server.framework.profile import Profile
from berth_server.framework.recheck import Rejected, refilter
from berth_server.groups.model.assembly import MAX_DEPTH, ReadyTree, members_below
from berth_server.groups.model.declared import is_unreadable
from berth_server.groups.model.outcome import Placed
from berth_server.kinds.pod.model.spec import DYNAMIC_RESOURCES
from berth_server.objects.frozen import Frozen
from berth_server.objects.group import COMPOSITE_POD_GROUP, POD_GROUP
from berth_server.objects.item import Item, is_waiting
from berth_server.placement.binding.health import BindHealth
from berth_server.placement.context.parts import ContextParts
from berth_server.placement.cycle.left_to_callers import why_left_to_caller
from berth_server.placement.cycle.post_filter import PostFilter, PostFilterRequest, PostFilterResult
from berth_server.placement.cycle.quota import Quota
from berth_server.placement.preemption.actuator import DID_NOT_FIT, Actuator
from berth_server.placement.preemption.bind_check import BindCheck
from berth_server.placement.preemption.departures import Departures
from berth_server.placement.preemption.evicted_priority import evicted_priority
from berth_server.placement.preemption.evictor import EvictionCause, Evictor
from berth_server.placement.preemption.limits import EvictionLimits
from berth_server.placement.preemption.ongoing import Ongoing, subject_of
from berth_server.placement.preemption.planner import POLICY_NEVER, PreemptionPlanner
from berth_server.placement.preemption.resize_reporter import ResizeReporter
from berth_server.placement.preemption.resizes import Resizes
from berth_server.placement.preemption.search.cost import NO_PRIORITY, Cost
from berth_server.placement.preemption.search.result import NoPreemption, Obstacle, Preemption
from berth_server.placement.preemption.search.units import InFlight
from berth_server.placement.preemption.tainter import Tainter
from berth_server.placement.preemption.validity import Validator, pending_of
from berth_server.placement.status.reporter import Reporter
from berth_server.placement.status.victim_note import VictimNote
from berth_server.placement.writes.dispatcher import Lane
from berth_server.placement.writes.parts import WriteParts
from berth_server.queue.wait import PREEMPTION_LEAD, WaitReason

MAX_VIEW_AGE_SECONDS: Final = 60.0
"""Nothing is evicted on an older view of the cluster. An idle watch is renewed about every 30 s."""
SOON_SECONDS: Final = 1.0
"""When to plan again if the obstacle passes by itself within moments, such as a change of the cluster."""
RECHECK_SECONDS: Final = 15.0
"""When to plan again if time, a budget's status or the end of a rival can make a victim available."""
LATER_SECONDS: Final = 300.0
"""When to plan again otherwise. Queueing hints cover only the first filter that rejects each candidate."""
_OLD_VIEW: Final = "the view of the cluster is too old"
_AWAITS_DEVICES: Final = (
    "not eligible while ResourceClaims of preempted pods on the nominated node are being deallocated"
)
_AWAITS_VOLUMES: Final = "not eligible while volumes of preempted pods on the nominated node are being detached"
_NEVER: Final = "not eligible due to preemptionPolicy=Never."


class _PreemptionWait(Frozen):
    """What preemption adds to the wait of a rejected key. `text` is appended to the filters' message."""

    text: str
    reason: WaitReason = WaitReason.UNSCHEDULABLE
    seconds: float | None = None
    """When to plan again even without an event."""
    is_own: bool = False
    """Whether this applies to this preemptor alone. Otherwise the queue applies it to all equal keys too."""


class DefaultPreemption(PostFilter):
    """Implements `PostFilter`. Preemptors plan one at a time, so that each plan sees the earlier victims."""

    def __init__(
        self,
        context: ContextParts,
        planner: PreemptionPlanner,
        tainter: Tainter,
        writes: WriteParts,
        reporter: Reporter,
        health: BindHealth,
    ) -> None:
        self._config = config = planner.config
        self._planner = planner
        self._reader = reader = context.reader
        self._ingest = ingest = context.ingest
        self._telemetry = telemetry = context.telemetry
        self._decisions = context.decisions
        self._reservations = reservations = context.reservations
        self._quota = Quota(reader, reservations, context.given.reservations)
        timers = context.timers
        self._tainter = tainter
        self._lock = asyncio.Lock()
        """Held from planning until the victims count as leaving, so that each plan sees the earlier ones."""
        self._dispatcher = dispatcher = writes.dispatcher
        tasks = dispatcher.tasks
        self._bind_check = BindCheck(reader, dispatcher, health, context.queue)
        self._limits = limits = EvictionLimits(config)
        self._departures = departures = Departures(reader, config.termination_timeout, timers, self._victim_left)
        self._validator = validator = Validator(reader, departures, reservations, config.hard_budgets)
        self._evictor = evictor = Evictor(reader, dispatcher, telemetry, departures, timers)
        taints = tainter if config.taint_nodes else None
        self.actuator = Actuator(context, tasks, self._bind_check, reporter, evictor, validator, limits, taints)
        ingest.subscribe(departures.updated)
        ingest.subscribe(self.actuator.updated)
        resize_reporter = ResizeReporter(reader, ingest, writes.reconciler, telemetry)
        objection = self._objection_to_resize
        resizes = Resizes(
            planner, telemetry, resize_reporter, tasks, evictor, validator, limits, self._lock, objection, timers
        )
        ingest.subscribe(resizes.updated)

    @property
    def open_writes(self) -> int:
        """Nonzero while a write may still be applied, so that no other replica may lead yet."""
        has_uncertain_write = self._evictor.uncertain_until > self._reader.clock.monotonic()
        return self._dispatcher.in_flight(Lane.EVICT) + int(has_uncertain_write)

    def in_flight(self) -> InFlight:
        """Return the effects of the preemptions in progress, which a new plan must allow for."""
        departures = self._departures
        return InFlight(
            evicting=frozenset(departures.evicting),
            spent=departures.spent(),
            protects=self._protects,
            waited_in_vain=self._limits.waited_in_vain,
            may_taint=self._tainter.is_allowed,
            stuck=departures.stuck,
        )

    def _objection_to_resize(self, kind: str) -> str:
        """Return why nothing may be evicted now for the resize of an item of this kind, or ""."""
        self.resume()
        return self._lacking_knowledge([kind]) if self._ingest.synced else _OLD_VIEW

    def _lacking_knowledge(self, kinds: Iterable[str]) -> str:
        """Return why Berth knows too little to evict items of these kinds, or ""."""
        if self._reader.view_age() > MAX_VIEW_AGE_SECONDS:
            return _OLD_VIEW
        return "" if all(map(self._planner.knows_budgets, kinds)) else "Berth cannot list poddisruptionbudgets"

    def _victim_left(self, uid: str) -> None:
        self.actuator.left(uid)

    def resume(self) -> None:
        """Take over the evictions that the previous leader left, once this replica leads."""
        if self._reader.replica.leader and self._ingest.synced:
            self._evictor.resume()

    @override
    def class_key(self, uid: str) -> Hashable:
        """Return what decides whether a key may preempt, so that only keys that agree in it share a result.

        For an item, that is its priority and its policy. For a tree it is only the policy, because the signature of a
        tree has its priority already.
        """
        state = self._reader.state
        if (item := state.items.get(uid)) is not None:
            return item.priority, item.preempts and self._reader.profile_of(item).preempts
        root = state.groups.by_uid(uid)
        members = map(state.items.__getitem__, members_below(state, root))
        return root.preemption_policy or all(member.preempts for member in members)

    @override
    async def run(self, request: PostFilterRequest) -> PostFilterResult:
        async with self._lock:
            self.resume()
            if not self._is_wanted(request.preemptor):
                return PostFilterResult(shared=False)
            verdict = await self._waits(request) or await self._plan_again(request)
        if verdict is None:
            return PostFilterResult()
        until = None if verdict.seconds is None else self._reader.clock.monotonic() + verdict.seconds
        return PostFilterResult(
            suffix=_suffix(request, verdict.text), shared=not verdict.is_own, reason=verdict.reason, until=until
        )

    # --- eligibility ----------------------------------------------------------------------------------------------

    def _is_wanted(self, preemptor: Item | ReadyTree) -> bool:
        """Whether anything may be evicted for the preemptor.

        If it is left to a caller, that caller must be waiting now.
        """
        groups = () if isinstance(preemptor, Item) else preemptor.objects.values()
        return not why_left_to_caller(self._reader, [*groups, *pending_of(preemptor)], only_present=True)

    async def _waits(self, request: PostFilterRequest) -> _PreemptionWait | None:
        """Return the wait of a preemptor whose place is still being freed, or None if it must plan."""
        preemptor = request.preemptor
        ongoing = self.actuator.ongoing.get(subject_of(preemptor).uid)
        if ongoing is None and (plan := self._inherited(preemptor)) is not None:
            ongoing = self.actuator.follow(preemptor, plan, request.profile)
        if ongoing is None:
            return None
        waiting = [member for member in ongoing.plan.placed if member.item.uid in ongoing.waiting]
        # A later preemptor on the same candidate may have its share of the freed capacity until its own victims go.
        leaving = self._departures.on(member.candidate for member in waiting)
        is_draining = ongoing.is_writing or bool(ongoing.awaited or leaving)
        if isinstance(preemptor, Item) and self._is_unresolvable(waiting[0], request.profile):
            self.actuator.end(ongoing, "its nominated place no longer accepts it", "cancelled")
            return None
        # Even after the victims have gone, their devices or volumes may not be released yet: they *linger*.
        if not (is_draining or await self._validator.lingers(preemptor, ongoing.plan, request.profile, request.pause)):
            return None
        if not isinstance(preemptor, Item):
            return _wait_for_place(ongoing, "ongoing preemption on nominated nodes")
        if is_draining:
            return _wait_for_place(ongoing, "not eligible due to a terminating pod on the nominated node.")
        return _wait_for_place(ongoing, self._explain_lingering(request, ongoing, waiting[0]))

    def _explain_lingering(self, request: PostFilterRequest, ongoing: Ongoing, placed: Placed) -> str:
        """Return what an item waits for now that its victims have gone, and show that in its status."""
        profile, code = self._rejection(placed, request.profile)
        lacks_devices = False
        if code:
            plugin, _reason = profile.reasons[code - 1]  # codes count from 1, because 0 means feasible
            lacks_devices = plugin == DYNAMIC_RESOURCES
        text = _AWAITS_DEVICES if lacks_devices else _AWAITS_VOLUMES
        item = self._reader.state.items.get(placed.item.uid)
        # The preemption may have ended while its devices were checked.
        if item is not None and self.actuator.ongoing.get(ongoing.uid) is ongoing and text not in item.message:
            self.actuator.explain(item, request.message + _suffix(request, text))
        return text

    async def _plan_again(self, request: PostFilterRequest) -> _PreemptionWait | None:
        """Plan, and only then end the preemptor's earlier preemption, if any, so that its hold has no gap.

        The new plan often has the same place, from which the victims of a later preemptor have yet to go.
        """
        earlier = self.actuator.ongoing.get(subject_of(request.preemptor).uid)
        if earlier is not None:
            await self.actuator.pause_lost_places(earlier, request.pause)
        verdict = await self._preempt(request)
        if earlier is not None:
            self.actuator.end(earlier, DID_NOT_FIT)
        return verdict

    def _inherited(self, preemptor: Item | ReadyTree) -> Preemption | None:
        """Reconstruct a preemption of an earlier leader, or return None if there is no trace of one.

        The trace is a member that is nominated to a candidate from which items are leaving. The plan only awaits those.
        """
        state = self._reader.state
        priority = subject_of(preemptor).priority
        members = (state.items.get(item.uid) for item in pending_of(preemptor))
        placed = tuple(
            Placed(item, candidate.uid)
            for item in members
            if item and item.nominated and is_waiting(item) and not state.holds.is_preempting(item.uid)
            if (candidate := state.candidate_named(item.pool, item.nominated))
        )
        awaited = tuple(state.items[uid] for uid in sorted(self._departures.on(member.candidate for member in placed)))
        if not awaited:
            return None
        no_cost = Cost(violations=0, priority=NO_PRIORITY, items=0)
        return Preemption(priority, placed, victims=(), awaited=awaited, cost=no_cost, budgets=())

    def _is_unresolvable(self, placed: Placed, profile: str) -> bool:
        """Whether a member's nominated candidate rejects it for a reason that no eviction lifts."""
        member_profile, code = self._rejection(placed, profile)
        return code in member_profile.unresolvable

    def _rejection(self, placed: Placed, profile: str) -> tuple[Profile, int]:
        """Return a member's profile, and the code with which its nominated candidate rejects it now, or 0."""
        cycle = self._reader.new_cycle(self._reader.state.items.get(placed.item.uid, placed.item), profile)
        try:
            why = refilter(cycle, placed.candidate)
        except PluginError:
            why = None
        return cycle.profile, why.code if isinstance(why, Rejected) else 0

    def _has_lower_priority(self, request: PostFilterRequest) -> bool:
        """Whether a victim may exist at all. Most failed attempts end here, without a search and without a message."""
        state = self._reader.state
        priority = subject_of(request.preemptor).priority
        kinds = {item.kind for item in pending_of(request.preemptor)}
        # Items that are evicted by unassigning them, that is Runs, are victims only with `preemption.runs`.
        kinds = {name for name in kinds if self._config.runs or not self._reader.kinds[name].writes.can_unassign}
        if any(kind in kinds and placed_priority < priority for kind, placed_priority in state.occupancy.priorities):
            return True
        # A member is evicted with the priority of its group, which may be lower than its own.
        return bool(kinds) and any(group.priority < priority for group in state.groups)

    def _protects(self, item: Item) -> bool:
        """Whether an item must not be a victim.

        That is so if the API server has lately refused to evict it. It is also so if Berth cannot read a group above
        the item: that group may have the mode `all`, and evicting one member would then split it.
        """
        if self._evictor.is_protected(item.uid):
            return True
        kind = POD_GROUP
        name = item.group
        if not name:
            return False
        for _ in range(MAX_DEPTH):
            group = self._reader.state.groups.named(kind, item.namespace, name)
            if group is None:
                # If Berth watches this kind, the group really does not exist.
                return kind not in self._ingest.views or self._ingest.views[kind].absent is not None
            # The group was derived from its members, and Berth may not list the other project's PodGroup behind it.
            if is_unreadable(self._reader.state.related, group.source) and not group.all_together:
                return True
            kind = COMPOSITE_POD_GROUP
            name = group.parent
            if not name:
                break
        return False

    # --- the decision ---------------------------------------------------------------------------------------------

    async def _preempt(self, request: PostFilterRequest) -> _PreemptionWait | None:
        """Plan a preemption and start it. Return None if there is nothing to add to the filters' rejection."""
        if not self._has_lower_priority(request):
            return None
        preemptor = request.preemptor
        planner = self._planner
        profile = request.profile
        pause = request.pause
        if why := self._lacking_knowledge({item.kind for item in pending_of(preemptor)}):
            return _PreemptionWait(why, WaitReason.PREEMPTION_BLOCKED, RECHECK_SECONDS)
        if isinstance(preemptor, Item):
            plan = await planner.for_item(preemptor, profile=profile, pause=pause)
        else:
            plan = await planner.for_tree(preemptor, profile=profile, pause=pause)
        if isinstance(plan, NoPreemption):
            return self._wait_without_plan(request, plan)
        return await self._start_if_allowed(request, plan)

    async def _start_if_allowed(self, request: PostFilterRequest, plan: Preemption) -> _PreemptionWait | None:
        """Start a plan, unless a limit forbids it or the cluster has changed while it was made."""
        preemptor = request.preemptor
        # A plan that awaits the victims of another plan counts as evicting. It can make that other plan call its
        # evictions off, and must then evict those victims itself.
        evicts = plan.victims or not self._departures.evicting.isdisjoint(item.uid for item in plan.awaited)
        is_harmful = evicts or self._validator.revoked(plan)  # a caller's reservation is protected like a victim
        if is_harmful and (limited := self._limited(request)):
            return limited
        if refusal := self._bind_check.objection(subject_of(preemptor).uid, plan):
            return _PreemptionWait(refusal, WaitReason.PREEMPTION_BLOCKED, RECHECK_SECONDS, is_own=True)
        generation = self._reader.state.generation
        why = await self._validator.objection(preemptor, plan, request.profile, request.pause)
        # The planning and the check have paused. Meanwhile the Lease, a member or the waiting caller may have gone.
        if why or not self._reader.replica.leader or not self._is_available(plan) or not self._is_wanted(preemptor):
            return _PreemptionWait(
                why or "the cluster has changed", WaitReason.PREEMPTION_BLOCKED, SOON_SECONDS, is_own=True
            )
        # If a caller waits in line for the preemptor, evict nobody for places that its quota would refuse.
        if excess := self._quota.refusal_in_line(subject_of(preemptor).uid, [member.item for member in plan.placed]):
            return _PreemptionWait(excess.message, WaitReason.PREEMPTION_LIMITED, RECHECK_SECONDS, is_own=True)
        return self._start(request, plan, is_exact=generation == self._reader.state.generation)

    def _is_available(self, plan: Preemption) -> bool:
        """Whether all members still wait and can be nominated."""
        state = self._reader.state
        return all(
            member.candidate in state.candidates
            and member.item.uid not in state.reserved
            and is_waiting(state.items.get(member.item.uid))
            for member in plan.placed
        )

    def _wait_without_plan(self, request: PostFilterRequest, plan: NoPreemption) -> _PreemptionWait:
        """Return why there is no plan, and when it is worth planning again."""
        if plan.reason is Obstacle.NEVER:
            return _PreemptionWait(_NEVER if plan is POLICY_NEVER else plan.message)
        if plan.reason is Obstacle.NAMESPACE_TERMINATING:
            return _PreemptionWait(f"not eligible, because {plan.message}.", is_own=True)
        if plan.reason is Obstacle.CLUSTER_CHANGED:
            return _PreemptionWait(plan.message, WaitReason.PREEMPTION_BLOCKED, SOON_SECONDS, is_own=True)
        if plan.is_paused:
            self._telemetry.metrics.preemptions_limited["lost_place"].inc()
            return _PreemptionWait(plan.message, WaitReason.PREEMPTION_CONTESTED, RECHECK_SECONDS)
        state = self._reader.state
        priority = subject_of(request.preemptor).priority
        # A budget, a victim's run time or a rival can change the answer without any event that wakes the key.
        may_change = self._config.hard_budgets or self._config.min_run_time or plan.reason is Obstacle.CONTESTED
        lacks_a_list = any(view.overdue for view in self._ingest.views.values())  # a list request is still running
        seconds = RECHECK_SECONDS if may_change or lacks_a_list else LATER_SECONDS
        being_bound = state.reserved.keys() - self._reservations.of_callers()
        if any(state.groups.priority_of(state.items[uid]) < priority for uid in being_bound if uid in state.items):
            seconds = SOON_SECONDS  # an item that is being bound cannot be a victim yet, and its bind wakes nobody
        what = "pod" if isinstance(request.preemptor, Item) else "preemptor"
        reason = WaitReason.PREEMPTION_CONTESTED if plan.reason is Obstacle.CONTESTED else WaitReason.UNSCHEDULABLE
        return _PreemptionWait(f"No preemption victims found for incoming {what}: {plan.message}", reason, seconds)

    def _limited(self, request: PostFilterRequest) -> _PreemptionWait | None:
        """Return the wait if a limit keeps the preemptor from evicting now, or else None."""
        uid = subject_of(request.preemptor).uid
        now = self._reader.clock.monotonic()
        if uid in self.actuator.giving_way:
            text = "a higher priority has taken over its victims, and plans first"
            return _PreemptionWait(text, WaitReason.PREEMPTION_BLOCKED, RECHECK_SECONDS, is_own=True)
        text = self._limits.objection(uid, now)
        if (allowed_at := self._limits.repeat_allowed_at(uid)) > now:
            self._telemetry.metrics.preemptions_limited["repeats"].inc()
            return _PreemptionWait(text, WaitReason.PREEMPTION_LIMITED, allowed_at - now, is_own=True)
        if (allowed_at := self._limits.rate_allows_at()) > now:
            self._telemetry.metrics.preemptions_limited["rate"].inc()
            return _PreemptionWait(text, WaitReason.PREEMPTION_LIMITED, allowed_at - now)
        return None

    def _start(self, request: PostFilterRequest, plan: Preemption, *, is_exact: bool) -> _PreemptionWait:
        """Record the decision and hand the plan to the actuator.

        `is_exact`: the state is as it was at the last check.
        """
        subject = subject_of(request.preemptor)
        state = self._reader.state
        what = subject.kind.lower()
        victims = f"preempting {len(plan.items)} victims"
        if isinstance(subject, Item):
            place = state.candidates[plan.placed[0].candidate].name
            related = None
            text = f"found a potential placement for {what} on node {place}, {victims}"
        else:
            place = "cluster"
            related = ObjectRef(subject.kind, subject.namespace, subject.name, subject.uid)
            text = f"found a placement for podgroup, {victims}"
        message = request.message + _suffix(request, text) + self._victim_note(request, plan)
        # The decision places nothing yet and runs no filters, so it has only the message and the plan.
        diagnosis = Diagnosis(considered=0, feasible=0, reasons=(), message=message)
        result = Result(placements=(), diagnosis=diagnosis, preemption=self._described(request, plan))
        basis = Basis.SNAPSHOT if is_exact else Basis.INTERLEAVED
        decision_id = self._decisions.record(subject, result, request.owner, request.profile, basis)
        cause = EvictionCause(f"Preempted by {what} {subject.uid} on node {place}", related, decision_id)
        ongoing = self.actuator.start(request.preemptor, plan, request.profile, message, cause)
        if plan.victims:
            self._telemetry.log.info(
                "preempting", preemptor=subject.title, victims=len(plan.items), decision_id=decision_id
            )
        return _wait_for_place(ongoing, text)

    def _victim_note(self, request: PostFilterRequest, plan: Preemption) -> str:
        """Return the note that a later transfer reads. Only a single item whose caller waits in line needs one."""
        item = request.preemptor
        if not isinstance(item, Item) or item.uid not in self._reader.waiters:
            return ""
        candidate = self._reader.state.candidates[plan.placed[0].candidate]
        priority = evicted_priority(self._reader.state, item, candidate.uid, plan)
        return "" if priority is None else str(VictimNote(candidate.name, priority))

    def _described(self, request: PostFilterRequest, plan: Preemption) -> Preempted:
        """Return the plan for the history of decisions."""
        candidates = self._reader.state.candidates
        nominations = tuple(
            Placement(
                member.item.kind, member.item.name, member.item.uid, candidates[member.candidate].name, member.candidate
            )
            for member in plan.placed
        )
        victims = tuple(
            RecordedVictim(item.kind, item.namespace, item.name, item.uid, item.assigned_name) for item in plan.items
        )
        # A replay must remove these items too, such as those that were leaving anyway.
        others = self._validator.gone(request.preemptor, plan) - {victim.uid for victim in victims}
        return Preempted(nominations, victims, tuple(sorted(others)))


def _wait_for_place(ongoing: Ongoing, text: str) -> _PreemptionWait:
    """Return the wait of a preemptor that has a place. The actuator ends it when the last victim has gone."""
    if ongoing.awaited:
        return _PreemptionWait(text, WaitReason.PREEMPTING, LATER_SECONDS, is_own=True)
    # Without victims nothing wakes the key. A pause keeps it from spinning if its next attempt fails again.
    return _PreemptionWait(
        text, WaitReason.NOMINATED, SOON_SECONDS if ongoing.is_writing else RECHECK_SECONDS, is_own=True
    )


def _suffix(request: PostFilterRequest, text: str) -> str:
    """Return `text` as the end of the filters' message, with kube-scheduler's separator."""
    separator = ". " if isinstance(request.preemptor, Item) else ", pod group "
    return f"{separator}{PREEMPTION_LEAD}{text}"

"""Plans a preemption: the victims and the placement for one waiting item or tree of groups. It changes nothing.

The `search` package finds the cheapest victims. This module decides who may be a victim (`_rules`), and repeats the
search if its result is not good enough. Each of these methods calls the next:

1. `_plan` checks that the preemptor may evict at all.
2. `_uncontested` searches again, with fewer possible victims, if another scheduler would take the freed capacity.
3. `_quickest` searches again if a victim would take very long to go, such as one with a grace period of an hour.
4. `_search` runs one search, and repeats it if a change of the cluster has invalidated it.

Previews and real preemptions both use this planner, with the same config, so a preview shows what Berth would do. A
plan is computed in short steps, so the cluster can change before the caller acts on it.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from collections.abc import Set as AbstractSet
from dataclasses import dataclass, field, replace
from functools import partial
from math import inf
from typing import Final

from berth_server.config.preemption import PreemptionConfig
from berth_server.framework.contracts import PluginError
from berth_server.groups.algorithm.context import Pause, PinnedError, PlacementContext, chunks
from berth_server.groups.algorithm.surplus import remainder
from berth_server.groups.model.assembly import ReadyTree, root_of
from berth_server.groups.model.outcome import Outcome, Placed
from berth_server.groups.model.tree import Leaf, Tree, leaves
from berth_server.kinds.pod.model.node import facts_of
from berth_server.kinds.pod.preemption import BLOCKING_FILTERS, blocking_keys, blocking_nodes, is_doomed
from berth_server.objects.budget import BUDGET
from berth_server.objects.clock import SECOND
from berth_server.objects.frozen import Frozen
from berth_server.objects.group import POD_GROUP, Group
from berth_server.objects.item import Item
from berth_server.objects.related import FORBIDDEN
from berth_server.objects.steps import ShortSteps
from berth_server.objects.timestamps import format_time, instant
from berth_server.placement.context.reader import Reader
from berth_server.placement.cycle.rivals import Rivals, has_extender
from berth_server.placement.preemption.contest import ROUNDS, Contest
from berth_server.placement.preemption.search.choice import ClusterChangedError, choose
from berth_server.placement.preemption.search.resize import choose_for_resize
from berth_server.placement.preemption.search.result import NoPreemption, Obstacle, Preemption
from berth_server.placement.preemption.search.scenario import Scenario
from berth_server.placement.preemption.search.units import InFlight, Units, VictimRules, disruption_root
from berth_server.placement.preemption.validity import departed_for
from berth_server.state.reservations import Reservation
from berth_server.state.trial import Trial
from berth_server.state.view_sources import Departed

TRIES: Final = 3
"""How many times a plan is computed while changes of the cluster invalidate it."""
LONG_WAIT_SECONDS: Final = 300
"""A plan that may take longer gives way to a quicker one. Ordinary grace periods are well below this."""


class _Request(Frozen):
    """The members to place. With `is_lone_item`, the tree only wraps an item without a group."""

    tree: Tree
    priority: int
    profile: str
    pause: Pause
    fitting: Sequence[Placed] = ()
    """The members that need no preemption."""
    is_lone_item: bool = False
    resizing: Item | None = None
    """The one member, if it is assigned already and wants to grow."""


class _Limits(Frozen):
    """What a search must avoid, because an earlier result was not good enough."""

    seconds: float = inf
    """The longest that a victim or an awaited item may take to go."""
    allows: Callable[[Item], bool] = lambda _: True
    """Whether an item may be a victim."""


@dataclass(eq=False)
class PreemptionPlanner:
    """Chooses victims on the reader's state. It does not check that the preemptor is eligible for scheduling."""

    reader: Reader
    config: PreemptionConfig = field(default_factory=PreemptionConfig)
    in_flight: Callable[[], InFlight] = InFlight
    """Returns the effects of earlier preemptions that the watches do not show yet."""
    now: int | None = None
    """The wall microseconds at which run times are measured, if not the clock's."""
    rivals: Rivals | None = None
    """The pending Pods of other schedulers. If this is None, the plans ignore other schedulers."""

    async def for_item(self, item: Item, *, profile: str = "", pause: Pause | None = None) -> Preemption | NoPreemption:
        """Plan for a pending item that is in no group. The item needs a UID."""
        if not item.preempts:
            return POLICY_NEVER
        leaf = Leaf(item.name, minimum=1, pending=(item,))
        return await self._plan(_Request(leaf, item.priority, profile, self._steps(pause), is_lone_item=True))

    async def for_tree(
        self, ready: ReadyTree, *, profile: str = "", pause: Pause | None = None, after: Outcome | None = None
    ) -> Preemption | NoPreemption:
        """Plan for the pending members of a tree, with the root's priority.

        `after` is an evaluation of the tree whose placed members count as assigned. The plan is then for the others.
        """
        root = ready.objects[ready.tree.uid]
        if not self._policy_allows(root, (item for leaf in leaves(ready.tree) for item in leaf.pending)):
            return POLICY_NEVER
        tree, fitting = (ready.tree, ()) if after is None else (remainder(after), after.placed)
        return await self._plan(_Request(tree, root.priority, profile, self._steps(pause), fitting))

    async def for_resize(self, item: Item) -> Preemption | NoPreemption:
        """Plan for an assigned item whose resize is deferred. A member preempts alone, by its group's policy."""
        state = self.reader.state
        candidate = state.candidates.get(state.occupancy.assigned_to(item) or "")
        group = state.groups.named(POD_GROUP, item.namespace, item.group) if item.group else None
        root = None if group is None else root_of(state, group)
        if item.group and not isinstance(root, Group):
            return NoPreemption(Obstacle.NEVER, "the priority and policy of its group are unknown")
        if not self._policy_allows(root if isinstance(root, Group) else None, [item]):
            return POLICY_NEVER
        # The item's Node and the item's profile must both allow it.
        if (
            candidate is None
            or not facts_of(candidate).resize_preemption
            or not self.reader.profile_of(item).preempts_to_resize
        ):
            return NoPreemption(Obstacle.NEVER, "preemption for a resize is turned off")
        leaf = Leaf(item.name, minimum=1, pending=(item,))
        return await self._plan(_Request(leaf, state.groups.priority_of(item), "", self._steps(None), resizing=item))

    def knows_budgets(self, kind: str) -> bool:
        """Whether Berth may list the budgets of this kind of item."""
        # The state has a related object with this key while the API server forbids the list.
        return (kind, FORBIDDEN, "", BUDGET) not in self.reader.state.related

    def _policy_allows(self, root: Group | None, members: Iterable[Item]) -> bool:
        """Whether `preemptionPolicy` allows evictions.

        The root's policy applies, or else any member's Never stops all.
        """
        if root is not None and root.preemption_policy:
            return root.preemption_policy != "Never"
        return all(item.preempts for item in members)

    async def _plan(self, request: _Request) -> Preemption | NoPreemption:
        pending = [item for leaf in leaves(request.tree) for item in leaf.pending]
        for item in pending:
            if not (profile := self.reader.profile_of(item, request.profile)).preempts:
                return NoPreemption(Obstacle.NEVER, f"its profile {profile.name} does not preempt")
            if is_doomed(item, self.reader.state):
                return NoPreemption(Obstacle.NAMESPACE_TERMINATING, "its namespace is terminating")
        kinds = {item.kind for item in pending}
        if self.config.hard_budgets and not all(map(self.knows_budgets, kinds)):
            message = "budgets are a hard limit, and Berth may not list poddisruptionbudgets"
            return NoPreemption(Obstacle.BUDGETS_UNKNOWN, message)
        if not self._has_lower_priority(kinds, request.priority):
            return NoPreemption(Obstacle.NO_VICTIMS, f"nothing runs with a priority below {request.priority}")
        # Other schedulers are no threat in two cases. A preview can be for another scheduler's item, and that scheduler
        # respects its own nominations. And every scheduler already counts the new size of a resize.
        is_ours = all(self.reader.kind(item).eligibility.is_ours(item) for item in pending)
        if self.rivals is not None and is_ours and request.resizing is None:
            plan = await self._uncontested(request, self.rivals)
        else:
            plan = await self._quickest(request, _Limits())
        if isinstance(plan, Preemption) and not self._has_candidates(plan):
            return NoPreemption(Obstacle.CLUSTER_CHANGED, "the cluster changed while the plan was checked")
        return plan or self._not_helpful(kinds, request.priority)

    def _has_candidates(self, plan: Preemption) -> bool:
        """Whether the plan's candidates still exist. Callers rely on that until their next await."""
        return all(member.candidate in self.reader.state.candidates for member in plan.placed)

    async def _uncontested(self, request: _Request, rivals: Rivals) -> Preemption | NoPreemption | None:
        """Return a plan whose freed capacity no other scheduler would take, or why there is none.

        Return None if no victims would help, whatever other schedulers do.
        """
        taints = self.config.taint_nodes and self.in_flight().may_taint
        contest = Contest(self.reader, rivals, request.priority, request.profile, request.pause, taints)
        for _ in range(ROUNDS):
            plan = await self._quickest(request, _Limits(allows=contest.allows))
            if plan is None and (contest.lost or contest.paused_until):
                break  # an earlier round had victims, so only other schedulers are in the way
            if not isinstance(plan, Preemption) or not plan.victims:
                return plan  # no eviction could be in vain
            if not await contest.is_lost(plan):
                return plan
        kind = next(item.kind for leaf in leaves(request.tree) for item in leaf.pending)
        if taints:
            advice = " for a Pod that tolerates Berth's taint, or is being bound"
        elif self.config.taint_nodes:
            advice = ", and Berth may not patch nodes for preemption.taintNodes"
        elif has_extender(self.reader.state, kind):
            advice = " for a Pod of higher priority"
        elif self.config.enabled:
            advice = " (set preemption.taintNodes, or use Berth's extender)"
        else:
            advice = " (set preemption.enabled, and also set preemption.taintNodes or use Berth's extender)"
        if contest.paused_until:
            end = format_time(instant(contest.paused_until).replace(microsecond=0))
            message = f"paused until {end} on the Nodes where another scheduler took the freed capacity{advice}"
            return NoPreemption(Obstacle.CONTESTED, message, is_paused=True)
        return NoPreemption(Obstacle.CONTESTED, f"another scheduler would take the freed capacity{advice}")

    async def _quickest(self, request: _Request, limits: _Limits) -> Preemption | NoPreemption | None:
        """Search for a plan. While it takes over LONG_WAIT_SECONDS, look for one that takes at most half as long.

        The quicker plan wins unless it places fewer members or breaks more budgets, or a long grace period would shift
        the eviction to a higher priority.
        """
        plan = await self._search(request, limits)
        if not isinstance(plan, Preemption):
            return plan
        while (seconds := self._longest((*plan.items, *plan.awaited))) > LONG_WAIT_SECONDS:
            quicker = await self._search(request, replace(limits, seconds=seconds / 2))
            if not isinstance(quicker, Preemption) or len(quicker.placed) < len(plan.placed):
                break
            # A long grace period must not shield a running item at the expense of a more important one.
            shields = self._longest(plan.items) > seconds / 2 and quicker.cost.priority > plan.cost.priority
            if shields or quicker.cost.violations > plan.cost.violations:
                break
            plan = quicker
        return plan

    async def _search(self, request: _Request, limits: _Limits) -> Preemption | NoPreemption | None:
        """Return the cheapest plan within the limits, or why the search has failed. Return None if no victims help."""
        state = self.reader.state
        for _ in range(TRIES):
            departed = self._departed(request)
            units = Units(state, request.priority, self._rules(request, limits))
            if (item := request.resizing) is not None:
                return choose_for_resize(units, item)
            try:
                context = await self._context(request, departed)
                preemption = await choose(context, units, request.tree, alone=request.is_lone_item)
                # The search has assumed that ended items release their devices and volumes. Record that in the plan
                # only if the placement depends on it.
                if preemption and departed is not None and await self._needs_release(request, preemption):
                    preemption = replace(preemption, departed=departed)
            except ClusterChangedError:
                continue
            except (PinnedError, PluginError) as error:
                return NoPreemption(Obstacle.ERROR, str(error))
            if preemption is None or self._has_candidates(preemption):
                # A victim that is only reserved is not evicted, but loses its reservation.
                return preemption and preemption.sparing_reserved()
        return NoPreemption(Obstacle.CLUSTER_CHANGED, f"the cluster changed during each of {TRIES} searches")

    def _departed(self, request: _Request) -> Departed:
        """Return the ended items whose devices and volumes the search may treat as released, or None.

        So nobody is evicted for what is about to be released, unless the preemptor has waited for that in vain once.
        """
        members = [item for leaf in leaves(request.tree) for item in leaf.pending]
        uid = members[0].uid if request.is_lone_item else request.tree.uid
        return None if uid in self.in_flight().waited_in_vain else departed_for(self.reader, members)

    async def _needs_release(self, request: _Request, plan: Preemption) -> bool:
        """Whether the plan's placement fails until the devices or volumes of ended items are released."""
        context = await self._context(request, None)
        members = [item for leaf in leaves(request.tree) for item in leaf.pending]
        for items in chunks([*members, *plan.awaited]):
            await request.pause()
            for item in items:
                context.trial.remove(item.uid)
        units = Units(self.reader.state, request.priority, VictimRules())
        return not await Scenario(context, units).holds(plan.victims, plan.placed)

    async def _context(self, request: _Request, departed: Departed) -> PlacementContext:
        """Return a context whose trial has the members that need no preemption."""
        reader = self.reader
        trial = Trial(self.reader.state, departed=departed)
        for members in chunks(request.fitting):
            await request.pause()
            for member in members:
                trial.place(member.item, member.candidate, member.assumed)
        return PlacementContext(reader.state, reader.engines_of(request.profile), reader.kinds, trial, request.pause)

    def _steps(self, pause: Pause | None) -> Pause:
        return pause or ShortSteps(self.reader.clock)

    def is_overdue(self, item: Item) -> bool:
        """Whether a terminating item should have gone long ago."""
        return item.gone_by is not None and self._now() >= item.gone_by + self.config.termination_timeout * SECOND

    def _now(self) -> int:
        return self.now or self.reader.clock.wall()

    def _seconds_to_go(self, item: Item) -> float:
        """Return how long an item may take to go, if it is deleted now at the latest."""
        if not item.assigned:
            return 0  # it only gives up its reservation
        return min(item.grace_seconds, inf if item.gone_by is None else (item.gone_by - self._now()) / SECOND)

    def _longest(self, items: Iterable[Item]) -> float:
        return max(map(self._seconds_to_go, items), default=0)

    def _rules(self, request: _Request, limits: _Limits) -> VictimRules:
        """Return the rules that say which items the search may evict, and which it may wait for."""
        kinds = self.reader.kinds
        config = self.config
        flight = self.in_flight()
        state = self.reader.state
        now = self._now()
        priority = request.priority
        # The `revocable` reservations are those of callers, which a plan may end. That would not help a resize,
        # which a kubelet grants without regard to reservations.
        revocable = flight.revocable if request.resizing is None else {}
        # A reserved item of lower priority that still waits for its claims gives way, so it counts as leaving.
        yielding = {uid for uid in flight.pre_binding if state.groups.priority_of(state.items[uid]) < priority}
        latest_start = now - config.min_run_time * SECOND

        def is_young(item: Item) -> bool:
            return config.min_run_time > 0 and _start_of(item, revocable) > latest_start

        def can_evict(item: Item) -> bool:
            kind = kinds.of(item)
            if kind.writes.can_unassign and not config.runs:
                return False  # Runs are victims only with `preemption.runs`
            if is_young(item):
                return False
            if item.assigned and not kind.eligibility.can_evict(item):
                return False
            if flight.protects(item):
                return False  # for example, the API server has lately refused to evict it
            if item.grace_seconds > limits.seconds or not limits.allows(item):
                return False
            if item.priority >= priority and not self._has_group_priority(item):
                return False
            # An unassignment fails if the item starts first, so a unit of such items could be split.
            return not (item.group and kind.writes.can_unassign and disruption_root(state, item))

        return VictimRules(
            blocking_keys=blocking_keys,
            blocking_candidates=blocking_nodes,
            blocking_filters=BLOCKING_FILTERS,
            can_evict=can_evict,
            can_await=partial(self._can_await, flight=flight, limits=limits),
            hard_budgets=config.hard_budgets,
            in_flight=replace(flight, evicting=yielding.union(flight.evicting), revocable=revocable),
        )

    def _can_await(self, item: Item, flight: InFlight, limits: _Limits) -> bool:
        """Whether an item that is leaving will be gone soon enough for a preemptor to count on its capacity."""
        if self.is_overdue(item) or item.uid in flight.stuck:
            return False
        return self._seconds_to_go(item) <= limits.seconds

    def _has_group_priority(self, item: Item) -> bool:
        """Whether the item's PodGroup states a priority. If it does not, the item's own priority protects it."""
        group = self.reader.state.groups.named(POD_GROUP, item.namespace, item.group or "")
        return group is not None and group.has_priority

    def _has_lower_priority(self, kinds: AbstractSet[str], priority: int) -> bool:
        """Whether any placed item of these kinds, or any group, has a lower priority."""
        state = self.reader.state
        has_item = any(
            kind in kinds and placed_priority < priority for kind, placed_priority in state.occupancy.priorities
        )
        return has_item or any(group.priority < priority for group in state.groups)

    def _not_helpful(self, kinds: AbstractSet[str], priority: int) -> NoPreemption:
        """Return the result if no evictions help. Its message names the settings that have limited the victims."""
        config = self.config
        has_runs = any(self.reader.kinds[name].writes.can_unassign for name in kinds)
        limits = [
            text
            for text, applies in (
                ("budgets are a hard limit", config.hard_budgets),
                ("Runs are not victims", not config.runs and has_runs),
                (f"victims must have run for {config.min_run_time:g} s", config.min_run_time > 0),
            )
            if applies
        ]
        message = f"no evictions below priority {priority} would make it fit"
        return NoPreemption(Obstacle.NOT_HELPFUL, f"{message} ({'; '.join(limits)})" if limits else message)


def _start_of(item: Item, revocable: Mapping[str, Reservation]) -> int:
    """Return since when an item has had its place, in wall microseconds. If that is unknown, return its creation."""
    if item.uid in revocable:
        return revocable[item.uid].created_at  # a caller has only reserved it
    return item.started or item.arrival


POLICY_NEVER: Final = NoPreemption(Obstacle.NEVER, "its preemptionPolicy is Never")

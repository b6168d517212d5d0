"""Runs the search for victims for one preemptor, and repeats it if the result is not good enough.

The `search` package finds the cheapest victims, but there are two reasons to search again:

- The search runs in short steps, and a change of the cluster may invalidate its result.
- The cheapest victim may take very long to go, such as a Pod with a grace period of an hour.

A plan waits for the items of its victims (`items`), and for items that leave without an eviction (`awaited`), such as
Pods that terminate already. It may also count on *departed* items: Pods that have ended, but whose devices or volumes
the controllers have yet to release.
"""

from collections.abc import Callable, Sequence
from dataclasses import replace
from typing import Final

from berth_server.config.preemption import PreemptionConfig
from berth_server.framework.contracts import PluginError
from berth_server.groups.algorithm.context import Pause, PinnedError, PlacementContext, chunks
from berth_server.groups.model.outcome import Placed
from berth_server.groups.model.tree import Tree, leaves
from berth_server.objects.frozen import Frozen
from berth_server.objects.item import Item
from berth_server.placement.context.reader import Reader
from berth_server.placement.preemption.plan_fit import departed_for
from berth_server.placement.preemption.search.choice import ClusterChangedError, choose, remove_from_trial
from berth_server.placement.preemption.search.resize import choose_for_resize
from berth_server.placement.preemption.search.result import NoPreemption, Obstacle, Preemption
from berth_server.placement.preemption.search.scenario import Scenario
from berth_server.placement.preemption.search.units import Units
from berth_server.placement.preemption.search.victim_rules import InFlight, VictimRules
from berth_server.placement.preemption.victim_policy import SearchLimits, TerminationTimes, VictimPolicy
from berth_server.state.trial import Trial
from berth_server.state.view_sources import Departed

TRIES: Final = 3
"""How many times a plan is computed while changes of the cluster invalidate it."""
LONG_WAIT_SECONDS: Final = 300
"""A plan that may take longer gives way to a quicker one. Ordinary grace periods are well below this."""


class PreemptionRequest(Frozen):
    """The members for which to evict."""

    tree: Tree
    priority: int
    profile: str
    pause: Pause
    fitting: Sequence[Placed] = ()
    """Further members, which need no preemption."""
    is_lone_item: bool = False
    """Whether the tree only wraps an item without a group."""
    resizing: Item | None = None
    """The one member, if it is assigned already and wants to grow."""

    def members(self) -> list[Item]:
        """Return the pending items of the tree."""
        return [item for leaf in leaves(self.tree) for item in leaf.pending]


class PlanSearch(Frozen):
    """The searches for one request. Their result is a plan, or why a search has failed, or None if no victims help."""

    request: PreemptionRequest
    reader: Reader
    config: PreemptionConfig
    in_flight: Callable[[], InFlight]
    """Returns the effects of earlier preemptions that the watches do not show yet."""
    times: TerminationTimes

    async def find_quick_plan(self, limits: SearchLimits) -> Preemption | NoPreemption | None:
        """Search for a plan. While it takes over LONG_WAIT_SECONDS, look for one that takes at most half as long."""
        plan = await self._find_cheapest_plan(limits)
        if not isinstance(plan, Preemption):
            return plan
        while True:
            victims_and_leaving = [*plan.items, *plan.awaited]
            seconds = self.times.seconds_until_all_gone(victims_and_leaving)
            if seconds <= LONG_WAIT_SECONDS:
                return plan
            max_seconds = seconds / 2
            quicker = await self._find_cheapest_plan(replace(limits, max_seconds=max_seconds))
            if not isinstance(quicker, Preemption) or not self._is_acceptable_instead(quicker, plan, max_seconds):
                return plan
            plan = quicker

    def _is_acceptable_instead(self, quicker: Preemption, slow: Preemption, max_seconds: float) -> bool:
        """Whether a plan that takes at most `max_seconds` should replace a slower one."""
        if len(quicker.placed) < len(slow.placed):
            return False

        # A long grace period must not shield a running item at the expense of a more important one. If the plan is slow
        # only because of items that leave anyway, there is no such item to shield.
        has_slow_victim = self.times.seconds_until_all_gone(slow.items) > max_seconds
        evicts_higher_priority = quicker.cost.priority > slow.cost.priority
        if has_slow_victim and evicts_higher_priority:
            return False

        exceeds_budgets_further = quicker.cost.violations > slow.cost.violations
        return not exceeds_budgets_further

    async def _find_cheapest_plan(self, limits: SearchLimits) -> Preemption | NoPreemption | None:
        """Search within the limits, and again if the cluster changes meanwhile."""
        request = self.request
        for _ in range(TRIES):
            departed = self._find_departed()
            units = Units(self.reader.state, request.priority, self._victim_rules(limits))
            if request.resizing is not None:
                return choose_for_resize(units, request.resizing)
            try:
                plan = await self._search_once(units, departed)
            except ClusterChangedError:
                continue
            except (PinnedError, PluginError) as error:
                return NoPreemption(Obstacle.ERROR, str(error))
            if plan is None:
                return None
            if self.candidates_exist(plan):
                # A victim that is only reserved is not evicted, but loses its reservation.
                return plan.sparing_reserved()
        return NoPreemption(Obstacle.CLUSTER_CHANGED, f"the cluster changed during each of {TRIES} searches")

    def candidates_exist(self, plan: Preemption) -> bool:
        """Whether the plan's candidates still exist. Callers rely on that until their next await."""
        return all(member.candidate in self.reader.state.candidates for member in plan.placed)

    def _find_departed(self) -> Departed:
        """Return the UIDs of the ended items whose devices and volumes the search may treat as released.

        That way nobody is evicted for what is about to be released. Return None, which assumes no release, if the
        members need no devices or volumes, or if the preemptor has already waited for a release in vain.
        """
        members = self.request.members()
        preemptor_uid = members[0].uid if self.request.is_lone_item else self.request.tree.uid
        if preemptor_uid in self.in_flight().waited_in_vain:
            return None
        return departed_for(self.reader, members)

    def _victim_rules(self, limits: SearchLimits) -> VictimRules:
        policy = VictimPolicy(
            self.reader,
            self.config,
            self.in_flight(),
            self.times,
            limits,
            preemptor_priority=self.request.priority,
            is_for_resize=self.request.resizing is not None,
        )
        return policy.rules()

    async def _search_once(self, units: Units, departed: Departed) -> Preemption | None:
        context = await self._new_context(departed)
        plan = await choose(context, units, self.request.tree, alone=self.request.is_lone_item)
        has_assumed_release = departed is not None
        if plan is None or not has_assumed_release:
            return plan
        if await self._fits_without_release(plan):
            return plan
        return replace(plan, departed=departed)  # record what the placement depends on

    async def _fits_without_release(self, plan: Preemption) -> bool:
        """Whether the plan's placement works even if departed items keep their devices and volumes."""
        context = await self._new_context(departed=None)
        # Removing a pending member removes its nomination, which would otherwise be in the way of the placement.
        await remove_from_trial(context, [*self.request.members(), *plan.awaited])
        # The victims are chosen already, so no rule has to limit the choice.
        units = Units(self.reader.state, self.request.priority, VictimRules())
        return await Scenario(context, units).all_fit(plan.victims, plan.placed)

    async def _new_context(self, departed: Departed) -> PlacementContext:
        """Return a context whose trial has the members that need no preemption."""
        reader = self.reader
        request = self.request
        trial = Trial(reader.state, departed=departed)
        for members in chunks(request.fitting):
            await request.pause()
            for member in members:
                trial.place(member.item, member.candidate, member.assumed)
        return PlacementContext(reader.state, reader.engines_of(request.profile), reader.kinds, trial, request.pause)

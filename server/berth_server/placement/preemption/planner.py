"""Plans a preemption: the victims and the placement for one waiting item or tree of groups. It changes nothing.

Previews and real preemptions both use this planner, with the same config, so a preview shows what Berth would do. A
plan is computed in short steps, so the cluster can change before the caller acts on it.
"""

from collections.abc import Callable, Sequence
from collections.abc import Set as AbstractSet
from dataclasses import dataclass, field
from typing import Final

from berth_server.config.preemption import PreemptionConfig
from berth_server.framework.contracts import PluginError
from berth_server.groups.algorithm.context import Pause, PinnedError, PlacementContext, chunks
from berth_server.groups.algorithm.surplus import remainder
from berth_server.groups.model.assembly import ReadyTree
from berth_server.groups.model.outcome import Outcome, Placed
from berth_server.groups.model.tree import Leaf, Tree, leaves
from berth_server.objects.budget import BUDGET
from berth_server.objects.clock import SECOND
from berth_server.objects.group import POD_GROUP
from berth_server.objects.item import Item
from berth_server.objects.related import FORBIDDEN
from berth_server.placement.context.reader import Reader
from berth_server.placement.context.steps import ShortSteps
from berth_server.placement.preemption.search.choice import ClusterChangedError, choose
from berth_server.placement.preemption.search.result import NoPreemption, Obstacle, Preemption
from berth_server.placement.preemption.search.units import InFlight, Units, VictimRules, disruption_root
from berth_server.state.trial import Trial

TRIES: Final = 3
"""How many times a plan is computed while changes of the cluster invalidate it."""


@dataclass(eq=False)
class PreemptionPlanner:
    """Chooses victims on the reader's state. It does not check that the preemptor is eligible for scheduling."""

    reader: Reader
    config: PreemptionConfig = field(default_factory=PreemptionConfig)
    in_flight: Callable[[], InFlight] = InFlight
    now: int | None = None
    """The wall microseconds at which run times are measured, if not the clock's."""

    async def for_item(self, item: Item, *, profile: str = "", pause: Pause | None = None) -> Preemption | NoPreemption:
        """Plan for a pending item that is in no group. The item needs a UID."""
        if not self.reader.kind(item).preemption.preempts(item):
            return _NEVER
        return await self._plan(Leaf(item.name, 1, (item,)), item.priority, profile, pause, (), alone=True)

    async def for_tree(
        self, ready: ReadyTree, *, profile: str = "", pause: Pause | None = None, after: Outcome | None = None
    ) -> Preemption | NoPreemption:
        """Plan for the pending members of a tree, with the root's priority.

        The root's policy applies. If it has none, one pending member with the policy Never stops the whole tree.
        `after` is an evaluation of the tree whose placed members count as assigned. The plan is then for the others.
        """
        root = ready.objects[ready.tree.uid]
        if root.preemption_policy:
            preempts = root.preemption_policy != "Never"
        else:
            preempts = all(
                self.reader.kind(item).preemption.preempts(item) for leaf in leaves(ready.tree) for item in leaf.pending
            )
        if not preempts:
            return _NEVER
        tree, fitting = (ready.tree, ()) if after is None else (remainder(after), after.placed)
        return await self._plan(tree, root.priority, profile, pause, fitting, alone=False)

    def knows_budgets(self, kind: str) -> bool:
        """Whether Berth may list the budgets of this kind of item."""
        return (kind, FORBIDDEN, "", BUDGET) not in self.reader.state.related

    async def _plan(
        self, tree: Tree, priority: int, profile: str, pause: Pause | None, fitting: Sequence[Placed], *, alone: bool
    ) -> Preemption | NoPreemption:
        reader, state = self.reader, self.reader.state
        kinds = {item.kind for leaf in leaves(tree) for item in leaf.pending}
        if self.config.hard_budgets and not all(map(self.knows_budgets, kinds)):
            message = "budgets are a hard limit, and Berth may not list poddisruptionbudgets"
            return NoPreemption(Obstacle.BUDGETS_UNKNOWN, message)
        pause = pause or ShortSteps(reader.clock)
        for _ in range(TRIES):
            units = Units(state, priority, self._rules(kinds, priority))
            context = PlacementContext(state, reader.engines_of(profile), reader.kinds, Trial(state), pause)
            for some in chunks(fitting):
                await context.pause()
                for each in some:
                    context.trial.place(each.item, each.candidate, each.assumed)
            try:
                preemption = await choose(context, units, tree, alone=alone)
            except ClusterChangedError:
                continue
            except (PinnedError, PluginError) as error:
                return NoPreemption(Obstacle.ERROR, str(error))
            if preemption is None:
                return self._hopeless(kinds, priority)
            if all(member.candidate in state.candidates for member in preemption.placed):
                return preemption
        return NoPreemption(Obstacle.CLUSTER_CHANGED, f"the cluster changed during each of {TRIES} searches")

    def _rules(self, preemptor_kinds: AbstractSet[str], priority: int) -> VictimRules:
        kinds, config, flight = self.reader.kinds, self.config, self.in_flight()
        latest_start = (self.now or self.reader.clock.wall()) - config.min_run_time * SECOND

        def can_evict(item: Item) -> bool:
            is_young = config.min_run_time > 0 and (item.started or item.arrival) > latest_start
            kind = kinds.of(item)
            if kind.writes.can_unassign and not config.runs:
                return False
            if is_young or not kind.preemption.can_evict(item) or flight.protects(item):
                return False
            if item.priority >= priority and not self._has_group_priority(item):
                return False
            # An unassignment fails if the item starts first, so a unit of such items could be split.
            return not (item.group and kind.writes.can_unassign and disruption_root(self.reader.state, item))

        return VictimRules(
            blocking_keys=lambda placed, pending: kinds.of(pending).preemption.blocking_keys(placed, pending),
            unresolvable=frozenset().union(*(kinds[name].preemption.unresolvable for name in preemptor_kinds)),
            can_evict=can_evict,
            hard_budgets=config.hard_budgets,
            in_flight=flight,
        )

    def _has_group_priority(self, item: Item) -> bool:
        """Whether the item's PodGroup states a priority. If it does not, the item's own priority protects it."""
        group = self.reader.state.groups.named(POD_GROUP, item.namespace, item.group or "")
        return group is not None and group.has_priority

    def _hopeless(self, kinds: AbstractSet[str], priority: int) -> NoPreemption:
        state, config = self.reader.state, self.config
        own = (other for kind, other in state.occupancy.priorities if kind in kinds)
        if all(each >= priority for each in own) and all(group.priority >= priority for group in state.groups):
            return NoPreemption(Obstacle.NO_VICTIMS, f"nothing runs with a priority below {priority}")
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


_NEVER: Final = NoPreemption(Obstacle.NEVER, "its preemptionPolicy is Never")

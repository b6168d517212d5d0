"""Preempts on the fork of a simulation (its copy of the state), for the copies that do not fit.

The scheduler's own planner chooses the victims. They are deleted from the fork at once, and summed up for each step:
"these 10 replicas would evict 4 Pods".

The copies that a step places are never victims, so a later step never undoes an earlier one. Victims stay gone, except
in a forecast, where their controllers replace them.
"""

from collections import Counter
from collections.abc import Callable, Container, Mapping
from copy import copy
from dataclasses import replace

from berth_server.api.preemption import PreviewOutcome, PreviewResult
from berth_server.api.results import SnapshotInfo
from berth_server.api.simulation import StepResult
from berth_server.config.preemption import PreemptionConfig
from berth_server.framework.engine import Engine
from berth_server.groups.algorithm.context import PlacementContext
from berth_server.groups.algorithm.evaluation import evaluate
from berth_server.groups.algorithm.filling import Explain
from berth_server.groups.model.assembly import ReadyTree
from berth_server.groups.model.outcome import Outcome, OutcomeCode, Placed
from berth_server.groups.model.tree import Leaf, Tree, leaves
from berth_server.inspection.simulate.limits import SimulationLimits
from berth_server.objects.item import Item
from berth_server.placement.context.reader import Reader
from berth_server.placement.preemption.planner import PreemptionPlanner
from berth_server.placement.preemption.search.result import NoPreemption, Preemption
from berth_server.placement.preemption.summary import NO_BUDGETS, EvictionSummary
from berth_server.state.fork import Fork
from berth_server.state.trial import Trial


class Preemptor:
    """Evicts for the steps of one simulation. Its methods raise LimitReachedError, and then evict nothing."""

    def __init__(
        self,
        planner: PreemptionPlanner,
        reader: Reader,
        fork: Fork,
        engines: Mapping[str, Engine],
        limits: SimulationLimits,
    ) -> None:
        """`planner` is the server's, and provides the options. `reader` must read the fork."""
        self.is_enabled = bool(planner.config.enabled)
        """Whether the scheduler really evicts."""
        self.is_overdue = planner.is_overdue
        """Tells whether a terminating item should have gone long ago."""
        in_flight = planner.in_flight()  # the real preemptions that are under way
        self._spent = Counter(in_flight.spent)
        """The real and simulated evictions that count against each budget, by (its UID, its version)."""
        # The planner must use the simulation's engines, so it gets a reader of its own.
        reader = copy(reader)
        self._reader = reader
        reader.default_engines = engines
        self._planner = replace(planner, reader=reader, in_flight=lambda: replace(in_flight, spent=self._spent))
        self._fork = fork
        self._engines = engines
        self._limits = limits
        self._summaries: dict[str, EvictionSummary] = {}
        """The evictions for all copies of a step, by `_key`."""
        self._priorities: dict[str, int] = {}
        """The priority with which each step preempts, by `_key`."""

    def checkpoint(self) -> Callable[[], None]:
        """Return a function that forgets all simulated evictions. Call `checkpoint` before the first eviction."""
        spent = self._spent.copy()

        def reset() -> None:
            self._spent = spent.copy()
            self._summaries = {}

        return reset

    async def for_item(self, step: StepResult, item: Item) -> Placed | None:
        """Evict for an item that does not fit. Return its placement, or None if nothing was evicted."""
        return await self.carry_out(step, item, await self.plan(item))

    async def plan(
        self, item: Item, spared: Container[str] = (), *, by_defaults: bool = False
    ) -> Preemption | NoPreemption:
        """Choose victims whose UIDs are not in `spared`. Nothing is evicted yet.

        `by_defaults` ignores Berth's preemption settings, for a Pod that another scheduler places.
        """
        flight = self._planner.in_flight()
        sparing = replace(flight, protects=lambda victim: victim.uid in spared or flight.protects(victim))
        config = PreemptionConfig() if by_defaults else self._planner.config
        planner = replace(self._planner, config=config, in_flight=lambda: sparing)
        # The planner identifies the preemptor by its UID, which a copy lacks.
        return await planner.for_item(replace(item, uid=item.uid or "simulation:preemptor"), pause=self._limits.check)

    async def carry_out(self, step: StepResult, item: Item, plan: Preemption | NoPreemption) -> Placed | None:
        """Evict the victims of a plan, and return the item's placement. Without a plan, only note the reason."""
        if not self._record_plan(step, item.priority, plan):
            return None
        assert isinstance(plan, Preemption)
        cycle = self._without(plan).cycle(item)
        candidate = plan.placed[0].candidate
        placed = Placed(item, candidate, cycle.reserve(cycle.view.columns.row_of_uid[candidate]))
        await self._evict(step, plan)
        return placed

    async def for_tree(self, step: StepResult, ready: ReadyTree, before: Outcome, explain: Explain) -> Outcome:
        """Evict for the members that `before` does not place. Return the outcome of the whole tree afterwards."""
        # No eviction helps after an error, or against a rejection such as a taint.
        if before.verdict in (OutcomeCode.ERROR, OutcomeCode.UNRESOLVABLE):
            return before
        pending_count = sum(len(leaf.pending) for leaf in leaves(ready.tree))
        if len(before.placed) == pending_count:
            return before
        plan = await self._planner.for_tree(ready, pause=self._limits.check, after=before)
        if not self._record_plan(step, ready.objects[ready.tree.uid].priority, plan):
            return before
        assert isinstance(plan, Preemption)
        # As in a real preemption, the members are nominated, and an ordinary evaluation then places them.
        names = {
            member.item.uid: self._fork.candidates[member.candidate].name for member in (*before.placed, *plan.placed)
        }
        nominated = _with_members(ready.tree, lambda item: replace(item, nominated=names.get(item.uid, "")))
        after = await evaluate(self._without(plan), nominated, explain)
        if len(after.placed) <= len(before.placed):
            return before
        await self._evict(step, plan)
        return after

    def described(self, step: StepResult, snapshot: SnapshotInfo) -> StepResult:
        """Add the preemptions of a step to its result, if it needed any."""
        summary = self._summaries.get(key := _key(step))
        if summary is None:
            return step
        # `describe` keeps this outcome only if nothing had to go. FITS is for a tree that has reached its minimum
        # anyway.
        outcome = PreviewOutcome.FITS if step.fits and step.group is not None else PreviewOutcome.UNSCHEDULABLE
        preview = summary.describe(PreviewResult(snapshot, step.name.title, outcome, priority=self._priorities[key]))
        preview = replace(preview, verdict=step.verdict)
        if preview.evictions.victims and not all(self._planner.knows_budgets(pool.kind) for pool in step.pools):
            step = replace(step, caveats=(*step.caveats, NO_BUDGETS))
        return replace(step, preemption=preview)

    def _record_plan(self, step: StepResult, priority: int, plan: Preemption | NoPreemption) -> bool:
        """Return whether `plan` can be carried out. If not, note the reason for the step's result."""
        self._priorities[_key(step)] = priority
        summary = self._summaries.setdefault(_key(step), EvictionSummary())
        summary.refusal = plan if isinstance(plan, NoPreemption) else None
        return summary.refusal is None

    def _without(self, plan: Preemption) -> PlacementContext:
        """Return a context without the victims, which stay in the fork until the placement is certain."""
        # Treat as gone: the victims, the terminating items that the plan awaits, and the ended items whose devices and
        # volumes are not released yet.
        trial = Trial(self._fork, (item.uid for item in (*plan.items, *plan.awaited)), plan.departed)
        return PlacementContext(self._fork, self._engines, self._reader.kinds, trial, self._limits.check)

    async def _evict(self, step: StepResult, plan: Preemption) -> None:
        """Delete the victims and the terminating items that the plan awaits. Charge the victims' budgets."""
        await self._summaries[_key(step)].add(self._fork, plan, self._limits.pause)
        self._spent.update({(use.budget.uid, use.budget.version): use.evictions for use in plan.budgets})
        async for item in self._limits.pause.each([*plan.items, *plan.awaited]):
            self._fork.delete(item.uid)


def _key(step: StepResult) -> str:
    """Identify a step by its path in the request. The items that a drain evicts have none, so their title serves."""
    return step.step.field or step.name.title


def _with_members(tree: Tree, change: Callable[[Item], Item]) -> Tree:
    if isinstance(tree, Leaf):
        return replace(tree, pending=tuple(map(change, tree.pending)))
    return replace(tree, children=tuple(_with_members(child, change) for child in tree.children))

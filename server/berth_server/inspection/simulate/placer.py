"""Runs the steps of a simulation on a fork, with the same engine and group evaluation as real scheduling.

A step is one item (a Pod or Run) or one group tree to place. A fork is a private copy of the cluster state.
"""

from collections import Counter
from dataclasses import replace
from typing import Final

from berth_server.api.errors import invalid_field
from berth_server.api.group_results import PlanGroupResult
from berth_server.api.requests import MAX_MEMBERS, InlineGroup, ReadOptions
from berth_server.api.results import SnapshotInfo
from berth_server.api.simulation import MAX_PLACED, Step, StepResult
from berth_server.framework.eligibility import Ineligible, Invalid
from berth_server.framework.engine import Engine
from berth_server.groups.algorithm.context import PlacementContext
from berth_server.groups.algorithm.evaluation import evaluate
from berth_server.groups.model.assembly import IncompleteTree, ReadyTree, seat_of
from berth_server.groups.model.outcome import Outcome
from berth_server.groups.model.tree import leaves
from berth_server.inspection.explain.reason import WaitReason
from berth_server.objects.group import Group
from berth_server.objects.item import Item, Stage
from berth_server.placement.context.reader import Reader
from berth_server.placement.context.steps import ShortSteps
from berth_server.placement.cycle.descriptions import not_eligible
from berth_server.placement.cycle.diagnosis import EMPTY_DIAGNOSIS, diagnose
from berth_server.placement.cycle.rows import chosen
from berth_server.placement.groups.describer import MAX_DOMAINS
from berth_server.placement.groups.inline_group import check_size
from berth_server.placement.groups.planner import GroupPlanner
from berth_server.placement.groups.trees import Trees
from berth_server.state.cluster import ClusterState
from berth_server.state.fork import Fork
from berth_server.state.occupancy import presence_of
from berth_server.state.trial import Trial

Subject = Item | Group | IncompleteTree | InlineGroup
"""The object that a step places. An item that is not in the cluster has no UID."""
LIMIT_REACHED: Final = "LimitReached"


class _LimitReachedError(Exception):
    """Aborts the evaluation of a tree. The message names the limit."""


class Placer:
    """Runs the steps of one simulation. Each step sees the placements of the earlier ones."""

    def __init__(
        self, reader: Reader, fork: Fork, snapshot: SnapshotInfo, read: ReadOptions, pause: ShortSteps, until: float
    ) -> None:
        """No further copy is tried after the monotonic time `until`. Raises PlacementError INVALID_FIELD."""
        self._reader = reader.on(fork)
        self._fork = fork
        self._snapshot = snapshot
        self._read = read
        self._pause = pause
        self._until = until
        # Use new engines. The server's engines would trace these cycles, and simulated items would evict the results
        # that they have cached for real items.
        self._engines = {kind: Engine(each.profile) for kind, each in reader.engines_of(read.profile).items()}
        self._trees = Trees(self._reader)
        self._planner = GroupPlanner(self._reader, self._trees)
        self._placed = 0
        self._described = self._domains = 0

    async def run(self, step: Step, subject: Subject) -> StepResult:
        """Place what the step asks for, up to the first copy that does not fit."""
        await self._pause()
        return await (self._item(step, subject) if isinstance(subject, Item) else self._tree(step, subject))

    def _limit(self) -> str:
        """Return a message if the simulation has reached a limit, otherwise ""."""
        if self._placed >= MAX_PLACED:
            return f"a simulation places at most {MAX_PLACED} items"
        return "the simulation ran out of time" if self._reader.clock.monotonic() >= self._until else ""

    async def _pause_within_limits(self) -> bool:
        if limit := self._limit():
            raise _LimitReachedError(limit)
        return await self._pause()

    # --- items ----------------------------------------------------------------------------------------------------

    async def _item(self, step: Step, item: Item) -> StepResult:
        fork, result = self._fork, StepResult(step, item.title, [item.pool])
        item = _recreated(item) if step.copies or item.uid not in fork.items else fork.items[item.uid]
        match self._reader.kind(item).settled(item):
            case Ineligible() as why:
                return replace(result, reason=why.why.value, message=not_eligible(item, why).message)
            case Invalid() as why:
                return replace(result, reason=why.violations[0].reason, message=not_eligible(item, why).message)
            case None if seat_of(fork, item) is None:
                return await self._items(result, item)
        seat = fork.candidates.get(seat_of(fork, item) or "")
        message = f"{item.title} is already placed on {item.assigned_name if seat is None else seat.name}."
        return replace(result, placed=1, reason=WaitReason.ASSIGNED.value, message=message)

    async def _items(self, result: StepResult, item: Item) -> StepResult:
        fork, kind, engine = self._fork, self._reader.kind(item), self._engines[item.kind]
        presence, caveats = presence_of(item), tuple(kind.caveats(item, fork.view(item)))
        result = replace(result, diagnosis=replace(EMPTY_DIAGNOSIS, caveats=caveats))
        placed, placements = 0, Counter[str]()
        while result.step.fill or placed < result.step.requested:
            await self._pause()
            if limit := self._limit():
                result = replace(result, reason=LIMIT_REACHED, message=limit)
                break
            cycle = engine.cycle(item, fork.view(item))
            row, columns = chosen(kind, cycle, engine.decide(cycle).row), cycle.view.columns
            if row < 0:
                diagnosis = diagnose(cycle, cycle.filter(), kind)
                reason = diagnosis.reasons[0].reason if diagnosis.reasons else kind.MESSAGES.none
                result = replace(result, reason=reason, message=diagnosis.message, diagnosis=diagnosis)
                break
            if item.uid:
                fork.place(item, columns.uids[row], cycle.reserve(row))
            else:
                fork.place_copy(presence, columns.uids[row], cycle.reserve(row))
            placements[columns.names[row]] += 1
            placed += 1
            self._placed += 1
        return replace(result, placed=placed, placements=placements)

    # --- trees of groups ------------------------------------------------------------------------------------------

    async def _tree(self, step: Step, subject: Group | IncompleteTree | InlineGroup) -> StepResult:
        if isinstance(subject, InlineGroup):
            ready, state = await self._trees.drafted(subject, self._read)
        else:
            ready, state = await self._trees.assembled_in_steps(subject, self._pause), self._fork
        if not isinstance(ready, ReadyTree):
            title = subject.title if isinstance(subject, Group) else "Group"
            return self._with_plan(StepResult(step, title), self._planner.not_evaluated(ready))
        result = StepResult(step, ready.objects[ready.tree.uid].title)
        if step.copies and any(self._fork.groups.get(uid) is not None for uid in ready.objects):
            raise invalid_field(f"{step.field}.count", f"{result.title} exists: give its copies another name")
        return await self._trees_of(result, ready, state)

    async def _trees_of(self, result: StepResult, ready: ReadyTree, state: ClusterState) -> StepResult:
        fork, step = self._fork, result.step
        placed, placements, outcome, limit = 0, Counter[str](), None, ""
        while (step.fill or placed < step.requested) and not (limit := self._limit()):
            context = PlacementContext(fork, self._engines, self._reader.kinds, Trial(fork), self._pause_within_limits)
            try:
                if outcome is None and isinstance(step.what, InlineGroup):
                    await check_size(context, ready.tree, step.field)
                outcome = await evaluate(context, ready.tree, self._planner.explain)
            except _LimitReachedError as error:
                limit = str(error)
                break
            placed += self._planner.briefly(outcome).outcome.is_success
            if not outcome.placed:
                break
            await self._keep(ready, outcome, as_copy=step.copies)
            placements.update(fork.candidates[each.candidate].name for each in outcome.placed)
        pending = [item for leaf in leaves(ready.tree) for item in leaf.pending]
        result = replace(result, placed=placed, placements=placements, pools=sorted({item.pool for item in pending}))
        if outcome is not None:
            # Bound the members and domains in the response, regardless of the number of trees.
            in_full = self._described < MAX_MEMBERS and self._domains < MAX_DOMAINS
            self._domains += _domains_in(outcome)
            self._described += sum(state.groups.size(group) for group in ready.objects.values())
            plan = self._planner.evaluated(ready, outcome, state) if in_full else self._planner.briefly(outcome)
            result = self._with_plan(result, plan)
        return replace(result, reason=LIMIT_REACHED, message=limit) if limit else result

    async def _keep(self, ready: ReadyTree, outcome: Outcome, *, as_copy: bool) -> None:
        """Apply a decision to the fork. Unless `as_copy` is set, add the groups too, so later steps can join them."""
        for group in () if as_copy else ready.objects.values():
            self._fork.put_group(group)
        async for each in self._pause.each(outcome.placed):
            if as_copy:
                self._fork.place_copy(presence_of(each.item), each.candidate, each.assumed)
            else:
                self._fork.place(each.item, each.candidate, each.assumed)
        self._placed += len(outcome.placed)

    def _with_plan(self, result: StepResult, plan: PlanGroupResult) -> StepResult:
        group = replace(plan, snapshot=self._snapshot)
        return replace(result, group=group, reason=plan.reason, message=plan.message if plan.reason else "")


def _domains_in(outcome: Outcome) -> int:
    return len(outcome.tried) + sum(map(_domains_in, outcome.children))


def _recreated(item: Item) -> Item:
    """Return a new, pending item with the same spec and labels."""
    return replace(
        item, uid="", stage=Stage.PENDING, phase="", assigned_name="", assigned_uid="", nominated="", terminating=False
    )

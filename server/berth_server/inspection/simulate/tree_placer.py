"""Places trees of groups on the fork of a simulation, with the same evaluation as real scheduling.

A fork is a private copy of the cluster state. A step names a tree of the cluster, or gives one as manifests (an
`InlineGroup`). For "3 copies of this gang of 8", the whole gang is evaluated three times, each time beside the earlier
copies. A `Draft` is the tree with those of its groups and members that exist only as manifests.
"""

from collections import Counter
from collections.abc import Mapping
from dataclasses import replace

from berth_server.api.errors import invalid_field
from berth_server.api.group_results import PlanGroupResult
from berth_server.api.requests import MAX_MEMBERS, InlineGroup, ReadOptions
from berth_server.api.results import SnapshotInfo
from berth_server.api.simulation import Step, StepName, StepResult
from berth_server.api.verdict import FITS, Verdict
from berth_server.framework.engine import Engine
from berth_server.groups.algorithm.context import PlacementContext
from berth_server.groups.algorithm.evaluation import evaluate
from berth_server.groups.model.assembly import IncompleteTree, InvalidTree, ReadyTree
from berth_server.groups.model.outcome import Outcome
from berth_server.groups.model.tree import leaves
from berth_server.inspection.simulate.creator import Creator
from berth_server.inspection.simulate.limits import LimitReachedError, SimulationLimits, limit_reached
from berth_server.inspection.simulate.preemptor import Preemptor
from berth_server.objects.assumptions import of_copy
from berth_server.objects.group import Group
from berth_server.placement.context.reader import Reader
from berth_server.placement.groups.describer import MAX_DOMAINS
from berth_server.placement.groups.inline_group import Draft, check_size
from berth_server.placement.groups.planner import GroupPlanner
from berth_server.placement.groups.trees import Trees
from berth_server.state.fork import Fork
from berth_server.state.occupancy import presence_of
from berth_server.state.trial import Trial


class TreePlacer:
    """Places the trees of one simulation. Each sees the placements of the earlier steps."""

    def __init__(
        self,
        reader: Reader,
        fork: Fork,
        engines: Mapping[str, Engine],
        creator: Creator,
        limits: SimulationLimits,
        snapshot: SnapshotInfo,
        read: ReadOptions,
        preemptor: Preemptor | None,
    ) -> None:
        """`reader` must read the fork."""
        self._reader = reader
        self._fork = fork
        self._engines = engines
        self._creator = creator
        self._limits = limits
        self._snapshot = snapshot
        self._read = read
        self._preemptor = preemptor
        self._trees = Trees(reader)
        self._planner = GroupPlanner(reader, self._trees)
        # How many members and topology domains the results so far describe.
        self._described = 0
        self._domains = 0

    def forget_results(self) -> None:
        """Allow detailed results again, because the caller has dropped the earlier ones."""
        self._described = 0
        self._domains = 0

    async def run(self, step: Step, subject: Group | IncompleteTree | InlineGroup) -> StepResult:
        """Place what the step asks for, up to the first copy that does not fit."""
        try:
            ready, draft = await self._assembled(subject)
        except LimitReachedError as error:
            return StepResult(step, StepName("Group"), last=limit_reached(str(error)))
        caveats = draft.caveats()
        if not isinstance(ready, ReadyTree):  # the tree is incomplete or invalid, so no copy is tried
            name = StepName.of(subject) if isinstance(subject, Group) else StepName("Group")
            result = StepResult(step, name, items=len(draft.new_members) * step.requested, caveats=caveats)
            plan = replace(self._planner.not_evaluated(ready), snapshot=self._snapshot)
            return replace(result, group=plan, last=self._refusal(draft) or plan.verdict)
        name = StepName.of(ready.objects[ready.tree.uid])
        if step.copies and any(self._fork.groups.get(uid) is not None for uid in ready.objects):
            raise invalid_field(f"{step.field}.count", f"{name.title} exists: give its copies another name")
        pending = [item for leaf in leaves(ready.tree) for item in leaf.pending]
        pools = sorted({item.pool for item in pending})
        items = max(len(pending), len(draft.new_members))
        result = StepResult(step, name, pools, items=items * step.requested, caveats=caveats)
        return await self._copies(result, ready, draft)

    async def _assembled(
        self, subject: Group | IncompleteTree | InlineGroup
    ) -> tuple[ReadyTree | IncompleteTree | InvalidTree, Draft]:
        """Collect the groups and members of a tree. For manifests, also create the claims of one copy."""
        if isinstance(subject, InlineGroup):
            return await self._trees.resolved(await self._creator.tree(subject), self._read, self._limits.pause)
        return await self._trees.assembled_in_steps(subject, self._limits.pause), Draft(self._fork, subject)

    async def _copies(self, result: StepResult, ready: ReadyTree, draft: Draft) -> StepResult:
        """Place copies of the tree until the step has enough, a copy places no member, or a limit is reached."""
        fork = self._fork
        step = result.step
        limits = self._limits
        inline = step.what if isinstance(step.what, InlineGroup) else None
        placed = 0
        placements = Counter[str]()
        outcome = None
        verdict = FITS
        try:
            while step.fill or placed < step.requested:
                await limits.check()
                if placed and inline is not None and any(given.what.has_claims for given in inline.objects):
                    again, draft = await self._assembled(inline)  # each copy needs claims of its own
                    ready = again if isinstance(again, ReadyTree) else ready
                if refusal := self._refusal(draft):
                    verdict = refusal
                    break
                context = PlacementContext(fork, self._engines, self._reader.kinds, Trial(fork), limits.check)
                is_first_copy = outcome is None
                if is_first_copy and inline is not None:
                    await check_size(context, ready.tree, step.field)
                outcome = await self._decide(context, result, ready)
                verdict = await self._planner.verdict(ready, outcome, self._read.profile, limits.pause)
                fits = not verdict.is_negative
                placed += int(fits)
                if not outcome.placed:
                    break
                await self._keep(ready, outcome, as_copy=step.copies)
                self._creator.admission.charge(draft.new_members, draft.new_groups)
                placements.update(fork.candidates[member.candidate].name for member in outcome.placed)
        except LimitReachedError as error:
            verdict = limit_reached(str(error))
        result = replace(result, placed=placed, items_placed=placements.total(), placements=placements, last=verdict)
        return result if outcome is None else replace(result, group=self._described_plan(ready, outcome, draft))

    def _refusal(self, draft: Draft) -> Verdict | None:
        """Return why the API server would refuse the tree. A quota must admit all members, even unplaced ones."""
        return self._creator.admission.refusal(draft.new_members, draft.new_groups)

    def _described_plan(self, ready: ReadyTree, outcome: Outcome, draft: Draft) -> PlanGroupResult:
        """Describe an outcome in full, or briefly once the response has many members or domains of earlier trees."""
        in_full = self._described < MAX_MEMBERS and self._domains < MAX_DOMAINS
        self._domains += _domains_in(outcome)
        self._described += sum(draft.state.groups.size(group) for group in ready.objects.values())
        planner = self._planner
        profile = self._read.profile
        plan = planner.evaluated(ready, outcome, profile, draft.state) if in_full else planner.briefly(ready, outcome)
        return replace(plan, snapshot=self._snapshot)

    async def _decide(self, context: PlacementContext, result: StepResult, ready: ReadyTree) -> Outcome:
        """Evaluate one copy of the tree, and preempt for it if the request asks for that."""
        outcome = await evaluate(context, ready.tree, self._planner.explain)
        explain = self._planner.explain
        return outcome if self._preemptor is None else await self._preemptor.for_tree(result, ready, outcome, explain)

    async def _keep(self, ready: ReadyTree, outcome: Outcome, *, as_copy: bool) -> None:
        """Apply a decision to the fork. Unless `as_copy` is set, add the groups too, so later steps can join them."""
        if not as_copy:
            for group in ready.objects.values():
                self._fork.put_group(group)
        async for member in self._limits.pause.each(outcome.placed):
            if as_copy:
                # The count of placed items makes the names of this copy's claims differ from those of other copies.
                assumed = of_copy(member.assumed, self._limits.placed)
                self._fork.place_copy(presence_of(member.item), member.candidate, assumed)
            else:
                self._fork.place(member.item, member.candidate, member.assumed)
        self._limits.placed += len(outcome.placed)


def _domains_in(outcome: Outcome) -> int:
    """Count the topology domains that were tried for a tree and all its descendants."""
    return len(outcome.tried) + sum(map(_domains_in, outcome.children))

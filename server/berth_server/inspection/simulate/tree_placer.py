"""Places trees of groups on the fork of a simulation, with the same evaluation as real scheduling.

A fork is a private copy of the cluster state. A step names a tree of the cluster, or gives one as manifests (an
`InlineGroup`). For "3 copies of this gang of 8", the whole gang is evaluated three times, each time beside the earlier
copies. A `Draft` is the tree with those of its groups and members that exist only as manifests.
"""

from collections import Counter
from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from typing import Final

from berth_server.api.errors import invalid_field
from berth_server.api.group_results import GroupResult, PlanGroupResult
from berth_server.api.requests import MAX_MEMBERS, InlineGroup, ReadOptions
from berth_server.api.results import SnapshotInfo
from berth_server.api.simulation import Step, StepName, StepResult
from berth_server.api.verdict import FITS, Verdict, VerdictCode
from berth_server.framework.engine import Engine
from berth_server.groups.algorithm.context import PlacementContext
from berth_server.groups.algorithm.evaluation import evaluate
from berth_server.groups.model.assembly import IncompleteTree, InvalidTree, ReadyTree
from berth_server.groups.model.outcome import Outcome
from berth_server.groups.model.tree import pending_members
from berth_server.inspection.simulate.creator import Creator
from berth_server.inspection.simulate.limits import LimitReachedError, SimulationLimits, limit_reached
from berth_server.inspection.simulate.preemptor import Preemptor
from berth_server.objects.assumptions import assumptions_of_copy
from berth_server.objects.group import Group
from berth_server.placement.context.reader import Reader
from berth_server.placement.cycle.evaluation import GROUP_NOT_FOUND
from berth_server.placement.groups.describer import MAX_DOMAINS
from berth_server.placement.groups.inline_group import Draft, check_size
from berth_server.placement.groups.planner import GroupPlanner
from berth_server.placement.groups.trees import Trees
from berth_server.state.fork import Fork
from berth_server.state.occupancy import presence_of
from berth_server.state.trial import Trial

_UNWATCHED: Final = Verdict(
    VerdictCode.INELIGIBLE, GROUP_NOT_FOUND, "this server does not watch PodGroups: see `groups` in its configuration."
)


@dataclass
class _CopiesOfTree:
    """The tree of a step, and what has become of its copies so far."""

    ready: ReadyTree
    draft: Draft
    fitting_count: int = 0
    placements: Counter[str] = field(default_factory=Counter)
    """The number of placed members, by candidate name."""
    last_outcome: Outcome | None = None
    """None until a copy has been evaluated."""
    last_verdict: Verdict = field(default_factory=lambda: FITS)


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
        *,
        watches_groups: bool,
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
        self._watches_groups = watches_groups
        self._trees = Trees(reader)
        self._planner = GroupPlanner(reader, self._trees)
        # How many members and topology domains the results so far describe.
        self._described_members = 0
        self._described_domains = 0

    def reset_detail_limits(self) -> None:
        """Allow detailed results again. Call it when the earlier results are dropped, as at the start of a new round.

        To bound the size of a response, results become brief once many members or domains have been described.
        """
        self._described_members = 0
        self._described_domains = 0

    async def run(self, step: Step, subject: Group | IncompleteTree | InlineGroup) -> StepResult:
        """Place what the step asks for, up to the first copy that does not fit."""
        if self._is_scaled_to_zero(subject):
            return StepResult(replace(step, count=0, fill=False), StepName("Group"))
        try:
            ready, draft = await self._assemble(subject)
        except LimitReachedError as error:
            return StepResult(step, StepName("Group"), last=limit_reached(str(error)))
        if not isinstance(ready, ReadyTree):
            return self._result_of_unready_tree(step, subject, ready, draft)

        result = self._begin_result(step, ready, draft)
        if self._waits_for_unwatched_group(subject, draft):
            return replace(result, last=_UNWATCHED)
        copies = _CopiesOfTree(ready, draft)
        try:
            await self._place_copies(result, copies)
        except LimitReachedError as error:
            copies.last_verdict = limit_reached(str(error))
        return self._finish_result(result, copies)

    def _is_scaled_to_zero(self, subject: Group | IncompleteTree | InlineGroup) -> bool:
        """Whether the manifests have workloads, and all ask for no replicas. Then no gang waits for members."""
        objects = subject.objects if isinstance(subject, InlineGroup) else ()
        return {given.copies for given in objects if given.what.kind in self._reader.kinds} == {0}

    async def _assemble(
        self, subject: Group | IncompleteTree | InlineGroup
    ) -> tuple[ReadyTree | IncompleteTree | InvalidTree, Draft]:
        """Collect the groups and members of a tree. For manifests, also create the claims of one copy."""
        if isinstance(subject, InlineGroup):
            with_claims = await self._creator.create_claims_of_tree(subject)
            return await self._trees.find_and_assemble(with_claims, self._read, self._limits.pause)
        tree = await self._trees.assembled_in_steps(subject, self._limits.pause)
        return tree, Draft(self._fork, subject)

    def _waits_for_unwatched_group(self, subject: Group | IncompleteTree | InlineGroup, draft: Draft) -> bool:
        """Whether this server would get the members, but never see the PodGroup that they name."""
        if self._watches_groups or not isinstance(subject, InlineGroup):
            return False
        is_ours = any(self._reader.kind(item).eligibility.is_ours(item) for item in draft.new_members)
        return is_ours and any(given.is_of_workload_api for given in subject.objects)

    def _result_of_unready_tree(
        self,
        step: Step,
        subject: Group | IncompleteTree | InlineGroup,
        tree: IncompleteTree | InvalidTree,
        draft: Draft,
    ) -> StepResult:
        """Return the result for a tree that is incomplete or invalid, of which no copy is tried."""
        name = StepName.of(subject) if isinstance(subject, Group) else StepName("Group")
        result = StepResult(step, name, items=len(draft.new_members) * step.requested, caveats=draft.caveats())
        plan = replace(self._planner.not_evaluated(tree), snapshot=self._snapshot)
        return replace(result, group=plan, last=self._refusal(draft) or plan.verdict)

    def _begin_result(self, step: Step, ready: ReadyTree, draft: Draft) -> StepResult:
        """Return a result with what the step asks for. Raises PlacementError for copies of an existing group."""
        root = ready.objects[ready.tree.uid]
        name = StepName.of(root)
        if step.copies and any(self._fork.groups.get(uid) is not None for uid in ready.objects):
            raise invalid_field(f"{step.field}.count", f"{name.title} exists: give its copies another name")

        pending = pending_members(ready.tree)
        pools = sorted({item.pool for item in pending})
        members_per_copy = max(len(pending), len(draft.new_members))
        caveats = (*draft.caveats(), *self._creator.schedulers.caveats(draft.new_members))
        return StepResult(step, name, pools, items=members_per_copy * step.requested, caveats=caveats)

    async def _place_copies(self, result: StepResult, copies: _CopiesOfTree) -> None:
        """Place copies until the step has enough, or one is refused or places no member. Raises LimitReachedError."""
        step = result.step
        while step.fill or copies.fitting_count < step.requested:
            await self._limits.check()
            if copies.fitting_count > 0:
                await self._renew_claims(step, copies)
            if refusal := self._refusal(copies.draft):
                copies.last_verdict = refusal
                return

            outcome = await self._evaluate_copy(result, copies)
            copies.last_outcome = outcome
            copies.last_verdict = await self._planner.verdict(
                copies.ready, outcome, self._read.profile, self._limits.pause
            )
            if not copies.last_verdict.is_negative:
                copies.fitting_count += 1
            if not outcome.placed:
                return

            await self._apply_to_fork(copies.ready, outcome, as_copy=step.copies)
            self._creator.admission.charge(copies.draft.new_members, copies.draft.group_admissions)
            copies.placements.update(self._fork.candidates[member.candidate].name for member in outcome.placed)

    async def _renew_claims(self, step: Step, copies: _CopiesOfTree) -> None:
        """Assemble the tree again if its manifests have claims, because each copy needs claims of its own."""
        if isinstance(step.what, InlineGroup) and any(given.what.has_claims for given in step.what.objects):
            tree, copies.draft = await self._assemble(step.what)
            if isinstance(tree, ReadyTree):
                copies.ready = tree

    def _refusal(self, draft: Draft) -> Verdict | None:
        """Return why the API server would refuse the tree. A quota must admit all members, even unplaced ones."""
        return self._creator.admission.refusal(draft.new_members, draft.group_admissions)

    async def _evaluate_copy(self, result: StepResult, copies: _CopiesOfTree) -> Outcome:
        """Evaluate one copy of the tree, and preempt for it if the request asks for that."""
        fork = self._fork
        ready = copies.ready
        context = PlacementContext(fork, self._engines, self._reader.kinds, Trial(fork), self._limits.check)
        is_first_copy = copies.last_outcome is None
        if is_first_copy and isinstance(result.step.what, InlineGroup):
            await check_size(context, ready.tree, result.step.field)

        outcome = await evaluate(context, ready.tree, self._planner.explain)
        if self._preemptor is None:
            return outcome
        return await self._preemptor.evict_for_tree(result, ready, outcome, self._planner.explain)

    async def _apply_to_fork(self, ready: ReadyTree, outcome: Outcome, *, as_copy: bool) -> None:
        """Apply a decision to the fork. Unless `as_copy` is set, add the groups too, so later steps can join them."""
        if not as_copy:
            for group in ready.objects.values():
                self._fork.put_group(group)
        async for member in self._limits.pause.each(outcome.placed):
            if as_copy:
                # The count of placed items makes the names of this copy's claims differ from those of other copies.
                assumed = assumptions_of_copy(member.assumed, self._limits.placed)
                self._fork.place_copy(presence_of(member.item), member.candidate, assumed)
            else:
                self._fork.place(member.item, member.candidate, member.assumed)
        self._limits.placed += len(outcome.placed)

    def _finish_result(self, result: StepResult, copies: _CopiesOfTree) -> StepResult:
        counted = replace(
            result,
            placed=copies.fitting_count,
            items_placed=copies.placements.total(),
            placements=copies.placements,
            last=copies.last_verdict,
        )
        if copies.last_outcome is None:
            return counted
        return replace(counted, group=self._describe_plan(copies.ready, copies.last_outcome, copies.draft))

    def _describe_plan(self, ready: ReadyTree, outcome: Outcome, draft: Draft) -> PlanGroupResult:
        """Describe an outcome in full, or briefly once the response has many members or domains of earlier trees."""
        response_is_small = self._described_members < MAX_MEMBERS and self._described_domains < MAX_DOMAINS
        self._described_members += sum(draft.state.groups.size(group) for group in ready.objects.values())
        if response_is_small:
            plan = self._planner.evaluated(ready, outcome, self._read.profile, draft.state)
        else:
            plan = self._planner.briefly(ready, outcome)
        self._described_domains += _count_domains(plan.root) if plan.root else 0
        return replace(plan, snapshot=self._snapshot)


def _count_domains(group: GroupResult) -> int:
    """Count the topology domains that are listed for a group and all its descendants."""
    return len(group.domains) + sum(map(_count_domains, group.children))

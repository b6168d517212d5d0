"""PreviewPreemption: shows whom Berth would evict for an item or a tree of groups, and evicts nobody.

It follows the scheduler's order: place the members that fit now, then plan a preemption for the rest. It uses the same
planner as real preemptions, and also works while preemption is off.
"""

from collections.abc import Sequence
from dataclasses import replace
from typing import Final

from berth_server.api.preemption import PreemptorPlacement, PreviewOutcome, PreviewResult
from berth_server.api.requests import (
    ExistingItem,
    GroupRef,
    HypotheticalItem,
    InlineGroup,
    InlineObject,
    ItemRef,
    ReadOptions,
)
from berth_server.api.verdict import FITS, Verdict, VerdictCode
from berth_server.groups.algorithm.evaluation import evaluate
from berth_server.groups.model.assembly import IncompleteTree, InvalidTree, ReadyTree
from berth_server.groups.model.outcome import Placed
from berth_server.groups.model.tree import leaves
from berth_server.objects.item import Item
from berth_server.objects.steps import ShortSteps
from berth_server.placement.cycle.admission import Admission, refusal_message
from berth_server.placement.cycle.evaluation import ASSIGNED, Evaluation
from berth_server.placement.groups.inline_group import check_size
from berth_server.placement.groups.planner import GroupPlanner
from berth_server.placement.groups.trees import Trees
from berth_server.placement.groups.verdict import if_unjudged
from berth_server.placement.preemption.planner import PreemptionPlanner
from berth_server.placement.preemption.search.result import NoPreemption, Obstacle, Preemption
from berth_server.placement.preemption.summary import NO_BUDGETS, EvictionSummary

_MANIFEST: Final = "item.manifest"
"""The field of the request that errors about a single manifest name."""
_NEW: Final = "preview:manifest"
"""The UID of a preemptor that exists only as a manifest."""


class Previewer:
    """Answers one PreviewPreemption from the current state, in short steps."""

    def __init__(self, planner: PreemptionPlanner, read: ReadOptions, *, is_off: bool) -> None:
        """`is_off` says that this is a live server on which preemption is not enabled."""
        self._planner = planner
        self._reader = reader = planner.reader
        self._read = read
        self._is_off = is_off
        self._trees = Trees(reader)
        self._steps = ShortSteps(reader.clock)

    async def preview(self, what: ItemRef | GroupRef | InlineGroup) -> PreviewResult:
        """Return the preemption that Berth would make. A manifest's unresolved PriorityClass is among the caveats."""
        # This call only validates: it raises an error if the profile is unknown.
        self._reader.engines_of(self._read.profile)
        if isinstance(what, ExistingItem | HypotheticalItem):
            item = await self._reader.locate_for_cycle(what, self._read)
            if not item.group:
                return _with_caveats(await self._of_item(item), item.admitted.caveats if item.admitted else ())
            # The item is a member of a group, so the preview is for its whole tree.
            if isinstance(what, HypotheticalItem):
                what = InlineGroup(what.namespace, (InlineObject(_MANIFEST, what),))
        ready, draft = await self._trees.resolved(what, self._read, self._steps)
        title = "Group" if isinstance(what, InlineGroup) else f"{what.kind} {what.namespace}/{what.name}"
        if isinstance(ready, ReadyTree):
            title = ready.objects[ready.tree.uid].title
            if isinstance(what, InlineGroup):
                await check_size(self._trees.context(self._read.profile, self._steps), ready.tree, "inline_group")
        if refusal := Admission(self._reader).refusal(draft.new_members, draft.new_groups):
            return _unevaluated(self._result(title, priority=0), refusal)
        return _with_caveats(await self._of_tree(ready, title), draft.caveats())

    async def _of_item(self, item: Item) -> PreviewResult:
        """Return the preview for an item without a group."""
        reader = self._reader
        profile = self._read.profile
        result = self._result(item.title, item.priority)
        item = replace(item, uid=item.uid or _NEW)
        evaluation = Evaluation(reader, reader.new_cycle(item, profile), engine=reader.engine(profile, item.kind))
        if obstacle := evaluation.obstacle():  # a verdict that needs no filters, such as "already assigned"
            return _unevaluated(result, obstacle)
        verdict = evaluation.by_filters()
        if not verdict.is_negative:
            placed = Placed(item, evaluation.cycle.view.columns.uids[evaluation.row])
            return await self._described(replace(result, verdict=verdict), [item], fitting=[placed], plan=None)
        # With a plan, the item fits, unless it has a constraint that Berth cannot evaluate.
        if_evicted = evaluation.if_unjudged() or FITS
        plan = await self._planner.for_item(item, profile=profile, pause=self._steps)
        verdict = if_evicted if isinstance(plan, Preemption) else verdict
        return await self._described(replace(result, verdict=verdict), [item], fitting=(), plan=plan)

    async def _of_tree(self, ready: ReadyTree | IncompleteTree | InvalidTree, title: str) -> PreviewResult:
        """Return the preview for a tree of groups."""
        groups = GroupPlanner(self._reader, self._trees)
        if not isinstance(ready, ReadyTree):
            return _unevaluated(self._result(title, priority=0), groups.not_evaluated(ready).verdict)
        result = self._result(title, ready.objects[ready.tree.uid].priority)
        outcome = await evaluate(self._trees.context(self._read.profile, self._steps), ready.tree, skip=True)
        verdict = await groups.verdict(ready, outcome, self._read.profile, self._steps)
        if verdict.code is VerdictCode.PLACED:
            return _unevaluated(result, Verdict(VerdictCode.PLACED, ASSIGNED, f"{title} is already scheduled."))
        if verdict.is_negative and verdict.code is not VerdictCode.UNSCHEDULABLE:
            return _unevaluated(result, verdict)  # more capacity would not help
        members = [item for leaf in leaves(ready.tree) for item in leaf.pending]
        plan = None
        if len(outcome.placed) < len(members):
            plan = await self._planner.for_tree(ready, profile=self._read.profile, pause=self._steps, after=outcome)
        if verdict.is_negative and isinstance(plan, Preemption):
            verdict = await if_unjudged(self._reader, plan.placed, self._read.profile, self._steps) or FITS
        return await self._described(replace(result, verdict=verdict), members, outcome.placed, plan)

    def _result(self, title: str, priority: int) -> PreviewResult:
        """Return an empty result, for the other methods to fill in."""
        return PreviewResult(self._reader.snapshot_of_all(), title, PreviewOutcome.NOT_EVALUATED, priority=priority)

    async def _described(
        self,
        result: PreviewResult,
        members: Sequence[Item],
        fitting: Sequence[Placed],
        plan: Preemption | NoPreemption | None,
    ) -> PreviewResult:
        """Describe the members that fit now, together with the preemption for the others."""
        reader = self._reader
        summary = EvictionSummary()
        placed = [*fitting, *(plan.placed if isinstance(plan, Preemption) else ())]
        placements = [
            PreemptorPlacement(member.item.kind, member.item.namespace, member.item.name, candidate.name)
            for member in placed
            if (candidate := reader.state.candidates.get(member.candidate)) is not None
        ]
        if isinstance(plan, Preemption):
            await summary.add(reader.state, plan, self._steps)
        else:
            summary.refusal = plan
        outcome = PreviewOutcome.FITS if placed else PreviewOutcome.UNSCHEDULABLE
        result = replace(result, outcome=outcome, placements=placements, unplaced=len(members) - len(placements))
        result = summary.describe(result)
        caveats: dict[str, None] = {}
        # One member stands for all that have its template.
        for item in {member.template: member for member in members}.values():
            await self._steps()
            profile = reader.profile_of(item, self._read.profile)
            caveats |= dict.fromkeys(reader.kind(item).eligibility.caveats(item, reader.state.view(item), profile))
            if result.evictions.victims and not self._planner.knows_budgets(item.kind):
                caveats[NO_BUDGETS] = None
        # These refusals name a setting or a right, which helps only if nothing else keeps Berth from evicting.
        names_fix = isinstance(plan, NoPreemption) and plan.reason in (Obstacle.CONTESTED, Obstacle.BUDGETS_UNKNOWN)
        notes = self._notes(members) if result.evictions.victims or names_fix else ()
        return replace(result, caveats=list(caveats), notes=notes)

    def _notes(self, members: Sequence[Item]) -> list[str]:
        """Return why the victims would not really be evicted as shown, if there is such a reason."""
        kind = self._reader.kind
        if any(member.gates for member in members):
            return ["Nothing is evicted for it while it has scheduling gates."]
        if not all(kind(member).eligibility.is_ours(member) for member in members):
            return ["Another scheduler places it, and may choose other victims."]
        return ["This server evicts nothing, because preemption.enabled is false."] if self._is_off else []


def _unevaluated(result: PreviewResult, verdict: Verdict) -> PreviewResult:
    """Return the preview of something for which no eviction is considered."""
    outcome = PreviewOutcome.SCHEDULED if verdict.code is VerdictCode.PLACED else PreviewOutcome.NOT_EVALUATED
    reason = "AlreadyAssigned" if verdict.reason == ASSIGNED else verdict.reason
    message = refusal_message(result.title, verdict) if verdict.code is VerdictCode.REFUSED else verdict.message
    return replace(result, outcome=outcome, reason=reason, message=message, verdict=verdict)


def _with_caveats(result: PreviewResult, more: Sequence[str]) -> PreviewResult:
    return replace(result, caveats=list(dict.fromkeys([*result.caveats, *more])))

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
from berth_server.groups.model.assembly import IncompleteTree, InvalidTree, ReadyTree, members_below
from berth_server.groups.model.outcome import Placed
from berth_server.groups.model.tree import Leaf, Tree, map_pending_members, pending_members
from berth_server.objects.item import Item
from berth_server.objects.steps import ShortSteps
from berth_server.placement.cycle.evaluation import ASSIGNED, Evaluation
from berth_server.placement.cycle.resource_quotas import ResourceQuotaCheck, refusal_message
from berth_server.placement.groups.inline_group import check_size
from berth_server.placement.groups.planner import GroupPlanner, find_not_judged_verdict
from berth_server.placement.groups.trees import Trees
from berth_server.placement.preemption.planner import PreemptionPlanner
from berth_server.placement.preemption.search.result import NoPreemption, Obstacle, Preemption
from berth_server.placement.preemption.summary import NO_BUDGETS, EvictionSummary
from berth_server.state.kept_places import past_standings

CUT_SHORT: Final = "The search was cut short at its limit of work, and may have missed a better choice of victims."
_KEPT: Final = "It would fit, but the free capacity is kept for other work."
_MANIFEST_FIELD: Final = "item.manifest"
"""The field of the request that errors about a single manifest name."""
_MANIFEST_UID: Final = "preview:manifest"
"""The UID of a preemptor that exists only as a manifest."""


class Previewer:
    """Answers one PreviewPreemption from the current state, in short steps."""

    def __init__(self, planner: PreemptionPlanner, read: ReadOptions, *, is_off: bool) -> None:
        """`is_off` says that this is a live server on which preemption is not enabled."""
        self._planner = planner
        self._reader = planner.reader
        self._read = read
        self._is_off = is_off
        self._trees = Trees(planner.reader)
        self._steps = ShortSteps(planner.reader.clock)

    async def preview(self, what: ItemRef | GroupRef | InlineGroup) -> PreviewResult:
        """Return the preemption that Berth would make. A manifest's unresolved PriorityClass is among the caveats."""
        # This call only validates: it raises an error if the profile is unknown.
        self._reader.engines_of(self._read.profile)
        if not isinstance(what, ExistingItem | HypotheticalItem):
            return await self._preview_group(what)

        item = await self._reader.locate_for_cycle(what, self._read)
        if not item.group:
            result = await self._preview_lone_item(item)
            return _with_caveats(result, item.admitted.caveats if item.admitted else ())

        # The item is a member of a group, so the preview is for its whole tree.
        if isinstance(what, HypotheticalItem):
            manifest = InlineObject(_MANIFEST_FIELD, what)
            return await self._preview_group(InlineGroup(what.namespace, (manifest,)))
        return await self._preview_group(what)

    async def _preview_lone_item(self, located: Item) -> PreviewResult:
        reader = self._reader
        profile = self._read.profile
        result = self._empty_result(located.title, located.priority)
        item = replace(located, uid=located.uid or _MANIFEST_UID)
        evaluation = Evaluation(reader, reader.new_cycle(item, profile), engine=reader.engine(profile, item.kind))
        obstacle = evaluation.obstacle()  # a verdict that needs no filters, such as "already assigned"
        if obstacle:
            return _without_preemption(result, obstacle)

        verdict = evaluation.by_filters()
        if not verdict.is_negative:
            placed = Placed(item, evaluation.cycle.view.columns.uids[evaluation.row])
            return await self._describe(replace(result, verdict=verdict), [item], fitting=[placed], plan=None)

        # With a plan, the item fits, unless it has a constraint that Berth cannot evaluate.
        verdict_after_evictions = evaluation.if_unjudged() or FITS
        plan = await self._planner.for_item(item, profile=profile, pause=self._steps)
        if isinstance(plan, Preemption):
            verdict = verdict_after_evictions
        described = await self._describe(replace(result, verdict=verdict), [item], fitting=(), plan=plan)
        return await self._with_kept_capacity(described, Leaf(item.name, minimum=1, pending=(item,)))

    async def _preview_group(self, what: GroupRef | ExistingItem | InlineGroup) -> PreviewResult:
        """Return the preview for the whole tree to which a group or a member belongs."""
        tree, draft = await self._trees.find_and_assemble(what, self._read, self._steps)
        title = _title_of(tree, what)
        if isinstance(tree, ReadyTree) and isinstance(what, InlineGroup):
            await check_size(self._trees.context(self._read.profile, self._steps), tree.tree, "inline_group")
        refusal = ResourceQuotaCheck(self._reader).refusal(draft.new_members, draft.group_admissions)
        if refusal:
            return _without_preemption(self._empty_result(title), refusal)

        group_planner = GroupPlanner(self._reader, self._trees)
        if isinstance(tree, ReadyTree):
            result = await self._preview_ready_tree(group_planner, tree, title)
        else:
            result = _without_preemption(self._empty_result(title), group_planner.not_evaluated(tree).verdict)
        return _with_caveats(result, draft.caveats())

    async def _preview_ready_tree(self, group_planner: GroupPlanner, ready: ReadyTree, title: str) -> PreviewResult:
        profile = self._read.profile
        result = self._empty_result(title, ready.objects[ready.tree.uid].priority)
        outcome = await evaluate(self._trees.context(profile, self._steps), ready.tree, skip=True)
        verdict = await group_planner.verdict(ready, outcome, profile, self._steps)
        if verdict.code is VerdictCode.PLACED:
            state = self._reader.state
            is_reserved = any(uid in state.reserved for uid in members_below(state, ready.objects[ready.tree.uid]))
            message = f"{title} is already {'reserved' if is_reserved else 'scheduled'}."
            return _without_preemption(result, Verdict(VerdictCode.PLACED, ASSIGNED, message))
        if verdict.is_negative and verdict.code is not VerdictCode.UNSCHEDULABLE:
            return _without_preemption(result, verdict)  # more capacity would not help

        members = pending_members(ready.tree)
        plan = None
        if len(outcome.placed) < len(members):
            plan = await self._planner.for_tree(ready, profile=profile, pause=self._steps, after=outcome)
        if verdict.is_negative and isinstance(plan, Preemption):
            verdict = await find_not_judged_verdict(self._reader, plan.placed, profile, self._steps) or FITS
        described = await self._describe(replace(result, verdict=verdict), members, outcome.placed, plan)
        return described if outcome.fits else await self._with_kept_capacity(described, ready.tree)

    async def _with_kept_capacity(self, result: PreviewResult, rejected: Tree) -> PreviewResult:
        """Begin the message with the real cause, if only standing reservations keep a tree from free capacity."""
        if not self._reader.state.kept_places.standings:
            return result
        context = self._trees.context(self._read.profile, self._steps)
        outcome = await evaluate(context, map_pending_members(rejected, past_standings), skip=True)
        return replace(result, message=f"{_KEPT} {result.message}") if outcome.fits else result

    def _empty_result(self, title: str, priority: int = 0) -> PreviewResult:
        return PreviewResult(self._reader.snapshot_of_all(), title, PreviewOutcome.NOT_EVALUATED, priority=priority)

    async def _describe(
        self,
        result: PreviewResult,
        members: Sequence[Item],
        fitting: Sequence[Placed],
        plan: Preemption | NoPreemption | None,
    ) -> PreviewResult:
        """Fill in a result with the members that fit now, and with the preemption for the others."""
        summary = EvictionSummary()
        if isinstance(plan, Preemption):
            with_placements = self._with_placements(result, members, [*fitting, *plan.placed])
            await summary.add(self._reader.state, plan, self._steps)
        else:
            with_placements = self._with_placements(result, members, fitting)
            summary.refusal = plan
        described = summary.describe(with_placements)

        has_victims = bool(described.evictions.victims)
        caveats = await self._collect_caveats(members, has_victims=has_victims)
        # A refusal that names a fix helps only if nothing else keeps Berth from evicting, so it gets the notes too.
        needs_notes = has_victims or _names_a_fix(plan)
        notes = self._notes(members) if needs_notes else []
        if plan is not None and plan.is_cut_short:
            notes.append(CUT_SHORT)
        return replace(described, caveats=caveats, notes=notes or ())

    def _with_placements(
        self, result: PreviewResult, members: Sequence[Item], placed: Sequence[Placed]
    ) -> PreviewResult:
        placements = []
        for member in placed:
            item = member.item
            candidate = self._reader.state.candidates.get(member.candidate)
            if candidate is not None:
                placements.append(PreemptorPlacement(item.kind, item.namespace, item.name, candidate.name))
        outcome = PreviewOutcome.FITS if placed else PreviewOutcome.UNSCHEDULABLE
        return replace(result, outcome=outcome, placements=placements, unplaced=len(members) - len(placements))

    async def _collect_caveats(self, members: Sequence[Item], *, has_victims: bool) -> list[str]:
        reader = self._reader
        member_by_template = {member.template: member for member in members}
        caveats: list[str] = []
        for item in member_by_template.values():
            await self._steps()
            profile = reader.profile_of(item, self._read.profile)
            caveats.extend(reader.kind(item).eligibility.caveats(item, reader.state.view(item), profile))
            if has_victims and not self._planner.knows_budgets(item.kind):
                caveats.append(NO_BUDGETS)
        return _without_duplicates(caveats)

    def _notes(self, members: Sequence[Item]) -> list[str]:
        """Return why the victims would not really be evicted as shown, if there is such a reason."""
        if any(member.gates for member in members):
            return ["Nothing is evicted for it while it has scheduling gates."]
        if not all(self._reader.kind(member).eligibility.is_ours(member) for member in members):
            return ["Another scheduler places it, and may choose other victims."]
        if self._is_off:
            return ["This server evicts nothing, because preemption.enabled is false."]
        return []


def _title_of(tree: ReadyTree | IncompleteTree | InvalidTree, what: GroupRef | ExistingItem | InlineGroup) -> str:
    """Return the title of a tree's root. If the tree could not be assembled, name what the request asks about."""
    if isinstance(tree, ReadyTree):
        return tree.objects[tree.tree.uid].title
    if isinstance(what, InlineGroup):
        return "Group"
    return f"{what.kind} {what.namespace}/{what.name}"


def _names_a_fix(plan: Preemption | NoPreemption | None) -> bool:
    """Whether the planner has refused with a message that names a setting or a missing right."""
    return isinstance(plan, NoPreemption) and plan.reason in (Obstacle.CONTESTED, Obstacle.BUDGETS_UNKNOWN)


def _without_preemption(result: PreviewResult, verdict: Verdict) -> PreviewResult:
    """Return the preview of something for which no eviction is considered."""
    outcome = PreviewOutcome.SCHEDULED if verdict.code is VerdictCode.PLACED else PreviewOutcome.NOT_EVALUATED
    reason = "AlreadyAssigned" if verdict.reason == ASSIGNED else verdict.reason
    message = refusal_message(result.title, verdict) if verdict.code is VerdictCode.REFUSED else verdict.message
    return replace(result, outcome=outcome, reason=reason, message=message, verdict=verdict)


def _with_caveats(result: PreviewResult, more: Sequence[str]) -> PreviewResult:
    return replace(result, caveats=_without_duplicates([*result.caveats, *more]))


def _without_duplicates(caveats: list[str]) -> list[str]:
    return list(dict.fromkeys(caveats))

"""Implements PreviewPreemption. It follows the scheduler's order: place what fits, then preempt for the rest."""

from collections.abc import Sequence
from dataclasses import replace
from typing import Final

from berth_server.api.group_results import GroupOutcome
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
from berth_server.framework.admission import FORBIDDEN
from berth_server.framework.eligibility import AlreadyAssigned
from berth_server.groups.algorithm.evaluation import evaluate
from berth_server.groups.model.assembly import IncompleteTree, InvalidTree, ReadyTree, seat_of
from berth_server.groups.model.outcome import Placed
from berth_server.groups.model.tree import leaves
from berth_server.inspection.preemption.bill import NO_BUDGETS, Bill
from berth_server.objects.item import Item
from berth_server.placement.context.steps import ShortSteps
from berth_server.placement.cycle.descriptions import not_eligible
from berth_server.placement.cycle.rows import chosen
from berth_server.placement.groups.inline_group import check_size
from berth_server.placement.groups.planner import GroupPlanner
from berth_server.placement.groups.trees import Trees
from berth_server.placement.preemption.planner import NoPreemption, Preemption, PreemptionPlanner

_MANIFEST: Final = "item.manifest"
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
        """See ports.Inspection. For manifests, the caveats include a PriorityClass that cannot be resolved."""
        result, reader = await self._of(what), self._reader
        manifests = [InlineObject(_MANIFEST, what)] if isinstance(what, HypotheticalItem) else []
        caveats = dict.fromkeys(result.caveats)
        for each in what.objects if isinstance(what, InlineGroup) else manifests:
            await self._steps()
            for kind in [reader.kinds[each.what.kind]] if each.what.kind in reader.kinds else reader.kinds:
                admitted = kind.admit(each.what.kind, each.what.manifest, reader.state.related)
                if admitted.refusal:
                    message = f"The API server would refuse {result.title}: {admitted.refusal}."
                    return replace(self._result(result.title, 0), reason=FORBIDDEN, message=message)
                caveats |= dict.fromkeys(admitted.caveats)
        return replace(result, caveats=list(caveats))

    async def _of(self, what: ItemRef | GroupRef | InlineGroup) -> PreviewResult:
        self._reader.engines_of(self._read.profile)
        if isinstance(what, ExistingItem | HypotheticalItem):
            item = await self._reader.locate_for_cycle(what, self._read)
            if not item.group:
                return await self._of_item(item, is_new=isinstance(what, HypotheticalItem))
            if isinstance(what, HypotheticalItem):
                what = InlineGroup(what.namespace, (InlineObject(_MANIFEST, what),))
        if not isinstance(what, InlineGroup):
            found = await self._trees.find(what, self._read)
            ready = await self._trees.assembled_in_steps(found, self._steps)
            return await self._of_tree(ready, f"{what.kind} {what.namespace}/{what.name}")
        ready, _ = await self._trees.drafted(what, self._read)
        if isinstance(ready, ReadyTree):
            await check_size(self._trees.context(self._read.profile, self._steps), ready.tree, "inline_group")
        return await self._of_tree(ready, "Group")

    async def _of_item(self, item: Item, *, is_new: bool) -> PreviewResult:
        reader, kind = self._reader, self._reader.kind(item)
        result = self._result(item.title, item.priority)
        if (why := kind.settled(item)) is not None:
            error = not_eligible(item, why)
            outcome = PreviewOutcome.SCHEDULED if isinstance(why, AlreadyAssigned) else PreviewOutcome.NOT_EVALUATED
            return replace(result, outcome=outcome, reason=error.metadata["why"], message=error.message)
        if not is_new and seat_of(reader.state, item) is not None:
            message = f"{item.title} has a reservation."
            return replace(result, outcome=PreviewOutcome.SCHEDULED, reason="Reserved", message=message)
        item = replace(item, uid=item.uid or _NEW)
        cycle = reader.new_cycle(item, self._read.profile)
        row = chosen(kind, cycle, reader.engine(self._read.profile, item.kind).decide(cycle).row)
        if row >= 0:
            return await self._described(result, [item], [Placed(item, cycle.view.columns.uids[row])], None)
        plan = await self._planner.for_item(item, profile=self._read.profile, pause=self._steps)
        return await self._described(result, [item], (), plan)

    async def _of_tree(self, ready: ReadyTree | IncompleteTree | InvalidTree, title: str) -> PreviewResult:
        groups = GroupPlanner(self._reader, self._trees)
        if not isinstance(ready, ReadyTree):
            why = groups.not_evaluated(ready)
            return replace(self._result(title, 0), reason=why.reason, message=why.message)
        root = ready.objects[ready.tree.uid]
        result = self._result(root.title, root.priority)
        outcome = await evaluate(self._trees.context(self._read.profile, self._steps), ready.tree, skip=True)
        now = groups.briefly(outcome)
        if now.outcome is GroupOutcome.SCHEDULED:
            message = f"{root.title} is already scheduled."
            return replace(result, outcome=PreviewOutcome.SCHEDULED, reason="AlreadyAssigned", message=message)
        if now.outcome not in (GroupOutcome.FITS, GroupOutcome.UNSCHEDULABLE):
            return replace(result, reason=now.reason, message=now.message)
        members, plan = [item for leaf in leaves(ready.tree) for item in leaf.pending], None
        if len(outcome.placed) < len(members):
            plan = await self._planner.for_tree(ready, profile=self._read.profile, pause=self._steps, after=outcome)
        return await self._described(result, members, outcome.placed, plan)

    def _result(self, title: str, priority: int) -> PreviewResult:
        return PreviewResult(self._reader.snapshot_of_all(), title, PreviewOutcome.NOT_EVALUATED, priority=priority)

    async def _described(
        self,
        result: PreviewResult,
        members: Sequence[Item],
        fitting: Sequence[Placed],
        plan: Preemption | NoPreemption | None,
    ) -> PreviewResult:
        """Describe the members that fit now, together with the preemption for the others."""
        reader, bill = self._reader, Bill()
        placed = [*fitting, *(plan.placed if isinstance(plan, Preemption) else ())]
        placements = [
            PreemptorPlacement(each.item.kind, each.item.namespace, each.item.name, candidate.name)
            for each in placed
            if (candidate := reader.state.candidates.get(each.candidate)) is not None
        ]
        if isinstance(plan, Preemption):
            await bill.add(reader.state, plan, self._steps)
        else:
            bill.refusal = plan
        outcome = PreviewOutcome.FITS if placed else PreviewOutcome.UNSCHEDULABLE
        result = replace(result, outcome=outcome, placements=placements, unplaced=len(members) - len(placements))
        result = bill.describe(result)
        caveats: dict[str, None] = {}
        for item in {(id(each.spec), id(each.labels)): each for each in members}.values():
            await self._steps()
            caveats |= dict.fromkeys(reader.kind(item).caveats(item, reader.state.view(item)))
            if result.evictions.victims and not self._planner.knows_budgets(item.kind):
                caveats[NO_BUDGETS] = None
        return replace(result, caveats=list(caveats), notes=self._notes(members) if result.evictions.victims else ())

    def _notes(self, members: Sequence[Item]) -> list[str]:
        """Say why the victims would not be evicted as shown."""
        kind = self._reader.kind
        if any(kind(each).is_gated(each) for each in members):
            return ["Nothing is evicted for it while it has scheduling gates."]
        if not all(kind(each).is_ours(each) for each in members):
            return ["Another scheduler places it, and may choose other victims."]
        return ["This server evicts nothing, because preemption.enabled is false."] if self._is_off else []

"""Places trees of groups on the fork of a simulation, with the same evaluation as real scheduling."""

from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import replace

from berth_server.api.errors import invalid_field
from berth_server.api.group_results import PlanGroupResult
from berth_server.api.requests import MAX_MEMBERS, InlineGroup, ReadOptions
from berth_server.api.results import SnapshotInfo
from berth_server.api.simulation import Step, StepResult
from berth_server.framework.admission import Admitted
from berth_server.framework.engine import Engine
from berth_server.groups.algorithm.context import PlacementContext
from berth_server.groups.algorithm.evaluation import evaluate
from berth_server.groups.model.assembly import IncompleteTree, InvalidTree, ReadyTree
from berth_server.groups.model.outcome import Outcome
from berth_server.groups.model.tree import leaves
from berth_server.inspection.simulate.budget import LIMIT_REACHED, Budget, LimitReachedError
from berth_server.inspection.simulate.creator import Creator
from berth_server.inspection.simulate.preemptor import Preemptor
from berth_server.objects.assumptions import of_copy
from berth_server.objects.group import Group
from berth_server.objects.item import Item
from berth_server.placement.context.reader import Reader
from berth_server.placement.groups.describer import MAX_DOMAINS
from berth_server.placement.groups.inline_group import check_size, shown_uid
from berth_server.placement.groups.planner import GroupPlanner
from berth_server.placement.groups.trees import Trees
from berth_server.state.cluster import ClusterState
from berth_server.state.fork import Fork
from berth_server.state.occupancy import presence_of
from berth_server.state.trial import Trial

_Members = Sequence[tuple[Item, Admitted]]
"""Each member that is given as a manifest, with its admission."""


class TreePlacer:
    """Places the trees of one simulation. Each sees the placements of the earlier steps."""

    def __init__(
        self,
        reader: Reader,
        fork: Fork,
        engines: Mapping[str, Engine],
        creator: Creator,
        budget: Budget,
        snapshot: SnapshotInfo,
        read: ReadOptions,
        preemptor: Preemptor | None,
    ) -> None:
        """`reader` must read the fork."""
        self._reader = reader
        self._fork = fork
        self._engines = engines
        self._creator = creator
        self._budget = budget
        self._snapshot = snapshot
        self._read = read
        self._preemptor = preemptor
        self._trees = Trees(reader)
        self._planner = GroupPlanner(reader, self._trees)
        self._described = self._domains = 0

    def forget_results(self) -> None:
        """Allow detailed results again, because the caller has dropped the earlier ones."""
        self._described = self._domains = 0

    async def run(self, step: Step, subject: Group | IncompleteTree | InlineGroup) -> StepResult:
        """Place what the step asks for, up to the first copy that does not fit."""
        ready, state, members = await self._assembled(subject)
        caveats = tuple(dict.fromkeys(caveat for _, each in members for caveat in each.caveats))
        if not isinstance(ready, ReadyTree):
            title = subject.title if isinstance(subject, Group) else "Group"
            result = StepResult(step, title, items=len(members) * step.requested, caveats=caveats)
            return self._with_plan(result, self._planner.not_evaluated(ready))
        title = ready.objects[ready.tree.uid].title
        if step.copies and any(self._fork.groups.get(uid) is not None for uid in ready.objects):
            raise invalid_field(f"{step.field}.count", f"{title} exists: give its copies another name")
        pending = [item for leaf in leaves(ready.tree) for item in leaf.pending]
        unplaced = len(members) - sum(len(leaf.seats) for leaf in leaves(ready.tree))
        pools, items = sorted({item.pool for item in pending}), max(len(pending), unplaced) * step.requested
        return await self._copies(StepResult(step, title, pools, items=items, caveats=caveats), ready, state, members)

    async def _assembled(
        self, subject: Group | IncompleteTree | InlineGroup
    ) -> tuple[ReadyTree | IncompleteTree | InvalidTree, ClusterState, _Members]:
        if not isinstance(subject, InlineGroup):
            return await self._trees.assembled_in_steps(subject, self._budget.pause), self._fork, ()
        inline, members = self._creator.tree(subject)
        ready, state = await self._trees.drafted(inline, self._read)
        return ready, state, _charged_if_new(members, state)

    async def _copies(self, result: StepResult, ready: ReadyTree, state: ClusterState, members: _Members) -> StepResult:
        fork, step, budget = self._fork, result.step, self._budget
        placed, placements, outcome, stop = 0, Counter[str](), None, None
        while (step.fill or placed < step.requested) and not (stop := self._obstacle(members)):
            if placed and isinstance(step.what, InlineGroup) and any(e.what.has_claims for e in step.what.objects):
                again, state, members = await self._assembled(step.what)  # each copy needs claims of its own
                ready = again if isinstance(again, ReadyTree) else ready
            context = PlacementContext(fork, self._engines, self._reader.kinds, Trial(fork), budget.pause_within_limits)
            try:
                if outcome is None and isinstance(step.what, InlineGroup):
                    await check_size(context, ready.tree, step.field)
                outcome = await self._decide(context, result, ready)
            except LimitReachedError as error:
                stop = LIMIT_REACHED, str(error)
                break
            placed += self._planner.briefly(outcome).outcome.is_success
            if not outcome.placed:
                break
            await self._keep(ready, outcome, as_copy=step.copies)
            self._creator.quotas.charge(charge for _, each in members for charge in each.charges)
            placements.update(fork.candidates[each.candidate].name for each in outcome.placed)
        result = replace(result, placed=placed, items_placed=placements.total(), placements=placements)
        if outcome is not None:
            # Bound the members and domains in the response, regardless of the number of trees.
            in_full = self._described < MAX_MEMBERS and self._domains < MAX_DOMAINS
            self._domains += _domains_in(outcome)
            self._described += sum(state.groups.size(group) for group in ready.objects.values())
            plan = self._planner.evaluated(ready, outcome, state) if in_full else self._planner.briefly(outcome)
            result = self._with_plan(result, plan)
        return replace(result, reason=stop[0], message=stop[1]) if stop else result

    async def _decide(self, context: PlacementContext, result: StepResult, ready: ReadyTree) -> Outcome:
        outcome, explain = await evaluate(context, ready.tree, self._planner.explain), self._planner.explain
        return outcome if self._preemptor is None else await self._preemptor.for_tree(result, ready, outcome, explain)

    def _obstacle(self, members: _Members) -> tuple[str, str] | None:
        """Return the reason and the message if another copy must not be tried. A quota must admit all members."""
        if limit := self._budget.limit():
            return LIMIT_REACHED, limit
        for kind in dict.fromkeys(item.kind for item, _ in members):
            if refusal := self._creator.refusal(kind, *(each for item, each in members if item.kind == kind)):
                return refusal
        return None

    async def _keep(self, ready: ReadyTree, outcome: Outcome, *, as_copy: bool) -> None:
        """Apply a decision to the fork. Unless `as_copy` is set, add the groups too, so later steps can join them."""
        for group in () if as_copy else ready.objects.values():
            self._fork.put_group(group)
        async for each in self._budget.pause.each(outcome.placed):
            if as_copy:
                self._fork.place_copy(
                    presence_of(each.item), each.candidate, of_copy(each.assumed, self._budget.placed)
                )
            else:
                self._fork.place(each.item, each.candidate, each.assumed)
        self._budget.placed += len(outcome.placed)

    def _with_plan(self, result: StepResult, plan: PlanGroupResult) -> StepResult:
        group = replace(plan, snapshot=self._snapshot)
        return replace(result, group=group, reason=plan.reason, message=plan.message if plan.reason else "")


def _charged_if_new(members: _Members, draft: ClusterState) -> _Members:
    """Drop the quota charges of the members that the cluster has stored, because its quotas count them already."""
    if not any(admitted.charges for _, admitted in members):
        return members
    new, found = Counter(item.requests for item in draft.items.values() if not shown_uid(item.uid)), []
    for item, admitted in members:
        new[item.requests] -= 1
        found.append((item, admitted if new[item.requests] >= 0 else replace(admitted, charges=())))
    return found


def _domains_in(outcome: Outcome) -> int:
    return len(outcome.tried) + sum(map(_domains_in, outcome.children))

"""PlanGroup: a dry run that reports where each member of a group tree would go, or why it does not fit.

If the members belong to another scheduler, the result shows what Berth would do with them.
"""

from dataclasses import dataclass, replace

from berth_server.api.group_results import GroupOutcome, PlanGroupResult
from berth_server.api.requests import InlineGroup, PlanGroupRequest
from berth_server.framework.contracts import Codes
from berth_server.framework.cycle import Cycle
from berth_server.groups.algorithm.evaluation import evaluate
from berth_server.groups.model.assembly import IncompleteTree, InvalidTree, ReadyTree
from berth_server.groups.model.outcome import Outcome
from berth_server.groups.model.tree import leaves
from berth_server.placement.context.reader import Reader
from berth_server.placement.context.steps import ShortSteps
from berth_server.placement.groups.describer import GroupDescriber, verdict_of
from berth_server.placement.groups.inline_group import check_size
from berth_server.placement.groups.nearest_miss import Refusal, refusal_of
from berth_server.placement.groups.trees import Trees
from berth_server.state.cluster import ClusterState
from berth_server.state.view import Rows


@dataclass(eq=False)
class GroupPlanner:
    """Evaluates trees on the current state. For a large tree it yields to the event loop between members."""

    _reader: Reader
    _trees: Trees

    async def plan(self, request: PlanGroupRequest) -> PlanGroupResult:
        """See ports.Service."""
        read = request.read
        self._reader.engines_of(read.profile)
        if isinstance(request.what, InlineGroup):
            ready, state = await self._trees.drafted(request.what, read)
        else:
            found = await self._trees.find(request.what, read)
            ready, state = (
                await self._trees.assembled_in_steps(found, ShortSteps(self._reader.clock)),
                self._reader.state,
            )
        if not isinstance(ready, ReadyTree):
            return self.not_evaluated(ready)
        context = self._trees.context(read.profile, ShortSteps(self._reader.clock))
        if isinstance(request.what, InlineGroup):
            await check_size(context, ready.tree, "inline_group")
        outcome = await evaluate(context, ready.tree, self.explain)
        return self.evaluated(ready, outcome, state)

    def not_evaluated(self, why: IncompleteTree | InvalidTree) -> PlanGroupResult:
        """Return the result for an incomplete or invalid tree."""
        snapshot = self._reader.snapshot_of_all()
        if isinstance(why, InvalidTree):
            outcome = GroupOutcome.POD_GROUP_ERROR
            return PlanGroupResult(snapshot, outcome, outcome.value, why.message)
        return PlanGroupResult(snapshot, GroupOutcome.HELD, why.why.value, why.message)

    def evaluated(self, ready: ReadyTree, outcome: Outcome, state: ClusterState | None = None) -> PlanGroupResult:
        """Return the full result of an evaluation that used `explain`. Do not await between the two.

        For an inline group, pass the state that `Trees.drafted` returned.
        """
        root = GroupDescriber(self._reader, ready, state or self._reader.state).describe(outcome)
        pools = sorted({item.pool for leaf in leaves(ready.tree) for item in leaf.pending})
        return replace(self.briefly(outcome), root=root, pools=pools)

    def briefly(self, outcome: Outcome) -> PlanGroupResult:
        """Return a result with only the root's outcome."""
        came, message = verdict_of(outcome)
        return PlanGroupResult(self._reader.snapshot_of_all(), came, "" if came.is_success else came.value, message)

    def explain(self, cycle: Cycle, rows: Rows, codes: Codes, first: bool) -> Refusal:  # noqa: FBT001 -- Explain
        """Return why all `rows` reject a member. Implements `groups.algorithm.filling.Explain`."""
        return refusal_of(self._reader.kind(cycle.item), cycle, rows, codes, first=first)

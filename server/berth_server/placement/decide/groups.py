"""PlanGroup: where every member of a whole tree of groups would go, and what is in its way. Reserves nothing.

The members may be another scheduler's: then the answer is what this one would do in its place.
"""

from dataclasses import replace

from berth_server.framework.contracts import Codes
from berth_server.framework.cycle import Cycle
from berth_server.groups.assembly import Broken, Holding, Whole
from berth_server.groups.evaluation import evaluate
from berth_server.groups.ground import Ground
from berth_server.groups.outcome import Outcome
from berth_server.groups.tree import leaves
from berth_server.placement.core import Core
from berth_server.placement.decide.group_tree import GroupDescriber, verdict_of
from berth_server.placement.decide.inline_group import check_size
from berth_server.placement.decide.nearest_miss import Refusal, refusal_of
from berth_server.placement.decide.steps import ShortSteps
from berth_server.placement.decide.trees import Trees
from berth_server.placement.group_answers import GroupOutcome, PlanGroupAnswer
from berth_server.placement.questions import InlineGroup, PlanGroupQuestion
from berth_server.state.cluster import ClusterState
from berth_server.state.trial import Trial
from berth_server.state.view import Rows


class GroupPlanner:
    """Answers on the state as of now. A large tree lets others have their turn between two members."""

    def __init__(self, core: Core, trees: Trees) -> None:
        self._core = core
        self._trees = trees

    async def plan(self, question: PlanGroupQuestion) -> PlanGroupAnswer:
        """See ports.Service."""
        core, read = self._core, question.read
        engines = core.reader.engines_of(read.profile)
        if isinstance(question.what, InlineGroup):
            whole, state = await self._trees.drafted(question.what, read)
        else:
            found = await self._trees.find(question.what, read)
            core.reader.let_time_pass()
            whole, state = await self._trees.assembled_in_steps(found, ShortSteps(core.clock)), core.state
        if not isinstance(whole, Whole):
            return self.not_evaluated(whole)
        ground = Ground(core.state, engines, core.kinds, Trial(core.state), ShortSteps(core.clock))
        if isinstance(question.what, InlineGroup):
            await check_size(ground, whole.tree, "inline_group")
        outcome = await evaluate(ground, whole.tree, self.explain)
        return self.evaluated(whole, outcome, state)

    def not_evaluated(self, why: Holding | Broken) -> PlanGroupAnswer:
        """Answer for a tree that is none yet, or never will be as it is."""
        snapshot = self._core.reader.snapshot_of_all()
        if isinstance(why, Broken):
            outcome = GroupOutcome.POD_GROUP_ERROR
            return PlanGroupAnswer(snapshot, outcome, outcome.value, why.message)
        return PlanGroupAnswer(snapshot, GroupOutcome.HELD, why.why.value, why.message)

    def evaluated(self, whole: Whole, outcome: Outcome, state: ClusterState | None = None) -> PlanGroupAnswer:
        """Describe what was decided with `explain`, in the step in which that ended. `state`: of an inline group."""
        root = GroupDescriber(self._core, whole, state or self._core.state).describe(outcome)
        pools = sorted({item.pool for leaf in leaves(whole.tree) for item in leaf.pending})
        return replace(self.briefly(outcome), root=root, pools=pools)

    def briefly(self, outcome: Outcome) -> PlanGroupAnswer:
        """Answer with the verdict on the root alone."""
        came, message = verdict_of(outcome)
        return PlanGroupAnswer(
            self._core.reader.snapshot_of_all(), came, "" if came.is_success else came.value, message
        )

    def explain(self, cycle: Cycle, rows: Rows, codes: Codes, first: bool) -> Refusal:  # noqa: FBT001 -- Explain
        """Say why none of `rows` takes a member. `groups.filling.Explain`."""
        return refusal_of(self._core.kind(cycle.item), cycle, rows, codes, first=first)

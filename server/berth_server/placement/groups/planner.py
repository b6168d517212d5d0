"""PlanGroup: a dry run that reports where each member of a tree of groups would go, or why the tree does not fit.

The tree may exist in the cluster, or be given as manifests. If its members belong to another scheduler, the result
shows what Berth would do with them. `GroupPlacer` builds the plans in its responses with this module too.

A placement alone does not decide the verdict. For example, a tree that fits is NOT_JUDGED if a placed member has a
constraint that Berth cannot evaluate. `placement.cycle.evaluation` does the same for one item.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from itertools import islice
from typing import TYPE_CHECKING, Final

from berth_server.api.group_results import GroupOutcome, GroupResult, MemberResult, PlanGroupResult
from berth_server.api.requests import ExistingItem, GroupRef, InlineGroup, PlanGroupRequest
from berth_server.api.verdict import Verdict, VerdictCode
from berth_server.framework.cycle import Cycle
from berth_server.framework.extension_points import Codes
from berth_server.groups.algorithm.context import Pause
from berth_server.groups.algorithm.evaluation import evaluate
from berth_server.groups.model.assembly import IncompleteTree, InvalidTree, ReadyTree
from berth_server.groups.model.outcome import Outcome, Placed
from berth_server.groups.model.tree import leaves
from berth_server.objects.eligibility import IneligibleReason
from berth_server.objects.item import Item
from berth_server.objects.steps import ShortSteps
from berth_server.placement.context.reader import Reader
from berth_server.placement.cycle.evaluation import MEMBER_OF_GROUP, invalid_fields
from berth_server.placement.cycle.resource_quotas import ResourceQuotaCheck
from berth_server.placement.groups.describer import GroupDescriber, outcome_of
from berth_server.placement.groups.inline_group import Draft, check_size
from berth_server.placement.groups.nearest_miss import MemberRefusal, refusal_of
from berth_server.placement.groups.trees import Trees
from berth_server.state.cluster import ClusterState
from berth_server.state.reservations import Reservations
from berth_server.state.view import Rows

if TYPE_CHECKING:
    from berth_server.objects.candidate import PoolKey
    from berth_server.state.view import View


_MAX_INVALID_FIELDS: Final = 10
_CODES: Final = {
    GroupOutcome.FITS: VerdictCode.FITS,
    GroupOutcome.SCHEDULED: VerdictCode.PLACED,
    GroupOutcome.UNSCHEDULABLE: VerdictCode.UNSCHEDULABLE,
    GroupOutcome.UNRESOLVABLE: VerdictCode.INELIGIBLE,
    GroupOutcome.HELD: VerdictCode.INELIGIBLE,
    GroupOutcome.POD_GROUP_ERROR: VerdictCode.INVALID,
    GroupOutcome.SCHEDULER_ERROR: VerdictCode.FAILED,
}


@dataclass(eq=False)
class GroupPlanner:
    """Evaluates trees on the current state. For a large tree it yields to the event loop between members."""

    _reader: Reader
    _trees: Trees
    _reservations: Reservations | None = None
    """None in a what-if, which does not know what a bind waits for."""

    async def plan(self, request: PlanGroupRequest) -> PlanGroupResult:
        """Return where each member of a group tree would go, or why it does not fit."""
        what = request.what
        profile = request.read.profile
        self._reader.engines_of(profile)  # raises an error if the profile is unknown
        pause = ShortSteps(self._reader.clock)
        ready, draft = await self._trees.find_and_assemble(what, request.read, pause)

        # If the API server would refuse a manifest, for example because of a quota, that is the verdict.
        admission_refusal = ResourceQuotaCheck(self._reader).refusal(draft.new_members, draft.group_admissions)
        if not isinstance(ready, ReadyTree):
            plan = self.not_evaluated(ready)
            return replace(plan, verdict=admission_refusal or plan.verdict)

        # A request that names a member has selected that member's gang execution. The name of a group selects none.
        if isinstance(what, GroupRef):
            ready = await self.next_execution(ready, profile, pause)
        context = self._trees.context(profile, pause)
        if isinstance(what, InlineGroup):
            await check_size(context, ready.tree, "inline_group")

        outcome = await evaluate(context, ready.tree, self.explain)
        plan = self.evaluated(ready, outcome, profile, draft.state, draft.caveats())
        verdict = admission_refusal or await self.verdict(ready, outcome, profile, pause)
        return _add_verdict_on_named_member(replace(plan, verdict=verdict), what, draft)

    async def next_execution(self, ready: ReadyTree, profile: str, pause: Pause) -> ReadyTree:
        """If executions overlap in a PodGroup, return the tree of the first that fits. Otherwise return `ready`."""
        async for execution in self._trees.each_execution(ready, pause):
            # `skip` leaves out the domains that cannot win, which does not change the placement.
            outcome = await evaluate(self._trees.context(profile, pause), execution.tree, skip=True)
            if outcome.fits:
                return execution
        return ready

    async def verdict(self, ready: ReadyTree, outcome: Outcome, profile: str, pause: Pause) -> Verdict:
        """Return the verdict on an evaluated tree, assuming that the API server admits its objects."""
        # A placed member with a constraint that Berth cannot evaluate overrides the outcome.
        not_judged = await find_not_judged_verdict(self._reader, outcome.placed, profile, pause)
        return not_judged or self.briefly(ready, outcome).verdict

    def not_evaluated(self, tree: IncompleteTree | InvalidTree) -> PlanGroupResult:
        """Return the result for an invalid tree, or for an incomplete one, which the API calls HELD."""
        if isinstance(tree, InvalidTree):
            return self._build_result(
                None, GroupOutcome.POD_GROUP_ERROR, GroupOutcome.POD_GROUP_ERROR.value, tree.message
            )
        return self._build_result(None, GroupOutcome.HELD, tree.why.value, tree.message)

    def evaluated(
        self,
        ready: ReadyTree,
        outcome: Outcome,
        profile: str,
        state: ClusterState | None = None,
        caveats: Sequence[str] = (),
    ) -> PlanGroupResult:
        """Return the full result of an evaluation that used `explain`. Do not await between the evaluation and this.

        For a tree from manifests, pass the state of its `Draft`. Each placed member also gets the `caveats`.
        """
        describer = GroupDescriber(
            self._reader, ready, profile, state or self._reader.state, caveats, self._reservations
        )
        root = describer.describe(outcome)
        pools = sorted({item.pool for leaf in leaves(ready.tree) for item in leaf.pending})
        return replace(self.briefly(ready, outcome), root=root, pools=pools)

    def briefly(self, ready: ReadyTree, outcome: Outcome) -> PlanGroupResult:
        """Return a result with only the root's outcome."""
        root_outcome, message = outcome_of(outcome)
        reason = "" if root_outcome.is_success else root_outcome.value
        return self._build_result(ready, root_outcome, reason, message)

    def _build_result(
        self, ready: ReadyTree | None, outcome: GroupOutcome, reason: str, message: str
    ) -> PlanGroupResult:
        verdict = verdict_of_tree(ready, outcome, reason, message)
        return PlanGroupResult(self._reader.snapshot_of_all(), outcome, reason, message, verdict=verdict)

    def explain(self, cycle: Cycle, rows: Rows, codes: Codes, first: bool) -> MemberRefusal:  # noqa: FBT001 -- Explain
        """Return why all `rows` reject a member. This is the callback for `evaluate`.

        `first` is true for the first member that does not fit in a domain. Only that member's explanation has the
        amounts of resources that are lacking, because those are costly to compute.
        """
        return refusal_of(self._reader.kind(cycle.item), cycle, rows, codes, first=first)


def _add_verdict_on_named_member(
    plan: PlanGroupResult, what: GroupRef | ExistingItem | InlineGroup, draft: Draft
) -> PlanGroupResult:
    """If a request is about one member, add whether the tree would start without that member."""
    kind_and_name = _find_named_member(what, draft)
    if kind_and_name is None:
        return plan
    return replace(plan, left_out=left_out(plan).get(kind_and_name))


def _find_named_member(what: GroupRef | ExistingItem | InlineGroup, draft: Draft) -> tuple[str, str] | None:
    """Return the kind and name of the member that a request is about, or None if it is about a whole tree."""
    if isinstance(what, ExistingItem):
        return what.kind, what.name
    if isinstance(what, InlineGroup) and len(what.objects) == 1 and len(draft.new_members) == 1:
        only_member = draft.new_members[0]
        return only_member.kind, only_member.name
    return None


def verdict_of_tree(ready: ReadyTree | None, outcome: GroupOutcome, reason: str, message: str) -> Verdict:
    """Return the verdict for the outcome of a tree's root. `ready` is None if the tree was not evaluated."""
    aside = () if ready is None else ready.aside
    fields = (field for item in aside for field in invalid_fields(item))
    invalid = list(islice(fields, _MAX_INVALID_FIELDS))
    # Members with invalid fields were set aside. If the tree then has too few members, those fields are the cause.
    code = VerdictCode.INVALID if invalid and outcome is GroupOutcome.UNRESOLVABLE else _CODES[outcome]
    # A success has no reason, and its verdict gets no message.
    return Verdict(code, reason, message if reason else "", invalid)


async def find_not_judged_verdict(
    reader: Reader, members: Sequence[Placed], profile: str, pause: Pause
) -> Verdict | None:
    """Return the verdict if Berth cannot evaluate a member of a placement. The whole tree then cannot start."""
    return await find_not_judged_verdict_of_items(reader, [placed.item for placed in members], profile, pause)


async def find_not_judged_verdict_of_items(
    reader: Reader, members: Sequence[Item], profile: str, pause: Pause
) -> Verdict | None:
    """Return the verdict NOT_JUDGED if one of the items has a constraint that Berth cannot evaluate, or else None."""
    views: dict[PoolKey, View] = {}
    for item in members:
        if await pause():
            views.clear()  # other tasks have run, so the views may be outdated
        if item.pool not in views:
            views[item.pool] = reader.state.view(item)
        eligibility = reader.kind(item).eligibility
        if blocking := eligibility.blocking_caveats(item, views[item.pool], reader.profile_of(item, profile)):
            message = f"{item.title} has constraints that Berth does not evaluate: {', '.join(blocking)}"
            return Verdict(VerdictCode.NOT_JUDGED, IneligibleReason.NOT_JUDGED.value, message)
    return None


def left_out(plan: PlanGroupResult) -> dict[tuple[str, str], Verdict]:
    """Return a verdict for each member that got no candidate although its tree fits, by (kind, name).

    For example, a gang of 6 Pods has a minimum of 4, and only 5 fit.
    """
    if plan.root is None or plan.verdict.is_negative:
        return {}  # the tree was not evaluated, or would not be placed
    return {
        (member.kind, member.name): Verdict(VerdictCode.UNSCHEDULABLE, MEMBER_OF_GROUP, member.message)
        for member in _members(plan.root)
        if member.candidate is None
    }


def _members(group: GroupResult) -> Iterator[MemberResult]:
    yield from group.members
    for child in group.children:
        yield from _members(child)

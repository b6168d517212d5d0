"""Turns the evaluation of a tree of groups into a `Verdict`: whether the tree would be placed, and if not, why.

A placement alone does not decide that. For example, a tree that fits is NOT_JUDGED if a placed member has a constraint
that Berth cannot evaluate. `placement.cycle.evaluation` does the same for one item.
"""

from collections.abc import Iterator, Sequence
from itertools import islice
from typing import TYPE_CHECKING, Final

from berth_server.api.group_results import GroupOutcome, GroupResult, MemberResult, PlanGroupResult
from berth_server.api.verdict import Verdict, VerdictCode
from berth_server.framework.eligibility import IneligibleReason
from berth_server.groups.algorithm.context import Pause
from berth_server.groups.model.assembly import ReadyTree
from berth_server.groups.model.outcome import Placed
from berth_server.objects.item import Item
from berth_server.placement.context.reader import Reader
from berth_server.placement.cycle.evaluation import MEMBER_OF_GROUP, invalid_fields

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
        if blockers := eligibility.blockers(item, views[item.pool], reader.profile_of(item, profile)):
            message = f"{item.title} has constraints that Berth does not evaluate: {', '.join(blockers)}"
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

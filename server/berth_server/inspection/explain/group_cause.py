"""Finds out why a tree of groups is not placed, with a dry run of PlanGroup. All its members share the result."""

from collections.abc import Hashable, Mapping

import msgspec

from berth_server.api.errors import PlacementError
from berth_server.api.group_results import PlanGroupResult
from berth_server.api.requests import ExistingItem, PlanGroupRequest, ReadOptions
from berth_server.api.verdict import Verdict
from berth_server.framework.contracts import CustomPluginError
from berth_server.inspection.explain.reason import FitReason
from berth_server.inspection.explain.reserved import facts_of_reservations_in_way_of_group
from berth_server.inspection.explain.wait_cause import WaitCause, cause_of_plugin_failure
from berth_server.inspection.remedies.search import nearest_domain
from berth_server.objects.frozen import Frozen
from berth_server.objects.item import Item
from berth_server.objects.workload import owner_of
from berth_server.placement.context.reader import Reader
from berth_server.placement.groups.verdict import left_out
from berth_server.placement.service import PlacementService


class EvaluatedTree(Frozen):
    """The evaluation of one tree."""

    cause: WaitCause | None
    """Why the tree is not placed, or None if it fits."""
    verdict: Verdict
    left_out: Mapping[tuple[str, str], Verdict] = msgspec.field(default_factory=dict)
    """The verdict on each member without which the tree fits, by (kind, name)."""


async def evaluate_tree_of(
    member: Item, reader: Reader, service: PlacementService, read: ReadOptions
) -> EvaluatedTree | None:
    """Evaluate the member's tree. Return None if that is not possible."""
    request = PlanGroupRequest(ExistingItem(member.kind, member.namespace, member.name), read)
    try:
        plan = await service.plan_group(request)
        if plan.outcome.is_success:
            return EvaluatedTree(None, plan.verdict, left_out(plan))
        cause = _cause_of_failed_plan(member, plan)
        facts = await facts_of_reservations_in_way_of_group(reader, service.reservations, member, read.profile)
    except CustomPluginError as error:
        failure = cause_of_plugin_failure(error)
        return EvaluatedTree(failure, failure.verdict)
    except PlacementError:  # the server does not watch groups, or the member was deleted meanwhile
        return None
    return EvaluatedTree(cause.with_facts(*facts), plan.verdict, left_out(plan))


def _cause_of_failed_plan(member: Item, plan: PlanGroupResult) -> WaitCause:
    group_name = plan.root.group.name if plan.root else member.group or ""
    title = f"group {member.namespace}/{group_name}"
    nearest_miss = plan.root.nearest_miss if plan.root else None
    if nearest_miss:
        lead = f"its {title} does not fit"
        problem = nearest_miss.message
    else:
        lead = f"its {title} is not placed"
        problem = plan.message

    reason = plan.reason or plan.outcome.value
    wait = WaitCause(
        reasons=(FitReason.MEMBER_OF_GROUP.value, reason),
        summary=f"{title}: {problem}",
        unschedulable=True,
        message=f"{title}: {reason}",
        domain=nearest_domain(plan),
    )
    return wait.with_clause(f"{lead}: {problem.removesuffix('.')}", public=f"{lead} ({reason})")


def cause_of_surplus_member(member: Item, verdict: Verdict) -> WaitCause:
    """Return the cause of a member that gets no candidate although its tree fits."""
    summary = f"group {member.namespace}/{member.group} fits, but without this member"
    wait = WaitCause((verdict.reason,), summary, unschedulable=True, message=verdict.message)
    return wait.with_clause(f"its {summary}")


def gang_run_key(member: Item) -> Hashable:
    """Return a key that is equal for the members that are evaluated together, which are those of one gang run.

    Only a PodGroup of the Workload API can have several runs, so a member of a declared gang needs no run in its key.
    """
    run = None if member.declaration else owner_of(member).start
    return member.namespace, member.group, run

"""Calls PlanGroup, ReserveGroup and BindGroup on a harness, by default for the PodGroup `g`."""

from typing import Any

from berth_server.api.errors import Reason
from berth_server.api.group_results import PlanGroupResult, ReserveGroupResult
from berth_server.api.requests import BindGroupRequest, ExistingItem, GroupRef, PlanGroupRequest, ReserveGroupRequest
from berth_server.api.results import BindOutcome, Failure
from testkit.harness import Harness
from testkit.invariants import canonical

GROUP = GroupRef("PodGroup", "ns", "g")
ME = "user:me"


async def reserve(harness: Harness, owner: str = ME, name: str = "g", **more: Any) -> ReserveGroupResult:
    question = ReserveGroupRequest(GroupRef("PodGroup", "ns", name), owner, explained=True, **more)
    return await harness.service.reserve_group(question)


async def bind(harness: Harness, owner: str = ME) -> list[BindOutcome | Reason]:
    """Bind the group, and return each member's outcome."""
    results = [each.result for each in (await harness.service.bind_group(BindGroupRequest(GROUP, owner))).members]
    return [each.reason if isinstance(each, Failure) else each.outcome for each in results]


async def asked(harness: Harness, what: GroupRef | ExistingItem = GROUP) -> PlanGroupResult:
    """Call PlanGroup, and check that it changed and reserved nothing."""
    before = canonical(harness.service.state)
    answer = await harness.service.plan_group(PlanGroupRequest(what))
    assert canonical(harness.service.state) == before
    assert not list(harness.service.reservations)
    return answer


def goes(answer: PlanGroupResult) -> dict[str, str]:
    """Return the candidate of each member of a root PodGroup, omitting members that have none."""
    assert answer.root is not None
    return {each.name: each.candidate.name for each in answer.root.members if each.candidate is not None}

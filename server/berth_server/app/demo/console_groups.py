"""Builds the lines of `--show` about groups: which trees wait and why, and which have started.

A tree is a root PodGroup or CompositePodGroup with all the groups below it. Its members are Pods or Runs.
"""

from collections.abc import Iterator, Sequence
from typing import Final

from berth_server.api.errors import PlacementError
from berth_server.api.group_results import GroupOutcome, GroupState, GroupSummary
from berth_server.api.paging import ListQuery
from berth_server.api.ports import Inspection
from berth_server.api.requests import GroupRef, PlanGroupRequest
from berth_server.framework.kinds import Kinds
from berth_server.objects.group import POD_GROUP
from berth_server.placement.service import PlacementService

_PAGE: Final = 1000


async def list_root_groups(kinds: Kinds, inspector: Inspection) -> list[GroupSummary]:
    """List the root group of every tree. The list is empty if the server does not watch PodGroups."""
    if POD_GROUP not in kinds.followed:
        return []
    roots: list[GroupSummary] = []
    token = ""
    while True:
        page = await inspector.list_groups(ListQuery(page_size=_PAGE, page_token=token))
        roots += [row for row in page.rows if not row.group.parent]
        token = page.next_page_token
        if not token:
            return roots


async def waiting_row(service: PlacementService, row: GroupSummary) -> tuple[str, str, str]:
    """Return the name of a tree, the number of its pending members, and where it would go or why it does not fit."""
    return _name_of(row), str(row.pending), await _where_or_why(service, row)


async def _where_or_why(service: PlacementService, row: GroupSummary) -> str:
    group = row.group
    try:
        plan = await service.plan_group(PlanGroupRequest(GroupRef(group.kind, group.namespace, group.name)))
    except PlacementError:  # the group was deleted since it was listed
        return ""

    root_result = plan.root
    if root_result is None:
        return plan.message
    if root_result.nearest_miss is not None:  # it says what the best rejected domain lacks
        return root_result.nearest_miss.message
    if plan.outcome is GroupOutcome.FITS:
        return f"would go to {root_result.domain}" if root_result.domain else "would fit"
    return plan.message


def describe_started_groups(before: Sequence[GroupSummary], after: Sequence[GroupSummary]) -> Iterator[str]:
    """Yield a line for each tree that is scheduled (has its minimum of members) in `after` but not in `before`."""
    scheduled_before = {row.group.uid for row in before if row.state is GroupState.SCHEDULED}
    for row in after:
        if row.state is GroupState.SCHEDULED and row.group.uid not in scheduled_before:
            members = row.assigned + row.reserved + row.pending
            yield f"group {_name_of(row)} starts with {row.assigned} of {members} members"


def _name_of(row: GroupSummary) -> str:
    return f"{row.group.namespace}/{row.group.name}"

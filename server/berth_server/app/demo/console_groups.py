"""Builds the lines of `--show` about groups: which trees wait and why, and which have started.

A tree is a root PodGroup or CompositePodGroup with all the groups below it. Its members are Pods or Runs.
"""

from collections.abc import Iterator, Sequence
from contextlib import suppress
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


async def roots(kinds: Kinds, inspector: Inspection) -> list[GroupSummary]:
    """List the root group of every tree. The list is empty if groups are off."""
    groups: list[GroupSummary] = []
    token = ""
    more = POD_GROUP in kinds.followed  # whether the server watches PodGroups
    while more:
        page = await inspector.list_groups(ListQuery(page_size=_PAGE, page_token=token))
        groups += [row for row in page.rows if not row.group.parent]
        token = page.next_page_token
        more = bool(page.next_page_token)
    return groups


async def waiting_row(service: PlacementService, row: GroupSummary) -> tuple[str, str, str]:
    """Return the name of a tree, the number of its pending members, and where it would go or why it does not fit."""
    group = row.group
    verdict = ""
    with suppress(PlacementError):  # deleted since it was listed
        plan = await service.plan_group(PlanGroupRequest(GroupRef(group.kind, group.namespace, group.name)))
        root = plan.root
        verdict = plan.message
        # `root` is the result for the root group. Its nearest miss says what the best rejected domain lacks.
        if root is not None and root.nearest_miss is not None:
            verdict = root.nearest_miss.message
        elif root is not None and plan.outcome is GroupOutcome.FITS:
            verdict = f"would go to {root.domain}" if root.domain else "would fit"
    return _key(row), str(row.pending), verdict


def started(before: Sequence[GroupSummary], after: Sequence[GroupSummary]) -> Iterator[str]:
    """Yield a line for each tree that is scheduled (has its minimum of members) in `after` but not in `before`."""
    scheduled_before = {row.group.uid for row in before if row.state is GroupState.SCHEDULED}
    for row in after:
        if row.state is GroupState.SCHEDULED and row.group.uid not in scheduled_before:
            members = row.assigned + row.reserved + row.pending
            yield f"group {_key(row)} starts with {row.assigned} of {members} members"


def _key(row: GroupSummary) -> str:
    return f"{row.group.namespace}/{row.group.name}"

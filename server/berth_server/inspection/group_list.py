"""ListGroups: derives each group's state from its members and conditions.

It must not evaluate a tree or read the queue. That keeps the list cheap, lets every replica serve it, and makes it work
for the groups of other schedulers.
"""

from collections.abc import Sequence
from typing import Final

from berth_server.api.group_results import GroupState, GroupSummary
from berth_server.groups.model.assembly import IncompleteTree, InvalidTree, root_of
from berth_server.groups.model.faults import fault_of
from berth_server.groups.model.headcount import headcount
from berth_server.groups.model.readiness import missing
from berth_server.groups.status.conditions import INITIALLY_SCHEDULED, MIN_COUNT_SATISFIED, SCHEDULED_IN_V1ALPHA2
from berth_server.objects.clock import SECOND
from berth_server.objects.conditions import FALSE, TRUE, OwnCondition, read_conditions, transition_time
from berth_server.objects.group import POD_GROUP, Group
from berth_server.objects.steps import ShortSteps
from berth_server.objects.timestamps import instant
from berth_server.placement.context.reader import Reader
from berth_server.placement.groups.trees import Trees

_NO_CONDITION: Final = OwnCondition("", "", "")


async def summaries(reader: Reader, groups: Sequence[Group]) -> list[GroupSummary]:
    """Describe the groups, yielding to the event loop at intervals. A group that is deleted meanwhile is left out."""
    pause = ShortSteps(reader.clock)
    rows = []
    faults: dict[str, str] = {}  # cached by root UID, and valid until the next pause
    for listed in groups:
        if await pause():
            faults.clear()
        if (group := reader.state.groups.get(listed.uid)) is not None:
            rows.append(_summary(reader, group, faults))
    return rows


def _summary(reader: Reader, group: Group, faults: dict[str, str]) -> GroupSummary:
    """Describe one group. `faults` caches why each tree is invalid, or "" if it is valid, by the UID of its root."""
    stored = read_conditions(group.conditions)
    # The condition that says whether the group has ever been scheduled. It has another name in v1alpha2.
    under_old_name = stored.get(SCHEDULED_IN_V1ALPHA2[group.kind], _NO_CONDITION)
    scheduled_once = stored.get(INITIALLY_SCHEDULED[group.kind]) or under_old_name
    state, message = _of_tree(reader, group, faults) or _of_members(reader, group, scheduled_once)
    since = _since(group, state, scheduled_once)
    # Use a set, because the walk repeats groups whose parents form a cycle.
    leaves = [headcount(reader.state, leaf) for leaf in set(Trees(reader).below(group)) if leaf.kind == POD_GROUP]
    state_age = None if since is None else max(reader.clock.wall() - since, 0) / SECOND
    created_at = instant(group.arrival) if group.arrival else None
    return GroupSummary(
        group=group,
        state=state,
        message=message,
        state_age=state_age,
        assigned=sum(leaf.active for leaf in leaves),
        reserved=sum(leaf.coming for leaf in leaves),
        pending=sum(leaf.waiting for leaf in leaves),
        created_at=created_at,
    )


def _of_tree(reader: Reader, group: Group, faults: dict[str, str]) -> tuple[GroupState, str] | None:
    """Return the state and message of a group whose tree is incomplete or invalid, otherwise None."""
    root = root_of(reader.state, group)
    if isinstance(root, IncompleteTree | InvalidTree):
        state = GroupState.INCOMPLETE if isinstance(root, IncompleteTree) else GroupState.INVALID
        return state, root.message
    if root.uid not in faults:
        faults[root.uid] = fault_of(reader.state, root)
    return (GroupState.INVALID, faults[root.uid]) if faults[root.uid] else None


def _of_members(reader: Reader, group: Group, scheduled_once: OwnCondition) -> tuple[GroupState, str]:
    """Return the state and message of a group in a valid tree.

    `scheduled_once` is the condition that says whether the group has ever been scheduled. A gang with 3 of its 4
    members bound is Degraded if it has, and PartiallyBound if it has not.
    """
    count = headcount(reader.state, group)
    # A count has the members that are bound (`active`), reserved (`coming`) and pending (`waiting`).
    has_live_members = count.active or count.coming or count.waiting
    has_minimum = count.enough  # members that have succeeded count too
    if not has_live_members and (has_minimum or scheduled_once.status == TRUE):
        return GroupState.FINISHED, ""
    has_minimum_with_reservations = count.enough_soon
    if has_minimum_with_reservations:
        state = GroupState.SCHEDULED if has_minimum else GroupState.RESERVED
        return state, ""
    if count.active:
        what = "members" if group.kind == POD_GROUP else "groups"
        state = GroupState.DEGRADED if scheduled_once.status == TRUE else GroupState.PARTIALLY_BOUND
        scheduled = count.there
        return state, f"{scheduled} of the {count.minimum} {what} that it needs are scheduled"
    # The tree may be waiting for members or groups that do not exist yet.
    if message := missing(reader.state, group, lambda leaf: headcount(reader.state, leaf)):
        return GroupState.INCOMPLETE, message
    if scheduled_once.status == FALSE:
        return GroupState.UNSCHEDULABLE, scheduled_once.message
    return GroupState.PENDING, ""


def _since(group: Group, state: GroupState, scheduled_once: OwnCondition) -> int | None:
    """Return when the group entered `state`, in wall microseconds, or None if no condition records that."""
    match state:
        case GroupState.PARTIALLY_BOUND | GroupState.DEGRADED:
            return transition_time(group.conditions, MIN_COUNT_SATISFIED, FALSE)
        case GroupState.UNSCHEDULABLE | GroupState.INVALID:
            return transition_time(group.conditions, scheduled_once.type, FALSE)
        case GroupState.SCHEDULED:
            again = transition_time(group.conditions, MIN_COUNT_SATISFIED, TRUE)
            return again or transition_time(group.conditions, scheduled_once.type, TRUE)
        case _:
            return None

"""ListGroups: derives each group's state from its members and conditions.

It must not evaluate a tree or read the queue. That keeps the list cheap, lets every replica serve it, and makes it work
for the groups of other schedulers.
"""

from collections.abc import Sequence
from typing import Final, NamedTuple

from berth_server.api.group_results import GroupState, GroupSummary
from berth_server.groups.model.assembly import IncompleteTree, InvalidTree, root_of
from berth_server.groups.model.faults import fault_of
from berth_server.groups.model.headcount import headcount
from berth_server.groups.model.readiness import describe_missing_members
from berth_server.groups.status.conditions import INITIALLY_SCHEDULED, MIN_COUNT_SATISFIED, SCHEDULED_IN_V1ALPHA2
from berth_server.objects.clock import SECOND
from berth_server.objects.conditions import FALSE, TRUE, OwnCondition, read_conditions, transition_time
from berth_server.objects.group import POD_GROUP, Group
from berth_server.objects.steps import ShortSteps
from berth_server.objects.timestamps import instant
from berth_server.placement.context.reader import Reader
from berth_server.placement.groups.trees import Trees

_NO_CONDITION: Final = OwnCondition("", "", "")


class _StateWithMessage(NamedTuple):
    state: GroupState
    message: str = ""


async def summarize_groups(reader: Reader, groups: Sequence[Group]) -> list[GroupSummary]:
    """Describe the groups, yielding to the event loop at intervals. A group that is deleted meanwhile is left out."""
    pause = ShortSteps(reader.clock)
    summaries = []
    fault_by_root: dict[str, str] = {}
    for listed in groups:
        has_paused = await pause()
        if has_paused:
            fault_by_root.clear()  # the trees may have changed
        group = reader.state.groups.get(listed.uid)
        if group is not None:
            summaries.append(_summarize_group(reader, group, fault_by_root))
    return summaries


def _summarize_group(reader: Reader, group: Group, fault_by_root: dict[str, str]) -> GroupSummary:
    """Describe one group. `fault_by_root` caches why each tree is invalid, or "" if it is valid, by its root's UID."""
    scheduled_once = _scheduled_once_condition(group)
    current = _state_if_tree_is_broken(reader, group, fault_by_root)
    if current is None:
        current = _state_from_members(reader, group, scheduled_once)

    entered_at = _time_of_entering(group, current.state, scheduled_once)
    state_age = None
    if entered_at is not None:
        state_age = max(reader.clock.wall() - entered_at, 0) / SECOND

    # Use a set, because the walk repeats groups whose parents form a cycle.
    groups_below = set(Trees(reader).below(group))
    counts = [headcount(reader.state, below) for below in groups_below if below.kind == POD_GROUP]
    created_at = instant(group.arrival) if group.arrival else None
    return GroupSummary(
        group=group,
        state=current.state,
        message=current.message,
        state_age=state_age,
        assigned=sum(count.active for count in counts),
        reserved=sum(count.reserved for count in counts),
        pending=sum(count.waiting for count in counts),
        created_at=created_at,
    )


def _scheduled_once_condition(group: Group) -> OwnCondition:
    """Return the condition that says whether the group has ever been scheduled. It has another name in v1alpha2."""
    conditions = read_conditions(group.conditions)
    for name in (INITIALLY_SCHEDULED[group.kind], SCHEDULED_IN_V1ALPHA2[group.kind]):
        if name in conditions:
            return conditions[name]
    return _NO_CONDITION


def _state_if_tree_is_broken(reader: Reader, group: Group, fault_by_root: dict[str, str]) -> _StateWithMessage | None:
    """Return the state of a group whose tree is incomplete or invalid, otherwise None."""
    root = root_of(reader.state, group)
    if isinstance(root, IncompleteTree):
        return _StateWithMessage(GroupState.INCOMPLETE, root.message)
    if isinstance(root, InvalidTree):
        return _StateWithMessage(GroupState.INVALID, root.message)

    if root.uid not in fault_by_root:
        fault_by_root[root.uid] = fault_of(reader.state, root)
    fault = fault_by_root[root.uid]
    return _StateWithMessage(GroupState.INVALID, fault) if fault else None


def _state_from_members(reader: Reader, group: Group, scheduled_once: OwnCondition) -> _StateWithMessage:
    """Return the state of a group in a valid tree."""
    count = headcount(reader.state, group)
    has_bound_members = count.active > 0
    has_reserved_or_pending_members = count.reserved > 0 or count.waiting > 0
    has_minimum = count.has_minimum  # members that have succeeded count too
    has_minimum_with_reservations = count.has_minimum_soon
    was_scheduled = scheduled_once.status == TRUE

    has_live_members = has_bound_members or has_reserved_or_pending_members
    if not has_live_members and (has_minimum or was_scheduled):
        return _StateWithMessage(GroupState.FINISHED)
    if has_minimum_with_reservations:
        return _StateWithMessage(GroupState.SCHEDULED if has_minimum else GroupState.RESERVED)
    if has_bound_members:
        # A gang with 3 of its 4 members bound has either lost one, or has never been complete.
        state = GroupState.DEGRADED if was_scheduled else GroupState.PARTIALLY_BOUND
        parts = "members" if group.kind == POD_GROUP else "groups"
        message = f"{count.scheduled} of the {count.minimum} {parts} that it needs are scheduled"
        return _StateWithMessage(state, message)
    return _state_without_bound_members(reader, group, scheduled_once)


def _state_without_bound_members(reader: Reader, group: Group, scheduled_once: OwnCondition) -> _StateWithMessage:
    # The tree may be waiting for members or groups that do not exist yet.
    what_is_missing = describe_missing_members(reader.state, group, lambda leaf: headcount(reader.state, leaf))
    if what_is_missing:
        return _StateWithMessage(GroupState.INCOMPLETE, what_is_missing)
    if scheduled_once.status == FALSE:
        return _StateWithMessage(GroupState.UNSCHEDULABLE, scheduled_once.message)
    return _StateWithMessage(GroupState.PENDING)


def _time_of_entering(group: Group, state: GroupState, scheduled_once: OwnCondition) -> int | None:
    """Return when the group entered `state`, in wall microseconds, or None if no condition records that."""
    match state:
        case GroupState.PARTIALLY_BOUND | GroupState.DEGRADED:
            return transition_time(group.conditions, MIN_COUNT_SATISFIED, FALSE)
        case GroupState.UNSCHEDULABLE | GroupState.INVALID:
            return transition_time(group.conditions, scheduled_once.type, FALSE)
        case GroupState.SCHEDULED:
            recovered_at = transition_time(group.conditions, MIN_COUNT_SATISFIED, TRUE)
            return recovered_at or transition_time(group.conditions, scheduled_once.type, TRUE)
        case _:
            return None

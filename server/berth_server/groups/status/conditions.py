"""Computes the status conditions of a tree's groups: those of kube-scheduler 1.38, and one of Berth's own.

`PodGroupInitiallyScheduled` becomes True once a group and all its ancestors reach their minimums, and then stays True.
`berth.dev/MinCountSatisfied` also reports members that are lost later. The caller decides whether to write a condition.
A condition with `final=True` is never changed again once it is True.
"""

from collections.abc import Iterable, Iterator, Mapping
from typing import Final

from berth_server.groups.model.headcount import Headcount, headcount
from berth_server.groups.status.failures import GroupFailure
from berth_server.objects.conditions import FALSE, TRUE, OwnCondition, read_conditions
from berth_server.objects.group import COMPOSITE_POD_GROUP, POD_GROUP, Group
from berth_server.state.cluster import ClusterState

INITIALLY_SCHEDULED: Final = {
    POD_GROUP: "PodGroupInitiallyScheduled",
    COMPOSITE_POD_GROUP: "CompositePodGroupInitiallyScheduled",
}
SCHEDULED_IN_V1ALPHA2: Final = {**INITIALLY_SCHEDULED, POD_GROUP: "PodGroupScheduled"}
"""The condition types in v1alpha2 (Kubernetes 1.36)."""
MIN_COUNT_SATISFIED: Final = "berth.dev/MinCountSatisfied"
SCHEDULED: Final = "Scheduled"
SATISFIED: Final = "Satisfied"
PARTIALLY_BOUND: Final = "PartiallyBound"
"""Some members are assigned, but the group has never reached its minimum."""
BELOW_MIN_COUNT: Final = "BelowMinCount"
"""The group reached its minimum and has since dropped below it."""
LOST: Final = "; the last members were lost"
"""Ends the message if no member runs or waits. The caller writes such a condition only if it knows of the loss."""
INVALID: Final = {POD_GROUP: "PodGroupError", COMPOSITE_POD_GROUP: "CompositePodGroupError"}
"""The reason for a group in an invalid tree, by group kind."""
EVENTS: Final = {
    SCHEDULED: ("Scheduled", "the group's minimum is scheduled"),
    BELOW_MIN_COUNT: ("GroupBelowMinCount", ""),
}
"""Maps each condition reason that also emits an Event to a pair (Event reason, default note).

The default note is used if the condition has no message.
"""


Wanted = Iterator[tuple[Group, list[OwnCondition]]]
"""Groups, each with the conditions to set. Their other conditions are left unchanged."""


def conditions_of_invalid_tree(groups: Iterable[Group], message: str, condition_types: Mapping[str, str]) -> Wanted:
    """Yield a False InitiallyScheduled condition for each group of an invalid tree.

    `condition_types` has the type of that condition for each kind of group.
    """
    for group in groups:
        yield group, [OwnCondition(condition_types[group.kind], FALSE, INVALID[group.kind], message, final=True)]


def wanted_conditions(
    state: ClusterState,
    root: Group,
    failures: Mapping[str, GroupFailure],
    condition_types: Mapping[str, str] = INITIALLY_SCHEDULED,
) -> Wanted:
    """Yield the conditions for the groups of a valid tree.

    `failures` holds the failures of the last scheduling attempt, by group UID. `condition_types` maps PodGroup and
    CompositePodGroup to the type name of their InitiallyScheduled condition.
    """
    return _conditions_of_subtree(state, root, failures, condition_types, are_ancestors_scheduled=True)


def _conditions_of_subtree(
    state: ClusterState,
    group: Group,
    failures: Mapping[str, GroupFailure],
    condition_types: Mapping[str, str],
    *,
    are_ancestors_scheduled: bool,
) -> Wanted:
    """Yield the conditions of a group and its descendants. A scheduled ancestor is one that has its minimum."""
    count = headcount(state, group)
    stored = read_conditions(group.conditions)
    condition_type = condition_types[group.kind]
    is_scheduled = are_ancestors_scheduled and count.has_minimum
    was_scheduled = condition_type in stored and stored[condition_type].status == TRUE

    conditions = []
    failure = failures.get(group.uid)
    if is_scheduled:
        conditions.append(OwnCondition(condition_type, TRUE, SCHEDULED, final=True))
    elif failure is not None and not was_scheduled:
        conditions.append(OwnCondition(condition_type, FALSE, failure.reason, failure.message, final=True))

    has_condition = MIN_COUNT_SATISFIED in stored
    min_count = _min_count_condition(group, count, was_scheduled=was_scheduled, has_condition=has_condition)
    if min_count is not None:
        conditions.append(min_count)
    yield group, conditions

    for child in state.groups.children(group):
        yield from _conditions_of_subtree(state, child, failures, condition_types, are_ancestors_scheduled=is_scheduled)


def _min_count_condition(
    group: Group, count: Headcount, *, was_scheduled: bool, has_condition: bool
) -> OwnCondition | None:
    """Return the MinCountSatisfied condition, or None to leave the stored condition unchanged.

    `has_condition` is True if the group already has this condition.
    """
    if count.has_minimum:
        return OwnCondition(MIN_COUNT_SATISFIED, TRUE, SATISFIED)
    if count.has_minimum_soon:
        return None  # reservations are about to complete the minimum
    if not count.active and not has_condition:
        return None  # the group has never had a scheduled member
    what = "members" if group.kind == POD_GROUP else "groups"
    ending = "" if count.active or count.waiting else LOST
    message = f"{count.scheduled} of {count.minimum} required {what} are scheduled{ending}"
    reason = BELOW_MIN_COUNT if was_scheduled else PARTIALLY_BOUND
    return OwnCondition(MIN_COUNT_SATISFIED, FALSE, reason, message)

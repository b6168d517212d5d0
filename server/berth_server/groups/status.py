"""Computes the status conditions of a tree's groups: those of kube-scheduler 1.38, and one of Berth's own.

`PodGroupInitiallyScheduled` becomes True once a group and all its ancestors reach their minimums, and then stays True.
`berth.dev/MinCountSatisfied` also reports members that are lost later. The caller decides whether to write a condition.
A condition with `final=True` is never changed again once it is True.
"""

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import replace
from itertools import zip_longest
from typing import Final

from berth_server.groups.model.headcount import Headcount, headcount
from berth_server.groups.model.outcome import NOBODY, Outcome, OutcomeCode
from berth_server.groups.model.tree import Composite, Tree
from berth_server.objects.conditions import FALSE, SCHEDULER_ERROR, TRUE, OwnCondition, read_conditions
from berth_server.objects.frozen import Frozen
from berth_server.objects.group import COMPOSITE_POD_GROUP, POD_GROUP, Group
from berth_server.state.cluster import ClusterState

INITIALLY_SCHEDULED: Final = {
    POD_GROUP: "PodGroupInitiallyScheduled",
    COMPOSITE_POD_GROUP: "CompositePodGroupInitiallyScheduled",
}
SCHEDULED_IN_V1ALPHA2: Final = {**INITIALLY_SCHEDULED, POD_GROUP: "PodGroupScheduled"}
"""The condition types in v1alpha2 (Kubernetes 1.36)."""
UNSCHEDULABLE: Final = "Unschedulable"
_MAX_MESSAGE: Final = 1024
"""Messages are truncated to this length, because a plugin's error can be arbitrarily long."""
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


class GroupFailure(Frozen):
    """Why a group is not scheduled."""

    reason: str
    message: str
    own: bool = True
    """False if the failure is inherited from an ancestor."""


class _FailedAncestor(Frozen):
    """An ancestor that has failed. `error` is True for SchedulerError, and False for Unschedulable."""

    name: str
    error: bool

    def inherited(self) -> GroupFailure:
        """Return the failure to report for a descendant of this group."""
        if self.error:
            return GroupFailure(
                SCHEDULER_ERROR, f'ancestor composite pod group "{self.name}" encountered an error', own=False
            )
        return GroupFailure(UNSCHEDULABLE, f'ancestor composite pod group "{self.name}" is unschedulable', own=False)


def failures(outcome: Outcome, suffix: str = "") -> dict[str, GroupFailure]:
    """Return the failures of a tree's groups by UID, root first, as in kube-scheduler 1.38. Empty if all groups fit.

    `suffix` says what preemption has found. A tree preempts as a whole, so every message ends with the suffix.

    If a group fits but an ancestor failed, the group's message names the nearest failed ancestor. The reason
    SchedulerError takes precedence over Unschedulable.
    """
    failure_by_uid = {}
    for uid, failure in _failures_of_subtree(outcome.group, outcome, ancestor=None):
        message = failure.message + suffix
        failure_by_uid[uid] = replace(failure, message=message[:_MAX_MESSAGE])
    return failure_by_uid


def _failures_of_subtree(
    tree: Tree, outcome: Outcome | None, ancestor: _FailedAncestor | None
) -> Iterator[tuple[str, GroupFailure]]:
    """Yield the UID and the failure of each group in a subtree.

    `outcome` is None if the evaluation did not reach the subtree. `ancestor` is the nearest ancestor that failed. A
    group reports that ancestor's failure unless it has a failure of its own that is at least as severe.
    """
    own_failure = _own_failure(outcome)
    nearest_failed = ancestor
    if ancestor is not None and _reports_ancestor(own_failure, ancestor):
        yield tree.uid, ancestor.inherited()
    elif own_failure is not None:
        yield tree.uid, own_failure
        nearest_failed = _FailedAncestor(tree.name, error=_is_error(own_failure))

    if isinstance(tree, Composite):
        child_outcomes = () if outcome is None else outcome.children
        for child, child_outcome in zip_longest(tree.children, child_outcomes):  # None for a child that was not tried
            yield from _failures_of_subtree(child, child_outcome, nearest_failed)


def _own_failure(outcome: Outcome | None) -> GroupFailure | None:
    """Return the failure of a group from its own outcome, or None if the group fits or was not tried."""
    if outcome is None or outcome.fits:
        return None
    reason = SCHEDULER_ERROR if outcome.verdict is OutcomeCode.ERROR else UNSCHEDULABLE
    return GroupFailure(reason, outcome.message)


def _is_error(failure: GroupFailure) -> bool:
    return failure.reason == SCHEDULER_ERROR


def _reports_ancestor(own: GroupFailure | None, ancestor: _FailedAncestor) -> bool:
    """Whether a group shows the failure of an ancestor in place of its `own`, which is None if it has none."""
    if own is None:
        return True
    # The evaluation gives these messages to a group that fits, if its tree places no member or its ancestor fails.
    if own.message in (NOBODY, ancestor.inherited().message):
        return True
    return ancestor.error and not _is_error(own)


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

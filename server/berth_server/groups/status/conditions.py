"""What the status of a tree's groups is to say: the words of kube-scheduler 1.38, and one condition of ours. Pure.

`PodGroupInitiallyScheduled` is True for good once a group and all above it had what they need, and tells nothing of
what is lost later. That is what `berth.dev/MinCountSatisfied` is for. Whether it is worth a write is not asked here.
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
"""What v1alpha2 (Kubernetes 1.36) calls them."""
MIN_COUNT_SATISFIED: Final = "berth.dev/MinCountSatisfied"
SCHEDULED: Final = "Scheduled"
SATISFIED: Final = "Satisfied"
PARTIALLY_BOUND: Final = "PartiallyBound"
"""Members are assigned, fewer than the minimum, and there never were more."""
BELOW_MIN_COUNT: Final = "BelowMinCount"
"""It had its minimum, and has lost members since."""
INVALID: Final = {POD_GROUP: "PodGroupError", COMPOSITE_POD_GROUP: "CompositePodGroupError"}
"""Of a tree that is not valid, by the kind of the group."""
EVENTS: Final = {
    SCHEDULED: ("Scheduled", "all that it needs is scheduled"),
    BELOW_MIN_COUNT: ("GroupBelowMinCount", ""),
}
"""Reasons of conditions that are worth an Event when they are written: its reason, and its note if they have none."""


Wanted = Iterator[tuple[Group, list[OwnCondition]]]
"""Groups, each with the conditions that it is to have now; all others stay as they are."""


def invalid(groups: Iterable[Group], message: str, first: Mapping[str, str]) -> Wanted:
    """Yield the conditions of groups that are of no valid tree. `first` as in `wanted`."""
    for group in groups:
        yield group, [OwnCondition(first[group.kind], FALSE, INVALID[group.kind], message, final=True)]


def wanted(
    state: ClusterState,
    root: Group,
    failures: Mapping[str, GroupFailure],
    first: Mapping[str, str] = INITIALLY_SCHEDULED,
) -> Wanted:
    """Yield what holds for the groups of a valid tree.

    `failures`: of the last attempt, by UID. `first`: by kind, what the condition of the first success is called.
    """
    return _wanted(state, root, failures, first, lifted=True)


def _wanted(
    state: ClusterState, group: Group, failures: Mapping[str, GroupFailure], first: Mapping[str, str], *, lifted: bool
) -> Wanted:
    """`lifted`: everything above the group has what it needs."""
    count = headcount(state, group)
    lifted = lifted and count.enough
    stored = read_conditions(group.conditions)
    kind = first[group.kind]
    was_scheduled = kind in stored and stored[kind].status == TRUE
    found = []
    failure = failures.get(group.uid)
    if lifted:
        found.append(OwnCondition(kind, TRUE, SCHEDULED, final=True))
    elif failure is not None and not was_scheduled:
        found.append(OwnCondition(kind, FALSE, failure.reason, failure.message, final=True))
    satisfied = _satisfied(group, count, was_scheduled=was_scheduled, told=MIN_COUNT_SATISFIED in stored)
    yield group, found if satisfied is None else [*found, satisfied]
    for child in state.groups.children(group):
        yield from _wanted(state, child, failures, first, lifted=lifted)


def _satisfied(group: Group, count: Headcount, *, was_scheduled: bool, told: bool) -> OwnCondition | None:
    """Return whether the group has its minimum; None: nothing new can be said, as of one that never had anybody."""
    if count.enough:
        return OwnCondition(MIN_COUNT_SATISFIED, TRUE, SATISFIED)
    if count.enough_soon or not (count.active or (told and count.waiting)):
        return None
    what = "members" if group.kind == POD_GROUP else "groups"
    message = f"{count.there} of {count.minimum} {what} that it needs are there"
    return OwnCondition(MIN_COUNT_SATISFIED, FALSE, BELOW_MIN_COUNT if was_scheduled else PARTIALLY_BOUND, message)

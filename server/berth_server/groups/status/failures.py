"""Derives a reason and message for each group that failed in a scheduling attempt, as kube-scheduler 1.38 does.

If a group fits but an ancestor failed, the group's message names the nearest failed ancestor. The reason SchedulerError
takes precedence over Unschedulable.
"""

from collections.abc import Iterator
from dataclasses import replace
from itertools import zip_longest
from typing import Final

from berth_server.groups.model.outcome import NOBODY, Outcome, OutcomeCode
from berth_server.groups.model.tree import Composite, Tree
from berth_server.objects.conditions import SCHEDULER_ERROR
from berth_server.objects.frozen import Frozen

UNSCHEDULABLE: Final = "Unschedulable"
_MAX_MESSAGE: Final = 1024
"""Messages are truncated to this length, because a plugin's error can be arbitrarily long."""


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
    """Return the failures of a tree's groups by UID, root first. The result is empty if all groups fit.

    `suffix` says what preemption has found. A tree preempts as a whole, so every message ends with the suffix.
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

"""What an attempt on a tree says of each group that failed, in the reasons and texts of kube-scheduler 1.38. Pure.

A group that could go, but not without its ancestors, names the nearest of them that failed. An error weighs more than
a lack of room.
"""

from collections.abc import Iterator
from dataclasses import dataclass
from itertools import zip_longest
from typing import Final

from berth_server.groups.model.outcome import NOBODY, Outcome, Verdict
from berth_server.groups.model.tree import Composite, Tree

UNSCHEDULABLE: Final = "Unschedulable"
SCHEDULER_ERROR: Final = "SchedulerError"
_MAX_MESSAGE: Final = 1024
"""What a plugin says when it fails is not bounded."""


@dataclass(frozen=True, slots=True)
class GroupFailure:
    """Why a group is not scheduled. `own`: not for an ancestor's sake."""

    reason: str
    message: str
    own: bool = True


@dataclass(frozen=True, slots=True)
class _Failed:
    name: str
    error: bool

    def inherited(self) -> GroupFailure:
        """Return what is said of a group below."""
        if self.error:
            return GroupFailure(
                SCHEDULER_ERROR, f'ancestor composite pod group "{self.name}" encountered an error', own=False
            )
        return GroupFailure(UNSCHEDULABLE, f'ancestor composite pod group "{self.name}" is unschedulable', own=False)


def failures(outcome: Outcome) -> dict[str, GroupFailure]:
    """Return the failures of a tree's groups by UID, the root's first; none if all of them go."""
    return dict(_failures(outcome.group, outcome, None))


def _failures(tree: Tree, outcome: Outcome | None, above: _Failed | None) -> Iterator[tuple[str, GroupFailure]]:
    """Yield those of a subtree. `outcome` None: the evaluation did not come to it. `above`: the nearest that failed."""
    own = None if outcome is None or outcome.fits else _own(outcome)
    if above is not None and (own is None or _is_inherited(own, above) or (above.error and not _is_error(own))):
        yield tree.uid, above.inherited()
    elif own is not None:
        yield tree.uid, own
        above = _Failed(tree.name, _is_error(own))
    if isinstance(tree, Composite):
        tried = () if outcome is None else outcome.children
        for child, found in zip_longest(tree.children, tried):
            yield from _failures(child, found, above)


def _own(outcome: Outcome) -> GroupFailure:
    reason = SCHEDULER_ERROR if outcome.verdict is Verdict.ERROR else UNSCHEDULABLE
    return GroupFailure(reason, outcome.message[:_MAX_MESSAGE])


def _is_error(failure: GroupFailure) -> bool:
    return failure.reason == SCHEDULER_ERROR


def _is_inherited(own: GroupFailure, above: _Failed) -> bool:
    """Whether the evaluation has said that the group could go but for its ancestors."""
    return own.message in (NOBODY, above.inherited().message)

"""Tries, one after another, the gang runs that overlap in one PodGroup.

For example, two Jobs of a CronJob wait at the same time, and their Pods name the same PodGroup. They share one key of
the queue, but the first Job must not block the second. So `GroupPlacer` tries each run, and this module merges their
failures into the one `Wait` that a key can have.
"""

from collections.abc import Awaitable, Callable, Sequence
from dataclasses import replace
from typing import Final

from msgspec import structs

from berth_server.api.group_results import ReserveGroupResult
from berth_server.placement.context.cycle_result import CycleResult
from berth_server.queue.wait import REJECTED, Wait, WaitReason

_Result = CycleResult[ReserveGroupResult]
_FREES_CAPACITY: Final = (WaitReason.PREEMPTING, WaitReason.NOMINATED)
_PRECEDENCE: Final = (
    *_FREES_CAPACITY,
    WaitReason.PLUGIN_FAILED,
    WaitReason.PREEMPTION_LIMITED,
    WaitReason.PREEMPTION_CONTESTED,
    WaitReason.PREEMPTION_BLOCKED,
    WaitReason.UNSCHEDULABLE,
    WaitReason.NOT_JUDGED,
    WaitReason.NOT_ELIGIBLE,
)
"""The reasons that concern only one run, so that another run may still fit. The key gets the first that any run has."""


async def try_each_run(runs: Sequence[Sequence[str]], cycle: Callable[[str], Awaitable[_Result]]) -> _Result:
    """Try the runs in order, until one is placed, preempts, or fails for a reason that concerns the whole tree.

    `runs` has the UIDs of each run's pending members, and `cycle` tries the run of the member that it is given. If no
    run is placed, the key waits for every event, and the earliest time, that may help any of the runs.
    """
    failed: dict[Wait, _Result] = {}
    by_member: dict[str, Wait] = {}
    for members in runs:
        result = await cycle(members[0])
        wait = result.outcome
        if not isinstance(wait, Wait):
            return result  # the tree has its reservations
        if wait.reason not in _PRECEDENCE:
            return result  # the reason concerns the whole tree
        failed[wait] = result
        by_member |= dict.fromkeys(members, wait)
        if wait.reason in _FREES_CAPACITY:
            break  # a key has one preemption at a time, and another run would take what it frees
    main_wait = min(failed, key=lambda wait: _PRECEDENCE.index(wait.reason))
    # The filters' reasons select the events that wake the key, so the key needs those of every run.
    rejected = [wait for wait in failed if wait.reason in REJECTED]
    rejections = [reason for wait in rejected for reason in wait.reasons]
    reasons = tuple(dict.fromkeys((*main_wait.reasons, *rejections)))
    until = min((wait.until for wait in failed if wait.until is not None), default=None)
    # `shared` would apply this wait to all equal keys too.
    wait_of_key = replace(main_wait, reasons=reasons, until=until, shared=False)
    return structs.replace(failed[main_wait], outcome=wait_of_key, by_member=by_member)

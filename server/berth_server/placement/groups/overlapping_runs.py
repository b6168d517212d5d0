"""Tries, one after another, the gang runs that overlap in one PodGroup.

For example, two Jobs of a CronJob wait at the same time, and their Pods name the same PodGroup. They share one entry of
the queue, but the first Job must not block the second. So `GroupPlacer` tries each run, and this module merges their
failures into the one `Wait` that an entry can have.
"""

from collections.abc import Awaitable, Callable, Collection, Sequence
from dataclasses import replace
from typing import Final

from msgspec import structs

from berth_server.placement.groups.results import GroupCycleResult
from berth_server.queue.wait import REJECTED, Wait, WaitReason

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
"""The reasons that concern only one run, so that another may still fit. The entry gets the first that any run has."""


async def try_each_run(
    runs: Sequence[Sequence[str]], cycle: Callable[[str], Awaitable[GroupCycleResult]]
) -> GroupCycleResult:
    """Try the runs in order, until one is placed, preempts, or fails for a reason that concerns the whole tree.

    `runs` has the UIDs of each run's pending members, and `cycle` tries the run of the member that it is given. If no
    run is placed, the entry waits for every event, and the earliest time, that may help any of the runs.
    """
    result_of_wait: dict[Wait, GroupCycleResult] = {}
    wait_of_member: dict[str, Wait] = {}
    for member_uids in runs:
        result = await cycle(member_uids[0])
        wait = result.outcome
        if not isinstance(wait, Wait):
            return result  # the tree has its reservations
        if wait.reason not in _PRECEDENCE:
            return result  # the reason concerns the whole tree

        result_of_wait[wait] = result
        for uid in member_uids:
            wait_of_member[uid] = wait
        if wait.reason in _FREES_CAPACITY:
            break  # an entry has one preemption at a time, and another run would take what it frees

    waits = result_of_wait.keys()
    main_wait = min(waits, key=lambda wait: _PRECEDENCE.index(wait.reason))
    wait_of_entry = _merge_waits(main_wait, waits)
    return structs.replace(result_of_wait[main_wait], outcome=wait_of_entry, by_member=wait_of_member)


def _merge_waits(main_wait: Wait, waits: Collection[Wait]) -> Wait:
    """Extend the main wait, so that the entry is woken whenever any of the runs would be."""
    # The filters' reasons select the events that wake the entry, so the entry needs those of every run.
    reasons = list(main_wait.reasons)
    for wait in waits:
        if wait.reason in REJECTED:
            reasons += wait.reasons
    distinct_reasons = tuple(dict.fromkeys(reasons))

    deadlines = [wait.until for wait in waits if wait.until is not None]
    # The queue applies a `shared` wait to every entry that looks the same to the filters. This wait is for these runs.
    return replace(main_wait, reasons=distinct_reasons, until=min(deadlines, default=None), shared=False)

"""Tries the runs that overlap in one PodGroup. They share a key of the queue, but none may block another."""

from collections.abc import Awaitable, Callable, Sequence
from dataclasses import replace
from typing import Final

from msgspec import structs

from berth_server.api.group_results import ReserveGroupResult
from berth_server.placement.context.cycle_result import CycleResult
from berth_server.queue.wait import REJECTED, Wait, WaitReason

_Result = CycleResult[ReserveGroupResult]
_MAKES_ROOM: Final = (WaitReason.PREEMPTING, WaitReason.NOMINATED)
_PRECEDENCE: Final = (
    *_MAKES_ROOM,
    WaitReason.PLUGIN_FAILED,
    WaitReason.PREEMPTION_LIMITED,
    WaitReason.PREEMPTION_CONTESTED,
    WaitReason.PREEMPTION_BLOCKED,
    WaitReason.UNSCHEDULABLE,
    WaitReason.NOT_JUDGED,
    WaitReason.NOT_ELIGIBLE,
)
"""The reasons that concern only one run. The key waits for the first that any run has."""


async def try_each_run(runs: Sequence[Sequence[str]], cycle: Callable[[str], Awaitable[_Result]]) -> _Result:
    """Call `cycle` with a member of each run until one is placed. Otherwise wait for whatever may help any of them."""
    failed: dict[Wait, _Result] = {}
    by_member: dict[str, Wait] = {}
    for members in runs:
        result = await cycle(members[0])
        wait = result.outcome
        if not isinstance(wait, Wait) or wait.reason not in _PRECEDENCE:
            return result
        failed[wait] = result
        by_member |= dict.fromkeys(members, wait)
        if wait.reason in _MAKES_ROOM:
            break  # a key has one preemption at a time, and another run would take what it frees
    first = min(failed, key=lambda wait: _PRECEDENCE.index(wait.reason))
    rejected = [wait for wait in failed if wait.reason in REJECTED]
    rejections = [reason for wait in rejected for reason in wait.reasons]
    reasons = tuple(dict.fromkeys((*first.reasons, *rejections)))
    until = min((wait.until for wait in failed if wait.until is not None), default=None)
    of_key = replace(first, reasons=reasons, until=until, shared=False)
    return structs.replace(failed[first], outcome=of_key, by_member=by_member)

"""Decides who may place a tree: Berth's driver, a caller, or another scheduler.

A tree with a member of another scheduler is never placed. A tree with the label that leaves it to a caller is placed by
the driver only while that caller waits in line, and only for the gang execution that the caller waits for.

Each method returns the result with which the cycle ends, or None if the cycle may go on.
"""

from dataclasses import dataclass

from berth_server.groups.model.assembly import ReadyTree
from berth_server.groups.model.tree import pending_members
from berth_server.placement.context.attempts import CycleResult
from berth_server.placement.context.reader import Reader
from berth_server.placement.cycle.left_to_callers import WAITING_FOR_CALLER, result_left_to_caller, why_left_to_caller
from berth_server.placement.groups.holds import find_foreign_member_error
from berth_server.placement.groups.results import GroupCycleResult
from berth_server.placement.groups.trees import Trees
from berth_server.queue.wait import Wait, WaitReason


@dataclass(eq=False)
class TreeOwnership:
    """Refuses the trees that somebody else must place. Read-only."""

    _reader: Reader
    _trees: Trees

    def refuse_if_foreign(self, ready: ReadyTree) -> GroupCycleResult | None:
        """Refuse a tree with a waiting member that belongs to another scheduler."""
        error = find_foreign_member_error(self._reader, pending_members(ready.tree))
        if error is None:
            return None
        wait = Wait(WaitReason.NOT_ELIGIBLE, error.message, reasons=(error.metadata["why"],))
        return CycleResult(wait, error)

    def refuse_driver(self, ready: ReadyTree) -> GroupCycleResult | None:
        """Refuse a driver's attempt on a tree or an execution that a caller must place."""
        return self.refuse_if_left_to_caller(ready) or self._refuse_if_caller_wants_other_execution(ready)

    def refuse_if_left_to_caller(self, ready: ReadyTree) -> GroupCycleResult | None:
        """Refuse a tree that a label leaves to a caller, unless a caller waits in line for it."""
        wait = why_left_to_caller(self._reader, [*ready.objects.values(), *pending_members(ready.tree)])
        if wait is None:
            return None
        root = ready.objects[ready.tree.uid]
        return result_left_to_caller(root.title, wait)

    def _refuse_if_caller_wants_other_execution(self, ready: ReadyTree) -> GroupCycleResult | None:
        waiter = self._reader.waiters.get(ready.tree.uid)
        if waiter is None or waiter.member is None:
            return None
        unwanted_uids = self._trees.members_of_other_executions(waiter.member)
        if not any(item.uid in unwanted_uids for item in pending_members(ready.tree)):
            return None

        message = f"its caller waits for the run of {waiter.member.title}, which has no member to place"
        wait = Wait(WaitReason.NOT_ELIGIBLE, message, reasons=(WAITING_FOR_CALLER,))
        root = ready.objects[ready.tree.uid]
        return result_left_to_caller(root.title, wait)

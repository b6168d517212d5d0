"""Tells a caller why its WaitForReservation has no reservations yet.

No single place always knows the reason. So this module takes the first answer from three sources: the item or tree
itself, its entry in the queue, and the status of its items.
"""

from collections.abc import Sequence
from typing import Final

from berth_server.api.results import WaitResult
from berth_server.framework.eligibility import Ineligible
from berth_server.groups.model.assembly import IncompleteTree
from berth_server.kinds.pod.writes import shows_rejection
from berth_server.objects.conditions import NO_CALLER
from berth_server.objects.item import Item
from berth_server.placement.callers.wait_subjects import WaitSubject, WaitSubjects
from berth_server.placement.context.parts import ContextParts
from berth_server.placement.context.waiters import Waiter
from berth_server.placement.cycle.left_to_callers import TOO_MANY_HELD
from berth_server.placement.groups.trees import Trees
from berth_server.queue.wait import WaitReason

QUEUED: Final = "Queued"
"""The reason while no obstacle is known."""


class WaitReasons:
    """Builds the result of a call that ends without reservations."""

    def __init__(self, context: ContextParts, subjects: WaitSubjects) -> None:
        self._reader = context.reader
        self._queue = context.queue
        self._trees = Trees(context.reader)
        self._subjects = subjects

    def explain(self, subject: WaitSubject, waiter: Waiter) -> WaitResult:
        """Return what has kept the caller from its reservations. Raises PlacementError if the subject was deleted."""
        current = self._subjects.newest_version(subject)
        # The queue does not try a gated item or an incomplete tree, so it may know nothing about them.
        if result := self._reason_from_subject(current, waiter.member):
            return result
        if result := self._reason_from_queue(subject.uid):
            return result
        # In a busy cluster, an event has often woken the entry. Only the status then has the result of the last
        # attempt.
        if result := _reason_from_status(self._subjects.waiting_items(current, waiter.member)):
            return result
        return WaitResult(reason=QUEUED, message=f"{subject.title} still waits for its next attempt")

    def _reason_from_subject(self, subject: WaitSubject, named_member: Item | None) -> WaitResult | None:
        if isinstance(subject, Item):
            ineligibility = self._reader.ineligibility(subject)
            if isinstance(ineligibility, Ineligible):
                message = f"{subject.title} waits: {ineligibility.detail}"
                return WaitResult(reason=ineligibility.why.value, message=message)
        else:
            # If gang runs overlap in one PodGroup, the member selects the run.
            tree = self._trees.assembled(subject, self._trees.uid_selecting_run_of(named_member))
            if isinstance(tree, IncompleteTree):
                return incomplete_tree_result(tree)
        return None

    def _reason_from_queue(self, uid: str) -> WaitResult | None:
        wait = self._queue.wait_of(uid)
        if wait is None or not wait.message:
            return None
        # The caller can end a wait for its quota by itself, so name that reason exactly.
        reason = TOO_MANY_HELD if TOO_MANY_HELD in wait.reasons else wait.reason.value
        return WaitResult(reason=reason, message=wait.message)


def _reason_from_status(items: Sequence[Item]) -> WaitResult | None:
    for item in items:
        if shows_rejection(item):
            # The status may still end with the words that say that no caller waits.
            message = item.message.removesuffix(NO_CALLER)
            return WaitResult(reason=WaitReason.UNSCHEDULABLE.value, message=message)
    return None


def incomplete_tree_result(tree: IncompleteTree) -> WaitResult:
    """Return the result for a tree that still lacks groups or members."""
    return WaitResult(reason=tree.why.value, message=tree.message)

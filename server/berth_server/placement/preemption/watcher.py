"""Applies the changes of the cluster to the preemptions in progress.

A preemption ends here when its preemptor is bound or deleted, or when a Node that it was nominated to is deleted. Most
other changes might have cost a preemptor its place, so they ask for a review (see `reviewer`).
"""

from dataclasses import dataclass
from typing import Final

from berth_server.objects.changes import ChangeKind
from berth_server.objects.item import Item, is_waiting
from berth_server.placement.context.reader import Reader
from berth_server.placement.context.updates import Update
from berth_server.placement.cycle.other_schedulers import is_foreign
from berth_server.placement.preemption.actuator import Actuator
from berth_server.placement.preemption.bind_check import BindCheck
from berth_server.placement.preemption.limits import EvictionLimits

_HARMLESS: Final = frozenset({ChangeKind.CANDIDATE_AVAILABLE, ChangeKind.CAPACITY_RELEASED})
"""The changes that cannot cost a preemptor its place. A new candidate can, because it may add a topology domain."""


@dataclass(eq=False)
class PreemptionWatcher:
    """Follows the members, groups and candidates of the preemptions. Subscribe `updated` to `Ingest`."""

    _reader: Reader
    _actuator: Actuator
    _bind_check: BindCheck
    _limits: EvictionLimits

    def updated(self, change: Update) -> None:
        """Handle one change of the cluster."""
        before = change.before
        after = change.after
        if before is not None and not is_waiting(after):
            self._forget_preemptor(before.uid, after)
            self._remove_member(before.uid, after)

        was_assigned = before is not None and before.assigned
        # If another scheduler has just bound the item, it may have taken a place that is kept for a preemptor.
        if self._actuator.ongoing and after and not was_assigned and is_foreign(self._reader, after):
            self._actuator.reviewer.note_if_intruder(after)

        if change.group and self._reader.state.groups.get(change.group) is None:
            self._forget_deleted_group(change.group)

        if self._actuator.ongoing and _may_cost_a_place(change):
            self._actuator.reviewer.request_review()

        removed_candidates = {event.subject for event in change.events if event.change is ChangeKind.CANDIDATE_REMOVED}
        if removed_candidates:
            self._end_preemptions_on(removed_candidates)

    def _forget_preemptor(self, uid: str, item: Item | None) -> None:
        """Forget the history of an item that is not waiting. `item` is None if it was deleted."""
        self._bind_check.forget(uid)
        self._actuator.note_planned(uid)
        # A running item that wants to grow is still a preemptor, so its limits stay.
        if item is None or item.resizing_from is None:
            self._limits.forget(uid)

    def _remove_member(self, uid: str, item: Item | None) -> None:
        """Take an item that is not waiting out of its preemption, if it has one. `item` is None if it was deleted."""
        actuator = self._actuator
        ongoing = actuator.table.find_by_member(uid)
        if ongoing is None:
            return

        actuator.table.remove_member(uid)
        ongoing.waiting.discard(uid)
        is_scheduled = item is not None and item.assigned
        if is_scheduled:
            ongoing.has_scheduled_member = True

        if not ongoing.waiting:
            why = "it was scheduled" if ongoing.has_scheduled_member else "it no longer waits"
            actuator.end(ongoing, why, "cancelled")
        elif not is_scheduled:
            # The member's replacement would have no nomination. The next plan awaits the same victims.
            actuator.end(ongoing, "a member no longer waits", "cancelled")
            actuator.wake(ongoing.uid)

    def _forget_deleted_group(self, uid: str) -> None:
        self._limits.forget(uid)
        self._actuator.note_planned(uid)
        if ongoing := self._actuator.ongoing.get(uid):
            self._actuator.end(ongoing, "its group was deleted", "cancelled")

    def _end_preemptions_on(self, removed_candidates: set[str]) -> None:
        for ongoing in list(self._actuator.ongoing.values()):
            if any(member.candidate in removed_candidates for member in ongoing.waiting_members()):
                self._actuator.end(ongoing, "its nominated place is gone", "cancelled")
                self._actuator.wake(ongoing.uid)


def _may_cost_a_place(change: Update) -> bool:
    before = change.before
    after = change.after
    # No event reports that an item has grown.
    if before is not None and after is not None and before.requests != after.requests:
        return True
    return any(event.change not in _HARMLESS for event in change.events)

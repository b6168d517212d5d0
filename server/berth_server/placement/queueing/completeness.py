"""Checks cheaply whether a tree of groups is incomplete, so that its entry can wait without an attempt.

A tree is incomplete if a parent group is missing, or if it has too few members, such as a gang with 3 of its 4 Pods.
It also counts as incomplete for a few seconds while its members change one at a time, because they should be decided
together. There are two such cases:

- Scheduling gates are removed from one Pod at a time.
- An operator, like every controller of Pods other than a Job, creates and deletes one Pod at a time.
"""

from collections.abc import Callable
from typing import Final, NamedTuple

from berth_server.groups.model.assembly import (
    Count,
    IncompleteReason,
    IncompleteTree,
    UpperBound,
    describe_missing_members,
    members_below,
    root_of,
)
from berth_server.groups.model.faults import fault_of
from berth_server.groups.model.forgone import has_non_job_controller
from berth_server.groups.model.headcount import next_wave
from berth_server.groups.model.relatives import leaves_below
from berth_server.groups.model.waves import most_done
from berth_server.objects.group import Group
from berth_server.objects.item import Item, Stage, is_waiting
from berth_server.placement.context.reader import Reader
from berth_server.placement.context.timers import Timers
from berth_server.placement.queueing.waiting_members import PodGroupName, WaitingMembers

RELEASE_SECONDS: Final = 2.0
"""After a member's scheduling gates are removed, its tree waits this long for the other gated members to follow."""
ARRIVAL_SECONDS: Final = 3.0
"""A wave (the members that must start at once) that may still grow waits until none has changed for this long."""


class WhyIncomplete(NamedTuple):
    """What the queue and the members' status say about an incomplete tree."""

    reason: str
    message: str


class TreeCompleteness:
    """Says why a tree is incomplete, and times the two short waits. A tree is identified by its topmost group."""

    def __init__(
        self,
        reader: Reader,
        timers: Timers,
        waiting: "WaitingMembers",
        *,
        on_gate_wait_end: Callable[[str], None],
        on_arrival_wait_end: Callable[[PodGroupName], None],
    ) -> None:
        self._state = reader.state
        self._clock = reader.clock
        self._waiting = waiting
        self._gate_waits = timers.deadlines(on_gate_wait_end)
        """For each tree whose gates are being removed, when it stops waiting for the rest."""
        self._arrival_waits = timers.deadlines(on_arrival_wait_end)
        """For each PodGroup whose operator is creating or deleting Pods, when it is taken to have finished."""

    # --- the short waits --------------------------------------------------------------------------------------------

    def start_gate_wait(self, topmost_uid: str) -> None:
        """Make a tree wait up to RELEASE_SECONDS for the gates of its other members to be removed."""
        self._gate_waits.set(topmost_uid, self._clock.monotonic() + RELEASE_SECONDS)

    def cancel_gate_wait(self, topmost_uid: str) -> None:
        """Stop waiting for the gates of a tree's members."""
        self._gate_waits.cancel(topmost_uid)

    def note_member_change(self, before: Item | None, after: Item | None) -> None:
        """If an operator's Pod has joined or left a PodGroup, note that more may follow within ARRIVAL_SECONDS."""
        if _group_if_live(before) == _group_if_live(after):
            return
        for item in (before, after):
            if item is None or not item.group or not has_non_job_controller(item):
                continue
            name = (item.namespace, item.group)
            # Only a waiting member extends the wait. Running members that keep ending must not extend it forever.
            if is_waiting(item) or name not in self._arrival_waits:
                self._arrival_waits.set(name, self._clock.monotonic() + ARRIVAL_SECONDS)

    # --- the check --------------------------------------------------------------------------------------------------

    def why_incomplete(self, topmost: Group) -> WhyIncomplete | None:
        """Return why the tree is incomplete, or None if it is worth an attempt."""
        root = root_of(self._state, topmost)
        if isinstance(root, IncompleteTree):  # a parent is missing, or Berth cannot honour a declared gang
            return WhyIncomplete(root.why.value, root.message)

        if topmost.uid in self._gate_waits:
            gated = self._first_gated_member(topmost)
            if gated is not None:
                message = f"{gated.title} has scheduling gates, which may be removed next"
                return WhyIncomplete(IncompleteReason.GATED.value, message)
            self.cancel_gate_wait(topmost.uid)

        is_too_deep_or_cyclic = root is not topmost  # in any other tree, the topmost group is the root
        if is_too_deep_or_cyclic or fault_of(self._state, topmost):
            return None  # the tree is invalid, which its attempt reports
        lack_of_members = describe_missing_members(self._state, topmost, self._count_members)
        if not lack_of_members:
            lack_of_members = self._why_more_may_arrive(topmost)
        if lack_of_members:
            return WhyIncomplete(IncompleteReason.WAITING_FOR_MEMBERS.value, lack_of_members)
        return None

    def _first_gated_member(self, topmost: Group) -> Item | None:
        for uid in members_below(self._state, topmost):
            member = self._state.items[uid]
            if member.gates:
                return member
        return None

    def _count_members(self, leaf: Group) -> Count:
        """Count what a PodGroup has toward its minimum. The count may be too high, but is never too low."""
        # This needs no pass over the members. Those that have succeeded may count even after their deletion.
        existing_or_done = self._state.groups.size(leaf) + most_done(self._state, leaf)
        if existing_or_done < leaf.minimum and self._may_have_absent_members(leaf):
            return next_wave(self._state, leaf)  # the slow, exact count, which includes the forgone members
        return UpperBound(existing_or_done)

    def _may_have_absent_members(self, leaf: Group) -> bool:
        """Whether the gang may have started, and then been scaled down by an operator.

        The members that nobody will create then count toward the minimum as if they were there. For example, a gang
        of 4 that was scaled down to 2 loses a Pod. Its replacement must not wait for two more.
        """
        waiting_uids = self._waiting.uids_in(leaf)
        waits_in_part = 0 < len(waiting_uids) < self._state.groups.size(leaf)
        return waits_in_part and all(has_non_job_controller(self._state.items[uid]) for uid in waiting_uids)

    def _why_more_may_arrive(self, topmost: Group) -> str:
        """Return a message if a part of a wave could start while the rest is being created, or else ""."""
        for leaf in leaves_below(self._state, topmost):
            has_just_changed = (leaf.namespace, leaf.name) in self._arrival_waits
            if not leaf.gang or not has_just_changed or not self._waiting.uids_in(leaf):
                continue
            if next_wave(self._state, leaf).may_grow(leaf.minimum):
                return f"the members of {leaf.title} have just changed, so it waits {ARRIVAL_SECONDS:.0f} s for more"
        return ""


def _group_if_live(item: Item | None) -> str | None:
    """Return the PodGroup of a member that has not ended and is not being deleted."""
    if item is None or item.stage is Stage.TERMINAL or item.terminating:
        return None
    return item.group

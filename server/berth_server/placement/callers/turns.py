"""Keeps a caller's turn in the queue, from its first WaitForReservation until it is served or has gone.

While a caller has a turn, the driver's attempts reserve for it. The turn outlasts a single call:

    open call ──the call ends unserved──▶ between calls ──RETURN_SECONDS pass──▶ gone
        ▲                                      │
        └─────────the call is repeated─────────┘

Between two calls, the caller's entry keeps its position and all capacity that was freed or kept for it, but evicts
nobody. That bridges a broken connection, a change of leader, and the gap between two short waits. A caller that gives
up is gone at once.

Only an entry with the label `berth.dev/placed-by` waits for its caller to come back, except after `expect_repeat`.
While such an entry has no turn, the status of its items ends with the words NO_CALLER, from which a new leader knows
whom to expect. `wait_for_reservation` handles the calls themselves.
"""

from collections.abc import Sequence
from typing import Final

from berth_server.api.requests import ExistingItem, ReleaseGroupRequest, ReleaseRequest
from berth_server.groups.model.outcome import Placed
from berth_server.kinds.pod.writes import shows_rejection
from berth_server.objects.item import Item, is_waiting
from berth_server.objects.stored_texts import says_no_caller
from berth_server.placement.callers.restore import RETURN_SECONDS
from berth_server.placement.callers.wait_subjects import WaitSubjects
from berth_server.placement.context.parts import ContextParts
from berth_server.placement.context.updates import Update
from berth_server.placement.context.waiters import Waiter
from berth_server.placement.cycle.left_to_callers import keep_places, placers_of
from berth_server.placement.groups.holds import GroupHolds
from berth_server.placement.groups.trees import Trees
from berth_server.placement.preemption.parts import PreemptionParts
from berth_server.placement.queueing.group_entries import GroupEntries
from berth_server.placement.status.reporter import PendingStatusReporter
from berth_server.state.kept_places import retry_key
from berth_server.state.reservation_records import End, Reservation

UNKNOWN_OWNER: Final = ""
"""The owner of a turn that began at the previous leader, until its caller has found this one."""


def may_be_turn_of(turn: Waiter, owner: str) -> bool:
    """Whether a turn is this owner's, or its owner is not known."""
    return turn.owner in {owner, UNKNOWN_OWNER}


class Turns:
    """The only writer of `Reader.waiters`. Each `uid` is that of a queue entry: an item, or the root of a tree."""

    def __init__(
        self,
        context: ContextParts,
        holds: GroupHolds,
        entries: GroupEntries,
        reporter: PendingStatusReporter,
        preemption: PreemptionParts,
    ) -> None:
        self._context = context
        self._reader = context.reader
        self._reservations = context.reservations
        self._waiters = context.reader.waiters
        self._trees = Trees(context.reader)
        self._holds = holds
        self._entries = entries
        self._reporter = reporter
        self._preemption = preemption
        self._return_deadlines = context.timers.deadlines(self.end)
        """For each expected caller: when its turn ends, unless it has come back."""

    # --- the life of a turn ---------------------------------------------------------------------------------------

    def begin(self, uid: str, waiter: Waiter) -> None:
        """Start a turn, or continue the one that the entry has."""
        is_new_turn = uid not in self._waiters
        self._waiters.with_open_call[uid] = waiter
        self._waiters.between_calls.pop(uid, None)
        self._return_deadlines.cancel(uid)

        self.remember_member(uid, waiter.member)
        if is_new_turn:
            self._update_statuses(uid)
        self._entries.retry_now(uid)

    def interrupt(self, uid: str) -> None:
        """Handle a call that has ended unserved: expect its caller back, and keep the places that it has won.

        If the entry has no label, the turn ends instead, and the driver places the entry.
        """
        if not self._has_placed_by_label(uid):
            self.end(uid)
            return
        waiter = self._waiters.with_open_call.pop(uid)
        self._expect_back(uid, waiter)

        undelivered = self._undelivered_reservations(waiter)
        reserved_places = [Placed(reservation.item, reservation.candidate.uid) for reservation in undelivered]
        preempted_places = self._call_off_evictions(uid)

        # Replace the reservations by kept places, which keep equal and lower priorities out until the caller is due
        # back.
        keep_places(self._context, reserved_places or preempted_places, waiter.back_by)
        self._reservations.drop_all(undelivered, End.RELEASED)

    def expect_repeat(self, uid: str) -> bool:
        """Keep a caller's turn while its call returns to report a new reason for the wait.

        The turn is kept even if the item lacks the label `berth.dev/placed-by`.

        Return False if the call must stay open, because evictions are being sent for it.
        """
        preemption = self._preemption.ongoing(uid)
        if preemption is not None and preemption.is_writing:
            return False
        self._expect_back(uid, self._waiters.with_open_call.pop(uid))
        return True

    def end_served(self, uid: str) -> None:
        """End a turn whose caller has got its reservations."""
        del self._waiters.with_open_call[uid]
        self._preemption.end(uid, why="it is reserved for its caller", result="scheduled")
        self._free_kept_capacity(uid)
        self._update_statuses(uid)  # a gang may have more members than were reserved

    def end(self, uid: str) -> None:
        """End a turn unserved. Unless the driver may place the entry, nothing more is evicted or kept for it."""
        waiter = self._waiters.with_open_call.pop(uid, None)
        if waiter is None:
            waiter = self._waiters.between_calls.pop(uid)
        self._return_deadlines.cancel(uid)

        self._reservations.drop_all(self._undelivered_reservations(waiter), End.RELEASED)
        if self._has_placed_by_label(uid):
            self._preemption.end(uid, why="its caller no longer waits", result="cancelled")
            self._free_kept_capacity(uid)

        self._update_statuses(uid)
        self._forget_member(uid)
        self._entries.retry_now(uid)

    def _expect_back(self, uid: str, waiter: Waiter) -> None:
        waiter.back_by = self._reader.clock.monotonic() + RETURN_SECONDS
        self._waiters.between_calls[uid] = waiter
        self._return_deadlines.set(uid, waiter.back_by)

    def _undelivered_reservations(self, waiter: Waiter) -> list[Reservation]:
        """Return what an attempt has reserved just before the call ended. The caller has never learnt of it."""
        existing = [reservation for reservation in waiter.reserved if self._reservations.get(reservation.id)]
        # A reservation can be taken back only if no bind has been sent for it or its tree.
        return [reservation for reservation in existing if self._reservations.is_revocable(reservation)]

    def _call_off_evictions(self, uid: str) -> list[Placed]:
        """End the entry's preemption if it is still sending its writes, and return the places that it had chosen.

        The capacity that its earlier evictions free in those places should stay the caller's.
        """
        preemption = self._preemption.ongoing(uid)
        if preemption is None or not preemption.is_writing:
            return []
        places = list(preemption.plan.placed)
        self._preemption.end(uid, why="its caller has no call open", result="cancelled")
        self._entries.retry_now(uid)
        return places

    def _free_kept_capacity(self, uid: str) -> None:
        """End the entry's standing reservation, and free the places that were kept between two calls."""
        state = self._reader.state
        standing = state.kept_places.standing(uid)
        if standing is not None:
            state.remove_related(standing.related.key)
        for item in self._waiting_items(uid):
            state.remove_related(retry_key(item))
        self._context.ingest.flush_events()

    # --- the words NO_CALLER in the status ------------------------------------------------------------------------

    def expect_callers(self) -> None:
        """Give callers time to reconnect after a change of leader.

        A new leader does not know who was waiting. It assumes a caller for each labelled entry whose status shows a
        rejection without the words NO_CALLER.
        """
        for uid in self._entries_of_rejected_items():
            if not self._has_placed_by_label(uid) or uid in self._waiters:
                continue
            if not self._status_says_no_caller(uid):
                self._expect_back(uid, Waiter(UNKNOWN_OWNER))
                self._update_statuses(uid)

    def _entries_of_rejected_items(self) -> list[str]:
        """Return, without duplicates, the entries of the waiting items whose status shows a rejection."""
        waiting = [item for item in self._reader.state.items.values() if is_waiting(item)]
        uids = [self._entries.entry_uid_of(item) for item in waiting if shows_rejection(item)]
        return list(dict.fromkeys(uids))

    def _status_says_no_caller(self, uid: str) -> bool:
        """Whether the status of all rejected, labelled items of an entry ends with NO_CALLER.

        One item is not enough, because a leader may have crashed halfway through the writes for a gang.
        """
        labelled = [item for item in self._waiting_items(uid) if self._trees.is_labelled(item)]
        rejected = [item for item in labelled if shows_rejection(item)]
        if not rejected:
            return False
        return all(says_no_caller(item.message) for item in rejected)

    def _update_statuses(self, uid: str) -> None:
        """Add or remove the words NO_CALLER in the status of the entry's items."""
        for item in self._waiting_items(uid):
            self._reporter.correct_no_caller_ending(item)

    def updated(self, change: Update) -> None:
        """Correct a status that was on its way when a turn began or ended. Subscribe this to `Ingest`."""
        if change.after is not None:
            self._reporter.correct_no_caller_ending(change.after)

    def reservation_ended(self, reservation: Reservation) -> None:
        """Handle the end of a caller's reservation.

        A brief reservation is never written to the status, which then still lacks NO_CALLER from the time of the wait.
        """
        item = self._reader.state.items.get(reservation.item.uid)
        if item is not None:
            self._reporter.correct_no_caller_ending(item)
        self._forget_member(reservation.group)

    # --- the member by which a caller names a tree ----------------------------------------------------------------

    def remember_member(self, uid: str, member: Item | None) -> None:
        """Remember the member by which a caller has named the tree that it waits for or holds.

        A Job may replace that Pod, and the caller must still be able to bind or release the tree by the Pod's name.
        """
        if member is None:
            return
        if uid in self._waiters or self._reservations.of_group(uid):
            self._waiters.named_by[uid] = member

    def _forget_member(self, uid: str) -> None:
        """Undo `remember_member`, unless the caller may still need that name."""
        member = self._waiters.named_by.get(uid)
        if member is None or uid in self._waiters:
            return
        # A BindGroup that has failed for some members is repeated under the same name. If the member still exists, the
        # state can resolve that name by itself.
        is_deleted = member.uid not in self._reader.state.items
        if is_deleted and self._has_unbound_members(uid):
            return
        del self._waiters.named_by[uid]

    def _has_unbound_members(self, root_uid: str) -> bool:
        root = self._reader.state.groups.get(root_uid)
        return root is not None and bool(self._holds.unbound(root))

    # --- entries -----------------------------------------------------------------------------------------------------

    def _waiting_items(self, uid: str) -> Sequence[Item]:
        """Return the waiting members of a tree, or else the entry's item."""
        state = self._reader.state
        root = state.groups.get(uid)
        if root is not None:
            return [item for item in self._holds.members(root) if is_waiting(item)]
        if uid in state.items:
            return [state.items[uid]]
        return []

    def _has_placed_by_label(self, uid: str) -> bool:
        """Whether the entry has the label that makes the driver leave it alone while no caller waits for it.

        For a tree, a label on any group or waiting member is enough. `Trees.is_labelled` asks only about one item and
        the groups above it.
        """
        root = self._reader.state.groups.get(uid)
        groups = list(self._trees.below(root)) if root else []
        label_values = placers_of([*groups, *self._waiting_items(uid)])
        return bool(label_values)


class CallerRelease:
    """Implements ReleaseGroup, and the part of Release that concerns the turn.

    A caller that cancels its WaitForReservation cannot know whether a reservation was made at the last moment. So
    Release by item and ReleaseGroup end both: the caller's turn in the queue, and its reservations.
    """

    def __init__(self, context: ContextParts, holds: GroupHolds, subjects: WaitSubjects, turns: Turns) -> None:
        self._reader = context.reader
        self._reservations = context.reservations
        self._waiters = context.reader.waiters
        self._trees = Trees(context.reader)
        self._holds = holds
        self._subjects = subjects
        self._turns = turns

    async def give_up_item(self, request: ReleaseRequest, item_ref: ExistingItem) -> str:
        """End the owner's turn for an item. Return the ID of the owner's reservation for it, or "" if it has none."""
        item = self._reader.state.items.get(item_ref.uid)
        if item is None:
            return ""

        turn = self._waiters.get(item.uid)
        if turn is not None and turn.owner == UNKNOWN_OWNER and request.authorize:
            # A new leader does not know whose turn this is. So check the caller's rights in the namespace instead.
            await request.authorize(item.namespace)
        self._end_own_turn(item.uid, request.owner)

        reservation = self._reservations.of_item(item.uid)
        if reservation is None or reservation.owner != request.owner:
            return ""
        return reservation.id

    async def release_group(self, request: ReleaseGroupRequest) -> int:
        """End the owner's turn and hold for a tree, and return the number of released reservations.

        If gang executions overlap in one PodGroup, only the execution of the member that the request names is affected.
        """
        group = await self._trees.find(request.what, request.read)
        root = self._trees.root(group)
        if root is None:
            return 0

        named_member = self._trees.member(request.what)
        turn = self._waiters.get(root.uid)
        if turn is not None and not self._subjects.is_for_other_execution(turn, named_member):
            self._end_own_turn(root.uid, request.owner)

        # `of_others` is the right to release the hold of any owner.
        required_owner = None if request.of_others else request.owner
        return self._holds.release(root, required_owner, named_member)

    def _end_own_turn(self, uid: str, owner: str) -> None:
        turn = self._waiters.get(uid)
        if turn is not None and may_be_turn_of(turn, owner):
            self._turns.end(uid)
            turn.time_out()  # the cancellation of its call may arrive later

"""Keeps a caller's *turn* in the queue, from its first WaitForReservation until it is served or has gone.

While a caller has a turn, the driver's attempts reserve for it. The caller is *present* while its call is open:

    present ──the call ends unserved──▶ expected ──RETURN_SECONDS pass──▶ gone
       ▲                                    │
       └────────the call is repeated────────┘

While a caller is *expected*, its key keeps its position and all capacity that was freed or kept for it, but evicts
nobody. That bridges a broken connection, a change of leader, and the gap between two short waits. A caller that gives
up is gone at once.

Only a key with the label `berth.dev/placed-by` waits for its caller to come back. While such a key has no turn, the
status of its items ends with the words NO_CALLER, from which a new leader knows whom to expect. `line` handles the
calls themselves.
"""

from collections.abc import Sequence
from dataclasses import InitVar, dataclass

from berth_server.groups.model.outcome import Placed
from berth_server.kinds.pod.writes import shows_rejection
from berth_server.objects.conditions import NO_CALLER
from berth_server.objects.item import Item, is_waiting
from berth_server.placement.callers.inheritance import RETURN_SECONDS
from berth_server.placement.context.ingest import Update
from berth_server.placement.context.parts import ContextParts
from berth_server.placement.context.waiters import Waiter
from berth_server.placement.cycle.left_to_callers import keep_places, placers_of
from berth_server.placement.groups.holds import GroupHolds
from berth_server.placement.groups.trees import Trees
from berth_server.placement.preemption.parts import PreemptionParts
from berth_server.placement.queueing.group_keys import GroupKeys
from berth_server.placement.status.reporter import Reporter
from berth_server.state.holds import Hold
from berth_server.state.reservations import End, Reservation


@dataclass(eq=False)
class Turns:
    """The only writer of `Reader.waiters`. Each `uid` is that of a queue key: an item, or the root of a tree."""

    context: InitVar[ContextParts]
    _holds: GroupHolds
    _keys: GroupKeys
    _reporter: Reporter
    _preemption: PreemptionParts

    def __post_init__(self, context: ContextParts) -> None:
        self._context = context
        self._reader = context.reader
        self._reservations = context.reservations
        self._waiters = context.reader.waiters
        self._trees = Trees(context.reader)
        self._returns = context.timers.deadlines(self.end)
        """For each expected caller: when its turn ends, unless it has come back."""

    def begin(self, uid: str, waiter: Waiter) -> None:
        """Start a turn, or continue the one that the key has."""
        is_new = uid not in self._waiters
        self._waiters.present[uid] = waiter
        self._waiters.expected.pop(uid, None)
        self._returns.cancel(uid)
        self.remember_member(uid, waiter.member)
        if is_new:
            self._show_turn(uid)
        self._activate(uid)

    def served(self, uid: str) -> None:
        """End a turn whose caller has got its reservations."""
        del self._waiters.present[uid]
        self._free_capacity(uid, "it is reserved for its caller", "scheduled")
        self._show_turn(uid)  # a gang may have more members than were reserved

    def interrupted(self, uid: str) -> None:
        """Handle a call that has ended unserved: expect its caller back, and keep the places that it has won.

        If the key has no label, the turn ends instead, and the driver places the key.
        """
        if not self._is_left_to_caller(uid):
            self.end(uid)
            return
        waiter = self._waiters.present.pop(uid)
        self._expect(uid, waiter)
        undelivered = self._undelivered(waiter)
        places = [Placed(held.item, held.candidate.uid) for held in undelivered]
        ongoing = self._preemption.ongoing(uid)
        if ongoing is not None and ongoing.is_writing:  # a preemption for this key is still sending its writes
            # Call off the evictions that are still to come. What the earlier ones free stays the caller's.
            places = places or list(ongoing.plan.placed)
            self._preemption.end(uid, "its caller has no call open", "cancelled")
            self._activate(uid)
        # Replace the reservations by holds, which keep equal and lower priorities out until the caller is due back.
        keep_places(self._context, places, waiter.back_by)
        self._reservations.drop_all(undelivered, End.RELEASED)

    def end(self, uid: str) -> None:
        """End a turn unserved. Unless the driver may place the key, nothing more is evicted or kept for it."""
        waiter = self._waiters.present.pop(uid, None) or self._waiters.expected.pop(uid)
        self._returns.cancel(uid)
        self._reservations.drop_all(self._undelivered(waiter), End.RELEASED)
        if self._is_left_to_caller(uid):
            self._free_capacity(uid, "its caller no longer waits", "cancelled")
        self._show_turn(uid)
        self._forget_name(uid)
        self._activate(uid)

    def expect_callers(self) -> None:
        """Give callers time to reconnect after a change of leader.

        A new leader does not know who was waiting. It assumes a caller for each labelled key whose status shows a
        rejection without the words NO_CALLER.
        """
        waiting = filter(is_waiting, self._reader.state.items.values())
        rejected = filter(shows_rejection, waiting)
        for uid in filter(self._is_left_to_caller, dict.fromkeys(map(self._keys.key_of, rejected))):
            if uid not in self._waiters and not self._shows_no_caller(uid):
                self._expect(uid, Waiter())  # its owner is not known
                self._show_turn(uid)

    def _shows_no_caller(self, uid: str) -> bool:
        """Whether the status of all rejected, labelled items of a key ends with NO_CALLER.

        One item is not enough, because a leader may have crashed halfway through the writes for a gang.
        """
        labelled = filter(self._trees.is_labelled, self._waiting_items(uid))
        marks = [item.message.endswith(NO_CALLER) for item in labelled if shows_rejection(item)]
        return bool(marks) and all(marks)

    def _show_turn(self, uid: str) -> None:
        """Add or remove the words NO_CALLER in the status of the key's items."""
        for item in self._waiting_items(uid):
            self._reporter.correct_turn(item)

    def remember_member(self, uid: str, member: Item | None) -> None:
        """Remember the member by which a caller has named the tree that it waits for or holds."""
        if member is not None and (uid in self._waiters or self._reservations.of_group(uid)):
            self._waiters.named_by[uid] = member

    def updated(self, change: Update) -> None:
        """Correct a status that was on its way when a turn began or ended. Subscribe this to `Ingest`."""
        if change.after is not None:
            self._reporter.correct_turn(change.after)

    def reservation_ended(self, reservation: Reservation) -> None:
        """Handle the end of a caller's reservation.

        A brief reservation is never written to the status, which then still lacks NO_CALLER from the time of the wait.
        """
        if item := self._reader.state.items.get(reservation.item.uid):
            self._reporter.correct_turn(item)
        self._forget_name(reservation.group)

    def _expect(self, uid: str, waiter: Waiter) -> None:
        waiter.back_by = self._reader.clock.monotonic() + RETURN_SECONDS
        self._waiters.expected[uid] = waiter
        self._returns.set(uid, waiter.back_by)

    def _undelivered(self, waiter: Waiter) -> list[Reservation]:
        """Return what an attempt has reserved just before the call ended. The caller has never learnt of it."""
        existing = (held for held in waiter.reserved if self._reservations.get(held.id))
        # A reservation can be taken back only if no bind has been sent for it or its tree.
        return list(filter(self._reservations.is_revocable, existing))

    def _free_capacity(self, uid: str, why: str, result: str) -> None:
        """End the key's preemption, its standing reservation and the places that were kept between two calls.

        `why` and `result` are for the preemption's message and metric.
        """
        state = self._reader.state
        self._preemption.end(uid, why, result)
        if standing := state.holds.standing(uid):
            state.remove_related(standing.related.key)
        for item in self._waiting_items(uid):
            # The key of a hold does not depend on its candidate, so any name will do.
            state.remove_related(Hold("").related(item).key)
        self._context.ingest.flush_events()

    def _forget_name(self, uid: str) -> None:
        """Forget the member by which a caller has named a tree, unless the caller may still need that name."""
        member = self._waiters.named_by.get(uid)
        if member is None or uid in self._waiters:
            return
        state = self._reader.state
        root = state.groups.get(uid)
        # A BindGroup that has failed for some members is repeated under the same name.
        is_deleted = member.uid not in state.items  # otherwise the state can still resolve the name
        is_still_needed = is_deleted and root is not None and self._holds.unbound(root)
        if not is_still_needed:
            del self._waiters.named_by[uid]

    def _activate(self, uid: str) -> None:
        """Have the queue try the key at once, whatever backoff it had."""
        self._context.queue.activate(uid, self._reader.clock.monotonic(), reset=True)

    def _waiting_items(self, uid: str) -> Sequence[Item]:
        state = self._reader.state
        if root := state.groups.get(uid):
            return list(filter(is_waiting, self._holds.members(root)))
        return [state.items[uid]] if uid in state.items else []

    def _is_left_to_caller(self, uid: str) -> bool:
        """Whether the driver leaves the key alone while no caller waits for it.

        For a tree, a label on any group or waiting member is enough. `Trees.is_labelled` asks only about one item and
        the groups above it.
        """
        root = self._reader.state.groups.get(uid)
        groups = list(self._trees.below(root)) if root else []
        label_values = placers_of([*groups, *self._waiting_items(uid)])
        return bool(label_values)

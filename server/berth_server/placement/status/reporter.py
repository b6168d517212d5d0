"""Decides what the status of a pending item says, and when to write it: a message, a reason and a nomination.

An attempt reports why the item waits. The reporter remembers that as the *wanted* status, and schedules a write. When
the write is due, the reconciler calls `_desired`, which checks that the status is still true and still new.

Autoscalers and other components act on the condition's reason and generation, and on the nomination. So an item's first
message, and a change of those three, are *urgent*: they go before other texts, and wait only a second after the item's
last write. Any other message is written at most once a minute per item, and only if more than its numbers has changed.

A nomination (`nominatedNodeName`) changes in the table of holds at once, and its write is *owed* until it succeeds. A
nomination that cannot come true is withdrawn with the message that says why. If the item only waits for its group, the
nomination lasts for `GROUP_WAIT_SECONDS` first.

Items with equal scheduling inputs share one message, which the queue stores. The reporter fetches that message for one
item at a time, as the rate of messages allows, so the cost does not grow with the number of pending items.
"""

from collections import OrderedDict
from collections.abc import Callable, Iterable
from dataclasses import replace
from functools import partial
from math import inf
from typing import Final

from berth_server.framework.contracts import PluginError
from berth_server.framework.recheck import recheck
from berth_server.groups.model.assembly import IncompleteReason
from berth_server.kinds.pod.devices.reasons import WORDS, DeviceReason
from berth_server.kinds.pod.eligibility import why_declined
from berth_server.kinds.pod.model.objects import POD
from berth_server.kinds.pod.writes import RESERVED_BY_CALLER, shows_reason, shows_rejection
from berth_server.objects.conditions import NO_CALLER, SCHEDULER_ERROR, without_counts
from berth_server.objects.frozen import Frozen
from berth_server.objects.item import Item, Stage, is_waiting
from berth_server.placement.context.ingest import Ingest
from berth_server.placement.context.reader import Reader
from berth_server.placement.context.telemetry import Telemetry
from berth_server.placement.groups.trees import Trees
from berth_server.placement.status.victim_note import note_in, without_note
from berth_server.placement.writes.dispatcher import Lane
from berth_server.placement.writes.reconciler import Reconciler
from berth_server.placement.writes.requests import WriteRequest, note_item, ref_of
from berth_server.queue.pending import PendingQueue
from berth_server.state.cluster import ClusterState
from berth_server.state.holds import Hold, HoldCause
from berth_server.state.reservations import Reservations, State
from berth_server.state.trial import Trial

_WHAT: Final = "a status message"
"""With an item's UID, the key of its write in the reconciler. `_EXPIRY` is the same for the end of its nomination."""
WAITING_FOR_CLAIMS: Final = "WaitingForClaims"
"""The reason of a reserved item whose bind waits for its claims."""
_, _NO_CLAIM, _ = WORDS[DeviceReason.NOT_FOUND]
"""The words with which a message says that a ResourceClaim was not found."""
_WITHDRAWN: Final = Hold("", HoldCause.WITHDRAWN)
"""Stands in the table of holds for a nomination that has ended, but that the item's status may still show."""
NOTE_PAUSE_SECONDS: Final = 60.0
"""The least time between two messages of an item. An urgent message waits only _URGENT_PAUSE_SECONDS."""
_URGENT_PAUSE_SECONDS: Final = 1.0
_EXPIRY: Final = "the end of a nomination"
GROUP_WAIT_SECONDS: Final = 60.0
"""How long a member keeps its nomination while its tree is incomplete.

A controller creates the Pods and groups of a tree in any order, so a nominated Pod may be seen before its PodGroup. But
a nomination keeps capacity from other Pods, and the PodGroup may never come.
"""
_WAITS_FOR_GROUP: Final = frozenset(
    reason.value
    for reason in (IncompleteReason.GROUP_NOT_FOUND, IncompleteReason.WAITING_FOR_MEMBERS, IncompleteReason.GATED)
)


class _Waiting(Frozen):
    """Why an item waits. `reason` is empty if the filters rejected the item, so that more capacity may help."""

    message: str
    reason: str = ""
    decision_id: str = ""
    drains: bool = False
    """For a group member: whether items are terminating on a candidate to which a member of its tree is nominated."""
    is_owed: bool = False
    """Whether the nomination has changed, and must be written. The view cannot show whether the status has it."""


class Reporter:
    """Shows in the status of each pending item why it waits. No decision waits for these writes."""

    def __init__(
        self,
        reader: Reader,
        ingest: Ingest,
        reservations: Reservations,
        queue: PendingQueue,
        reconciler: Reconciler,
        telemetry: Telemetry,
        *,
        members: Callable[[str], Iterable[Item]],
    ) -> None:
        self._reader = reader
        self._trees = Trees(reader)
        self._ingest = ingest
        self._reservations = reservations
        self._queue = queue
        self._reconciler = reconciler
        self._telemetry = telemetry
        self._wanted: dict[str, _Waiting] = {}
        """The status that has yet to be written, by the item's UID."""
        self._noted_at: dict[str, float] = {}
        """When each item's last message was sent, in monotonic seconds, by UID."""
        self._members = members
        """Returns the pending members of a group tree, given the UID of its root."""
        self._unreported: OrderedDict[str, _Waiting] = OrderedDict()
        """The messages of group members and declined items that have yet to be reported, by UID."""

    @property
    def _has_unreported(self) -> bool:
        # A standby replica collects declined items, and reports them when it becomes the leader.
        return (bool(self._unreported) and self._reader.replica.leader) or self._queue.has_unreported

    def group_waits(self, uid: str, message: str, decision_id: str = "", reason: str = "") -> None:
        """Queue a message for the pending members of a tree. There may be thousands, so they are handled in batches."""
        members = list(self._members(uid))
        waiting = _Waiting(message, reason, decision_id, awaits_termination(self._reader.state, members))
        self._unreported.update((item.uid, waiting) for item in members)
        self.schedule_messages()

    def member_waits(self, uid: str, message: str, reason: str) -> None:
        """Replace the message that `group_waits` has just queued for a member."""
        if queued := self._unreported.get(uid):
            self._unreported[uid] = replace(queued, message=message, reason=reason, decision_id="")

    def paused(self, items: Iterable[Item], message: str) -> None:
        """Queue a message for items that are not tried, because the binds of their workload are failing."""
        waiting = _Waiting(message, SCHEDULER_ERROR)
        self._unreported.update((item.uid, waiting) for item in items if self._is_news(item, waiting))

    def not_queued(self, item: Item) -> None:
        """Queue a message for a Pod that names this scheduler but is declined, unless the Pod already shows it.

        Berth declines a Pod with the label `runtime`. No other scheduler takes that Pod, so its status must say why.
        """
        declined = why_declined(item, self._reader.kind(item))
        if declined is None:
            return
        reason, message = declined
        waiting = _Waiting(message, reason)
        if self._is_news(item, waiting):
            self._unreported[item.uid] = waiting
            self.schedule_messages()

    def schedule_messages(self) -> None:
        """Schedule the next report of a queued or shared message, if any item has yet to get one."""
        if self._has_unreported:
            # The key has no UID, because the next item is not known yet. Its message may be urgent, so use that lane.
            self._reconciler.reconcile((_WHAT, ""), self._report_next_shared, Lane.CONDITION)

    def waits(self, item: Item, message: str, note: str = "", *, reason: str = "", decision_id: str = "") -> None:
        """Report why an item is pending, in an Event and in its status.

        `note` overrides the Event's text. `reason` is empty if the filters rejected the item.
        """
        self._report(item, _Waiting(message, reason, decision_id), note)

    def _report(self, item: Item, waiting: _Waiting, note: str = "") -> None:
        if self._is_callers(item.uid):
            return  # the item is reserved for a caller, so it does not wait for a place
        self._telemetry.recorder.record(
            ref_of(item), "FailedScheduling", note or waiting.message, decision_id=waiting.decision_id
        )
        if self._reader.state.holds.is_preempting(item.uid):
            return  # the preemption writes the item's status
        self._time_nomination(item, waiting)
        if self._ends_nomination(item, waiting):
            self.withdraw(item.uid, waiting.message, waiting.reason)
            return
        waiting = replace(waiting, is_owed=self._is_owed(item.uid))
        if item.stage is Stage.PENDING and self._is_news(item, waiting):
            self._wanted[item.uid] = waiting
            self._schedule_write(item)
        else:
            self._drop(item.uid)

    def _is_news(self, item: Item, waiting: _Waiting) -> bool:
        """Whether `waiting` differs enough from the item's status to be written."""
        return not same_reasons(item.message, self._text(item, waiting)) or self._is_urgent(item, waiting)

    def _is_urgent(self, item: Item, waiting: _Waiting) -> bool:
        """Whether the change matters to other components, so that it must not wait for NOTE_PAUSE_SECONDS."""
        is_first = bool(waiting.message) and not item.message
        has_new_reason = not shows_reason(item, waiting.reason)
        # The ending NO_CALLER tells a new leader that no caller waits in line for the item.
        has_new_turn = item.message.endswith(NO_CALLER) != self._text(item, waiting).endswith(NO_CALLER)
        rules_out_nomination = bool(item.nominated and waiting.reason) and waiting.reason not in _WAITS_FOR_GROUP
        # A claim from a template follows its Pod within moments. "Not found" must not then stay for a minute.
        has_found_claim = _NO_CLAIM in item.message and _NO_CLAIM not in waiting.message
        return is_first or has_new_reason or has_new_turn or waiting.is_owed or rules_out_nomination or has_found_claim

    def _text(self, item: Item, waiting: _Waiting) -> str:
        """Return the message for the item's status.

        The rejection of an item that is left to a caller gets an ending, which a new leader reads. That is NO_CALLER if
        no caller waits in line, and otherwise the note about its victims, if there is one: see `victim_note`.
        """
        # A Pod's status shows a rejection only with an empty reason. For a Run, any message counts as one.
        will_show_rejection = bool(waiting.message) and (not waiting.reason or item.kind != POD)
        if not will_show_rejection:
            return waiting.message
        if self._lacks_caller(item):
            return without_note(waiting.message) + NO_CALLER
        if item.uid not in self._reader.waiters:
            return waiting.message
        note = note_in(waiting.message) or note_in(item.message)
        return without_note(waiting.message) + str(note or "")

    def _lacks_caller(self, item: Item) -> bool:
        """Whether a label leaves the item to a caller, and no caller has a turn in line for it."""
        if not self._trees.is_labelled(item):
            return False
        root = self._trees.root_of_member(item) if item.group else None
        return (root or item).uid not in self._reader.waiters

    def correct_turn(self, item: Item) -> None:
        """Add or remove the ending NO_CALLER in the status of a rejected item, after its caller has left or come."""
        reader = self._reader
        if not item.message or item.message.endswith(NO_CALLER) == self._lacks_caller(item):
            return  # there is no message, or its ending is right
        is_ours = reader.replica.leader and reader.kind(item).eligibility.is_ours(item)
        if not is_ours or not shows_rejection(item):
            return
        if reader.state.holds.is_preempting(item.uid):
            return  # the preemption writes the item's status
        waiting = self._wanted.get(item.uid) or _Waiting(item.message.removesuffix(NO_CALLER))
        if is_waiting(item) and self._is_true(item, waiting):
            # `_written` compares by identity. With a copy, the end of a write in flight, which has the old words, does
            # not count as the end of this one.
            self._wanted[item.uid] = replace(waiting)
            self._schedule_write(item)

    def _ends_nomination(self, item: Item, waiting: _Waiting) -> bool:
        """Whether the item has a nomination that can no longer come true.

        After a rejection by the filters, a nomination stays only while terminating items are freeing its place.
        """
        if not item.nominated:
            return False
        if waiting.reason:
            return waiting.reason not in _WAITS_FOR_GROUP
        is_being_freed = waiting.drains if item.group else fits_after_termination(self._reader, item)
        return not is_being_freed

    def _time_nomination(self, item: Item, waiting: _Waiting) -> None:
        """Schedule the end of a nomination that waits for a group. A later message does not postpone that end."""
        key = (_EXPIRY, item.uid)
        if item.nominated and waiting.reason in _WAITS_FOR_GROUP:
            expire = partial(self._expire_nomination, item.uid, waiting)
            self._reconciler.reconcile(key, expire, Lane.URGENT, GROUP_WAIT_SECONDS)
        else:
            self._reconciler.forget(key)

    def _expire_nomination(self, uid: str, waiting: _Waiting) -> None:
        state = self._reader.state
        # The tree may have become complete since the message. A reservation or a preemption then owns the nomination.
        if uid not in state.reserved and not state.holds.is_preempting(uid):
            self.withdraw(uid, waiting.message, waiting.reason)

    def forget(self, uid: str) -> None:
        """Forget an item that is no longer pending."""
        self._drop(uid)
        self._reconciler.forget((_EXPIRY, uid))
        self._noted_at.pop(uid, None)
        self._unreported.pop(uid, None)

    def _report_next_shared(self) -> None:
        """Report one queued message, or else one message that a class of the queue shares, and schedule the next."""
        state = self._reader.state
        if self._unreported and self._reader.replica.leader:
            uid, waiting = self._unreported.popitem(last=False)
            if uid in state.items and uid not in state.reserved:
                self._report(state.items[uid], waiting)
        elif self._queue.has_unreported and (unreported := self._queue.take_unreported()) is not None:
            uid, message = unreported
            if uid in state.items:
                self.waits(state.items[uid], message)
            else:
                self.group_waits(uid, message)
        self.schedule_messages()

    # --- nominations ----------------------------------------------------------------------------------------------

    def nominate(self, uid: str, candidate: str, message: str) -> None:
        """Hold a candidate for a preemptor at once. Nothing is written until `confirm` or `withdraw`."""
        self._put(uid, Hold(candidate, HoldCause.PREEMPTION), message)

    async def confirm(self, uid: str) -> bool:
        """Write a preemptor's nomination, unless it is written already. Return False if that must be tried again.

        The write is conditional, so its success proves that the item still exists as the state shows it.
        """
        await self._reconciler.confirm((_WHAT, uid), partial(self._desired, uid))
        # An item that is being bound needs no nomination, unless its bind fails.
        return not self._is_owed(uid) or uid in self._reader.state.reserved

    def owed(self) -> list[str]:
        """Return the UIDs of the items whose status lacks a change of their nomination, except preemptors."""
        holds = self._reader.state.holds
        return [
            uid for uid in self._wanted if self._is_owed(uid) and not holds.is_preempting(uid) and self._desired(uid)
        ]

    def reserved(self, uid: str, candidate: str, message: str, reason: str) -> None:
        """Nominate a reserved item to its candidate, which autoscalers and the next leader respect."""
        cause = HoldCause.PREEMPTION if self._reader.state.holds.is_preempting(uid) else HoldCause.CLAIMS
        if item := self._put(uid, Hold(candidate, cause), message, reason):
            self._schedule_write(item)

    def withdraw(self, uid: str, message: str, reason: str = "") -> None:
        """End an item's nomination at once, if it has one, and write that in the background."""
        item = self._reader.state.items.get(uid)
        if item is None or not (item.nominated or self._is_owed(uid)):
            return
        if self._is_callers(uid):
            # Its preemption is over, but its status goes on showing its reservation.
            self._ingest.put_own(Hold(item.nominated, HoldCause.CLAIMS).related(item))
        elif self._put(uid, _WITHDRAWN, message, reason):
            self._reconciler.reconcile((_WHAT, uid), partial(self._desired, uid), Lane.URGENT)

    def _put(self, uid: str, hold: Hold, message: str, reason: str = "") -> Item | None:
        """Change an item's nomination in the table of holds, and return the item. Return None if it no longer waits."""
        item = self._reader.state.items.get(uid)
        if item is None or not is_waiting(item):
            return None
        self.forget(uid)
        self._wanted[uid] = _Waiting(message, reason, is_owed=True)
        self._ingest.put_own(hold.related(item))
        self._ingest.flush_events()
        return item

    def _is_callers(self, uid: str) -> bool:
        """Whether a caller, and not a driver, has reserved the item."""
        reservation = self._reservations.of_item(uid)
        return reservation is not None and reservation.is_callers

    def _is_owed(self, uid: str) -> bool:
        return uid in self._wanted and self._wanted[uid].is_owed

    # --- the write ------------------------------------------------------------------------------------------------

    def _drop(self, uid: str) -> None:
        """Cancel the item's unwritten status."""
        self._wanted.pop(uid, None)
        self._reconciler.forget((_WHAT, uid))

    def _schedule_write(self, item: Item) -> None:
        is_urgent = self._is_urgent(item, self._wanted[item.uid])
        lane, pause = (Lane.CONDITION, _URGENT_PAUSE_SECONDS) if is_urgent else (Lane.STATUS, NOTE_PAUSE_SECONDS)
        delay = self._noted_at.get(item.uid, -inf) + pause - self._reader.clock.monotonic()
        self._reconciler.reconcile((_WHAT, item.uid), partial(self._desired, item.uid), lane, delay)

    def _desired(self, uid: str) -> WriteRequest[int | None] | None:
        """Return the write that the item needs now, or None. The reconciler calls this before each try."""
        item = self._reader.state.items.get(uid)
        waiting = self._wanted.get(uid)
        if item is None or waiting is None:
            return None
        if not self._is_true(item, waiting) or not self._is_news(item, waiting):
            return None
        if not waiting.is_owed:  # the message that follows a nomination must not wait for it
            self._noted_at[uid] = self._reader.clock.monotonic()
        hold = self._reader.state.holds.nomination(item)
        patch = self._reader.kind(item).writes.waiting(
            self._text(item, waiting), waiting.reason, hold.candidate if hold else None
        )
        return note_item(item, patch).then(partial(self._written, uid, waiting))

    def _is_true(self, item: Item, waiting: _Waiting) -> bool:
        """Whether `waiting` still describes the item, which may have been reserved or bound since it was reported."""
        reservation = self._reservations.of_item(item.uid)
        if waiting.reason == WAITING_FOR_CLAIMS:
            return reservation is not None and reservation.state is State.PRE_BINDING
        if waiting.reason == RESERVED_BY_CALLER:
            return reservation is not None and reservation.state.is_unsent
        # A reserved item may be bound at any moment. If the bind fails, the next attempt reports again.
        return reservation is None and item.stage is Stage.PENDING

    def _written(self, uid: str, waiting: _Waiting, version: int | None) -> None:
        """Handle the end of a write. `version` is the item's resourceVersion after it."""
        if not version or self._wanted.get(uid) is not waiting:
            return  # nothing was written, or a newer status is wanted by now
        del self._wanted[uid]
        item = self._reader.state.items.get(uid)
        if item is not None and waiting.is_owed and self._reader.state.holds.nomination(item) == _WITHDRAWN:
            # The record hides the old nomination until the watch shows this version of the item.
            self._ingest.put_own(replace(_WITHDRAWN.related(item), version=version))


def same_reasons(written: str, message: str) -> bool:
    """Whether two messages are equal apart from their numbers."""
    return without_counts(written) == without_counts(message)


def fits_after_termination(reader: Reader, item: Item) -> bool:
    """Whether the item will fit on its nominated candidate once the terminating items there are gone."""
    leaving = _terminating(reader.state, item)
    if not leaving:
        return False
    candidate = reader.state.candidate_named(item.pool, item.nominated)
    assert candidate is not None, "something is terminating there"
    cycle = reader.new_cycle(item, "", Trial(reader.state, without=leaving))
    try:
        return recheck(reader.kind(item), cycle, candidate.uid) is None
    except PluginError:
        return False


def awaits_termination(state: ClusterState, members: Iterable[Item]) -> bool:
    """Whether an item is terminating on a candidate that one of the members is nominated to."""
    one_per_candidate = {member.nominated: member for member in members}.values()
    return any(_terminating(state, item) for item in one_per_candidate)


def _terminating(state: ClusterState, item: Item) -> list[str]:
    """Return the UIDs of the terminating items on the candidate to which `item` is nominated."""
    candidate = state.candidate_named(item.pool, item.nominated)
    if candidate is None or candidate.pool != item.pool:
        return []
    placed = (state.items.get(uid) for uid in state.occupancy.ledger.items_on(candidate.uid))
    return [item.uid for item in placed if item is not None and item.terminating]

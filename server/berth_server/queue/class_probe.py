"""Tries one key of a class at a time, so that one scheduling attempt stands in for the whole class.

A key is a queue entry: a Pod, a Run or a tree of groups. A class is a set of keys with the same signature, which is all
the fields that filters read.

A class is blocked when the filters reject one of its members, and cleared by an event that matches its queueing hints.
The members of a cleared class then take turns, in queue order. A member's turn ends when it is reserved, finishes its
attempt, is removed, changes, or times out. `PendingQueue` interprets the outcomes of attempts and calls this module.
"""

from collections import OrderedDict
from collections.abc import Callable
from math import inf
from typing import Final

from berth_server.objects.clock import ScheduleWakeup
from berth_server.objects.heap import LazyHeap
from berth_server.queue.entry import Entry
from berth_server.queue.events import QueueingHint
from berth_server.queue.key import KeyState
from berth_server.queue.subqueues import SubQueues
from berth_server.queue.unschedulable import KeyClass, Signature

TURN_SECONDS: Final = 1.0
"""How long a class waits for the decision on its in-flight member before it tries the next one."""


def unlike_others(_uid: str) -> Signature:
    """Return no signature, which puts every key in a class of its own."""
    return None


class ClassProbe:
    """Moves keys between the unschedulable pool and the other sub-queues. Only `PendingQueue` calls it."""

    __slots__ = ("_ends", "_places", "_schedule_wakeup", "_signature", "_unreported")

    def __init__(
        self, places: SubQueues, signature: Callable[[str], Signature], schedule_wakeup: ScheduleWakeup
    ) -> None:
        self._places = places
        self._signature = signature
        self._schedule_wakeup = schedule_wakeup
        self._ends: LazyHeap[str, float] = LazyHeap()
        """The deadline of each in-flight turn, by UID."""
        self._unreported: OrderedDict[str, None] = OrderedDict()

    # --- class membership -----------------------------------------------------------------------------------------

    def refresh_signature(self, entry: Entry, now: float) -> None:
        """Recompute the signature of a key that is not waiting as unschedulable. If it changed, end the key's turn.

        Signatures are expensive to compute. If the key has no class to join, as a Pod has none while only gangs wait,
        the signature is left unset until `found` needs it.
        """
        signature = self._signature(entry.key.uid) if self._places.waiting.may_have_class_for(entry.key) else None
        if signature != entry.signature or entry.alone:
            self.step_aside(entry, now)
            entry.signature = signature
            entry.alone = False

    def joins_its_class(self, entry: Entry, now: float) -> bool:
        """Move a popped key into the unschedulable pool if its class waits there. Return whether it was moved."""
        self.refresh_signature(entry, now)
        known = self._places.waiting.find(entry.class_id)
        uid = entry.key.uid
        if known is None or entry.own_turn or (known.is_clear and known.trying == uid):
            return False
        if known.trying == uid:
            self._end(known)
        self._places.enter(entry, KeyState.UNSCHEDULABLE)
        entry.signature = known.signature
        if known.is_clear:
            known.newcomers.append(uid)
            self.clear(known, now)
        else:
            self._unreported[uid] = None
        return True

    def found(self, entry: Entry) -> None:
        """Compute the signature of a key that the filters rejected, so that its class shares the result."""
        if entry.signature is None:
            entry.signature = self._signature(entry.key.uid)

    def settle(self, entry: Entry, hints: frozenset[QueueingHint]) -> None:
        """Block the class of a newly unschedulable key until an event matches `hints`.

        Other members whose status does not show these rejection reasons yet are queued for a status update.
        """
        known = self._places.waiting.class_of(entry.key.uid)
        assert known is not None
        entry.signature = known.signature
        is_news = known.wait.reasons and known.wait.reasons != entry.wait.reasons
        self._unreported.update(dict.fromkeys(known.members if is_news else known.newcomers))
        self._unreported.pop(entry.key.uid, None)
        known.newcomers.clear()
        self._places.waiting.judge(known, hints, entry.wait)
        if entry.wait.until is not None:
            self._schedule_wakeup(entry.wait.until)

    def forget(self, entry: Entry, now: float) -> None:
        """Drop a key that was removed from the queue, and end its turn."""
        self._unreported.pop(entry.key.uid, None)
        self.step_aside(entry, now)

    # --- turns ----------------------------------------------------------------------------------------------------

    def clear(self, known: KeyClass, now: float) -> bool:
        """Clear a class and activate its next member, unless one is being tried. Return whether a key was activated."""
        known.is_clear = True
        first = None if known.trying else known.line.head()
        if first is None:
            return False
        known.trying = first[1]
        entry = self._places.entries[known.trying]
        entry.wait = known.wait  # it may never have been tried itself
        if entry.backoff_until > now:
            self._trade_backoff(known, entry)
        self._places.leave(entry)
        self._places.enter(entry, KeyState.BACKOFF if entry.backoff_until > now else KeyState.ACTIVE)
        return True

    def _trade_backoff(self, known: KeyClass, first: Entry) -> None:
        """Give the first member the earliest backoff of the class, so that it is neither passed over nor in the way."""
        earliest = known.backoffs.head()
        if earliest is not None and earliest[0] < first.backoff_until:
            other = self._places.entries[earliest[1]]
            first.backoff_until, other.backoff_until = other.backoff_until, first.backoff_until
            known.backoffs.push(other.key.uid, other.backoff_until)

    def begin(self, entry: Entry, now: float) -> None:
        """Start the timeout of a popped key's turn, so that its class moves on even if the caller never responds."""
        known = self._places.waiting.find(entry.class_id)
        if known is not None and known.trying == entry.key.uid:
            self._ends.push(entry.key.uid, now + TURN_SECONDS)
            self._schedule_wakeup(now + TURN_SECONDS)

    def has_successor(self, entry: Entry) -> bool:
        """Whether another key of the same class is activated as soon as this one is reserved."""
        known = self._places.waiting.find(entry.class_id)
        return known is not None and bool(known.line)

    def succeeded(self, entry: Entry, now: float) -> None:
        """Record that the key was reserved, and try the next member of its class, which may fit too."""
        known = self._places.waiting.find(entry.class_id)
        if known is None:
            return
        if known.trying == entry.key.uid:
            self._end(known)
        self.clear(known, now)

    def step_aside(self, entry: Entry, now: float, *, is_verdict: bool = False) -> None:
        """End the key's turn, if it has one, and activate the next member of a cleared class.

        With `is_verdict` no member is activated, because the key's rejection applies to the whole class.
        """
        self._ends.discard(entry.key.uid)
        known = self._places.waiting.find(entry.class_id)
        if known is not None and known.trying == entry.key.uid:
            self._end(known)
            if known.is_clear and not is_verdict:
                self.clear(known, now)

    def _end(self, known: KeyClass) -> None:
        self._ends.discard(known.trying)
        known.trying = ""

    # --- time -----------------------------------------------------------------------------------------------------

    def next_due(self) -> float:
        """Return when the next turn or the next wait of a class ends, in monotonic seconds, or infinity."""
        turn = self._ends.head()
        wait = self._places.waiting.deadlines.head()
        return min(inf if turn is None else turn[0], inf if wait is None else wait[0][0])

    def pass_time(self, now: float) -> None:
        """End the waits and the turns that have timed out."""
        deadlines = self._places.waiting.deadlines
        while (head := deadlines.head()) is not None and head[0][0] <= now:
            deadlines.pop()
            self.clear(head[1], now)
        while self.next_due() <= now:
            uid = self._ends.pop()
            assert uid is not None
            entry = self._places.entries.get(uid)
            if entry is not None:
                self.step_aside(entry, now)

    # --- pending status updates -----------------------------------------------------------------------------------

    @property
    def has_unreported(self) -> bool:
        """Whether any key is queued for `take_unreported`."""
        return bool(self._unreported)

    def take_unreported(self) -> tuple[str, str] | None:
        """Return the UID of a key that needs a status update and its class's message, or None if it needs none."""
        uid, _ = self._unreported.popitem(last=False)
        known = self._places.waiting.class_of(uid)
        if known is None:
            return None
        if known.is_clear:
            known.newcomers.append(uid)
            return None
        return uid, known.wait.message

"""Whose turn it is among keys that are alike: one of them is tried for all, the first in queue order that can be.

A class that waits is closed by a verdict, cleared by a cure, and then tried one member after the other. A turn ends
when the member has its room, is done, goes, changes, or is not decided on in time. Outcomes are not known here:
`pending` says what they mean for others.
"""

from collections import OrderedDict
from collections.abc import Callable
from math import inf
from typing import Final

from berth_server.objects.clock import ScheduleWakeup
from berth_server.objects.heap import LazyHeap
from berth_server.queue.entry import Entry
from berth_server.queue.events import QueueingHint
from berth_server.queue.key import PendingState
from berth_server.queue.subqueues import SubQueues
from berth_server.queue.unschedulable import KeyClass, Signature

TURN_SECONDS: Final = 1.0
"""How long those like a key that is in flight wait for its decision."""


def unlike_others(_uid: str) -> Signature:
    """Say that nobody is like that key."""
    return None


class ClassProbe:
    """Written by `PendingQueue` alone; moves keys that wait to where they are tried, and back."""

    __slots__ = ("_ends", "_places", "_schedule_wakeup", "_signature", "_untold")

    def __init__(
        self, places: SubQueues, signature: Callable[[str], Signature], schedule_wakeup: ScheduleWakeup
    ) -> None:
        self._places = places
        self._signature = signature
        self._schedule_wakeup = schedule_wakeup
        self._ends: LazyHeap[str, float] = LazyHeap()
        """Of turns in flight, by UID."""
        self._untold: OrderedDict[str, None] = OrderedDict()

    # --- who belongs where ----------------------------------------------------------------------------------------

    def liken(self, entry: Entry, now: float) -> None:
        """Find out what a key that is out is like now; it leaves the class that it was in till then.

        Where nobody waits in its pool that does not matter before its verdict, and is not asked: it costs.
        """
        signature = self._signature(entry.key.uid) if self._places.waiting.has_pool(entry.key.pool) else None
        if signature != entry.signature or entry.alone:
            self.step_aside(entry, now)
            entry.signature, entry.alone = signature, False

    def joins_its_class(self, entry: Entry, now: float) -> bool:
        """Let a key that was taken out wait with those like it, if they do; whether it does."""
        self.liken(entry, now)
        known, uid = self._places.waiting.find(entry.class_id), entry.key.uid
        if known is None or entry.own_turn or (known.is_clear and known.trying == uid):
            return False
        if known.trying == uid:
            self._end(known)
        self._places.enter(entry, PendingState.UNSCHEDULABLE)
        entry.signature = known.signature
        if known.is_clear:
            known.newcomers.append(uid)
            self.clear(known, now)
        else:
            self._untold[uid] = None
        return True

    def found(self, entry: Entry) -> None:
        """The filters have a verdict on a key in flight, which is that of all that are like it now."""
        if entry.signature is None:
            entry.signature = self._signature(entry.key.uid)

    def settle(self, entry: Entry, hints: frozenset[QueueingHint]) -> None:
        """A key waits since its verdict: its class does so for `hints` from now on, and is told if that is news."""
        known = self._places.waiting.class_of(entry.key.uid)
        assert known is not None
        entry.signature = known.signature
        is_news = known.reasons and known.reasons != entry.reasons
        self._untold.update(dict.fromkeys(known.members if is_news else known.newcomers))
        self._untold.pop(entry.key.uid, None)
        known.newcomers.clear()
        self._places.waiting.judge(known, hints, entry.reasons, entry.message)

    def forget(self, entry: Entry, now: float) -> None:
        """The key is no more."""
        self._untold.pop(entry.key.uid, None)
        self.step_aside(entry, now)

    # --- turns ----------------------------------------------------------------------------------------------------

    def clear(self, known: KeyClass, now: float) -> bool:
        """Let the next of a class be tried, unless one is; whether that activates a key."""
        known.is_clear = True
        uid = None if known.trying else known.next(now)
        if uid is None:
            return False
        known.trying = uid
        entry = self._places.entries[uid]
        self._places.leave(entry)
        self._places.enter(entry, PendingState.BACKOFF if entry.backoff_until > now else PendingState.ACTIVE)
        return True

    def begin(self, entry: Entry, now: float) -> None:
        """The key is in flight. Whoever took it may be gone, so those like it wait for its decision, but not long."""
        known = self._places.waiting.find(entry.class_id)
        if known is not None and known.trying == entry.key.uid:
            self._ends.push(entry.key.uid, now + TURN_SECONDS)
            self._schedule_wakeup(now + TURN_SECONDS)

    def has_successor(self, entry: Entry) -> bool:
        """Whether another key of its class is activated as soon as this one gets room."""
        known = self._places.waiting.find(entry.class_id)
        return known is not None and bool(known.rested or known.resting)

    def succeeded(self, entry: Entry, now: float) -> None:
        """The key has got room: there may be more."""
        known = self._places.waiting.find(entry.class_id)
        if known is None:
            return
        if known.trying == entry.key.uid:
            self._end(known)
        self.clear(known, now)

    def step_aside(self, entry: Entry, now: float, *, is_verdict: bool = False) -> None:
        """It is not tried any more, or not now: let the next of its class be, unless it came to a verdict for all."""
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
        """When the next turn ends by time, in monotonic seconds; infinity if there is none."""
        head = self._ends.head()
        return inf if head is None else head[0]

    def pass_time(self, now: float) -> None:
        """Go on without those who were not decided on in time."""
        while self.next_due() <= now:
            uid = self._ends.pop()
            assert uid is not None
            entry = self._places.entries.get(uid)
            if entry is not None:
                self.step_aside(entry, now)

    # --- who is to be told ----------------------------------------------------------------------------------------

    @property
    def has_untold(self) -> bool:
        """Whether `take_untold` may find somebody."""
        return bool(self._untold)

    def take_untold(self) -> tuple[str, str] | None:
        """See PendingQueue."""
        uid, _ = self._untold.popitem(last=False)
        known = self._places.waiting.class_of(uid)
        if known is None:
            return None
        if known.is_clear:
            known.newcomers.append(uid)
            return None
        return uid, known.message

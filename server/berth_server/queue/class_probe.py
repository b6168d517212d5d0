"""Tries one key of a class at a time, so that one scheduling attempt stands in for the whole class.

A class is a set of keys that look the same to the filters, such as the replicas of a Deployment. For example, 1,000
equal Pods wait, and a Node for three is added. Three Pods are tried and reserved, and the fourth is rejected. The other
996 are not tried at all.

The members of a cleared class are tried one by one, in queue order. Each such probe ends when the member is reserved,
finishes its attempt, is removed, changes, or times out.

The member that probes leaves the unschedulable pool, and passes through the other sub-queues like any key:

1. `clear_class` starts its probe, and activates it.
2. When it is popped, `try_to_join_class` returns it to the pool if its class has been blocked again meanwhile.
3. If it is reserved, `record_success` starts the probe of the next member. If it is rejected, `pass_probe_on` ends the
   probe, and `block_class` blocks the class.

A popped key that does not probe, such as a new Pod, joins its class in the pool without an attempt, if that class
waits. A key that was activated by itself, for example because its item has changed, is always tried.

A key whose wait says nothing about equal keys, such as one that is not eligible, waits in a class of its own.

Members that are never tried still need a status that says why they wait. `take_unreported` hands them out. While a
class is clear, its members may be placed in a moment, so they are set aside as `newcomers` until it is blocked again.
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
from berth_server.queue.unschedulable import NOBODY, KeyClass, Signature

PROBE_SECONDS: Final = 1.0
"""How long a class waits for the decision on its in-flight member before it tries the next one."""


def no_signature(_uid: str) -> Signature:
    """Return no signature, which puts every key in a class of its own."""
    return None


class ClassProbe:
    """Moves keys between the unschedulable pool and the other sub-queues. Only `PendingQueue` calls it."""

    __slots__ = ("_probe_deadlines", "_queues", "_schedule_wakeup", "_signature", "_unreported")

    def __init__(
        self, queues: SubQueues, signature: Callable[[str], Signature], schedule_wakeup: ScheduleWakeup
    ) -> None:
        self._queues = queues
        self._signature = signature
        self._schedule_wakeup = schedule_wakeup
        self._probe_deadlines: LazyHeap[str, float] = LazyHeap()
        """The deadline of each in-flight probe, by UID."""
        self._unreported: OrderedDict[str, None] = OrderedDict()
        """The UIDs of the keys whose status does not show the latest rejection of their class, oldest first."""

    # --- class membership -----------------------------------------------------------------------------------------

    def refresh_signature(self, entry: Entry, now: float) -> None:
        """Recompute the signature of a key that is not waiting as unschedulable. If it changed, end the key's probe.

        Signatures are expensive to compute. If no class waits that the key could join, the signature is left unset
        until `ensure_signature` needs it. For example, a Pod cannot join a class of gangs.
        """
        signature: Signature = None
        if self._queues.waiting.may_have_class_for(entry.key):
            signature = self._signature(entry.key.uid)

        leaves_its_class = signature != entry.signature or entry.in_own_class  # a class of its own lasts for one wait
        if leaves_its_class:
            self.pass_probe_on(entry, now)
            entry.signature = signature
            entry.in_own_class = False

    def try_to_join_class(self, entry: Entry, now: float) -> bool:
        """Move a popped key into the unschedulable pool if its class waits there. Return whether it was moved."""
        self.refresh_signature(entry, now)
        key_class = self._waiting_class(entry)
        if key_class is None:
            return False
        if entry.must_be_tried:
            return False  # the key was activated by itself

        is_probing = key_class.probing_uid == entry.key.uid
        if is_probing and key_class.is_clear:
            return False
        if is_probing:
            self._end_probe(key_class)  # the class was blocked again before the key was popped
        self._join_class(entry, key_class, now)
        return True

    def _join_class(self, entry: Entry, key_class: KeyClass, now: float) -> None:
        self._queues.enter(entry, KeyState.UNSCHEDULABLE)
        entry.signature = key_class.signature  # an equal value, of which all members share one copy
        if key_class.is_clear:
            # The key may be placed in a moment, so its status is updated only if the class is blocked again.
            key_class.newcomers.append(entry.key.uid)
            self._start_next_probe(key_class, now)
        else:
            self._unreported[entry.key.uid] = None

    def _waiting_class(self, entry: Entry) -> KeyClass | None:
        """Return the class of the keys that are equal to this one, or None if no such key is unschedulable."""
        return self._queues.waiting.find(entry.class_id)

    def ensure_signature(self, entry: Entry) -> None:
        """Compute the signature of a key that the filters rejected, so that its class shares the result."""
        if entry.signature is None:
            entry.signature = self._signature(entry.key.uid)

    def block_class(self, entry: Entry, hints: frozenset[QueueingHint]) -> None:
        """Block the class of a newly unschedulable key until an event matches `hints`."""
        key_class = self._queues.waiting.class_of(entry.key.uid)
        assert key_class is not None
        entry.signature = key_class.signature  # the shared copy, or None in a class of its own
        self._queue_status_updates(key_class, rejected=entry)

        self._queues.waiting.block(key_class, hints, entry.wait)
        if entry.wait.until is not None:
            self._schedule_wakeup(entry.wait.until)

    def _queue_status_updates(self, key_class: KeyClass, rejected: Entry) -> None:
        """Queue the members whose status does not show the reasons for which one of them was just rejected."""
        earlier_reasons = key_class.wait.reasons
        have_reasons_changed = bool(earlier_reasons) and earlier_reasons != rejected.wait.reasons
        # With the same reasons as before, only the members that joined while the class was clear lack them.
        outdated_uids = key_class.members if have_reasons_changed else key_class.newcomers
        self._unreported.update(dict.fromkeys(outdated_uids))
        self._unreported.pop(rejected.key.uid, None)  # this key's own attempt reports its status
        key_class.newcomers.clear()

    def forget(self, entry: Entry, now: float) -> None:
        """Drop a key that was removed from the queue, and end its probe."""
        self._unreported.pop(entry.key.uid, None)
        self.pass_probe_on(entry, now)

    # --- probes ---------------------------------------------------------------------------------------------------

    def clear_class(self, key_class: KeyClass, now: float) -> bool:
        """Clear a class and activate its next member, unless one is being tried. Return whether a key was activated."""
        key_class.is_clear = True
        return self._start_next_probe(key_class, now)

    def _start_next_probe(self, key_class: KeyClass, now: float) -> bool:
        """Start a probe with a cleared class's first member, unless a probe is running. Return whether one began."""
        if key_class.probing_uid != NOBODY:
            return False
        first_in_line = key_class.line.head()
        if first_in_line is None:
            return False
        _order, uid = first_in_line
        self._start_probe(key_class, self._queues.entries[uid], now)
        return True

    def _start_probe(self, key_class: KeyClass, entry: Entry, now: float) -> None:
        """Move a member out of the unschedulable pool, so that it is tried once its backoff has ended."""
        key_class.probing_uid = entry.key.uid
        entry.wait = key_class.wait  # the member may never have been tried itself
        if entry.backoff_until > now:
            self._swap_for_earliest_backoff(key_class, entry)
        self._queues.leave(entry)
        self._queues.enter(entry, KeyState.BACKOFF if entry.backoff_until > now else KeyState.ACTIVE)

    def _swap_for_earliest_backoff(self, key_class: KeyClass, first: Entry) -> None:
        """Swap the backoff of the first member with that of the member whose backoff ends first.

        The first member then keeps its place in line, and does not hold up a member that could be tried now.
        """
        earliest = key_class.backoffs.head()
        if earliest is None:
            return
        earliest_end, donor_uid = earliest
        if earliest_end < first.backoff_until:
            donor = self._queues.entries[donor_uid]
            first.backoff_until, donor.backoff_until = donor.backoff_until, first.backoff_until
            key_class.backoffs.push(donor.key.uid, donor.backoff_until)

    def start_probe_timeout(self, entry: Entry, now: float) -> None:
        """Start the timeout of a popped key's probe, so that its class moves on even if the caller never responds."""
        key_class = self._waiting_class(entry)
        if key_class is not None and key_class.probing_uid == entry.key.uid:
            self._probe_deadlines.push(entry.key.uid, now + PROBE_SECONDS)
            self._schedule_wakeup(now + PROBE_SECONDS)

    def has_successor(self, entry: Entry) -> bool:
        """Whether another key of the same class is activated as soon as this one is reserved."""
        key_class = self._waiting_class(entry)
        return key_class is not None and bool(key_class.line)

    def record_success(self, entry: Entry, now: float) -> None:
        """Record that the key was reserved, and try the next member of its class, which may fit too."""
        key_class = self._waiting_class(entry)
        if key_class is None:
            return
        if key_class.probing_uid == entry.key.uid:
            self._end_probe(key_class)
        self.clear_class(key_class, now)

    def pass_probe_on(self, entry: Entry, now: float, *, rejects_whole_class: bool = False) -> None:
        """End the key's probe, if it has one, and activate the next member of a cleared class.

        With `rejects_whole_class` no member is activated, because the key's rejection applies to them all.
        """
        self._probe_deadlines.discard(entry.key.uid)
        key_class = self._waiting_class(entry)
        if key_class is None or key_class.probing_uid != entry.key.uid:
            return
        self._end_probe(key_class)
        if key_class.is_clear and not rejects_whole_class:
            self._start_next_probe(key_class, now)

    def _end_probe(self, key_class: KeyClass) -> None:
        self._probe_deadlines.discard(key_class.probing_uid)
        key_class.probing_uid = NOBODY

    # --- time -----------------------------------------------------------------------------------------------------

    def next_due(self) -> float:
        """Return when the next probe or the next wait of a class ends, in monotonic seconds, or infinity."""
        return min(self._next_probe_end(), self._next_wait_end())

    def _next_probe_end(self) -> float:
        head = self._probe_deadlines.head()
        if head is None:
            return inf
        probe_ends, _uid = head
        return probe_ends

    def _next_wait_end(self) -> float:
        head = self._queues.waiting.deadlines.head()
        if head is None:
            return inf
        (wait_ends, _serial), _key_class = head
        return wait_ends

    def pass_time(self, now: float) -> None:
        """End the waits and the probes that have timed out."""
        while self._next_wait_end() <= now:
            key_class = self._queues.waiting.deadlines.pop()
            assert key_class is not None
            self.clear_class(key_class, now)

        while self._next_probe_end() <= now:
            uid = self._probe_deadlines.pop()
            assert uid is not None
            entry = self._queues.entries.get(uid)
            if entry is not None:
                self.pass_probe_on(entry, now)

    # --- pending status updates -----------------------------------------------------------------------------------

    @property
    def has_unreported(self) -> bool:
        """Whether any key is queued for `take_unreported`."""
        return bool(self._unreported)

    def take_unreported(self) -> tuple[str, str] | None:
        """Return the UID of a key that needs a status update and its class's message, or None if it needs none."""
        uid, _ = self._unreported.popitem(last=False)
        key_class = self._queues.waiting.class_of(uid)
        if key_class is None:
            return None
        if key_class.is_clear:
            # The key may be placed in a moment. It is queued again if its class is blocked first.
            key_class.newcomers.append(uid)
            return None
        return uid, key_class.wait.message

"""Decides whether a popped attempt must be postponed in favour of an entry of higher priority.

Time passes between the Pop of an entry and its Plan. For example, a small Pod is popped, and then a Node is freed for
which an urgent Pod waits. If the small Pod were planned now, it would take that Node. So its attempt is postponed.

Only woken entries outrank others. Priorities are compared as `QueueEntry.level`, which includes a boost for some
groups. Within a level, a smaller share counts as a higher priority.

Nothing is postponed while the queue's `allowance` for postponed and failed early attempts is spent. Otherwise urgent
entries that never fit could keep all others waiting.
"""

from collections.abc import Callable

from berth_server.queue.entry import EntryState
from berth_server.queue.record import EntryRecord
from berth_server.queue.subqueues import SubQueues
from berth_server.queue.unschedulable import HintTable
from berth_server.queue.wait import FAILED, IMMEDIATE, Wait, WaitReason


class Outranking:
    """Compares an attempt with the other entries of the queue. It changes no entry."""

    __slots__ = ("_hints", "_order_lapsed", "_queues")

    def __init__(self, queues: SubQueues, hints: HintTable, order_lapsed: Callable[[], None]) -> None:
        self._queues = queues
        self._hints = hints
        self._order_lapsed = order_lapsed

    def is_outranked(self, record: EntryRecord, now: float) -> bool:
        """Whether this in-flight entry must let a higher priority go first. Report it if the allowance forbids that."""
        is_behind = self._is_behind_late_done(record) or self._is_behind_woken_entry(record)
        if not is_behind:
            return False
        if self._queues.precedence.allowance.is_spent(now):
            self._order_lapsed()
            return False
        return True

    def _is_behind_woken_entry(self, record: EntryRecord) -> bool:
        """Whether the first woken entry of higher priority in the entry's pools still waits, or was popped later."""
        first = self._queues.precedence.first_woken_in_pools_of(record.entry)
        if first is None:
            return False
        higher = self._queues.records[first.uid]
        if not self._outranks(higher, record):
            return False
        if higher.state is not EntryState.IN_FLIGHT:
            return True
        # Attempts are numbered as they are popped. If the higher entry was popped first, it is planned first anyway.
        return higher.attempt > record.attempt

    def _outranks(self, other: EntryRecord, record: EntryRecord) -> bool:
        if other.entry.level != record.entry.level:
            return other.entry.level > record.entry.level
        if other.entry.share == record.entry.share:
            return False
        return self._queues.slots_before(other) < self._queues.slots_before(record)

    def _is_behind_late_done(self, record: EntryRecord) -> bool:
        """Whether an entry of higher priority would be woken by now, if its Done had arrived.

        For example, its Plan has found no Node, a Pod has ended since, and the driver's Done is still on its way.
        """
        # These attempts have placed nothing and lack only their Done. Each has the wait that its Done will begin.
        coming_wait_by_attempt = self._queues.waits_before_done
        if not coming_wait_by_attempt:
            return False

        pools = set(record.entry.all_pools)
        for attempt, coming_wait in coming_wait_by_attempt.items():
            other = self._queues.in_flight[attempt]
            is_higher_in_same_pool = self._outranks(other, record) and not pools.isdisjoint(other.entry.all_pools)
            if is_higher_in_same_pool and self._would_be_woken_at_done(other, coming_wait):
                return True
        return False

    def _would_be_woken_at_done(self, record: EntryRecord, wait: Wait) -> bool:
        """Whether a Done with this wait would make the in-flight entry a woken entry at once."""
        if wait.reason is WaitReason.POSTPONED:
            # It is active again at once, but is a woken entry only if it was ever rejected.
            return record.was_ever_unschedulable
        if wait.reason in FAILED or wait.reason in IMMEDIATE:
            return False  # these follow a bind, which may be slow and must not stop the queue
        hints = self._hints.of_wait(wait)
        return record.was_activated_in_flight or self._queues.log.has_missed_event(record.attempt, record.entry, hints)

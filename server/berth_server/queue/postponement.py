"""Decides whether a popped attempt must be postponed in favour of an earlier entry.

Time passes between the Pop of an entry and its Plan. For example, a small Pod is popped, and then a Node is freed for
which an urgent Pod waits. If the small Pod were planned now, it would take that Node. So its attempt is postponed.

Only woken entries outrank others. An entry that `fit_search` has selected is known to fit, and always goes first. For
any other entry, nothing is postponed while the queue's `allowance` is spent. Otherwise urgent entries that never fit
could keep all others waiting.
"""

from collections.abc import Callable, Iterator, Sequence

from berth_server.queue.entry import EntryState
from berth_server.queue.entry_info import QueuedEntryInfo
from berth_server.queue.fit_search import FitSearch
from berth_server.queue.subqueues import SubQueues
from berth_server.queue.unschedulable import HintTable
from berth_server.queue.wait import FAILED, IMMEDIATE, Wait, WaitReason


class PostponementCheck:
    """Compares an attempt with the other entries of the queue. It moves no entry."""

    __slots__ = ("_fit_search", "_hints", "_order_lapsed", "_queues")

    def __init__(
        self, queues: SubQueues, fit_search: FitSearch, hints: HintTable, on_priority_inversion: Callable[[], None]
    ) -> None:
        self._queues = queues
        self._fit_search = fit_search
        self._hints = hints
        self._order_lapsed = on_priority_inversion

    def must_postpone(self, record: QueuedEntryInfo, popped_later: Sequence[QueuedEntryInfo], now: float) -> bool:
        """Whether this in-flight entry must let another go first. Report it if the allowance forbids that."""
        precedence = self._queues.precedence
        if not (precedence or self._queues.waits_before_done or self._fit_search.pools_to_search or popped_later):
            return False  # as in a burst in which everything fits
        if any(self._is_planned_too_late(other, record) for other in self._selected_beside(record)):
            return True
        is_search_unfinished = any(pool in self._fit_search.pools_to_search for pool in record.entry.all_pools)
        if is_search_unfinished and precedence.allowance.is_over_half_full(now):
            return True

        woken = self._woken_before(record, now)
        earlier = [other.entry for other in woken if self._is_worth_waiting_for(other, record)]
        # A driver pops ahead as if each Run were placed. If some were not, another share may be the smallest by now.
        earlier += [other.entry for other in popped_later if self._is_earlier(other, record)]
        if any(precedence.can_afford(entry, record.entry, now) for entry in earlier):
            return True
        if not record.has_inverted_priority and any(entry.level > record.entry.level for entry in earlier):
            record.has_inverted_priority = True
            self._order_lapsed()
        return False

    def _selected_beside(self, record: QueuedEntryInfo) -> list[QueuedEntryInfo]:
        return [
            self._queues.records[uid] for pool in record.entry.all_pools for uid in self._fit_search.selected_in(pool)
        ]

    def _woken_before(self, record: QueuedEntryInfo, now: float) -> Iterator[QueuedEntryInfo]:
        """Yield earlier entries of the same pools that are woken, and would be planned after this one."""
        first = self._queues.precedence.first_woken_in_pools_of(record.entry)
        if first is not None and self._is_planned_too_late(self._queues.records[first.uid], record):
            yield self._queues.records[first.uid]

        # An entry would be woken by now if its Done had arrived. For example, its Plan has found no Node, a Pod has
        # ended since, and the driver's Done is still on its way.
        for attempt, coming_wait in self._queues.waits_before_done.items():
            other = self._queues.in_flight[attempt]
            if other.done_expected_by <= now:
                continue
            shares_a_pool = not set(record.entry.all_pools).isdisjoint(other.entry.all_pools)
            if shares_a_pool and self._is_earlier(other, record) and self._would_be_woken_at_done(other, coming_wait):
                yield other

    def _is_planned_too_late(self, other: QueuedEntryInfo, record: QueuedEntryInfo) -> bool:
        # Attempts are numbered as they are popped. What was popped first is planned first, also with several drivers.
        is_planned_first = other.state is EntryState.IN_FLIGHT and other.attempt <= record.attempt
        return not is_planned_first and self._is_earlier(other, record)

    def _is_earlier(self, other: QueuedEntryInfo, record: QueuedEntryInfo) -> bool:
        order_of = self._queues.shares.order_of
        return order_of(other.entry) < order_of(record.entry)

    def _is_worth_waiting_for(self, other: QueuedEntryInfo, record: QueuedEntryInfo) -> bool:
        """All Nodes are one pool, so an older Pod of the same level most often waits for other Nodes."""
        if other.entry.level > record.entry.level:
            return True
        return record.entry.pool.is_of_runs and not other.is_preempting  # a preemptor has a place already

    def _would_be_woken_at_done(self, record: QueuedEntryInfo, wait: Wait) -> bool:
        """Whether a Done with this wait would make the in-flight entry a woken entry at once."""
        if wait.reason is WaitReason.POSTPONED:
            # It is active again at once. A Pod is then a woken entry only if it was ever rejected.
            return record.was_ever_unschedulable or record.entry.pool.is_of_runs
        if wait.reason in FAILED or wait.reason in IMMEDIATE:
            return False  # these follow a bind, which may be slow and must not stop the queue
        hints = self._hints.of_wait(wait)
        return record.was_activated_in_flight or self._queues.log.has_missed_event(record.attempt, record.entry, hints)

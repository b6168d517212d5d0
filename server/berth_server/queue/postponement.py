"""Decides whether a popped attempt must be postponed in favour of an earlier entry.

Time passes between the Pop of an entry and its Plan. For example, a small Pod is popped, and then a Node is freed for
which an urgent Pod waits. If the small Pod were planned now, it would take that Node. So its attempt is postponed.

An attempt waits only for woken entries, which are the rejected entries that an event may have made fit. One that
`fit_search` has selected is known to fit, and always goes first. For any other, an attempt is postponed only while the
`WastedWorkLimiter` allows it. Otherwise urgent entries that never fit could keep all others waiting.
"""

from collections.abc import Callable, Iterator, Sequence

from berth_server.queue.entry import EntryState
from berth_server.queue.entry_info import QueuedEntryInfo
from berth_server.queue.fit_search import FitSearch
from berth_server.queue.subqueues import SubQueues
from berth_server.queue.unschedulable import HintTable
from berth_server.queue.wait import BACKS_OFF, IMMEDIATE, Wait, WaitReason


class PostponementCheck:
    """Compares an attempt with the other entries of the queue. It moves no entry."""

    __slots__ = ("_fit_search", "_hints", "_on_priority_inversion", "_queues")

    def __init__(
        self, queues: SubQueues, fit_search: FitSearch, hints: HintTable, on_priority_inversion: Callable[[], None]
    ) -> None:
        self._queues = queues
        self._fit_search = fit_search
        self._hints = hints
        self._on_priority_inversion = on_priority_inversion

    def must_postpone(self, info: QueuedEntryInfo, popped_later: Sequence[QueuedEntryInfo], now: float) -> bool:
        """Whether this in-flight entry must let another go first.

        If the limit on wasted work keeps a higher priority from going first, call `on_priority_inversion`.
        """
        woken_entries = self._queues.woken_entries
        if not (woken_entries or self._queues.waits_before_done or self._fit_search.pools_to_search or popped_later):
            return False  # as in a burst in which everything fits
        if any(self._is_planned_too_late(other, info) for other in self._selected_beside(info)):
            return True
        is_search_unfinished = any(pool in self._fit_search.pools_to_search for pool in info.entry.all_pools)
        if is_search_unfinished and woken_entries.wasted_work.is_over_half_full(now):
            return True

        woken = self._woken_before(info, now)
        earlier = [other.entry for other in woken if self._is_worth_waiting_for(other, info)]
        # A driver pops ahead as if each Run were placed. If some were not, another share may be the smallest by now.
        earlier += [other.entry for other in popped_later if self._is_earlier(other, info)]
        if any(woken_entries.can_afford(entry, info.entry, now) for entry in earlier):
            return True
        if not info.has_inverted_priority and any(
            entry.effective_priority > info.entry.effective_priority for entry in earlier
        ):
            info.has_inverted_priority = True
            self._on_priority_inversion()
        return False

    def _selected_beside(self, info: QueuedEntryInfo) -> list[QueuedEntryInfo]:
        return [
            self._queues.info_by_uid[uid] for pool in info.entry.all_pools for uid in self._fit_search.selected_in(pool)
        ]

    def _woken_before(self, info: QueuedEntryInfo, now: float) -> Iterator[QueuedEntryInfo]:
        """Yield earlier entries of the same pools that are woken, and would be planned after this one."""
        first = self._queues.woken_entries.first_woken_in_pools_of(info.entry)
        if first is not None and self._is_planned_too_late(self._queues.info_by_uid[first.uid], info):
            yield self._queues.info_by_uid[first.uid]

        # An entry would be woken by now if its Done had arrived. For example, its Plan has found no Node, a Pod has
        # ended since, and the driver's Done is still on its way.
        for attempt, coming_wait in self._queues.waits_before_done.items():
            other = self._queues.in_flight[attempt]
            if other.done_expected_by <= now:
                continue
            shares_a_pool = not set(info.entry.all_pools).isdisjoint(other.entry.all_pools)
            if shares_a_pool and self._is_earlier(other, info) and self._would_be_woken_at_done(other, coming_wait):
                yield other

    def _is_planned_too_late(self, other: QueuedEntryInfo, info: QueuedEntryInfo) -> bool:
        # Attempts are numbered as they are popped. What was popped first is planned first, also with several drivers.
        is_planned_first = other.state is EntryState.IN_FLIGHT and other.attempt_number <= info.attempt_number
        return not is_planned_first and self._is_earlier(other, info)

    def _is_earlier(self, other: QueuedEntryInfo, info: QueuedEntryInfo) -> bool:
        order_of = self._queues.shares.order_of
        return order_of(other.entry) < order_of(info.entry)

    def _is_worth_waiting_for(self, other: QueuedEntryInfo, info: QueuedEntryInfo) -> bool:
        """Whether `info` waits for an earlier entry that may or may not fit.

        A Pod waits only for a higher priority. All Nodes are one pool, so an older Pod of the same priority most often
        needs other Nodes. A Run also waits for Runs of its own priority.
        """
        if other.entry.effective_priority > info.entry.effective_priority:
            return True
        return info.entry.pool.is_of_runs and not other.is_preempting  # a preemptor has a place already

    def _would_be_woken_at_done(self, info: QueuedEntryInfo, wait: Wait) -> bool:
        """Whether a Done with this wait would make the in-flight entry a woken entry at once."""
        if wait.reason is WaitReason.POSTPONED:
            # It is active again at once. A Pod is then a woken entry only if it was ever rejected.
            return info.was_ever_unschedulable or info.entry.pool.is_of_runs
        if wait.reason in BACKS_OFF or wait.reason in IMMEDIATE:
            return False  # these follow a bind, which may be slow and must not stop the queue
        hints = self._hints.of_wait(wait)
        return info.was_activated_in_flight or self._queues.in_flight_events.has_missed_event(
            info.attempt_number, info.entry, hints
        )

"""Feeds the queue with what happens: items that come, change and go, and facts that cure what others wait for.

It decides nothing about an item; whether one waits, and in which place, is the queue's.
"""

from collections.abc import Iterable
from typing import Final

from berth_server.objects.changes import ChangeKind
from berth_server.objects.item import Item
from berth_server.placement.context.attempts import Attempt, CycleStatus
from berth_server.placement.context.core import Core
from berth_server.placement.context.ingest import Update
from berth_server.placement.context.notifier import Notifier
from berth_server.placement.queueing.group_keys import GroupKeys
from berth_server.placement.queueing.stale_view import StaleViewTracker
from berth_server.placement.status.reporter import Reporter
from berth_server.queue.events import ClusterEvent
from berth_server.queue.key import QueueKey
from berth_server.state.events import StateEvent
from berth_server.state.reservations import End, Reservation

MANY_EVENTS: Final = 16
_GIVEN_BACK: Final = {End.HANDED_OVER, End.RELEASED, End.LEASE_ENDED}
"""Ends of a reservation that are no conflict to the attempt which made it."""


class EventHandlers:
    """Follows what is taken in, from the moment it is made."""

    def __init__(
        self, core: Core, reporter: Reporter, news: Notifier, behind: StaleViewTracker, groups: GroupKeys
    ) -> None:
        self._core = core
        self._queue = core.queue
        self._reporter = reporter
        self._news = news
        self._behind = behind
        self._groups = groups
        core.ingest.subscribe(self._changed)
        core.ingest.subscribe_rewound(self._rewound)

    def reservation_ended(self, reservation: Reservation, end: End) -> None:
        """Activate the key of an item whose reservation ended without an assignment."""
        # Whatever it ended by, it may have been one of those that held a brake.
        self._news.notify()
        attempt = self._core.attempts.find(reservation.attempt_id)
        if attempt is not None and attempt.verdict is CycleStatus.RESERVED and end not in _GIVEN_BACK:
            attempt.verdict = CycleStatus.CONFLICT
        item = self._core.state.items.get(reservation.item.uid)
        if end is End.HANDED_OVER or item is None or not self._is_ours(item):
            return
        # An activation would outrun what Done knows of the failure.
        if attempt is None or not self._is_requeued_by(attempt, item):
            self._wake(item)
            self._core.metrics.queue_activations["reservation_ended"].inc()

    def _is_requeued_by(self, attempt: Attempt, item: Item) -> bool:
        """Whether Done will requeue the item. It will not if the item has moved to another key since the Pop."""
        has_failed = attempt.verdict in {CycleStatus.CONFLICT, CycleStatus.ERROR, CycleStatus.REFUSED}
        return has_failed and self._queue.key_of(attempt.number) == self._groups.key_of(item)

    def _changed(self, change: Update) -> None:
        before, after = change.before, change.after
        one = after or before
        held = None if one is None else self._core.state.holds.get(one.uid)
        if after is not None:
            self._core.writer.seen(after.uid, after.version)
            self._core.reservations.item_seen(after)
            self._groups.member_changed(before, after, held)
            self._item_changed(before, after)
        elif before is not None:
            self._core.reservations.item_gone(before.uid)
            self._core.writer.seen(before.uid, 2**63)
            self._groups.member_changed(before, None, held)
            self._forget(before.uid)
        if change.group:
            if self._core.state.groups.get(change.group) is None:
                self._core.reservations.drop_group(change.group, End.ITEM_GONE)
            for item in self._groups.group_changed(change.group):
                self._enqueue(item)
        # Both the item and any fact may end reservations, which makes facts of its own.
        facts: list[StateEvent] = [*change.facts, *self._core.state.take_events()]
        while facts:
            for fact in facts if len(facts) < MANY_EVENTS else _merged(facts):
                self._happened(fact)
            facts = self._core.state.take_events()

    def _rewound(self) -> None:
        self._behind.clear()
        self._core.writer.rewound()
        self._core.reservations.rewound()

    def _item_changed(self, before: Item | None, after: Item) -> None:
        if not self._is_ours(after):
            self._forget(after.uid)
            return
        if self._behind.caught_up(after):
            self._wake(after)
        reset = before is not None and before.spec != after.spec
        concerns = self._core.kind(after).concerns
        if before is None or not self._is_ours(before) or reset or concerns(before) != concerns(after):
            self._enqueue(after, reset=reset)
            self._core.metrics.queue_activations["run_eligible" if before is None else "run_changed"].inc()

    def _happened(self, fact: StateEvent) -> None:
        if fact.change is ChangeKind.CANDIDATE_REMOVED:
            self._core.reservations.candidate_gone(fact.subject)
        woken = self._queue.happened(ClusterEvent(fact.change, fact.pool), self._core.clock.monotonic())
        if woken:
            self._news.notify()
            words = self._core.kinds[fact.pool.kind].MESSAGES
            if fact.change in words.wakeups:
                self._core.metrics.pending_run_wakeups[words.wakeups[fact.change]].inc(woken)
            else:
                self._core.metrics.queue_activations[words.causes[fact.change]].inc(woken)

    def _wake(self, item: Item) -> None:
        """Activate the key that an item waits under: its own, or that of its group."""
        if self._groups.has(item):
            self._groups.freed(item)
        else:
            self._enqueue(item)

    def _enqueue(self, item: Item, *, reset: bool = False) -> None:
        """Queue an item by itself, unless its group is queued for it."""
        if self._groups.has(item):
            self._queue.remove(item.uid, self._core.clock.monotonic())
            return
        key = QueueKey(item.uid, item.pool, item.priority, item.arrival)
        self._queue.add(key, self._core.clock.monotonic(), reset=reset)
        self._news.notify()

    def _forget(self, uid: str) -> None:
        self._behind.forget(uid)
        self._queue.remove(uid, self._core.clock.monotonic())
        self._reporter.forget(uid)
        self._core.breaker.forget(uid)

    def _is_ours(self, item: Item) -> bool:
        """Whether the queue has to do with the item at all."""
        return self._core.kind(item).is_queued(item)


def _merged(facts: Iterable[StateEvent]) -> Iterable[StateEvent]:
    """Return one of all that say the same to those who wait: a gang that got room makes thousands in one step."""
    return {
        (fact.change, fact.pool, fact.subject if fact.change is ChangeKind.CANDIDATE_REMOVED else ""): fact
        for fact in facts
    }.values()

"""Turns changes of items, groups and the cluster state into queue operations.

For example, a new Pod gets a key, a bound or deleted Pod loses its key, and a new Node wakes the keys that it may help.

A key is a queue entry: one item or one tree of groups. An attempt is a driver's work on a key, from Pop to Done. The
queue itself decides whether a key waits, and in which sub-queue.
"""

from collections.abc import Iterable
from dataclasses import dataclass
from typing import Final

from berth_server.objects.changes import ChangeKind
from berth_server.objects.item import Item
from berth_server.observability.metrics import Metrics
from berth_server.placement.binding.health import BindHealth
from berth_server.placement.context.attempts import Attempt, Attempts
from berth_server.placement.context.cycle_result import CONFLICT, FAILED_BINDS, CycleResult, Done
from berth_server.placement.context.ingest import Update
from berth_server.placement.context.reader import Reader
from berth_server.placement.queueing.group_keys import GroupKeys
from berth_server.placement.status.reporter import Reporter
from berth_server.queue.events import ClusterEvent
from berth_server.queue.pending import PendingQueue
from berth_server.queue.wait import WaitReason
from berth_server.state.events import StateEvent
from berth_server.state.reservations import End, Reservation, Reservations

MANY_EVENTS: Final = 16
"""An update with at least this many events has its duplicates removed first."""
_GIVEN_BACK: Final = {End.HANDED_OVER, End.RELEASED, End.LEASE_ENDED}
"""If a reservation ends in one of these ways, its attempt does not count as a conflict."""


@dataclass(eq=False)
class EventHandlers:
    """Callbacks that update the queue.

    `Ingest` calls `updated`, and `Reservations` calls `reservation_ended`.
    """

    _reader: Reader
    _reservations: Reservations
    _attempts: Attempts
    _queue: PendingQueue
    _health: BindHealth
    _metrics: Metrics
    _reporter: Reporter
    _groups: GroupKeys

    def reservation_ended(self, reservation: Reservation, end: End) -> None:
        """Activate the key of an item whose reservation ended without an assignment."""
        attempt = self._attempts.find(reservation.attempt_id)
        # The reservation was lost between Plan and Bind. As a conflict, the key is tried again at once after Done.
        if attempt is not None and attempt.result.code is Done.RESERVED and end not in _GIVEN_BACK:
            self._attempts.record(attempt.id, CycleResult(CONFLICT, None))
        item = self._reader.state.items.get(reservation.item.uid)
        if end is End.HANDED_OVER:
            return  # the watch shows the assignment
        if item is None or not self._belongs_in_queue(item):
            return
        # If Done will requeue the failed attempt, do not activate the key now: that would bypass its backoff.
        if attempt is None or not self._is_requeued_by(attempt, item):
            self._wake(item)
            self._metrics.queue_activations["reservation_ended"].inc()

    def _is_requeued_by(self, attempt: Attempt, item: Item) -> bool:
        """Whether Done will requeue the item. That needs a failed attempt whose key is still the item's key."""
        has_failed = attempt.result.code in FAILED_BINDS
        return has_failed and self._queue.key_of(attempt.number) == self._groups.key_of(item)

    def updated(self, change: Update) -> None:
        """Apply an update of the state to the reservations and the queue."""
        before = change.before
        after = change.after
        changed = after or before
        # Read this first, because `item_seen` and `item_gone` can end the reservation.
        reserved_on = None if changed is None else self._reader.state.reserved.get(changed.uid)
        if after is not None:
            self._reservations.item_seen(after)
            self._groups.member_changed(before, after, reserved_on)
            self._item_changed(before, after)
        elif before is not None:
            self._reservations.item_gone(before.uid)
            self._groups.member_changed(before, None, reserved_on)
            self._forget(before.uid)
        if change.group:  # the UID of a group that was added, updated or deleted
            if self._reader.state.groups.get(change.group) is None:
                self._reservations.drop_group(change.group, End.ITEM_GONE)
            for item in self._groups.group_changed(change.group, by_job=change.by_job):
                self._enqueue(item)
        events = change.events if len(change.events) < MANY_EVENTS else _merged(change.events)
        for event in events:
            self._happened(event)

    def _item_changed(self, before: Item | None, after: Item) -> None:
        """Queue an item that is new or may now get another verdict.

        Remove an item that no longer belongs in the queue.
        """
        if not self._belongs_in_queue(after):
            self._forget(after.uid)
            self._reporter.not_queued(after)
            return
        # The last bind conflicted with a change that the watch had not shown. This update may be that change.
        if before is not None and self._queue.waits_for(self._groups.key_of(after), WaitReason.STALE_VIEW):
            self._wake(after)
        # A new spec also clears the backoff.
        reset = before is not None and before.spec != after.spec
        was_queued = before is not None and self._belongs_in_queue(before)
        # `retried_by` has the fields outside the spec whose change may give another verdict.
        if before is None or not was_queued or reset or before.retried_by != after.retried_by:
            self._enqueue(after, reset=reset)
            # The labels say "run" for Pods too.
            self._metrics.queue_activations["run_eligible" if before is None else "run_changed"].inc()

    def _happened(self, event: StateEvent) -> None:
        """Wake the keys whose queueing hints match a cluster event, and count them in the metrics."""
        if event.change is ChangeKind.CANDIDATE_REMOVED:
            self._reservations.candidate_gone(event.subject)
        woken = self._queue.happened(ClusterEvent(event.change, event.pool), self._reader.clock.monotonic())
        if woken:
            words = self._reader.kinds[event.pool.kind].messages
            # The item's kind says in which of two metrics, and under which label, each type of event is counted.
            if event.change in words.wakeups:
                self._metrics.pending_run_wakeups[words.wakeups[event.change]].inc(woken)
            else:
                self._metrics.queue_activations[words.causes[event.change]].inc(woken)

    def _wake(self, item: Item) -> None:
        """Activate the item's key. For a group member, that is the key of its tree."""
        if self._groups.has(item):
            self._groups.freed(item)
        else:
            self._enqueue(item)

    def _enqueue(self, item: Item, *, reset: bool = False) -> None:
        """Queue the item under its own key, unless it is queued with its group."""
        if self._groups.has(item):
            self._queue.remove(item.uid, self._reader.clock.monotonic())
            return
        self._queue.add(self._reader.queue_key(item), self._reader.clock.monotonic(), reset=reset)

    def _forget(self, uid: str) -> None:
        self._queue.remove(uid, self._reader.clock.monotonic())
        self._reporter.forget(uid)
        self._health.forget(uid)

    def _belongs_in_queue(self, item: Item) -> bool:
        """Whether the item belongs in this scheduler's queue."""
        return self._reader.kind(item).eligibility.is_queued(item)


def _merged(events: Iterable[StateEvent]) -> Iterable[StateEvent]:
    """Deduplicate events that have the same effect on the queue. Reserving a gang can emit thousands at once."""
    # Each removed candidate ends its own reservations, so those events differ by their subject.
    return {
        (event.change, event.pool, event.subject if event.change is ChangeKind.CANDIDATE_REMOVED else ""): event
        for event in events
    }.values()

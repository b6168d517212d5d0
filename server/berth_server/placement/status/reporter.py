"""Decides when to write the status message of a pending item.

Autoscalers and other components act on the condition's reason and generation, and on the nomination. So an item's first
message and a change of those are *urgent*: they go before all other messages, and wait only a second after the item's
last write. The same write clears a nomination that cannot come true.

Any other message is written at most once a minute per item, and only if its reasons or their order have changed. A
failed write is retried with a backoff on the item's newest version, unless the message was replaced.

Items with equal scheduling inputs share one message, which the queue stores. The reporter fetches that message for one
item at a time, as the write budget (a rate limit) allows, so the cost does not grow with the number of pending items.
"""

from collections import OrderedDict
from collections.abc import Callable, Iterable
from dataclasses import dataclass, replace
from math import inf
from typing import Final

from berth_server.api.ports import KubeError, NotFoundError
from berth_server.framework.contracts import PluginError
from berth_server.framework.recheck import recheck
from berth_server.objects.clock import ScheduleWakeup
from berth_server.objects.conditions import SCHEDULER_ERROR, without_counts
from berth_server.objects.heap import LazyHeap
from berth_server.objects.item import Item, Stage
from berth_server.objects.steps import ShortSteps
from berth_server.objects.tasks import Tasks
from berth_server.objects.writes import StatusPatch
from berth_server.placement.context.api_client import ApiClient, outgoing
from berth_server.placement.context.reader import Reader
from berth_server.placement.context.slots import WriteSlots
from berth_server.placement.context.telemetry import Telemetry
from berth_server.queue.backoff import backoff
from berth_server.queue.key import KeyState
from berth_server.queue.pending import PendingQueue
from berth_server.state.cluster import ClusterState
from berth_server.state.reservations import Reservations
from berth_server.state.trial import Trial

NOTE_PAUSE_SECONDS: Final = 60.0
_WRITES_IN_FLIGHT: Final = 32
_LOOK_PAUSE: Final = 0.05
_URGENT_PAUSE_SECONDS: Final = 1.0
_URGENT_RETRIES: Final = 2
"""Later retries are not urgent, so that a namespace whose writes all fail cannot use up the budget."""


@dataclass(frozen=True, slots=True)
class _Waiting:
    """Why an item waits. `reason` is as in `KindWrites.waiting`."""

    message: str
    reason: str = ""
    decision_id: str = ""
    drains: bool = False
    """For a group member: whether capacity is being freed for its tree."""
    failures: int = 0
    """How many writes of this message have failed."""


class Reporter:
    """Writes the status messages of pending items. Not thread-safe."""

    def __init__(
        self,
        reader: Reader,
        reservations: Reservations,
        queue: PendingQueue,
        api: ApiClient,
        telemetry: Telemetry,
        schedule_wakeup: ScheduleWakeup,
        *,
        members: Callable[[str], Iterable[Item]],
        is_preempting: Callable[[Item], bool],
    ) -> None:
        self._reader = reader
        self._reservations = reservations
        self._queue = queue
        self._api = api
        self._telemetry = telemetry
        self._schedule_wakeup = schedule_wakeup
        self._wanted: dict[str, _Waiting] = {}
        self._noted_at: dict[str, float] = {}
        self._urgent: LazyHeap[str, float] = LazyHeap()
        self._routine: LazyHeap[str, float] = LazyHeap()
        """Each message in `_wanted` is in one of these two heaps, with the earliest time at which it may be written."""
        self._look_at = 0.0
        """The earliest time at which to fetch more shared messages."""
        self._slots = WriteSlots(_WRITES_IN_FLIGHT, reader.clock)
        self._tasks = Tasks()
        self._members = members
        """Returns the pending members of a group tree, given the UID of its root."""
        self._is_preempting = is_preempting
        """Whether a preemption holds capacity for an item. The preemption then writes the item's status."""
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
        if not self._has_unreported and self._others_are_ready(uid):
            # They go first. Their binds would otherwise wait for a write to each member.
            self._look_at = self._reader.clock.monotonic() + _LOOK_PAUSE
        self._unreported.update((item.uid, waiting) for item in members)

    def _others_are_ready(self, uid: str) -> bool:
        """Whether the attempt of this tree is ending while another key is being placed, or is about to be."""
        counts, is_in_flight = self._queue.counts(), self._queue.state_of(uid) is KeyState.IN_FLIGHT
        return is_in_flight and counts[KeyState.ACTIVE] + counts[KeyState.IN_FLIGHT] > 1

    def paused(self, items: Iterable[Item], message: str) -> None:
        """Queue a message for items that are not tried, because the binds of their workload are failing."""
        waiting = _Waiting(message, SCHEDULER_ERROR)
        self._unreported.update((item.uid, waiting) for item in items if self._is_news(item, waiting))

    def not_queued(self, item: Item) -> None:
        """Queue a message for an item that names this scheduler but is declined, unless the item already shows it."""
        declined = self._reader.kind(item).eligibility.declined(item)
        if declined is not None and self._is_news(item, waiting := _Waiting(declined[1], declined[0])):
            self._unreported[item.uid] = waiting
            self.schedule_messages()

    def schedule_messages(self) -> None:
        """Schedule a wake-up if any item has yet to receive its shared message."""
        if self._has_unreported:
            self._schedule_wakeup(self.next_due())

    def waits(self, item: Item, message: str, note: str = "", *, reason: str = "", decision_id: str = "") -> None:
        """Report why an item is pending, in an Event and in its status.

        `note` overrides the Event's text. See `KindWrites.waiting` for `reason`.
        """
        self._report(item, _Waiting(message, reason, decision_id), note)

    def _report(self, item: Item, waiting: _Waiting, note: str = "") -> None:
        self._telemetry.recorder.record(
            outgoing(item).ref, "FailedScheduling", note or waiting.message, decision_id=waiting.decision_id
        )
        if item.stage is Stage.PENDING and self._is_news(item, waiting):
            self._schedule_write(item, waiting)
        else:
            self._drop(item.uid)

    def _is_news(self, item: Item, waiting: _Waiting) -> bool:
        if self._is_preempting(item):
            return False
        return not same_reasons(item.message, waiting.message) or self._is_urgent(item, waiting)

    def _is_urgent(self, item: Item, waiting: _Waiting) -> bool:
        is_first = bool(waiting.message) and not item.message
        shows_reason = self._reader.kind(item).writes.shows_reason(item, waiting.reason)
        return is_first or not shows_reason or self._ends_nomination(item, waiting)

    def _ends_nomination(self, item: Item, waiting: _Waiting) -> bool:
        if not item.nominated:
            return False
        if waiting.reason:
            return True
        return not (waiting.drains if item.group else fits_after_termination(self._reader, item))

    def forget(self, uid: str) -> None:
        """Forget an item that is no longer pending."""
        self._drop(uid)
        self._noted_at.pop(uid, None)
        self._unreported.pop(uid, None)

    def next_due(self) -> float:
        """Return the monotonic time at which the next message is due, or infinity if there is none."""
        due = min(_first_due(self._urgent), _first_due(self._routine))
        if self._has_unreported:
            due = min(due, self._look_at)
        return due if due == inf else max(due, self._api.budget.free_at(self._reader.clock.monotonic()))

    def pass_time(self, now: float) -> None:
        """Write the messages that are due, within the budget."""
        budget, step = self._api.budget, ShortSteps(self._reader.clock)
        while budget.free_at(now) <= now:
            if _first_due(self._urgent) <= now:
                self._write_first(self._urgent, now)
            elif self._has_unreported and self._look_at <= now:
                # A message that has not been fetched yet may be urgent.
                self._report_next_shared()
                self._look_at = self._reader.clock.monotonic() + _LOOK_PAUSE if step.is_used_up() else now
            elif _first_due(self._routine) <= now:
                self._write_first(self._routine, now)
            else:
                return

    def _report_next_shared(self) -> None:
        state = self._reader.state
        if self._unreported and self._reader.replica.leader:
            uid, waiting = self._unreported.popitem(last=False)
            if uid in state.items and uid not in state.holds:
                self._report(state.items[uid], waiting)
        elif (unreported := self._queue.take_unreported()) is not None:
            if unreported[0] in state.items:
                self.waits(state.items[unreported[0]], unreported[1])
            else:
                self.group_waits(*unreported)

    def _write_first(self, due: LazyHeap[str, float], now: float) -> None:
        uid = due.pop()
        assert uid is not None
        waiting, item = self._wanted.pop(uid), self._reader.state.items.get(uid)
        if item is None or not self._needs_write(item, waiting):
            return
        self._noted_at[uid] = now
        self._api.budget.record_message(now)
        nominated = "" if self._ends_nomination(item, waiting) else None
        patch = self._reader.kind(item).writes.waiting(waiting.message, waiting.reason, nominated)
        self._tasks.start(self._note(item, waiting, patch), f"note {uid}")

    async def drain(self) -> None:
        """Wait until no message write is in flight."""
        await self._tasks.drain()

    def _needs_write(self, item: Item, waiting: _Waiting) -> bool:
        # Skip a reserved item, which may be bound at any moment. If the bind fails, the next attempt reports again.
        reserved = self._reservations.of_item(item.uid) is not None
        return item.stage is Stage.PENDING and not reserved and self._is_news(item, waiting)

    async def _note(self, item: Item, waiting: _Waiting, patch: StatusPatch) -> None:
        try:
            async with self._slots.take(item.namespace):
                if item.uid in self._noted_at:  # otherwise it has stopped waiting meanwhile
                    await self._api.writer.note(outgoing(item), patch)
        except NotFoundError:
            return
        except KubeError as error:
            self._telemetry.log.warning(
                "failed to write a status message; retrying", item=item.title, run_uid=item.uid, reason=str(error)
            )
            # Retry later, unless the message was replaced or the item is no longer pending.
            if item.uid not in self._wanted and item.uid in self._noted_at:
                self._schedule_retry(item, replace(waiting, failures=waiting.failures + 1))

    def _schedule_write(self, item: Item, waiting: _Waiting) -> None:
        is_urgent = self._is_urgent(item, waiting)
        moves_up = is_urgent and (item.uid in self._routine or bool(item.nominated))
        if item.uid in self._wanted and not moves_up:
            self._wanted[item.uid] = waiting  # it keeps its turn
            return
        pause = _URGENT_PAUSE_SECONDS if is_urgent else NOTE_PAUSE_SECONDS
        self._push(item, waiting, self._noted_at.get(item.uid, -inf) + pause, is_urgent=is_urgent)

    def _schedule_retry(self, item: Item, waiting: _Waiting) -> None:
        at = self._reader.clock.monotonic() + backoff(waiting.failures, lambda: 0.0, NOTE_PAUSE_SECONDS)
        self._push(item, waiting, at, is_urgent=waiting.failures <= _URGENT_RETRIES and self._is_urgent(item, waiting))

    def _push(self, item: Item, waiting: _Waiting, at: float, *, is_urgent: bool) -> None:
        now = self._reader.clock.monotonic()
        self._drop(item.uid)
        self._wanted[item.uid] = waiting
        due = self._urgent if is_urgent else self._routine
        # A nomination blocks other items, so its end goes ahead of the messages that wait for the budget.
        due.push(item.uid, max(at, 0.0) if item.nominated else max(at, now))
        self._schedule_wakeup(max(at, now))

    def _drop(self, uid: str) -> None:
        self._wanted.pop(uid, None)
        self._urgent.discard(uid)
        self._routine.discard(uid)


def _first_due(due: LazyHeap[str, float]) -> float:
    head = due.head()
    return inf if head is None else head[0]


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
    return any(_terminating(state, item) for item in {member.nominated: member for member in members}.values())


def _terminating(state: ClusterState, item: Item) -> list[str]:
    candidate = state.candidate_named(item.pool, item.nominated)
    if candidate is None or candidate.pool != item.pool:
        return []
    there = (state.items.get(uid) for uid in state.occupancy.ledger.items_on(candidate.uid))
    return [item.uid for item in there if item is not None and item.terminating]

"""Decides when to write the status message of a pending item (a Pod or Run).

An API server handles only a few hundred status writes per second. So a message is written at most once a minute per
item, and only if its reasons or their order have changed. A change of its counts alone is not written. A failed write
is retried a minute later on the item's newest version, unless the message was replaced or the item is no longer
pending.

Items with equal scheduling inputs share one message, which the queue stores. The reporter fetches that message for one
item at a time, as the write budget (a rate limit) allows, so the cost does not grow with the number of pending items.
"""

import asyncio
import re
from collections import OrderedDict
from contextvars import Context
from math import inf
from typing import TYPE_CHECKING, Final

from berth_server.api.ports import KubeError, NotFoundError
from berth_server.objects.clock import ScheduleWakeup
from berth_server.objects.heap import LazyHeap
from berth_server.objects.item import Item, Stage
from berth_server.placement.context.api_client import ApiClient, outgoing
from berth_server.placement.context.reader import Reader
from berth_server.placement.context.telemetry import Telemetry
from berth_server.queue.pending import PendingQueue
from berth_server.state.reservations import Reservations

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

NOTE_PAUSE_SECONDS: Final = 60.0
LOOKS: Final = 500
"""The maximum number of items to fetch messages for in one step, which takes a few milliseconds."""
_LOOK_PAUSE: Final = 0.05
_COUNTS: Final = re.compile(r"[0-9]+")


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
    ) -> None:
        self._reader = reader
        self._reservations = reservations
        self._queue = queue
        self._api = api
        self._telemetry = telemetry
        self._schedule_wakeup = schedule_wakeup
        self._wanted: dict[str, str] = {}
        self._noted_at: dict[str, float] = {}
        self._due: LazyHeap[str, float] = LazyHeap()
        """The earliest time at which each message in `_wanted` may be written."""
        self._look_at = 0.0
        """The earliest time at which to fetch more shared messages."""
        self._tasks: set[asyncio.Task[None]] = set()
        self.members: Callable[[str], Iterable[Item]] = lambda _: ()
        """Returns the pending members of a group tree, given the UID of its root."""
        self._unreported: OrderedDict[str, tuple[str, str]] = OrderedDict()
        """Group messages that have yet to be reported, with their decision ids, by member UID."""

    @property
    def _has_unreported(self) -> bool:
        return bool(self._unreported) or self._queue.has_unreported

    def group_waits(self, uid: str, message: str, decision_id: str = "") -> None:
        """Queue a message for the pending members of a tree. There may be thousands, so they are handled in batches."""
        self._unreported.update((item.uid, (message, decision_id)) for item in self.members(uid))

    def schedule_messages(self) -> None:
        """Schedule a wake-up if any item has yet to receive its shared message."""
        if self._has_unreported:
            self._schedule_wakeup(self.next_due())

    def waits(self, item: Item, message: str, note: str = "", *, decision_id: str = "") -> None:
        """Report why an item is pending, in an Event and in its status. `note` overrides the Event's text."""
        self._telemetry.recorder.record(
            outgoing(item).ref, "FailedScheduling", note or message, decision_id=decision_id
        )
        if same_reasons(item.message, message) or item.stage is not Stage.PENDING:
            self._drop(item.uid)
            return
        known = item.uid in self._wanted
        self._wanted[item.uid] = message
        if not known:
            self._schedule_write(item.uid)

    def forget(self, uid: str) -> None:
        """Forget an item that is no longer pending."""
        self._drop(uid)
        self._noted_at.pop(uid, None)
        self._unreported.pop(uid, None)

    def next_due(self) -> float:
        """Return the monotonic time at which the next message is due, or infinity if there is none."""
        head = self._due.head()
        due = inf if head is None else head[0]
        if self._has_unreported:
            due = min(due, self._look_at)
        return due if due == inf else max(due, self._api.budget.free_at(self._reader.clock.monotonic()))

    def pass_time(self, now: float) -> None:
        """Write the messages that are due, within the budget."""
        budget, looks = self._api.budget, 0
        while budget.free_at(now) <= now:
            head = self._due.head()
            if head is not None and head[0] <= now:
                self._write(head[1], now)
            elif self._has_unreported and self._look_at <= now:
                self._report_next_shared()
                looks += 1
                self._look_at = now + _LOOK_PAUSE if looks == LOOKS else now
            else:
                return

    def _report_next_shared(self) -> None:
        state = self._reader.state
        if self._unreported:
            uid, (message, decision_id) = self._unreported.popitem(last=False)
            if uid in state.items and uid not in state.holds:
                self.waits(state.items[uid], message, decision_id=decision_id)
        elif (found := self._queue.take_unreported()) is not None:
            if found[0] in state.items:
                self.waits(state.items[found[0]], found[1])
            else:
                self.group_waits(*found)

    def _write(self, uid: str, now: float) -> None:
        self._due.discard(uid)
        message, item = self._wanted.pop(uid), self._reader.state.items.get(uid)
        if item is None or not self._needs_write(item, message):
            return
        self._noted_at[uid] = now
        self._api.budget.record_message(now)
        # Use an empty context, so that the write does not join the trace of the call that ran the timers.
        task = asyncio.create_task(self._note(item, message), name=f"note {uid}", context=Context())
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    async def drain(self) -> None:
        """Wait until no message write is in flight."""
        while self._tasks:
            await asyncio.wait(list(self._tasks))

    def _needs_write(self, item: Item, message: str) -> bool:
        # Skip a reserved item, which may be bound at any moment. If the bind fails, the next attempt reports again.
        reserved = self._reservations.of_item(item.uid) is not None
        return item.stage is Stage.PENDING and not reserved and not same_reasons(item.message, message)

    async def _note(self, item: Item, message: str) -> None:
        try:
            await self._api.writer.note(outgoing(item), self._reader.kind(item).waiting(message))
        except NotFoundError:
            return
        except KubeError as error:
            self._telemetry.log.warning(
                "failed to write a status message; retrying", run_uid=item.uid, reason=str(error)
            )
            self._retry_later(item.uid, message)

    def _retry_later(self, uid: str, message: str) -> None:
        """Retry a failed write later, unless the message was replaced or the item is no longer pending."""
        if uid in self._wanted or uid not in self._noted_at:
            return
        self._wanted[uid] = message
        self._schedule_write(uid)

    def _schedule_write(self, uid: str) -> None:
        now = self._reader.clock.monotonic()
        at = max(now, self._noted_at.get(uid, now - NOTE_PAUSE_SECONDS) + NOTE_PAUSE_SECONDS)
        self._due.push(uid, at)
        self._schedule_wakeup(at)

    def _drop(self, uid: str) -> None:
        self._wanted.pop(uid, None)
        self._due.discard(uid)


def same_reasons(written: str, message: str) -> bool:
    """Whether two messages are equal apart from their numbers."""
    return _COUNTS.sub("#", written) == _COUNTS.sub("#", message)

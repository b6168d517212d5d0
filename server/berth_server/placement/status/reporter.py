"""Decides what the status of a waiting item says, and when that is worth a write. The writer sends it.

An API server takes a few hundred status writes a second, so a message is written only when the set or order of its
reasons has changed (counts alone do not), and at most once a minute an item; what comes sooner waits for that minute.
The last message is owed until it is written: one whose write failed is tried again, a minute later, on the newest
version, and dropped only when another takes its place or the item waits no more.

Items that wait as a class share one text, which the queue has; it is asked for it item by item, no faster than the
budget of writes lets it be written, so a hundred thousand that wait cost no more than that.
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
"""Items that are asked for in one step: a few milliseconds."""
_LOOK_PAUSE: Final = 0.05
_COUNTS: Final = re.compile(r"[0-9]+")


class Reporter:
    """Writes messages of items that wait. Belongs to one event loop."""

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
        """Of what is wanted, when it may be written."""
        self._look_at = 0.0
        """Not before that the queue is asked for those who share a verdict."""
        self._tasks: set[asyncio.Task[None]] = set()
        self.members: Callable[[str], Iterable[Item]] = lambda _: ()
        """Who waits under the key of a group, by its UID."""
        self._untold: OrderedDict[str, tuple[str, str]] = OrderedDict()
        """UID of a member -> the message of its group, which it was not given yet, and the id of that decision."""

    @property
    def _has_untold(self) -> bool:
        return bool(self._untold) or self._queue.has_untold

    def group_waits(self, uid: str, message: str, decision_id: str = "") -> None:
        """The tree of that root waits. Its members are told a few at a time, since there may be thousands."""
        self._untold.update((item.uid, (message, decision_id)) for item in self.members(uid))

    def look(self) -> None:
        """The queue may have somebody who was not told."""
        if self._has_untold:
            self._schedule_wakeup(self.next_due())

    def waits(self, item: Item, message: str, note: str = "", *, decision_id: str = "") -> None:
        """The item waits, and this is why; `note`: what the Event says, if that is more."""
        self._telemetry.recorder.record(
            outgoing(item).ref, "FailedScheduling", note or message, decision_id=decision_id
        )
        if same_reasons(item.message, message) or item.stage is not Stage.PENDING:
            self._drop(item.uid)
            return
        known = item.uid in self._wanted
        self._wanted[item.uid] = message
        if not known:
            self._put_off(item.uid)

    def forget(self, uid: str) -> None:
        """The item waits no more."""
        self._drop(uid)
        self._noted_at.pop(uid, None)
        self._untold.pop(uid, None)

    def next_due(self) -> float:
        """Monotonic time at which something is to be written; infinity: never."""
        head = self._due.head()
        due = inf if head is None else head[0]
        if self._has_untold:
            due = min(due, self._look_at)
        return due if due == inf else max(due, self._api.budget.free_at(self._reader.clock.monotonic()))

    def pass_time(self, now: float) -> None:
        """Write what is due, within the budget."""
        budget, looks = self._api.budget, 0
        while budget.free_at(now) <= now:
            head = self._due.head()
            if head is not None and head[0] <= now:
                self._write(head[1], now)
            elif self._has_untold and self._look_at <= now:
                self._ask()
                looks += 1
                self._look_at = now + _LOOK_PAUSE if looks == LOOKS else now
            else:
                return

    def _ask(self) -> None:
        state = self._reader.state
        if self._untold:
            uid, (message, decision_id) = self._untold.popitem(last=False)
            if uid in state.items and uid not in state.holds:
                self.waits(state.items[uid], message, decision_id=decision_id)
        elif (found := self._queue.take_untold()) is not None:
            if found[0] in state.items:
                self.waits(state.items[found[0]], found[1])
            else:
                self.group_waits(*found)

    def _write(self, uid: str, now: float) -> None:
        self._due.discard(uid)
        message, item = self._wanted.pop(uid), self._reader.state.items.get(uid)
        if item is None or not self._is_worth_it(item, message):
            return
        self._noted_at[uid] = now
        self._api.budget.record_message(now)
        # The message falls due in whatever step looks at the time, and is no part of the trace of that.
        task = asyncio.create_task(self._note(item, message), name=f"note {uid}", context=Context())
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    async def drain(self) -> None:
        """Wait until no message is on its way."""
        while self._tasks:
            await asyncio.wait(list(self._tasks))

    def _is_worth_it(self, item: Item, message: str) -> bool:
        # What is reserved may be assigned any moment; the end of the reservation brings a verdict of its own.
        reserved = self._reservations.of_item(item.uid) is not None
        return item.stage is Stage.PENDING and not reserved and not same_reasons(item.message, message)

    async def _note(self, item: Item, message: str) -> None:
        try:
            await self._api.writer.note(outgoing(item), self._reader.kind(item).waiting(message))
        except NotFoundError:
            return
        except KubeError as error:
            self._telemetry.log.warning("message not written yet", run_uid=item.uid, reason=str(error))
            self._owe(item.uid, message)

    def _owe(self, uid: str, message: str) -> None:
        """Its write failed: try again, unless another message has taken its place or nobody waits for it."""
        if uid in self._wanted or uid not in self._noted_at:
            return
        self._wanted[uid] = message
        self._put_off(uid)

    def _put_off(self, uid: str) -> None:
        now = self._reader.clock.monotonic()
        at = max(now, self._noted_at.get(uid, now - NOTE_PAUSE_SECONDS) + NOTE_PAUSE_SECONDS)
        self._due.push(uid, at)
        self._schedule_wakeup(at)

    def _drop(self, uid: str) -> None:
        self._wanted.pop(uid, None)
        self._due.discard(uid)


def same_reasons(written: str, message: str) -> bool:
    """Whether two texts differ in counts alone."""
    return _COUNTS.sub("#", written) == _COUNTS.sub("#", message)

"""Sends every write of the scheduler to the API server, and owns the tasks that wait for the answers.

The sender chooses a *lane* by the purpose of the write. Each lane allows a number of writes in flight, its slots. So
when 10,000 Pods need a new status message, a bind does not wait behind them.
"""

import asyncio
from collections.abc import Awaitable, Callable, Iterable
from enum import IntEnum, auto
from typing import Any, Final, TypeVar

from berth_server.api.ports import KubeError, ObjectRef, Store, Writer
from berth_server.objects.clock import Clock
from berth_server.objects.resources import Resource
from berth_server.objects.tasks import Tasks
from berth_server.observability.logging import Log
from berth_server.placement.context.ingest import Ingest
from berth_server.placement.context.updates import Update
from berth_server.placement.writes.requests import WriteRequest
from berth_server.placement.writes.slots import WriteSlots

T = TypeVar("T")
_DELETED: Final = 2**63
"""Stands for the version of a deleted object. It is above all real versions."""


class Lane(IntEnum):
    """The purposes of writes, the most urgent first. Each lane has its own slots, so none can starve another.

    The `Reconciler` gives the last three lanes one common rate, and serves them in this order.
    """

    BIND = auto()
    """Assignments, their claims and their dry runs."""
    EVICT = auto()
    """Evictions, and the nominations and taints that must precede them."""
    URGENT = auto()
    """Status that must not wait behind thousands of messages.

    This is a group's status, the end of a nomination, the extender's wake-up of a Pod, and the reset of a Run whose
    Runtime Pod is gone.
    """
    CONDITION = auto()
    """What autoscalers act on: an item's first condition, or a new reason."""
    STATUS = auto()
    """A new text of an item's message, and any status write that keeps failing."""

    @property
    def is_for_status(self) -> bool:
        """Whether this is one of the three lanes for status, which share the rate. The others bind and evict."""
        return self >= Lane.URGENT


AT_ONCE: Final = 32
"""How many writes one gang or preemption sends at a time. That leaves half of the lane's slots to others."""
STATUS_SLOTS: Final = 8
"""The slots of each lane for status. They are few, because opening many connections delays the next bind."""


class Dispatcher:
    """Sends each write once, in a slot of its lane and tenant, so that slow writes of one sort do not block others.

    It never retries: only the sender knows whether a write is still right. The `Reconciler` retries status.
    """

    def __init__(self, store: Store, writer: Writer, ingest: Ingest, clock: Clock, log: Log) -> None:
        self._store = store
        self._writer = writer
        self._state = ingest.state
        self._log = log
        self._slots = {lane: WriteSlots(STATUS_SLOTS if lane.is_for_status else 2 * AT_ONCE, clock) for lane in Lane}
        self.tasks = Tasks(self._log_bug)
        """The tasks that a shutdown waits for. None of them may sleep: work that must be retried later sets a timer."""
        ingest.subscribe(self._note_watched_version)
        ingest.subscribe_etcd_restore(writer.forget_versions)

    async def send(self, request: WriteRequest[T], lane: Lane, stalled: Callable[[], None] = lambda: None) -> T:
        """Send a write once. Raises a KubeError. `stalled` is called if the API server takes long to answer."""
        async with self._slots[lane].take(_tenant(request), stalled):
            return await self._call(request)

    async def send_if_needed(
        self,
        desired: Callable[[], WriteRequest[Any] | None],
        lane: Lane,
        starting: Callable[[ObjectRef], None] = lambda _: None,
    ) -> bool:
        """Send the write that `desired` returns when a slot is free. Return False if it returns None instead.

        `starting` is called with the target just before the write is sent. Raises a KubeError.
        """
        request = desired()
        if request is None:
            return False
        async with self._slots[lane].take(_tenant(request)):
            # The wait for a slot may have been long.
            request = desired()
            if request is None:
                return False
            starting(request.ref)
            await self._call(request)
        return True

    async def read(self, ref: ObjectRef) -> Resource:
        """Read an object, to find out whether a write was applied. Raises a KubeError."""
        return await self._store.read(ref)

    def in_flight(self, lane: Lane) -> int:
        """Count the writes of a lane that are in flight, or wait for a slot."""
        return len(self._slots[lane])

    async def _call(self, request: WriteRequest[T]) -> T:
        try:
            result = await request.call(self._store, self._writer)
        except KubeError as error:
            if request.failed is not None:
                request.failed(error)
            raise
        if request.succeeded is not None:
            request.succeeded(result)
        return result

    def _note_watched_version(self, change: Update) -> None:
        """Tell the writer which version the watch has shown, so that it can forget its writes up to there."""
        if change.after is not None:
            self._writer.record_watched_version(change.after.uid, change.after.version)
        elif change.before is not None:
            self._writer.record_watched_version(change.before.uid, _DELETED)
        if change.group:  # the UID of a group that was added, updated or deleted
            group = self._state.groups.get(change.group)
            self._writer.record_watched_version(change.group, _DELETED if group is None else group.version)

    def _log_bug(self, task: asyncio.Task[Any]) -> None:
        try:
            if not task.cancelled():
                task.result()
        except KubeError:
            pass  # whoever awaits the task handles it
        except Exception:  # noqa: BLE001 -- a bug: this task stops, and the others go on
            self._log.exception("internal error during a write", task=task.get_name())


def _tenant(request: WriteRequest[Any]) -> tuple[str, str]:
    """Return the kind and namespace of the target. Rights and webhooks mostly treat all such objects alike."""
    return request.ref.kind, request.ref.namespace


async def for_each(values: Iterable[T], write: Callable[[T], Awaitable[bool]]) -> bool:
    """Call `write` for all values, up to AT_ONCE at a time. Return whether every call returned True."""
    all_values = list(values)
    remaining = iter(all_values)

    async def worker() -> bool:
        """Take values from the iterator that all workers share, and go on after a call that has returned False."""
        have_all_succeeded = True
        for value in remaining:
            if not await write(value):
                have_all_succeeded = False
        return have_all_succeeded

    if len(all_values) <= 1:
        return await worker()
    worker_count = min(len(all_values), AT_ONCE)
    results = await asyncio.gather(*(worker() for _ in range(worker_count)))
    return all(results)

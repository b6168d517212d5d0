"""Sends every write of the scheduler to the API server.

The sender chooses a *lane* by the purpose of the write. Each lane allows a number of writes in flight, its slots. So
when 10,000 Pods need a new status message, a bind does not wait behind them.

Within a lane, `ConcurrencyLimit` also limits each *tenant*: the objects of one kind in one namespace. A sender of many
writes uses `for_each`, which leaves slots to others.
"""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Hashable, Iterable
from contextlib import asynccontextmanager
from enum import IntEnum, auto
from functools import partial
from typing import Any, Final, TypeVar

from berth_server.api.ports import STALL_SECONDS, KubeError, ObjectRef, Store, Writer
from berth_server.objects.clock import Clock
from berth_server.objects.frozen import Mutable
from berth_server.objects.resources import Resource
from berth_server.objects.tasks import Tasks
from berth_server.observability.logging import Log
from berth_server.placement.context.ingest import Ingest
from berth_server.placement.context.updates import Update
from berth_server.placement.writes.requests import WriteRequest

T = TypeVar("T")
_DELETED: Final = 2**63
"""Stands for the version of a deleted object. It is above all real versions."""


class Lane(IntEnum):
    """The purposes of writes, the most urgent first. Each lane has its own slots, so none can starve another.

    The `Reconciler` gives the last three lanes one common rate, and serves them in this order.
    """

    BIND = auto()
    """Assignments, their claims and their dry runs."""
    NOMINATE = auto()
    """The nomination that precedes the order of a volume. A slow webhook on `pods/status` must not delay binds."""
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
        """Whether this is one of the three lanes for status, which share the rate."""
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
        self._slots = {
            lane: ConcurrencyLimit(STATUS_SLOTS if lane.is_for_status else 2 * AT_ONCE, clock) for lane in Lane
        }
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


STALLED_TENANTS: Final = 8
"""How many tenants can stall with all their writes before other tenants wait."""


class _Tenant(Mutable):
    slots: asyncio.Semaphore
    writes: int = 0
    """The number of writes that are in flight or waiting."""


class _WriteInFlight(Mutable):
    on_stall: Callable[[], None]
    has_shared_slot: bool = True


class ConcurrencyLimit:
    """Limits one lane's writes in flight, without letting those that hang in an admission webhook block the others.

    A write needs one of `size` shared slots. If it has no answer after STALL_SECONDS, the stalled write stays in
    flight, but gives its shared slot to the next write.

    Two more limits keep the stalled writes from growing without end. A tenant may have twice `size` writes in flight.
    And only STALLED_TENANTS times that many give their slots back.

    For example, `size` is 64 and a webhook hangs for namespace A. Then 128 writes of A stall, and the rest of A wait.
    All 64 shared slots are free again for the other namespaces.

    Its length is the number of writes that are in flight or wait for a slot.
    """

    def __init__(self, size: int, clock: Clock) -> None:
        self._max_per_tenant = 2 * size
        """Includes stalled writes. If one workload hangs with `size` writes, the rest of its tenant has as many."""
        self._clock = clock
        self._shared = asyncio.Semaphore(size)
        self._tenants: dict[Hashable, _Tenant] = {}
        self._stalled = 0
        """The number of writes in flight that have given their shared slot back."""

    def __len__(self) -> int:
        return sum(tenant.writes for tenant in self._tenants.values())

    @asynccontextmanager
    async def take(self, tenant: Hashable, stalled: Callable[[], None] = lambda: None) -> AsyncIterator[None]:
        """Hold a slot during one write. `stalled` is called if the write takes longer than STALL_SECONDS."""
        of_tenant = self._join_tenant(tenant)
        try:
            async with of_tenant.slots:
                await self._shared.acquire()
                write = _WriteInFlight(stalled)
                timer = self._clock.call_at(self._clock.monotonic() + STALL_SECONDS, partial(self._stall, write))
                try:
                    yield
                finally:
                    timer.cancel()
                    self._finish(write)
        finally:
            self._leave_tenant(tenant)

    def _stall(self, write: _WriteInFlight) -> None:
        """Give the shared slot of a slow write to the next one, unless too many writes have done so already."""
        if self._stalled < STALLED_TENANTS * self._max_per_tenant:
            self._stalled += 1
            write.has_shared_slot = False
            self._shared.release()
        write.on_stall()

    def _finish(self, write: _WriteInFlight) -> None:
        if write.has_shared_slot:
            self._shared.release()
        else:
            self._stalled -= 1

    def _join_tenant(self, tenant: Hashable) -> _Tenant:
        """Count one more write of the tenant. A tenant has a record only while it has writes."""
        if tenant not in self._tenants:
            self._tenants[tenant] = _Tenant(asyncio.Semaphore(self._max_per_tenant))
        of_tenant = self._tenants[tenant]
        of_tenant.writes += 1
        return of_tenant

    def _leave_tenant(self, tenant: Hashable) -> None:
        of_tenant = self._tenants[tenant]
        of_tenant.writes -= 1
        if not of_tenant.writes:
            del self._tenants[tenant]

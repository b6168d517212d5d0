"""Repeats a write until the object is as desired. It is a controller's work queue, with a rate limit and a backoff.

The sender names a key and gives a function, `desired`, that returns the write which is needed now, or None. The
function is called again before every try, so a retry never writes what has become outdated. For example, the write of
"no Node fits" fails, and the Pod is bound during the backoff. `desired` then returns None, and the key is done.

A key waits in its lane until it is due, and has at most one write in flight. The reconciler has no task of its own:
`Timers` calls `run_expired_timers`, which starts the writes that are due.

A try starts as a task, which may first have to wait for a slot of its lane. Three calls can meet such a try:

- `reconcile` replaces `desired`, and asks for a further try after this one has ended.
- `forget` replaces `desired` by `_nothing`. A try that still waits for its slot then sends nothing, and none is
  retried.
- `confirm` cannot wait behind thousands of status writes. It abandons a try that waits for a status slot, and gives the
  key a new record. If the write is already sent, it waits for the answer before it sends its own.

A *lane* is a class of writes with one purpose, and its *slots* limit how many are in flight: see `dispatcher`.
"""

import asyncio
from collections.abc import Callable
from contextvars import Context
from itertools import count
from math import inf
from typing import Any, Final

from typing_extensions import override

from berth_server.api.ports import ConflictError, KubeError, NotFoundError, ObjectRef, ThrottledError
from berth_server.objects.clock import Clock, ScheduleWakeup
from berth_server.objects.frozen import Mutable
from berth_server.objects.heap import LazyHeap
from berth_server.objects.steps import STEP_SECONDS, ShortSteps
from berth_server.observability.logging import Log
from berth_server.placement.context.timers import Timed
from berth_server.placement.writes.dispatcher import Dispatcher, Lane
from berth_server.placement.writes.requests import WriteRequest
from berth_server.queue.backoff import BASE, backoff

RETRY_LIMIT: Final = 60.0
"""The longest backoff, in seconds."""
_RETRIES_IN_OWN_LANE: Final = 2
"""How often a status write is retried in its own lane.

Later retries use the last lane, so that a namespace whose writes all fail cannot use up the rate.
"""
_NOT_SCHEDULED: Final = inf
"""The due time of a key for which no further try has been asked."""

Key = tuple[str, str]
"""(what is written, the object's UID). The first part appears in the log, for example "a status message"."""
Desired = Callable[[], WriteRequest[Any] | None]

MESSAGES_A_SECOND: Final = 50
"""The rate of the three lanes for status together.

It is kube-scheduler's default for all its writes. An API server handles a few hundred, and binds need them most.
"""


class _KeyRecord(Mutable):
    """The state of one key. Times are monotonic seconds.

    `sending` and `awaits_slot` describe the current try:

        no `sending`                  there is none, and the key waits in a heap
        `sending` and `awaits_slot`   it waits for a slot for status, so `confirm` may abandon it
        only `sending`                it has sent its write, or is in a lane that is not for status

    `due` is about the next try. If it is set when the current try ends, the key returns to a heap, or else is dropped.
    """

    desired: Desired
    lane: Lane
    due: float = _NOT_SCHEDULED
    """When to try next."""
    failures: int = 0
    backoff_until: float = -inf
    sending: asyncio.Task[bool] | None = None
    """The task of the current try, if one has started."""
    awaits_slot: bool = False
    """Whether `sending` has sent nothing yet, because other status writes have all slots of its lane."""

    @property
    def is_scheduled(self) -> bool:
        """Whether a further try has been asked for."""
        return self.due != _NOT_SCHEDULED

    @property
    def lane_of_next_try(self) -> Lane:
        """The key's own lane, or the last lane for a status write that keeps failing."""
        if self.failures > _RETRIES_IN_OWN_LANE and self.lane.is_for_status:
            return Lane.STATUS
        return self.lane

    def needed(self) -> WriteRequest[Any] | None:
        """Ask the latest `desired`, which may have been replaced during a wait."""
        return self.desired()


class Reconciler(Timed):
    """Retries the write of each key until it succeeds, is no longer needed, or the key is forgotten.

    A key waits in one heap or is in flight, never both. Of the keys that are due, the most urgent lane goes first.
    """

    def __init__(self, dispatcher: Dispatcher, clock: Clock, log: Log, schedule_wakeup: ScheduleWakeup) -> None:
        self._dispatcher = dispatcher
        self._clock = clock
        self._log = log
        self._schedule_wakeup = schedule_wakeup
        self._work: dict[Key, _KeyRecord] = {}
        self._heaps: dict[Lane, LazyHeap[Key, tuple[float, int]]] = {lane: LazyHeap() for lane in Lane}
        """For each lane: its waiting keys, ordered by (due time, serial number)."""
        self._serials = count()
        self._status_rate = StatusRate()
        self._rests_until = -inf
        """No write starts before this time. A long `run_expired_timers` sets it, so that other tasks get to run."""

    def reconcile(self, key: Key, desired: Desired, lane: Lane, delay: float = 0.0) -> None:
        """Try a key's write in `delay` seconds. A key that is scheduled keeps its earlier time or more urgent lane."""
        work = self._work.setdefault(key, _KeyRecord(desired, lane))
        work.desired = desired
        due = self._clock.monotonic() + max(delay, 0.0)
        is_earlier = due < work.due
        is_more_urgent = lane < work.lane
        if not is_earlier and not is_more_urgent:
            return

        if is_more_urgent or not work.is_scheduled:  # without a scheduled try, the old lane no longer counts
            work.lane = lane
        work.due = min(due, work.due)
        self._requeue_or_drop(key, work)

    async def confirm(self, key: Key, desired: Desired, lane: Lane = Lane.EVICT) -> bool:
        """Try a key's write at once, and wait for the answer. Return False if it fails.

        `lane` is that of the write which depends on this one. For example, a preemptor's nomination must be written
        before its victims are evicted.
        """
        self._abandon_if_awaiting_slot(key)
        work = await self._wait_until_not_sending(key, desired)

        work.desired = desired
        work.due = _NOT_SCHEDULED
        self._leave_heap(key)
        work.sending = self._start(key, work, lane)
        return await work.sending

    def _abandon_if_awaiting_slot(self, key: Key) -> None:
        """Give up a try that is stuck behind other status writes. Its task will find nothing to do."""
        work = self._work.get(key)
        if work is not None and work.awaits_slot:
            work.desired = _nothing
            del self._work[key]

    async def _wait_until_not_sending(self, key: Key, desired: Desired) -> _KeyRecord:
        """Wait until the key has no write in flight, and return its record. A key without a record gets a new one."""
        while True:
            work = self._work.setdefault(key, _KeyRecord(desired, Lane.EVICT))
            if work.sending is None:
                return work
            await asyncio.wait([work.sending])

    def is_scheduled(self, key: Key) -> bool:
        """Whether the key will be reconciled again."""
        return key in self._work and self._work[key].is_scheduled

    def forget(self, key: Key) -> None:
        """Stop reconciling a key. A write in flight goes on."""
        work = self._work.get(key)
        if work is not None:
            work.desired = _nothing
            work.due = _NOT_SCHEDULED
            self._requeue_or_drop(key, work)

    def stop(self) -> None:
        """Start no further write except for `confirm`, because the process ends. The next leader sends the rest."""
        self._rests_until = inf
        status_keys = [key for key, work in self._work.items() if work.lane.is_for_status]
        for key in status_keys:
            self.forget(key)

    @override
    def next_deadline(self) -> float:
        if not self._work:
            return inf
        return min(self._next_start_in(lane) for lane in self._heaps)

    @override
    def run_expired_timers(self, now: float) -> None:
        step = ShortSteps(self._clock)
        while self._work:
            lane = self._most_urgent_ready_lane()
            if lane is None:
                return
            self._try_first_key(lane)
            if step.is_used_up():
                self._rests_until = self._clock.monotonic() + STEP_SECONDS

    def _most_urgent_ready_lane(self) -> Lane | None:
        """Return the most urgent lane that may start a write now, or None."""
        now = self._clock.monotonic()
        for lane in self._heaps:
            if self._next_start_in(lane) <= now:
                return lane
        return None

    def _next_start_in(self, lane: Lane) -> float:
        """Return when the first key of a lane may be written, given the rate limit. Infinity if no key waits."""
        head = self._heaps[lane].head()
        if head is None:
            return inf
        (due, _serial), _key = head
        start = max(due, self._rests_until)
        if lane.is_for_status:
            return max(start, self._status_rate.allowed_from())
        return start

    def _try_first_key(self, lane: Lane) -> None:
        """Take the first key out of a heap, and start its write if that is still needed."""
        key = self._heaps[lane].pop()
        assert key is not None
        work = self._work[key]
        work.due = _NOT_SCHEDULED
        if work.desired() is None:
            self._requeue_or_drop(key, work)  # `desired` itself may have scheduled the key again
            return
        if lane.is_for_status:
            self._status_rate.count_write(self._clock.monotonic())
        work.sending = self._start(key, work, lane)

    def _requeue_or_drop(self, key: Key, work: _KeyRecord) -> None:
        """Put a key into its heap, unless its write is in flight. Forget the key if no further try is due."""
        if self._work.get(key) is not work:
            return  # `confirm` has replaced this record
        self._leave_heap(key)
        if work.sending is not None:
            return
        if not work.is_scheduled:
            del self._work[key]
            return

        lane = work.lane_of_next_try
        earliest_try = max(work.due, work.backoff_until)
        self._heaps[lane].push(key, (earliest_try, next(self._serials)))
        self._schedule_wakeup(self._next_start_in(lane))

    def _leave_heap(self, key: Key) -> None:
        for heap in self._heaps.values():
            heap.discard(key)

    def _start(self, key: Key, work: _KeyRecord, lane: Lane) -> asyncio.Task[bool]:
        work.awaits_slot = lane.is_for_status
        # With an empty Context, the task inherits nothing, such as a trace span, from the call that happens to start
        # it.
        task = asyncio.create_task(self._send(key, work, lane), name=" of ".join(key), context=Context())
        self._dispatcher.tasks.add(task)
        return task

    async def _send(self, key: Key, work: _KeyRecord, lane: Lane) -> bool:
        """Make one try, and schedule the key again if it needs another. Return False if the write has failed."""
        title = ""  # of the written object, for the log

        def starting(ref: ObjectRef) -> None:
            nonlocal title
            work.awaits_slot = False
            title = ref.title

        try:
            await self._dispatcher.send_if_needed(work.needed, lane, starting)
        except KubeError as error:
            if not isinstance(error, NotFoundError):  # the watch will show the deletion
                what, uid = key
                self._log.warning(f"failed to write {what}; retrying", item=title, run_uid=uid, reason=str(error))
            self._back_off(work, error)
            return False
        else:
            work.failures = 0
            work.backoff_until = -inf
            return True
        finally:
            work.sending = None
            work.awaits_slot = False
            self._requeue_or_drop(key, work)

    def _back_off(self, work: _KeyRecord, error: KubeError) -> None:
        work.failures += 1
        seconds = backoff(work.failures, jitter=lambda: 0.0, limit=RETRY_LIMIT)
        if isinstance(error, ThrottledError):
            seconds = max(seconds, error.retry_after)
        elif isinstance(error, ConflictError) and work.lane is Lane.EVICT:
            # Use the shortest backoff: a preemption's taint must go as soon as a lagging watch has caught up.
            seconds = BASE
        work.backoff_until = self._clock.monotonic() + seconds
        if work.desired is not _nothing:
            work.due = min(work.due, work.backoff_until)


def _nothing() -> None:
    """The `desired` of a key that has been forgotten."""


class StatusRate:
    """Limits how many status writes start in a second, so that a flood of messages does not crowd out the binds.

    Counts writes in windows of one second. The first write after the end of a window opens the next one.
    """

    def __init__(self) -> None:
        self._window_ends = -inf
        self._writes_in_window = 0

    def allowed_from(self) -> float:
        """Return the monotonic time from which the next write may start. It may be in the past."""
        is_window_full = self._writes_in_window >= MESSAGES_A_SECOND
        return self._window_ends if is_window_full else -inf

    def count_write(self, now: float) -> None:
        """Count a write that starts now."""
        if now >= self._window_ends:
            self._window_ends = now + 1
            self._writes_in_window = 0
        self._writes_in_window += 1

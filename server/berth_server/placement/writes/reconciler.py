"""Repeats a write until the object is as desired. It is a controller's work queue, with a rate limit and a backoff.

The sender names a key and gives a function, `desired`, that returns the write which is needed now, or None. The
function is called again before every try, so a retry never writes what has become outdated. For example, the write of
"no Node fits" fails, and the Pod is bound during the backoff. `desired` then returns None, and the key is done.

A key waits in the *line* of its lane until it is due, and has at most one write in flight. The reconciler has no task
of its own: `Timers` calls `pass_time`, which starts the writes that are due.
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

MESSAGES_A_SECOND: Final = 50
"""The rate of the three lanes for status together.

It is kube-scheduler's default for all its writes. An API server handles a few hundred, and binds need them most.
"""
RETRY_LIMIT: Final = 60.0
"""The longest backoff, in seconds."""
_URGENT_RETRIES: Final = 2
"""Later retries use the last lane, so that a namespace whose writes all fail cannot use up the rate."""

Key = tuple[str, str]
"""(what is written, the object's UID). The first part appears in the log, for example "a status message"."""
Desired = Callable[[], WriteRequest[Any] | None]


class _Work(Mutable):
    """The state of one key. Times are monotonic seconds."""

    desired: Desired
    lane: Lane
    due: float = inf
    """When to try next. Infinity if no further try has been asked for."""
    failures: int = 0
    backoff_until: float = -inf
    sending: asyncio.Task[bool] | None = None
    """The task of the current try, if one has started."""
    awaits_slot: bool = False
    """Whether `sending` has sent nothing yet, because other status writes have all slots of its lane."""

    def needed(self) -> WriteRequest[Any] | None:
        """Ask the latest `desired`, which may have been replaced during a wait."""
        return self.desired()


class Reconciler(Timed):
    """Retries the write of each key until it succeeds, is no longer needed, or the key is forgotten.

    A key waits in one line or is in flight, never both. Of the keys that are due, the most urgent lane goes first.
    """

    def __init__(self, dispatcher: Dispatcher, clock: Clock, log: Log, schedule_wakeup: ScheduleWakeup) -> None:
        self._dispatcher = dispatcher
        self._clock = clock
        self._log = log
        self._schedule_wakeup = schedule_wakeup
        self._work: dict[Key, _Work] = {}
        self._lines: dict[Lane, LazyHeap[Key, tuple[float, int]]] = {lane: LazyHeap() for lane in Lane}
        """For each lane: its waiting keys, ordered by (due time, serial number)."""
        self._serials = count()
        self._second_ends = -inf
        """When the current second of the rate limit ends."""
        self._messages = 0
        """How many status writes have started in the second that lasts until `_second_ends`."""
        self._rests_until = -inf
        """No write starts before this time. A long `pass_time` sets it, so that other tasks get to run."""

    def reconcile(self, key: Key, desired: Desired, lane: Lane, delay: float = 0.0) -> None:
        """Try a key's write in `delay` seconds. A key that is scheduled keeps its earlier time or more urgent lane."""
        work = self._work.setdefault(key, _Work(desired, lane))
        work.desired = desired
        due = self._clock.monotonic() + max(delay, 0.0)
        if due < work.due or lane < work.lane:
            # Without a scheduled try, the old lane no longer counts. A lower lane is more urgent.
            work.lane = lane if work.due == inf else min(lane, work.lane)
            work.due = min(due, work.due)
            self._line_up(key, work)

    async def confirm(self, key: Key, desired: Desired) -> bool:
        """Try a key's write at once, in the lane of evictions, and wait for the answer. Return False if it fails.

        For example, a preemptor's nomination must be written before its victims are evicted.
        """
        # Do not wait for a try that is stuck behind other status writes. Replace it.
        if key in self._work and self._work[key].awaits_slot:
            self._work.pop(key).desired = _nothing  # its task will find nothing to do
        # A key has at most one write in flight, so wait for the current one.
        while (work := self._work.setdefault(key, _Work(desired, Lane.EVICT))).sending is not None:
            await asyncio.wait([work.sending])
        work.desired = desired
        work.due = inf
        self._leave_line(key)
        work.sending = self._start(key, work, Lane.EVICT)
        return await work.sending

    def is_scheduled(self, key: Key) -> bool:
        """Whether the key will be reconciled again."""
        return key in self._work and self._work[key].due < inf

    def forget(self, key: Key) -> None:
        """Stop reconciling a key. A write in flight goes on."""
        if work := self._work.get(key):
            work.desired = _nothing
            work.due = inf
            self._line_up(key, work)

    def stop(self) -> None:
        """Start no further write except for `confirm`, because the process ends. The next leader sends the rest."""
        self._rests_until = inf
        for key in [key for key, work in self._work.items() if _is_for_status(work.lane)]:
            self.forget(key)

    @override
    def next_due(self) -> float:
        return min(map(self._due, self._lines)) if self._work else inf

    @override
    def pass_time(self, now: float) -> None:
        step = ShortSteps(self._clock)
        while self._work and (lane := self._first_ready()):
            key = self._lines[lane].pop()
            assert key is not None
            work = self._work[key]
            work.due = inf
            if work.desired() is None:
                self._line_up(key, work)  # nothing is needed or due, so this forgets the key
            else:
                self._count_message(lane)
                work.sending = self._start(key, work, lane)
            if step.is_used_up():
                self._rests_until = self._clock.monotonic() + STEP_SECONDS

    def _first_ready(self) -> Lane | None:
        """Return the most urgent lane that may start a write now, or None."""
        now = self._clock.monotonic()
        return next((lane for lane in self._lines if self._due(lane) <= now), None)

    def _due(self, lane: Lane) -> float:
        """Return when the first key of a lane may be written, given the rate limit. Infinity if no key waits."""
        head = self._lines[lane].head()
        if head is None:
            return inf
        (due, _serial), _key = head
        is_limited = self._messages >= MESSAGES_A_SECOND and _is_for_status(lane)
        return max(due, self._rests_until, self._second_ends if is_limited else -inf)

    def _count_message(self, lane: Lane) -> None:
        if not _is_for_status(lane):
            return
        now = self._clock.monotonic()
        if now >= self._second_ends:
            self._second_ends = now + 1
            self._messages = 0
        self._messages += 1

    def _line_up(self, key: Key, work: _Work) -> None:
        """Put a key into its line, unless its write is in flight. Forget the key if no further try is due."""
        if self._work.get(key) is not work:
            return  # `confirm` has replaced this record
        self._leave_line(key)
        if work.sending is not None:
            return
        if work.due == inf:
            del self._work[key]
            return
        lane = Lane.STATUS if work.failures > _URGENT_RETRIES and _is_for_status(work.lane) else work.lane
        self._lines[lane].push(key, (max(work.due, work.backoff_until), next(self._serials)))
        self._schedule_wakeup(self._due(lane))

    def _leave_line(self, key: Key) -> None:
        for line in self._lines.values():
            line.discard(key)

    def _start(self, key: Key, work: _Work, lane: Lane) -> asyncio.Task[bool]:
        work.awaits_slot = _is_for_status(lane)
        # With an empty Context, the task inherits nothing, such as a trace span, from the call that happens to start
        # it.
        task = asyncio.create_task(self._send(key, work, lane), name=" of ".join(key), context=Context())
        self._dispatcher.tasks.add(task)
        return task

    async def _send(self, key: Key, work: _Work, lane: Lane) -> bool:
        title = ""

        def starting(ref: ObjectRef) -> None:
            nonlocal title
            work.awaits_slot = False
            title = f"{ref.kind} {ref.namespace}/{ref.name}" if ref.namespace else f"{ref.kind} {ref.name}"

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
            self._line_up(key, work)

    def _back_off(self, work: _Work, error: KubeError) -> None:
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


def _is_for_status(lane: Lane) -> bool:
    """Whether this is one of the three lanes for status, which share the rate. The others bind and evict."""
    return lane >= Lane.URGENT


def _nothing() -> None:
    """The `desired` of a key that has been forgotten."""

"""Fills the plugins' caches ahead of the cycles, so that this slow work does not hold up the queue.

A *warm-up* is slow work that a plugin does ahead of a cycle, in short steps, so that the cycle finds the results in a
cache. For example, it evaluates a claim's CEL selector on thousands of devices. See `WarmsUp.warm_up`.

A driver plans one entry after another, so an entry with a long warm-up delays all entries behind it. Each namespace may
use a share of the driver's time. Beyond that its entries go back to the queue, and are warmed up in the background. The
clock decides only when an entry is tried, never what the result is.

The indexes that all items share belong to no namespace, and are built before a replica leads.
"""

import asyncio
from collections.abc import Iterator, Sequence
from functools import partial
from itertools import islice
from typing import Any, Final

from berth_server.objects.clock import sleep
from berth_server.objects.item import Item
from berth_server.objects.steps import STEP_SECONDS, ShortSteps
from berth_server.objects.tasks import Tasks
from berth_server.objects.token_bucket import TokenBucket
from berth_server.observability.logging import Log
from berth_server.placement.context.attempts import CycleResult, put_back
from berth_server.placement.context.reader import Reader
from berth_server.queue.scheduling_queue import SchedulingQueue
from berth_server.queue.wait import WaitReason

_BURST_SECONDS: Final = 0.2
_SHARE: Final = 0.2
"""The warm-ups of a namespace may take _BURST_SECONDS at once, and then this share of the time."""
_SIDE_BY_SIDE: Final = 4
"""How many entries of a namespace alternate in the background, so that a short warm-up can overtake a long one."""
_RETRY_SECONDS: Final = 60.0
"""A fallback: the end of the warm-up activates the entry."""


class WarmUps:
    """Runs the warm-ups of queued entries, with one background task for each namespace that is over its share."""

    def __init__(self, reader: Reader, queue: SchedulingQueue, log: Log) -> None:
        self._reader = reader
        self._queue = queue
        self._log = log
        self._budgets = _TimeBudgets()
        self._deferred: dict[str, dict[str, Iterator[None]]] = {}
        """The remaining steps, by namespace and entry. Each namespace in it has one task."""
        self._finished: set[str] = set()
        """The entries that have just been warmed up. They are not put back again, whatever has changed since."""
        self._tasks = Tasks()

    @property
    def is_busy(self) -> bool:
        """Whether an entry waits for its warm-up."""
        return bool(self._deferred)

    def try_now(self, namespace: str, items: Sequence[Item]) -> bool:
        """Warm the items up as far as the namespace's share allows. Return whether that was enough."""
        steps = self._steps_of(items)
        # What comes before the first step, such as laying out the cluster's devices, is not the namespace's doing. So
        # the first step is free.
        try:
            next(steps)
        except StopIteration:
            return True  # nearly every item has nothing to do

        began = self._reader.clock.monotonic()
        seconds_left = self._budgets.seconds_left(namespace, began)
        is_done = False
        if seconds_left > 0:
            is_done = self._run_steps(steps, until=began + seconds_left)
        self._budgets.spend(namespace, began=began, ended=self._reader.clock.monotonic())
        return is_done

    def postponed(self, uid: str, namespace: str, items: Sequence[Item]) -> CycleResult[Any] | None:
        """Return None if the entry's items are warmed up, or else a result that puts the entry back until they are."""
        if uid in self._finished:
            self._finished.remove(uid)
            return None

        is_deferred = uid in self._deferred.get(namespace, ())
        if not is_deferred:
            if self.try_now(namespace, items):
                return None
            self._defer(uid, namespace, items)
        until = self._reader.clock.monotonic() + _RETRY_SECONDS
        return put_back(WaitReason.WARMING_UP, "its device selectors are being evaluated", until)

    def cancel(self) -> None:
        """Abandon the background work, because the process ends."""
        self._tasks.cancel()

    def _defer(self, uid: str, namespace: str, items: Sequence[Item]) -> None:
        if namespace not in self._deferred:
            self._deferred[namespace] = {}
            self._tasks.start(self._run_in_background(namespace), "warm-up")
        self._deferred[namespace][uid] = self._steps_of(items)

    async def _run_in_background(self, namespace: str) -> None:
        """Run the deferred warm-ups of a namespace in rotation, and activate each entry when its warm-up has ended."""
        steps_by_uid = self._deferred[namespace]
        while steps_by_uid:
            first_in_line = list(islice(steps_by_uid.items(), _SIDE_BY_SIDE))
            for uid, steps in first_in_line:
                await asyncio.sleep(0)
                is_done = self._run_for_a_while(uid, steps)
                if is_done:
                    del steps_by_uid[uid]
                    self._activate(uid)
        del self._deferred[namespace]

    def _run_for_a_while(self, uid: str, steps: Iterator[None]) -> bool:
        """Continue an entry's warm-up for a moment. Return whether it has ended, or is no longer needed."""
        try:
            if uid not in self._queue:
                return True
            return self._run_steps(steps, until=self._reader.clock.monotonic() + STEP_SECONDS)
        except Exception:  # noqa: BLE001 -- a bug: the entry's attempt reports it too, and the others go on
            self._log.exception("internal error during a warm-up", run_uid=uid)
            return True

    def _activate(self, uid: str) -> None:
        self._finished.add(uid)
        # An entry that has left the queue gets no further attempt, which would have removed it from the set.
        self._finished = {entry for entry in self._finished if entry in self._queue}
        self._queue.activate(uid, self._reader.clock.monotonic())

    def _steps_of(self, items: Sequence[Item]) -> Iterator[None]:
        """Return an iterator that does one step of the items' warm-ups each time that it is advanced."""
        for item in items:
            for plugin in self._reader.profile_of(item).warming:
                yield from plugin.warm_up(item, partial(self._reader.state.view, item))

    def _run_steps(self, steps: Iterator[None], *, until: float) -> bool:
        """Run steps until the monotonic time `until`. Return whether none is left."""
        for _ in steps:  # noqa: SIM110 -- the loop is what does the work
            if self._reader.clock.monotonic() >= until:
                return False
        return True


class _TimeBudgets:
    """How much of the driver's time each namespace may still spend on warm-ups. Each budget is a token bucket."""

    def __init__(self) -> None:
        self._buckets: dict[str, TokenBucket] = {}
        """By namespace. A token is a second. With a share of 0.2, a bucket regains 0.1 s of work in 0.5 s."""

    def seconds_left(self, namespace: str, now: float) -> float:
        bucket = self._buckets.get(namespace)
        return _BURST_SECONDS if bucket is None else bucket.tokens_at(now)

    def spend(self, namespace: str, *, began: float, ended: float) -> None:
        if namespace not in self._buckets:
            # Before the table grows, drop the namespaces that have their whole burst again.
            self._buckets = {
                name: bucket for name, bucket in self._buckets.items() if bucket.tokens_at(began) < bucket.burst
            }
            self._buckets[namespace] = TokenBucket(_SHARE, _BURST_SECONDS)
        self._buckets[namespace].take(ended - began, began)


async def build_shared_indexes(reader: Reader) -> None:
    """Build the indexes of each kind that has a scheduler name, in short steps.

    An index is otherwise built by the first item that needs it. With 150,000 Pods, counting the volumes of every Node
    takes over a second, and the first Pod with a volume would hold up the whole queue for that long. A replica that
    only reads builds none in advance, because it may never need one.
    """
    pause = ShortSteps(reader.clock)
    for kind in reader.kinds:
        # A view is taken for an item. Any item will do, because these indexes cover the whole pool.
        sample = next((item for item in reader.state.items.values() if item.kind == kind.name), None)
        if sample is None or not kind.schedulers:
            continue
        for plugin in reader.profile_of(sample).warming:  # the plugins that fill caches ahead of a cycle
            for _ in plugin.build_all_indexes(partial(reader.state.view, sample)):
                await pause()


REFRESH_SECONDS: Final = 60.0


async def refresh_on_standby(reader: Reader) -> None:
    """Keep the indexes current while this replica does not lead. Runs until it is cancelled.

    A change only marks its Node, which the next Pod with a volume counts again. A standby places no Pod, so after a day
    nearly every Node would be marked, and the first Pod after a failover would count them all.
    """
    while True:
        await sleep(reader.clock, REFRESH_SECONDS)
        if not reader.replica.leader:
            await build_shared_indexes(reader)

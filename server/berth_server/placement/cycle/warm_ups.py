"""Keeps the warm-ups of one namespace from holding up the queue.

A *warm-up* is slow work that a plugin does ahead of a cycle, in short steps, so that the cycle finds the results in a
cache. For example, it evaluates a claim's CEL selector on thousands of devices. See `WarmsUp.warm_up`.

A driver plans one key after another, so a key with a long warm-up delays all keys behind it. Each namespace may use a
share of the driver's time. Beyond that its keys go back to the queue, and are warmed up in the background. The clock
decides only when a key is tried, never what the result is.
"""

import asyncio
from collections.abc import Iterator, Sequence
from functools import partial
from itertools import islice
from typing import Any, Final

from berth_server.objects.item import Item
from berth_server.objects.steps import STEP_SECONDS
from berth_server.objects.tasks import Tasks
from berth_server.observability.logging import Log
from berth_server.placement.context.cycle_result import CycleResult, put_back
from berth_server.placement.context.reader import Reader
from berth_server.queue.pending import PendingQueue
from berth_server.queue.wait import WaitReason

_BURST_SECONDS: Final = 0.2
_SHARE: Final = 0.2
"""The warm-ups of a namespace may take _BURST_SECONDS at once, and then this share of the time."""
_SIDE_BY_SIDE: Final = 4
"""How many keys of a namespace take turns in the background, so that a short warm-up can overtake a long one."""
_RETRY_SECONDS: Final = 60.0
"""A fallback: the end of the warm-up activates the key."""


class WarmUps:
    """Runs the warm-ups of queued keys, with one background task for each namespace that is over its share."""

    def __init__(self, reader: Reader, queue: PendingQueue, log: Log) -> None:
        self._reader = reader
        self._queue = queue
        self._log = log
        self._repaid_at: dict[str, float] = {}
        """Namespace -> when its full burst is available again. With a share of 0.2, 0.1 s of work adds 0.5 s."""
        self._deferred: dict[str, dict[str, Iterator[None]]] = {}
        """The remaining steps, by namespace and key. Each namespace in it has one task."""
        self._finished: set[str] = set()
        """The keys that have just been warmed up. They are not put back again, whatever has changed since."""
        self._tasks = Tasks()

    @property
    def is_busy(self) -> bool:
        """Whether a key waits for its warm-up."""
        return bool(self._deferred)

    def try_now(self, namespace: str, items: Sequence[Item]) -> bool:
        """Warm the items up as far as the namespace's share allows. Return whether that was enough."""
        steps = self._steps(items)
        has_first_step = bool(list(islice(steps, 1)))  # this runs the first step
        if not has_first_step:
            return True  # nearly every item has nothing to do
        # What comes before the first step, such as laying out the cluster's devices, is not the namespace's doing.
        began = self._reader.clock.monotonic()
        repaid_at = max(self._repaid_at.get(namespace, began), began)
        # The time until `repaid_at`, multiplied by the share, is the part of the burst that is used up.
        seconds_left = _BURST_SECONDS - (repaid_at - began) * _SHARE
        is_done = seconds_left > 0 and self._run(steps, until=began + seconds_left)
        # Before the table grows, drop the namespaces that have their full burst again.
        if namespace not in self._repaid_at:
            self._repaid_at = {name: at for name, at in self._repaid_at.items() if at > began}
        self._repaid_at[namespace] = repaid_at + (self._reader.clock.monotonic() - began) / _SHARE
        return is_done

    def postponed(self, uid: str, namespace: str, items: Sequence[Item]) -> CycleResult[Any] | None:
        """Return None if the key's items are warmed up, or else the result that puts the key back until they are."""
        if uid in self._finished:
            self._finished.remove(uid)
            return None
        if uid not in self._deferred.get(namespace, ()):
            if self.try_now(namespace, items):
                return None
            if namespace not in self._deferred:
                self._deferred[namespace] = {}
                self._tasks.start(self._work_off(namespace), "warm-up")
            self._deferred[namespace][uid] = self._steps(items)
        until = self._reader.clock.monotonic() + _RETRY_SECONDS
        return put_back(WaitReason.WARMING_UP, "its device selectors are being evaluated", until)

    def cancel(self) -> None:
        """Abandon the background work, because the process ends."""
        self._tasks.cancel()

    async def _work_off(self, namespace: str) -> None:
        """Run the deferred warm-ups of a namespace in turns, and activate each key when its warm-up has ended."""
        deferred = self._deferred[namespace]
        clock = self._reader.clock
        while deferred:
            for uid, steps in list(islice(deferred.items(), _SIDE_BY_SIDE)):
                await asyncio.sleep(0)
                try:
                    is_done = uid not in self._queue or self._run(steps, until=clock.monotonic() + STEP_SECONDS)
                except Exception:  # noqa: BLE001 -- a bug: the key's attempt reports it too, and the others go on
                    self._log.exception("internal error during a warm-up", run_uid=uid)
                    is_done = True
                if is_done:
                    del deferred[uid]
                    # Add this key, and drop those that have left the queue.
                    self._finished = {key for key in (*self._finished, uid) if key in self._queue}
                    self._queue.activate(uid, clock.monotonic())
        del self._deferred[namespace]

    def _steps(self, items: Sequence[Item]) -> Iterator[None]:
        for item in items:
            for plugin in self._reader.profile_of(item).warming:
                yield from plugin.warm_up(item, partial(self._reader.state.view, item))

    def _run(self, steps: Iterator[None], *, until: float) -> bool:
        """Run steps until the monotonic time `until`. Return whether none is left."""
        return all(self._reader.clock.monotonic() < until for _ in steps)

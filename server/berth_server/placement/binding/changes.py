"""Wakes the tasks of PreBind when an object that they wait for changes."""

import asyncio
from collections.abc import Iterable
from functools import partial

from berth_server.objects.changes import ChangeKind
from berth_server.objects.clock import Clock
from berth_server.placement.context.timers import ring
from berth_server.placement.context.updates import Update


class ObjectChangeWaiter:
    """Lets a task wait until one of a few objects changes, without waking it for any other change.

    PreBind uses this to wait for a claim. With thousands of such tasks, waking all of them at each event would be slow.

    A key is the UID of an object, or any string that is passed to `notify`.
    """

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._waiting: dict[str, set[asyncio.Future[None]]] = {}

    def updated(self, update: Update) -> None:
        """Wake the tasks that wait for a changed item or related object. Subscribe this to `Ingest`."""
        if not self._waiting:
            return
        item = update.after or update.before
        if item is not None:
            self.notify(item.uid)
        for event in update.events:
            if event.change is ChangeKind.RELATED_CHANGED:
                self.notify(event.subject)  # the UID of the related object

    def notify(self, key: str) -> None:
        """Wake the tasks that wait for `key`."""
        for waiter in self._waiting.get(key, ()):
            ring(waiter)  # resolves the future, unless it is done

    async def wait(self, keys: Iterable[str], seconds: float) -> None:
        """Wait until one of `keys` is notified, or for `seconds`."""
        waiter = asyncio.get_running_loop().create_future()
        wanted = set(keys)
        for key in wanted:
            self._waiting.setdefault(key, set()).add(waiter)
        timer = self._clock.call_at(self._clock.monotonic() + seconds, partial(ring, waiter))
        try:
            await waiter
        finally:
            timer.cancel()
            for key in wanted:
                self._waiting[key].remove(waiter)
                if not self._waiting[key]:
                    del self._waiting[key]

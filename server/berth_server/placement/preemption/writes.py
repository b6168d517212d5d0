"""Runs the writes of preemptions as background tasks, and limits how many are in flight."""

import asyncio
from collections.abc import Awaitable, Callable, Iterable
from typing import Final, TypeVar

from berth_server.objects.clock import Clock
from berth_server.objects.tasks import Tasks
from berth_server.observability.logging import Log
from berth_server.placement.context.slots import WriteSlots

T = TypeVar("T")
MOST_AT_ONCE: Final = 32


class WriteTasks(Tasks):
    """No task sleeps: a write that must be retried later sets a timer. So `drain` waits only for requests."""

    def __init__(self, log: Log, clock: Clock) -> None:
        super().__init__(self._log_failure)
        self._log = log
        self.slots = WriteSlots(MOST_AT_ONCE, clock)
        """A slot of the item's namespace must be held during each write."""

    def _log_failure(self, task: asyncio.Task[None]) -> None:
        try:
            if not task.cancelled():
                task.result()
        except Exception:  # noqa: BLE001 -- a bug: this preemption stops, and the others go on
            self._log.exception("internal error during a preemption")


async def for_each(values: Iterable[T], write: Callable[[T], Awaitable[bool]]) -> bool:
    """Call `write` for all values, up to MOST_AT_ONCE at a time. Return whether every call returned True."""
    every = list(values)
    left = iter(every)

    async def worker() -> bool:
        return False not in [await write(value) for value in left]

    if len(every) <= 1:
        return await worker()
    return all(await asyncio.gather(*(worker() for _ in every[:MOST_AT_ONCE])))

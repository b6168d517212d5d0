"""Keeps track of background tasks, to which the event loop has only weak references."""

import asyncio
from collections.abc import Callable, Coroutine, Iterator
from contextvars import Context
from typing import Any, TypeVar

T = TypeVar("T")


class Tasks:
    """The tasks that have not finished yet. `finished` is called with each task that ends."""

    def __init__(self, finished: Callable[[asyncio.Task[Any]], None] = lambda _: None) -> None:
        self._finished = finished
        self._running: set[asyncio.Task[Any]] = set()

    def __len__(self) -> int:
        return len(self._running)

    def __iter__(self) -> Iterator[asyncio.Task[Any]]:
        return iter(self._running)

    def add(self, task: asyncio.Task[Any]) -> None:
        """Keep a task until it ends."""
        self._running.add(task)
        task.add_done_callback(self._forget)

    def start(self, work: Coroutine[Any, Any, None], name: str) -> None:
        """Run `work` in the background, with empty context variables.

        The task thus does not join the current trace, which may be that of any call that happened to run the timers.
        """
        self.add(asyncio.create_task(work, name=name, context=Context()))

    async def run(self, work: Coroutine[Any, Any, T]) -> T:
        """Await `work` as one of these tasks."""
        task = asyncio.create_task(work)
        self.add(task)
        return await task

    async def drain(self) -> None:
        """Wait until no task is left, including those that start meanwhile."""
        while self._running:
            await asyncio.wait(list(self._running))

    def cancel(self) -> None:
        """Cancel all tasks, without waiting for them."""
        for task in self._running:
            task.cancel()

    def _forget(self, task: asyncio.Task[Any]) -> None:
        self._running.discard(task)
        self._finished(task)

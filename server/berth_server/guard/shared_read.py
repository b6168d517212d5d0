"""Lets many reviews share one request to the API server, because a ReplicaSet deletes up to 500 Pods at once."""

import asyncio
from collections.abc import Awaitable, Callable, Coroutine
from typing import Any, Final, Generic, TypeVar

T = TypeVar("T")

_READ_SECONDS: Final = 10


class SharedRead(Generic[T]):
    """Sends one request at a time. Each caller gets the result of a request that has begun after its call."""

    def __init__(self, read: Callable[[], Awaitable[T]]) -> None:
        self._read = read
        self._one_at_a_time = asyncio.Lock()
        self._next: asyncio.Task[T] | None = None

    async def __call__(self) -> T:
        """Raises what the request raises, or TimeoutError."""
        if self._next is None:
            self._next = start_shared(self._read_in_turn())
        return await asyncio.shield(self._next)

    async def _read_in_turn(self) -> T:
        async with self._one_at_a_time, asyncio.timeout(_READ_SECONDS):
            self._next = None
            return await self._read()


def start_shared(request: Coroutine[Any, Any, T]) -> asyncio.Task[T]:
    """Start a task that may outlast all who wait for it. asyncio would otherwise log its failure as never retrieved."""
    task = asyncio.create_task(request)
    task.add_done_callback(lambda done: done.cancelled() or done.exception())
    return task

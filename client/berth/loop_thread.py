"""Runs an event loop in a background thread, so that blocking code can call async code."""

import asyncio
from collections.abc import Coroutine
from threading import Thread
from typing import Any, TypeVar

R = TypeVar("R")


class LoopThread:
    """An event loop that runs from construction until `close`. Any other thread may submit work to it."""

    def __init__(self, name: str) -> None:
        self._loop = asyncio.new_event_loop()
        self._thread = Thread(target=self._loop.run_forever, name=name, daemon=True)
        self._thread.start()

    def run(self, work: Coroutine[Any, Any, R]) -> R:
        """Wait for the result of `work`. If the wait is interrupted, as by Ctrl-C, the work is cancelled."""
        waiting = asyncio.run_coroutine_threadsafe(work, self._loop)
        try:
            return waiting.result()
        except BaseException:
            waiting.cancel()
            raise

    def spawn(self, work: Coroutine[Any, Any, None]) -> None:
        """Start `work` without waiting for it. The loop's own thread may call this too."""
        asyncio.run_coroutine_threadsafe(work, self._loop)

    def close(self) -> None:
        """Stop the loop after its remaining tasks finish, so that waiting threads get their results."""
        self.run(_drain())
        self._loop.call_soon_threadsafe(self._loop.stop)
        self._thread.join()
        self._loop.close()


async def _drain() -> None:
    await asyncio.gather(*asyncio.all_tasks() - {asyncio.current_task()}, return_exceptions=True)
    await asyncio.get_running_loop().shutdown_asyncgens()

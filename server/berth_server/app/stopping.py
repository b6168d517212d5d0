"""Signal handling: the first signal starts a graceful shutdown, and the second exits immediately."""

import asyncio
import os
import signal
from typing import Final

SECOND_SIGNAL_EXIT: Final = 130
"""The exit code that shells report for a process that SIGINT has ended."""


class Stopping(asyncio.Event):
    """Set when the process must shut down. `failed` is true if the cause is a failure and not a signal."""

    failed = False

    def fail(self) -> None:
        """Shut down because of a failure."""
        self.failed = True
        self.set()


def listen_for_signals() -> Stopping:
    """Return an event that SIGINT and SIGTERM set. Needs a running event loop."""
    stopping = Stopping()

    def stop() -> None:
        if stopping.is_set():
            os._exit(SECOND_SIGNAL_EXIT)
        stopping.set()

    loop = asyncio.get_running_loop()
    for number in (signal.SIGINT, signal.SIGTERM):
        loop.add_signal_handler(number, stop)
    return stopping


async def cancel_and_wait(tasks: list[asyncio.Task[None]]) -> None:
    """Cancel the tasks, and wait until all have ended. Their exceptions are not raised."""
    for task in tasks:
        task.cancel()
    await asyncio.gather(*tasks, return_exceptions=True)

"""Tracks the calls in progress on one Drive stream, between the task that reads and the task that sends answers.

A call is in progress from when it is read until its answer is sent. While too many calls are in progress, the reader
waits. This applies backpressure to a client that does not read its answers.
"""

import asyncio

from berth_server.rpc.stream.call import Call


class CallBacklog:
    """Each call passes through `add`, `finish`, `take_finished` and `mark_answered`, in this order."""

    def __init__(self, limit: int) -> None:
        self._limit = limit
        self._in_progress = 0
        self._finished: list[Call] = []
        """The calls that have a result or an error, and whose answers are not sent yet."""
        self._sender_wakeup = asyncio.Event()
        self._reader_wakeup = asyncio.Event()

    @property
    def is_empty(self) -> bool:
        """Whether every call has been answered."""
        return self._in_progress == 0

    async def wait_for_capacity(self, count: int) -> None:
        """Wait until `count` more calls fit. A count above the limit never fits, and waits for an empty backlog."""
        while not self.is_empty and self._in_progress + count > self._limit:
            self._reader_wakeup.clear()
            await self._reader_wakeup.wait()

    def add(self, count: int) -> None:
        """Count calls that were just read."""
        self._in_progress += count

    def finish(self, call: Call) -> None:
        """Hand a call with its result or error to the sender."""
        self._finished.append(call)
        self.wake_sender()

    def wake_sender(self) -> None:
        """Make `take_finished` return, even if no call has finished."""
        self._sender_wakeup.set()

    async def take_finished(self) -> list[Call]:
        """Wait for `finish` or `wake_sender`. Return the calls that have finished since the last time, if any."""
        await self._sender_wakeup.wait()
        self._sender_wakeup.clear()

        finished = self._finished
        self._finished = []
        return finished

    def mark_answered(self, count: int) -> None:
        """Record that answers were sent, which lets the reader go on."""
        self._in_progress -= count
        self._reader_wakeup.set()

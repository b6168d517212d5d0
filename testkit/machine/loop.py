"""An event loop on virtual time that synchronous code runs step by step, and gates that stall its tasks.

Hypothesis calls rules synchronously, and the server's own `asyncio.sleep` and `asyncio.timeout` must follow the fake
clock. The loop does no I/O and never blocks.
"""

import asyncio
from collections import deque
from collections.abc import Callable, Coroutine
from typing import Any, Final

from testkit.fakes.clock import FakeClock

_RESOLUTION: Final = 2**-10
"""Minimum seconds between two timers. As on a real machine, both clocks advance between them."""
_MAX_CALLBACKS: Final = 20_000
"""A server that is still busy after this many callbacks at one instant is considered to be spinning."""


class SteppedLoop(asyncio.BaseEventLoop):
    """Runs only inside `run_until_idle`, which also raises exceptions passed to `fail` or left unhandled by a task."""

    _ready: deque[asyncio.Handle]

    def __init__(self, clock: FakeClock) -> None:
        super().__init__()
        self._clock = clock
        self._failures: list[BaseException] = []
        self.set_exception_handler(lambda _, context: self.fail(context.get("exception") or AssertionError(context)))

    def time(self) -> float:
        """See AbstractEventLoop."""
        return self._clock.monotonic()

    def call_at(self, when: float, callback: Callable[..., object], *args: Any, context: Any = None) -> Any:  # type: ignore[override]
        """See AbstractEventLoop."""
        return self._clock.call_at(when, lambda: self.call_soon(callback, *args, context=context))

    def call_later(self, delay: float, callback: Callable[..., object], *args: Any, context: Any = None) -> Any:  # type: ignore[override]
        """See AbstractEventLoop."""
        return self.call_at(self.time() + delay, callback, *args, context=context)

    def fail(self, failure: BaseException) -> None:
        """Fail the current step. Use this where the server would catch a raised exception."""
        self._failures.append(failure)

    def spawn(self, work: Coroutine[Any, Any, object], name: str) -> asyncio.Task[object]:
        """Start a task whose exception fails the step."""
        task = self.create_task(work, name=name)
        task.add_done_callback(lambda _: task.cancelled() or task.result())
        return task

    def run_until_idle(self) -> None:
        """Run until every task waits for time or for a rule."""
        self._run()
        if self._failures:
            raise self._failures[0]
        assert not self._ready, "IDLE: the server spins"

    def run_for(self, seconds: float) -> None:
        """Advance time, stopping to run each timer that comes due."""
        clock, end = self._clock, self.time() + seconds
        self.run_until_idle()
        while clock._calls and clock._calls[0][0] <= end:
            clock.advance(max(clock._calls[0][0] - self.time(), _RESOLUTION))
            self.run_until_idle()
        clock.advance(max(end - self.time(), 0.0))

    def cancel_all(self) -> None:
        """Cancel every task, as if the process had exited. Exceptions raised during cancellation are ignored."""
        while tasks := asyncio.all_tasks(self):
            for task in tasks:
                task.cancel()
            self._run()
        self._failures.clear()

    def _run(self) -> None:
        asyncio._set_running_loop(self)
        try:
            for _ in range(_MAX_CALLBACKS):
                if not self._ready:
                    return
                handle = self._ready.popleft()
                if not handle.cancelled():
                    handle._run()
        finally:
            asyncio._set_running_loop(None)


class Gates:
    """Named points at which tasks can be stalled. Gates reopen after some steps, so every history makes progress."""

    def __init__(self) -> None:
        self.closed: dict[str, int] = {}
        """Name -> steps until it opens."""
        self._waiting: dict[str, list[asyncio.Future[None]]] = {}

    async def enter(self, name: str) -> bool:
        """Wait if the gate is closed, and return whether it was closed."""
        if name not in self.closed:
            return False
        waiter = asyncio.get_running_loop().create_future()
        self._waiting.setdefault(name, []).append(waiter)
        await waiter
        return True

    def admit(self, name: str) -> None:
        """Release the tasks that are waiting now. The gate stays closed."""
        for waiter in self._waiting.pop(name, ()):
            if not waiter.done():
                waiter.set_result(None)

    def open(self, *names: str) -> None:
        for name in names:
            self.closed.pop(name, None)
            self.admit(name)

    def tick(self) -> None:
        """Count one step, and open the gates that are due."""
        self.closed = {name: steps - 1 for name, steps in self.closed.items()}
        self.open(*[name for name, steps in self.closed.items() if steps < 0])

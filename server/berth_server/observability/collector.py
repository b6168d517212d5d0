"""Keeps the pauses of Python's garbage collector short, however large the state and however old the process.

A full collection walks every container, a third of a second for 100,000 Runs, while the event loop stands still.
Long-lived objects are therefore frozen, which takes them out of collections; reference counts still free them. The
collector belongs to the process, so a server embedded in another program must not use this.
"""

import asyncio
import ctypes
import gc
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Final

from berth_server.observability.logging import Log

YOUNG: Final = 10_000
"""Containers made before the youngest are looked at. By default it is 700, which a few placements make."""
PERIOD_SECONDS: Final = 0.5
PAUSE_SECONDS: Final = 0.003
"""CPU time of a collection above which its survivors are frozen."""
THAW_SECONDS: Final = 3600.0
THAW_GROWTH: Final = 1.25
TRIM_SECONDS: Final = 60.0
_MALLOC_TRIM: Final = getattr(ctypes.CDLL(None), "malloc_trim", None)
"""Of glibc, which keeps the free pages inside its heap. Under steady TLS traffic they grow by megabytes an hour."""


@contextmanager
def reading_much() -> Iterator[None]:
    """Let the collector rest while much is read that will stay, and leave all of that out of later collections."""
    gc.disable()
    try:
        yield
        gc.freeze()
        gc.set_threshold(YOUNG)
    finally:
        gc.enable()


class Collector:
    """Collects by time. Python's own trigger counts net allocations, so it misses a state that is being replaced."""

    def __init__(self, monotonic: Callable[[], float], log: Log, cpu: Callable[[], float] = time.thread_time) -> None:
        """`cpu`: the CPU seconds of this thread."""
        self._monotonic = monotonic
        self._log = log
        self._cpu = cpu
        self._thaw_at = monotonic() + THAW_SECONDS
        self._trim_at = monotonic() + TRIM_SECONDS
        self._blocks = sys.getallocatedblocks()

    async def run(self) -> None:
        """Collect until cancelled."""
        while True:
            await asyncio.sleep(PERIOD_SECONDS)
            self.collect()

    def collect(self) -> None:
        """Collect what is not frozen. Once an hour, if the heap has grown by a quarter, collect everything."""
        began = self._cpu()
        gc.collect()
        if self._cpu() - began > PAUSE_SECONDS:
            gc.freeze()
        if self._monotonic() >= self._thaw_at:
            self._thaw_at = self._monotonic() + THAW_SECONDS
            if sys.getallocatedblocks() > THAW_GROWTH * self._blocks:
                self._thaw()
        if _MALLOC_TRIM is not None and self._monotonic() >= self._trim_at:
            self._trim_at = self._monotonic() + TRIM_SECONDS
            _MALLOC_TRIM(ctypes.c_size_t(0))

    def _thaw(self) -> None:
        """Free the reference cycles that became garbage after they were frozen; nothing else can."""
        began = self._cpu()
        gc.unfreeze()
        freed = gc.collect()
        gc.freeze()
        self._blocks = sys.getallocatedblocks()
        self._log.info("full garbage collection", objects_freed=freed, seconds=round(self._cpu() - began, 3))

"""Keeps garbage collection pauses short, regardless of the size of the state and the age of the process.

A full collection visits every Python container object and blocks the event loop, for a third of a second with 100,000
Runs. So long-lived objects are frozen with `gc.freeze`, which excludes them from collections; reference counting still
frees them. These settings apply to the whole process, so an embedded server must not use this module.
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

YOUNG_GENERATION_THRESHOLD: Final = 10_000
"""The allocation count that triggers a collection of generation 0. A few placements would exceed the default, 700."""
PERIOD_SECONDS: Final = 0.5
"""The least time between two collections of `Collector`."""
BUSY_SECONDS: Final = 0.25
"""The CPU time that must be used between two collections. A process that does little work makes little garbage."""
PAUSE_SECONDS: Final = 0.003
"""If a collection takes more CPU time than this, its survivors are frozen."""
THAW_SECONDS: Final = 3600.0
"""How often the collector considers a *thaw*: a full collection that includes the frozen objects."""
THAW_GROWTH: Final = 1.25
"""A thaw runs only if the heap has grown by this factor since the last thaw, or since the start."""
TRIM_SECONDS: Final = 60.0
"""How often free heap pages are returned to the operating system."""
_MALLOC_TRIM: Final = getattr(ctypes.CDLL(None), "malloc_trim", None)
"""glibc's `malloc_trim`, which releases free heap pages. TLS traffic leaves megabytes of such pages an hour."""


@contextmanager
def reading_much() -> Iterator[None]:
    """Disable garbage collection while the initial state is loaded, then `freeze_loaded`."""
    gc.disable()
    try:
        yield
        freeze_loaded()
    finally:
        gc.enable()


def freeze_loaded() -> None:
    """Freeze what the process has loaded so far, and raise the threshold of generation 0 for the rest of its life."""
    gc.freeze()
    gc.set_threshold(YOUNG_GENERATION_THRESHOLD)


class Collector:
    """Collects garbage on a timer.

    Python's own trigger counts allocations minus deallocations, so it does not fire while new objects only replace old
    ones.
    """

    def __init__(self, monotonic: Callable[[], float], log: Log, cpu: Callable[[], float] = time.thread_time) -> None:
        """`cpu` returns the CPU time of this thread in seconds."""
        self._monotonic = monotonic
        self._log = log
        self._cpu = cpu
        self._thaw_at = monotonic() + THAW_SECONDS
        self._trim_at = monotonic() + TRIM_SECONDS
        self._blocks_after_thaw = sys.getallocatedblocks()
        """The size of the heap, in allocated blocks, after the last thaw or at the start."""

    async def run(self) -> None:
        """Collect until cancelled."""
        collected_at = self._cpu()
        while True:
            await asyncio.sleep(PERIOD_SECONDS)
            if self._cpu() - collected_at >= BUSY_SECONDS:
                self.collect()
                collected_at = self._cpu()
            else:
                self._trim_if_due()

    def collect(self) -> None:
        """Collect what is not frozen. Once an hour, if the heap has grown by a quarter, collect everything."""
        self._collect_unfrozen()
        self._thaw_if_due()
        self._trim_if_due()

    def _collect_unfrozen(self) -> None:
        began = self._cpu()
        gc.collect()
        if self._cpu() - began > PAUSE_SECONDS:
            gc.freeze()  # the next collection skips the survivors, and is short again

    def _thaw_if_due(self) -> None:
        if self._monotonic() < self._thaw_at:
            return
        self._thaw_at = self._monotonic() + THAW_SECONDS
        if sys.getallocatedblocks() > THAW_GROWTH * self._blocks_after_thaw:
            self._thaw()

    def _thaw(self) -> None:
        """Run a full collection, which is the only way to free reference cycles among frozen objects."""
        began = self._cpu()
        gc.unfreeze()
        freed = gc.collect()
        gc.freeze()
        self._blocks_after_thaw = sys.getallocatedblocks()
        self._log.info("full garbage collection", objects_freed=freed, seconds=round(self._cpu() - began, 3))

    def _trim_if_due(self) -> None:
        """Return free heap pages to the operating system, if the C library is glibc."""
        if _MALLOC_TRIM is None or self._monotonic() < self._trim_at:
            return
        self._trim_at = self._monotonic() + TRIM_SECONDS
        spare_bytes_to_keep = ctypes.c_size_t(0)
        _MALLOC_TRIM(spare_bytes_to_keep)

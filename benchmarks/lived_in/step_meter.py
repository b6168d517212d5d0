"""Runs a Python program, and records the CPU time of its event loop's long steps.

`python -m benchmarks.lived_in.step_meter FILE PROGRAM ARGUMENTS...` writes a `Step` to each line of FILE. A step is one
iteration of the loop, with all tasks that run in it.
"""

import asyncio
import runpy
import signal
import sys
import time
import traceback
from collections import Counter
from pathlib import Path
from types import FrameType
from typing import BinaryIO, Final

import msgspec
import uvloop

_SAMPLE_SECONDS: Final = 0.02


class Step(msgspec.Struct):
    """One iteration of the event loop."""

    began: float
    """Seconds since the epoch."""
    seconds: float
    stacks: list[tuple[str, int]]
    """The server's functions that were running, with the number of samples, the most frequent first."""


class _Meter:
    def __init__(self, file: BinaryIO) -> None:
        self._file = file
        self._stacks = Counter[str]()

    def sample(self, _signal: int, frame: FrameType | None) -> None:
        codes = [caller.f_code for caller, _ in traceback.walk_stack(frame)]
        self._stacks[" < ".join(code.co_qualname for code in codes if "berth_server" in code.co_filename)] += 1

    def tick(self, loop: asyncio.AbstractEventLoop, began: float, cpu_before: float) -> None:
        """Record the step that has just ended. A timer that is due runs once in each iteration."""
        seconds = time.thread_time() - cpu_before
        stacks, self._stacks = self._stacks, Counter()
        if seconds > _SAMPLE_SECONDS:
            self._file.write(msgspec.json.encode(Step(began, seconds, stacks.most_common())) + b"\n")
        loop.call_later(0.002, self.tick, loop, time.time(), time.thread_time())


def _run_metered(file: BinaryIO) -> None:
    meter = _Meter(file)

    class MeteredLoop(uvloop.Loop):
        def __init__(self) -> None:
            super().__init__()
            meter.tick(self, time.time(), time.thread_time())

    uvloop.Loop = MeteredLoop  # type: ignore[misc]
    signal.signal(signal.SIGPROF, meter.sample)
    signal.setitimer(signal.ITIMER_PROF, _SAMPLE_SECONDS, _SAMPLE_SECONDS)
    runpy.run_path(sys.argv[0], run_name="__main__")


if __name__ == "__main__":
    _, path, *sys.argv = sys.argv
    with Path(path).open("wb", buffering=0) as opened:
        _run_metered(opened)

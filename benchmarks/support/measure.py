"""Timing helpers. Rates are the best of several rounds after a warm-up, measured in this thread's CPU time."""

import asyncio
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

import numpy as np

ROUNDS = 5
ROUND_SECONDS = 0.3
TURNS, TURN_SECONDS = 8, 0.1
_COLUMN = np.arange(15_000, dtype=np.int64).reshape(3, 5_000)


@dataclass(frozen=True, slots=True)
class Figure:
    """One measured value. `text` is the value formatted for display."""

    name: str
    value: float
    text: str


def rate(work: Callable[[], object], *, rounds: int = ROUNDS, seconds: float = ROUND_SECONDS) -> float:
    """Return calls of `work` per CPU second of this thread, in the best of several rounds."""
    work()
    best = 0.0
    for _ in range(rounds):
        count, start = 0, time.thread_time()
        while (elapsed := time.thread_time() - start) < seconds:
            work()
            count += 1
        best = max(best, count / elapsed)
    return best


def rates(*works: Callable[[], object]) -> list[float]:
    """Return the `rate` of each function. The functions take turns."""
    return without_drift([[rate(work, rounds=1, seconds=TURN_SECONDS) for work in works] for _ in range(TURNS)])


def without_drift(turns: Sequence[Sequence[float]]) -> list[float]:
    """Combine the rates of several turns, such that their ratios do not depend on changes in the machine's speed.

    The first column has its best rate, and each other its median ratio to the first within a turn.
    """
    table = np.array(turns)
    first = table[:, :1]
    return [float(ratio * first.max()) for ratio in np.median(table / first, axis=0)]


def in_turns(works: Mapping[str, Callable[[], object]]) -> Iterator[Figure]:
    """Yield the `rates` of the functions as figures with their names."""
    for name, speed in zip(works, rates(*works.values()), strict=True):
        yield Figure(name, speed, f"{speed:,.0f}/s")


def fixed_work() -> int:
    """Run a fixed Python and numpy workload."""
    table = {number: number * 3 for number in range(100)}
    return int((_COLUMN * 3 + 1).max(axis=0).argmin()) + sum(table.values())


def yardstick() -> float:
    """Return the rate of `fixed_work`, as a measure of the machine's current speed."""
    return rate(fixed_work, rounds=3, seconds=0.2)


async def timed(work: Any) -> tuple[float, float]:
    """Return the total CPU seconds of this thread while `work` runs, and those of the longest event loop step."""
    task = asyncio.ensure_future(work)
    began = now = time.thread_time()
    longest = 0.0
    while not task.done():
        await asyncio.sleep(0)
        before, now = now, time.thread_time()
        longest = max(longest, now - before)
    await task
    return now - began, longest

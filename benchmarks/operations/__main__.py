"""Prints the Runs that fail by no fault of their own, and their mean wait, under Berth and under least loaded alone."""

import argparse
import asyncio
from collections.abc import Sequence
from statistics import fmean

from benchmarks.operations.play import Setup, Task, play
from benchmarks.operations.scenarios import SCENARIOS


def main(argv: Sequence[str] | None = None) -> None:
    """Print one row for each scenario and load, as a Markdown table."""
    arguments = _parse_arguments(argv)
    print("| what happens | load | Runs | failed: least loaded | Berth | mean wait, s: least loaded | Berth |")
    print("|---|---|---|---|---|---|---|")
    for name in arguments.only or SCENARIOS:
        for load in arguments.loads:
            plain = _play_seeds(name, load, arguments, has_guards=False)
            guarded = _play_seeds(name, load, arguments, has_guards=True)
            failed = [sum(task.has_failed for task in tasks) for tasks in (plain, guarded)]
            waits = [f"{fmean(task.waited for task in tasks):.1f}" for tasks in (plain, guarded)]
            cells = [SCENARIOS[name].title, f"{load} %", len(guarded), *failed, *waits]
            print("|", " | ".join(map(str, cells)), "|", flush=True)


def _play_seeds(name: str, load: int, arguments: argparse.Namespace, *, has_guards: bool) -> list[Task]:
    """Return the healthy Runs of all seeds."""
    tasks = []
    for seed in range(arguments.seeds):
        setup = Setup(arguments.pods, arguments.slots, load, seed, has_guards)
        tasks += asyncio.run(play(SCENARIOS[name], setup))
    return [task for task in tasks if not task.is_faulty]


def _parse_arguments(argv: Sequence[str] | None) -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python -m benchmarks.operations", description=__doc__)
    parser.add_argument("--only", action="append", choices=SCENARIOS, help="play this scenario; can be repeated")
    parser.add_argument("--loads", type=positive, nargs="+", default=[40, 85], help="in percent of the slots")
    parser.add_argument("--seeds", type=positive, default=3, help="how many streams of Runs to play")
    parser.add_argument("--pods", type=positive, default=12, help="the Runtime Pods; two share a Node")
    parser.add_argument("--slots", type=positive, default=2, help="the slots of each Pod")
    return parser.parse_args(argv)


def positive(text: str) -> int:
    """Parse an argument."""
    if not text.isdecimal() or int(text) == 0:
        raise argparse.ArgumentTypeError(f"{text!r} is not a positive number")
    return int(text)


if __name__ == "__main__":
    main()

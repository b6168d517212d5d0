"""Prints the mean wait of a Workflow, and how many fail or hang, under kruntimes' hash and under Berth."""

import argparse
import asyncio
from collections.abc import Sequence
from statistics import fmean

from benchmarks.operations.__main__ import positive
from benchmarks.workflows.play import SCENARIOS, Setup, Workflow, play


def main(argv: Sequence[str] | None = None) -> None:
    """Print one row for each scenario, as a Markdown table."""
    arguments = _parse_arguments(argv)
    print("| what happens | Workflows | mean wait, s: hash | Berth | failed or hung: hash | Berth | missed files |")
    print("|---|---|---|---|---|---|---|")
    for name in arguments.only or SCENARIOS:
        sides = [_play_seeds(name, arguments, moves=moves) for moves in (False, True)]
        waits = [f"{_mean_wait(workflows):.0f}" for workflows in sides]
        lost = [sum(workflow.phase != "Succeeded" for workflow in workflows) for workflows in sides]
        missed = sum(workflow.missed_files for workflows in sides for workflow in workflows)
        cells = [SCENARIOS[name].title, len(sides[0]), *waits, *lost, missed]
        print("|", " | ".join(map(str, cells)), "|", flush=True)


def _play_seeds(name: str, arguments: argparse.Namespace, *, moves: bool) -> list[Workflow]:
    workflows = []
    for seed in range(arguments.seeds):
        setup = Setup(arguments.pods, arguments.slots, arguments.load, arguments.workflows, seed, moves)
        workflows += asyncio.run(play(SCENARIOS[name], setup))
    return workflows


def _mean_wait(workflows: list[Workflow]) -> float:
    return fmean([workflow.waited for workflow in workflows if workflow.phase == "Succeeded"] or [float("nan")])


def _parse_arguments(argv: Sequence[str] | None) -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python -m benchmarks.workflows", description=__doc__)
    parser.add_argument("--only", action="append", choices=SCENARIOS, help="play this scenario; can be repeated")
    parser.add_argument("--load", type=positive, default=70, help="in percent of the slots")
    parser.add_argument("--seeds", type=positive, default=2, help="how many streams of Workflows to play")
    parser.add_argument("--workflows", type=positive, default=40, help="the Workflows of each stream")
    parser.add_argument("--pods", type=positive, default=12, help="the Runtime Pods")
    parser.add_argument("--slots", type=positive, default=2, help="the slots of each Pod")
    return parser.parse_args(argv)


if __name__ == "__main__":
    main()

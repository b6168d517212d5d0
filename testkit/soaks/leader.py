"""Runs many rounds of each leader fault in random order, and prints a report: `make soak NAME=leader`."""

import asyncio
import secrets
import sys
import time
from collections import defaultdict
from itertools import cycle, groupby, islice
from pathlib import Path
from statistics import median
from tempfile import TemporaryDirectory
from typing import Final

import click
import uvloop

from testkit.cluster.berth import until
from testkit.cluster.binaries import MISSING, Binaries, find
from testkit.cluster.rounds import FAULTS, RATES, Scene, scene_on

WAYS: Final = {way: list(variants) for way, variants in groupby(FAULTS, key=lambda name: name.partition("-")[0])}
"""The variants of each fault, such as a clock that is ahead or behind. Rounds alternate between them."""


async def soak(binaries: Binaries, folder: Path, faults: list[str], load: float, seed: int) -> bool:
    """Run the faults and print the report, even after a violation. Return whether every recovery was in time."""
    async with scene_on(binaries, folder, load=load, seed=seed) as scene:
        scene.random.shuffle(faults)
        began, handlers = time.monotonic(), load * sum(RATES.values())
        try:
            for place, fault in enumerate(faults, 1):
                outcome = await scene.play(fault)
                print(f"{place}/{len(faults)} after {time.monotonic() - began:.0f} s: {outcome}", flush=True)
                await asyncio.sleep(scene.random.uniform(0, 2))
                await until(lambda: len(scene.tenant.waiting) <= 2 * handlers, "the backlog is placed", patience=300)
        finally:
            print(report(scene, time.monotonic() - began))
        assert len(scene.tenant.ledger.overcommits) == sum(each.overcommits for each in scene.outcomes)
        return all(each.is_in_time for each in scene.outcomes)


def report(scene: Scene, seconds: float) -> str:
    """Return the outcomes as a Markdown table."""
    found = defaultdict(list)
    for outcome in scene.outcomes:
        found[outcome.fault].append(outcome)
    rows = [
        f"| {fault} | {len(each)} | {median(x.seconds for x in each):.1f} | {max(x.seconds for x in each):.1f} |"
        f" {sum(not x.is_in_time for x in each)} | {sum(x.late for x in each)} | {sum(x.overcommits for x in each)} |"
        for fault, each in sorted(found.items())
    ]
    totals = (f"{count:,} {kind}s ({count / seconds:.1f} a second)" for kind, count in scene.tenant.assigned.items())
    return "\n".join(
        [
            "| fault | rounds | first bind after, median (s) | longest (s) | too slow | late writes | overcommits |",
            "|---|---|---|---|---|---|---|",
            *rows,
            "",
            f"Assigned in {seconds / 60:.0f} minutes: {' and '.join(totals)}.",
        ]
    )


@click.command()
@click.argument("rounds", type=click.IntRange(1))
@click.option("--load", default=1.0, help="Share of 50 Runs and 20 Pods a second.")
@click.option("--only", multiple=True, type=click.Choice(list(WAYS)), help="This fault alone; may be repeated.")
@click.option("--seed", default=secrets.randbits(32), help="Seed of the faults; by default a new one.")
def main(rounds: int, load: float, only: tuple[str, ...], seed: int) -> None:
    """Let leaders fail ROUNDS times in each way. Exits with 1 after a violation, or a failover that took too long."""
    print(f"--seed {seed} repeats this run", file=sys.stderr)
    binaries = find() or sys.exit(MISSING)
    faults = [fault for way in only or WAYS for fault in islice(cycle(WAYS[way]), rounds)]
    with TemporaryDirectory() as folder:
        in_time = uvloop.run(soak(binaries, Path(folder), faults, load, seed))
    sys.exit(not in_time)


if __name__ == "__main__":
    main()

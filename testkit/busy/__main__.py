"""Plays a range of seeds, and prints each violation and what has happened in all."""

import asyncio
import sys
from collections import Counter
from functools import partial

from testkit.busy import gangs, setups, world
from testkit.queueing.racing import RacingDrivers


def main(seeds: str, subject: str = "runs") -> int:
    of_setups = {name: partial(setups.play, setup=name) for name in setups.SETUPS}
    play = {
        "runs": world.play,
        "two-drivers": partial(world.play, driver=RacingDrivers),
        "gangs": gangs.play,
        **of_setups,
    }[subject]
    first, _, last = seeds.partition("-")
    counts = Counter()
    for seed in range(int(first), int(last or first) + 1):
        try:
            counts += asyncio.run(play(seed))
        except AssertionError as violation:
            counts["violations"] += 1
            print(f"seed {seed}: {violation}", flush=True)
    for event, count in sorted(counts.items()):
        print(f"{count:8,} {event}")
    return int(counts["violations"] > 0)


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))

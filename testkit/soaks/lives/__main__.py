"""`python -m testkit.soaks.lives COUNT` runs that many histories, and prints what the checker has found."""

import argparse
import sys
import tempfile
from pathlib import Path

import uvloop

from testkit.e2e.process import COMMAND
from testkit.soaks.lives.harm import record
from testkit.soaks.lives.run import live


def _check_waves(folder: Path, seeds: range, options: argparse.Namespace) -> bool:
    report = uvloop.run(live(folder, seeds, options.rounds, options.server))
    print(*report.problems, f"steps: {dict(report.steps)}", sep="\n")
    print(f"{len(seeds)} histories from seed {seeds.start}: {report.waves} waves, {len(report.problems)} problems")
    return not report.problems


def _check_harm(folder: Path, seeds: range, options: argparse.Namespace) -> bool:
    with tempfile.TemporaryDirectory() as other_folder:
        earlier = uvloop.run(record(Path(other_folder), seeds, options.rounds, options.earlier))
    now = uvloop.run(record(folder, seeds, options.rounds, options.server, earlier))
    pods_earlier = earlier.rounds[-1].total()
    print(*now.harms.values(), f"{now.rounds[-1].total()} Pods run at the end, and {pods_earlier} did", sep="\n")
    print(f"{len(seeds)} histories from seed {seeds.start}: {len(now.harms)} are harmed")
    return pods_earlier >= len(seeds) and not now.harms


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("count", type=int)
    parser.add_argument("--seed", type=int, default=0, help="the seed of the first history")
    parser.add_argument("--rounds", type=int, default=9, help="the steps of each history")
    parser.add_argument("--server", default=COMMAND, help="the berth-server to test")
    parser.add_argument("--earlier", help="the berth-server of a release: check that what starts there starts now")
    options = parser.parse_args()
    seeds = range(options.seed, options.seed + options.count)
    check = _check_harm if options.earlier else _check_waves
    with tempfile.TemporaryDirectory() as scratch:
        sys.exit(0 if check(Path(scratch), seeds, options) else 1)

"""`python -m testkit.lives COUNT` runs that many histories, and prints what the checker has found."""

import argparse
import sys
import tempfile
from pathlib import Path

import uvloop

from testkit.e2e.process import COMMAND
from testkit.lives.run import live

if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("count", type=int)
    parser.add_argument("--seed", type=int, default=0, help="the seed of the first history")
    parser.add_argument("--rounds", type=int, default=9, help="the steps of each history")
    parser.add_argument("--server", default=COMMAND, help="the berth-server to test")
    options = parser.parse_args()
    seeds = range(options.seed, options.seed + options.count)
    with tempfile.TemporaryDirectory() as folder:
        report = uvloop.run(live(Path(folder), seeds, options.rounds, options.server))
    print(*report.problems, f"steps: {dict(report.steps)}", sep="\n")
    print(f"{len(seeds)} histories from seed {seeds.start}: {report.waves} waves, {len(report.problems)} problems")
    sys.exit(bool(report.problems))

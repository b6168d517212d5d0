"""Runs the churn test for as long as you like, and prints its report: `make soak NAME=churn`."""

import secrets
import shutil
import sys
from functools import partial
from pathlib import Path
from tempfile import mkdtemp

import click
import uvloop

from testkit.cluster.binaries import MISSING, find
from testkit.soaks.churn.routed import RoutedRun
from testkit.soaks.churn.run import churn
from testkit.soaks.churn.shared import GUARDS, churn_beside


@click.command()
@click.argument("seconds", type=click.IntRange(0))
@click.option("--seed", default=secrets.randbits(32), help="Seed of the workloads and faults; by default a new one.")
@click.option("--beside", type=click.Choice([*GUARDS, "routed"]), help="Run kube-scheduler too, with this guard.")
@click.option("--no-faults", is_flag=True, help="Inject no faults. Preemptions and gangs must then succeed.")
def main(seconds: int, seed: int, beside: str | None, *, no_faults: bool) -> None:
    """Churn for at least SECONDS. Exits with 1 after a violation, and then keeps the logs and etcd's data."""
    binaries = find() or sys.exit(MISSING)
    folder = Path(mkdtemp(prefix="berth-churn-"))
    print(f"--seed {seed} repeats this run; the logs are in {folder}", file=sys.stderr)
    if beside in GUARDS:
        run = partial(churn_beside, guard=beside)
    else:
        run = partial(churn, has_faults=not no_faults, mode=RoutedRun if beside else None)
    report = uvloop.run(run(binaries, folder, seconds, seed))
    print(report)
    if report.problems:
        sys.exit(1)
    shutil.rmtree(folder)


if __name__ == "__main__":
    main()

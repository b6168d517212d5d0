"""Simulates 24 hours of churn in under an hour, and prints a report: `make soak NAME=day`."""

import secrets
import sys
import time
from contextlib import nullcontext
from pathlib import Path
from tempfile import TemporaryDirectory

import click
import structlog
import uvloop

from berth_server.observability.collector import Collector, reading_much
from testkit.cluster.binaries import MISSING, find
from testkit.cluster.gates import workload_flags
from testkit.cluster.processes import Cluster, running
from testkit.cluster.rounds import CRDS
from testkit.soaks.endurance.day import day_on, grown


async def soak(cluster: Cluster | Path, hours: int, seed: int) -> list[str]:
    """Print a row for each hour; return what has grown since the first."""
    samples, began = [], time.monotonic()
    click.echo("| hour | Runs created | assigned | resident (MiB) | blocks | tasks | descriptors | series |")
    click.echo("|---" * 8 + "|")
    async with day_on(cluster, seed) as day:
        with reading_much():
            collector = Collector(day.clock.monotonic, structlog.get_logger())
        for hour in range(1, hours + 1):
            for _ in range(60):
                await day.minute()
                collector.collect()
            samples.append(await day.sample())
            row = (hour, day.churn.created["Run"], day.assigned, *samples[-1])
            click.echo("".join(f"| {round(each, 1):,} " for each in row) + "|")
            assert day.assigned > 0.9 * day.churn.created["Run"], "a server that places nothing is flat, too"
    click.echo(f"\n{hours} hours in {time.monotonic() - began:.0f} s ({time.process_time():.0f} s of CPU).")
    return grown(samples)


@click.command()
@click.option("--hours", default=24, type=click.IntRange(2), help="Of virtual time.")
@click.option("--embedded", is_flag=True, help="On the embedded store in place of a real API server.")
@click.option("--seed", default=secrets.randbits(32), help="Seed of the churn; by default a new one.")
def main(hours: int, seed: int, *, embedded: bool) -> None:
    """Exit with 1 if memory, tasks, descriptors or series grow after the first hour."""
    click.echo(f"--seed {seed} repeats this run", err=True)
    binaries = None if embedded else find() or sys.exit(MISSING)
    with (
        TemporaryDirectory() as folder,
        running(binaries, Path(folder), CRDS, flags=workload_flags()) if binaries else nullcontext() as cluster,
    ):
        found = uvloop.run(soak(cluster or Path(folder), hours, seed))
    click.echo(f"Grown after the first hour: {', '.join(found) or 'nothing'}.")
    sys.exit(bool(found))


if __name__ == "__main__":
    main()

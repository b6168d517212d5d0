"""`make bench NAME=workflow`: the memory of a server process that places the largest WorkflowRun that the CRD allows.

The played kruntimes runs it on a real API server. At the end, the server writes a dump, which is replayed.
"""

import argparse
import asyncio
import sys
from collections import Counter
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final

from benchmarks.peers import schedulers
from berth import embedded
from testkit.cli import Terminal
from testkit.cluster.api import admin
from testkit.cluster.binaries import MISSING, find
from testkit.cluster.kruntimes import add_pod
from testkit.cluster.processes import CRDS, Cluster, running
from testkit.e2e.usage import usage_of
from testkit.kruntimes.manifests import job, task, workflow_run
from testkit.kruntimes.played import Kruntimes
from testkit.kruntimes.real_api import playing
from testkit.programs.ports import free_port

JOBS: Final = 64
STEPS: Final = 128
MAX_GROWTH_MIB: Final = 50
_PODS: Final = 16


def main() -> None:
    """Print the figures, and exit with 1 if the server grows too much or a decision replays differently."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--steps", type=int, default=STEPS, help="of each job")
    steps = parser.parse_args().steps
    binaries = find() or sys.exit(MISSING)
    with TemporaryDirectory() as folder, running(binaries, Path(folder), CRDS) as cluster:
        is_met = asyncio.run(_measure(cluster, steps))
    sys.exit(0 if is_met else 1)


async def _measure(cluster: Cluster, steps: int) -> bool:
    address = f"127.0.0.1:{free_port()}"
    dump = cluster.folder / "dump.json"
    async with admin(cluster) as api:
        namespace = await api.new_namespace()
        for number in range(_PODS):
            await add_pod(api, namespace, f"p{number}", {"runs": JOBS // _PODS})
        with schedulers.berth(cluster, {"kinds": {}, "groups": {}}, listen=address) as (pid,):
            async with playing(api, namespace) as kruntimes:
                await kruntimes.create(task("warm-up", "sleep 0"))
                await _until_started(kruntimes, 1)
                before = usage_of(pid).peak_mib
                await kruntimes.create(workflow_run("ci", **{f"j{each}": job(*[0] * steps) for each in range(JOBS)}))
                await _until_started(kruntimes, 1 + JOBS * steps)
                after = usage_of(pid).peak_mib
                await Terminal(address)("dump", str(dump))
                with_dump = usage_of(pid).peak_mib

    print(f"{JOBS} jobs of {steps} steps: from {before:.0f} to {after:.0f} MiB, and {with_dump:.0f} MiB with a dump")
    replayed = Counter(row["comparison"] for row in await embedded.replay(str(dump)))
    print(f"the dump has {dump.stat().st_size / 2**20:.0f} MiB, and its decisions replay as {dict(replayed)}")
    return after - before <= MAX_GROWTH_MIB and "identical" in replayed and "different" not in replayed


async def _until_started(kruntimes: Kruntimes, runs: int) -> None:
    while len(kruntimes.journal.starts) < runs:  # noqa: ASYNC110 -- no event signals it
        await asyncio.sleep(1)


if __name__ == "__main__":
    main()

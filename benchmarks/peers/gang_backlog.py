"""Races Berth against kube-scheduler on a full GPU cluster with waiting jobs. Exits with 1 if a limit is violated.

- 96 Nodes have 8 GPUs each, in six racks and two zones. About every 5 s, a small Pod arrives for two other Nodes.
- A quarter of the jobs are one Pod. The others have 2 to 64 workers: anywhere, in one rack, or with a launcher in one
  zone. There are three priorities, and no two jobs request the same.
- Durations are log-normal, with a median of five minutes. Members end one by one, and a new job follows each start.
- Each scheduler gets a new API server with the same jobs, and the settings of the package. Neither preempts.
- The measurement begins 40 s after the first pass over the backlog, and takes 240 s.
"""

import argparse
import asyncio
import sys
from functools import partial
from pathlib import Path
from statistics import median
from typing import Final

from benchmarks.peers import timing
from benchmarks.peers.case import pod
from benchmarks.peers.schedulers import Scheduler, berth, cpu_seconds, fail_on_exit, kube_scheduler
from benchmarks.peers.training import Users, empty_cluster
from benchmarks.real_cluster.live import on_api_server
from benchmarks.support.limits import judge, read_entries
from benchmarks.support.measure import Figure
from testkit.cluster.api import admin
from testkit.cluster.binaries import MISSING, find
from testkit.cluster.gates import scheduling_flags
from testkit.cluster.processes import Cluster

LIMITS: Final = Path(__file__).with_suffix(".yaml")
SECONDS: Final = 240
_BACKLOGS: Final = (30, 300)
_CONFIG: Final = {"groups": {"podGroup": "v1beta1", "compositePodGroup": "v1beta1"}}
_NO_PREEMPTION: Final = [{"plugins": {"multiPoint": {"disabled": [{"name": "DefaultPreemption"}]}}}]
_WARM_UP_SECONDS: Final = 40
"""After the first pass, for the status writes and Events of the whole backlog."""


def main() -> int:
    """Run each scheduler on each backlog, and print a Markdown table."""
    parser = argparse.ArgumentParser(prog="make bench NAME=gangs")
    parser.add_argument("--waiting", type=int, action="append", help="the jobs that wait; repeatable; 30 and 300")
    parser.add_argument("--seconds", type=float, default=SECONDS, help="how long each scheduler is measured")
    parser.add_argument("--seed", type=int, default=1, help="draws the jobs")
    args = parser.parse_args()
    backlogs = args.waiting or _BACKLOGS
    if min(backlogs) < 1 or args.seconds < 10:
        parser.error("at least one job must wait, for at least 10 seconds")
    if find() is None:
        sys.exit(MISSING)

    print("| waiting | figure | Berth | kube-scheduler | ratio and limit |\n|---|---|---|---|---|", flush=True)
    verdicts = []
    for backlog in backlogs:
        ours, theirs = race(backlog, args.seconds, args.seed)
        verdicts += [_report(backlog, own, other) for own, other in zip(ours, theirs, strict=True)]
    return 0 if all(verdicts) else 1


def race(backlog: int, seconds: float, seed: int) -> tuple[list[Figure], list[Figure]]:
    """Return the figures of Berth, and those of kube-scheduler."""
    flags = scheduling_flags("Priority")  # the jobs state their priorities, and name no class
    measure = partial(_measure, backlog, seconds, seed)
    ours = on_api_server(partial(measure, berth), *flags)
    return ours, on_api_server(partial(measure, partial(kube_scheduler, profiles=_NO_PREEMPTION)), *flags)


async def _measure(backlog: int, seconds: float, seed: int, scheduler: Scheduler, cluster: Cluster) -> list[Figure]:
    await timing.create(cluster, empty_cluster())
    async with admin(cluster) as api:
        users = Users(api, seed)
        await users.fill(backlog)
        await timing.create_object(api, pod("last", 0, priority=-1))  # its binding ends the first pass
        async with timing.watching_bindings(api) as bindings:
            with scheduler(cluster, _CONFIG) as pids:
                async with asyncio.TaskGroup() as tasks:
                    watchdog = tasks.create_task(fail_on_exit(pids))
                    await timing.until_bound(bindings, {"last-0"}, {})
                    await asyncio.sleep(_WARM_UP_SECONDS)

                    cpu_before = cpu_seconds(pids)
                    acting = tasks.create_task(users.act(bindings))
                    await asyncio.sleep(seconds)
                    figures = _figures(users, cpu_seconds(pids) - cpu_before)
                    acting.cancel()
                    watchdog.cancel()
    return figures


def _figures(users: Users, cpu: float) -> list[Figure]:
    assert min(users.finished, users.started), "no job has finished, or none has started: measure for longer"
    wait = median(users.unrelated_waits())
    return [
        Figure("CPU for a finished job", cpu / users.finished, f"{cpu / users.finished:.2f} s"),
        Figure("jobs started", users.started, str(users.started)),
        Figure("an unrelated Pod's median wait", wait, f"{wait * 1000:.1f} ms"),
    ]


def _report(backlog: int, ours: Figure, theirs: Figure) -> bool:
    """Print a row, and return whether its limit holds."""
    nearest_backlog = min(_BACKLOGS, key=lambda size: abs(size - backlog))
    name = f"{ours.name}, {nearest_backlog} waiting"
    verdict = judge(read_entries(LIMITS)[name], {name: ours.value / theirs.value})
    print(f"| {backlog} | {ours.name} | {ours.text} | {theirs.text} | {verdict.text} |", flush=True)
    return verdict.holds


if __name__ == "__main__":
    sys.exit(main())

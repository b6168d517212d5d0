"""A stream of small Pods and large gangs at 90 % load, in virtual time, with and without standing reservations."""

import asyncio
from collections.abc import Iterator
from random import Random
from typing import Final

from benchmarks.support.measure import Figure
from berth_server.config.file import QueueConfig
from testkit.groups.members import Pods
from testkit.queueing.standing import Stream

NODES: Final = {f"n{number}": 8 for number in range(8)}
SLOTS: Final = sum(NODES.values())
LOAD: Final = 0.9
SECONDS: Final = 6 * 3600
STEP: Final = 5
GANG_EVERY: Final = 1800
GANG_SIZES: Final = (24, 32, 40)
GANG_SECONDS: Final = 600
SMALL_SECONDS: Final = (30, 60, 120, 300, 600)
LAST_GANG: Final = SECONDS - 3600
"""No gang arrives in the last hour, so that a gang that has not started by the end was starving."""
POLICIES: Final = {"off": (0.0, False), "on": (300.0, False), "on with backfill": (300.0, True)}


def starvation() -> Iterator[Figure]:
    """Yield the starved gangs and the utilization under each policy. All policies get the same stream."""
    for policy, (after, declares) in POLICIES.items():
        stream = asyncio.run(_replay(QueueConfig(after), declares=declares))
        jobs, started = stream.jobs, stream.started
        starved = sum(name[0] == "g" and name not in started for name in jobs)
        yield Figure(f"policy {policy}: gangs that never start", starved, str(starved))
        used = sum(len(jobs[name].items) * min(jobs[name].seconds, SECONDS - at) for name, at in started.items())
        yield Figure(f"policy {policy}: utilization", used / SLOTS / SECONDS, f"{100 * used / SLOTS / SECONDS:.1f} %")


async def _replay(config: QueueConfig, *, declares: bool) -> Stream:
    rng, stream = Random(1), await Stream.on(Pods(), NODES, config, declares=declares)
    for_gangs = sum(GANG_SIZES) / len(GANG_SIZES) * GANG_SECONDS / GANG_EVERY * LAST_GANG / SECONDS
    small_rate = (LOAD * SLOTS - for_gangs) / (sum(SMALL_SECONDS) / len(SMALL_SECONDS))
    next_small = rng.expovariate(small_rate)
    for now in range(0, SECONDS, STEP):
        if now % GANG_EVERY == 0 and 0 < now <= LAST_GANG:
            stream.submit(f"g{now}", size=rng.choice(GANG_SIZES), seconds=GANG_SECONDS)
        while next_small <= now:
            stream.submit(f"s{len(stream.jobs)}", size=1, seconds=rng.choice(SMALL_SECONDS))
            next_small += rng.expovariate(small_rate)
        await stream.run(STEP)
    return stream

"""The CPU time of one update of the gauges of 200 full pools, while 10,000 unequal Runs wait.

The figure is its ratio to `json.loads` of the same objects. The two take turns, because machine speed drifts.
"""

import asyncio
import gc
import json
import time
from collections.abc import Iterator
from statistics import median

from benchmarks.support.measure import TURNS, Figure
from berth_server.inspection.gauges import PERIOD_SECONDS
from berth_server.inspection.pools import gauges
from testkit.builders import Json, run, runtime_pod, workspace
from testkit.harness import Harness
from testkit.queueing.backlogs import RUNS
from testkit.queueing.shares import BY_TEAM

POOLS = 200
PODS = 4
WAITING = 50
SHAPES = [shape for name, shape in RUNS.items() if name != "equal Runs"]


def pool_gauges() -> Iterator[Figure]:
    """Yield the figure. Its text has the share of a core at the shortest period, without the rest after an update."""
    turns = asyncio.run(_measure())
    ratio = median(updating / parsing for updating, parsing in turns)
    seconds = median(updating for updating, _ in turns)
    text = f"{seconds / PERIOD_SECONDS:.1%} of a core, {seconds * 1e3:.0f} ms each"
    yield Figure("gauges of 200 pools, 10,000 Runs wait", ratio, text)


async def _measure() -> list[tuple[float, float]]:
    """Return the seconds of the update and of the parsing, for each turn."""
    things = [thing for pool in range(POOLS) for thing in _pool(pool)]
    texts = [json.dumps(thing) for thing in things]
    harness = await Harness(*things, kinds=BY_TEAM).start()
    gc.collect()
    gc.freeze()
    turns = []
    for _ in range(TURNS):
        began = time.process_time()
        await gauges.refresh(harness.service, POOLS)
        updated = time.process_time()
        for text in texts:
            json.loads(text)
        turns.append((updated - began, time.process_time() - updated))
    gc.unfreeze()

    sample = range(len(SHAPES))

    def total(name: str) -> float:
        return sum(harness.metric(f"berth_pool_{name}", runtime_namespace="ns", runtime=f"r{pool}") for pool in sample)

    assert total("waiting_runs") == len(sample) * WAITING
    assert total("lacking_pods") > len(sample)
    return turns


def _pool(pool: int) -> Iterator[Json]:
    runtime = f"r{pool}"
    for number in range(PODS):
        pod = runtime_pod(f"{runtime}-{number}", runtime=runtime, capacity={"runs": 4, "gpu": 1, "memory": 1_000_000})
        yield pod
        yield from (run(f"{runtime}-{number}-{slot}", runtime=runtime, on=pod) for slot in range(4))
    for number in range(pool * WAITING, (pool + 1) * WAITING):
        fields = SHAPES[pool % len(SHAPES)](number)
        labels = {"team": f"t{number % 3}", **fields.pop("labels", {})}
        yield run(f"w{number}", runtime=runtime, labels=labels, **fields)
        if "workspace" in fields:
            yield workspace(fields["workspace"], runtime=runtime, bound=f"{runtime}-0")

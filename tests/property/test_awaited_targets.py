"""On random pools, a slot is kept for a worker exactly while that helps, and never from the holder of its target.

A controller holds a cache. Workers require it, and plain Runs arrive after them. The test counts the slots itself.
"""

from collections import Counter
from random import Random

import pytest

from berth_server.api.results import Reserved
from berth_server.config.file import ReservationsConfig
from berth_server.driver.four_calls import FourCallDriver
from berth_server.driver.loop import Driver
from berth_server.objects.item import PLACED_BY
from testkit.builders import joins, run, runtime_pod, term
from testkit.harness import Harness

MINE = {PLACED_BY: "me"}


async def submit(harness, names, **fields):
    for name in names:
        harness.put(run(name, **fields))
    harness.pump()
    await harness.drive()


@pytest.mark.parametrize("driver", [Driver, FourCallDriver])
@pytest.mark.parametrize("world", range(20))
async def test_workers_keep_their_slots_from_later_runs_but_not_from_the_holder(seed, world, driver):
    rng = Random(f"{seed} {world}")
    slots = {f"p{n}": rng.randint(1, 4) for n in range(rng.randint(1, 3))}
    pods = [runtime_pod(name, capacity={"runs": count}) for name, count in slots.items()]
    cache = run("cache", labels={"app": "cache", **MINE})
    harness = await Harness(
        *pods, cache, driver=driver, reservations=ReservationsConfig(max_percent_of_pool=100)
    ).start()
    held = [await harness.reserve("cache", "p0", owner="me", hold=300)]
    free = Counter(slots) - Counter(["p0"])

    workers = [f"w{n}" for n in range(rng.randint(1, 4))]
    await submit(harness, workers, affinity=joins(term(app="cache")))
    await submit(harness, [f"later{n}" for n in range(sum(slots.values()))])
    kept = min(len(workers), free["p0"])
    assert len(harness.placements()) == free.total() - kept

    for number in range(rng.randint(0, 3)):
        await harness.advance(rng.choice((0, 1, 7)))
        await submit(harness, [f"mine{number}"], labels=MINE)
        planned = await harness.plan(f"mine{number}", owner="me")
        assert isinstance(planned, Reserved) == (kept > 0)
        if kept:
            held.append(planned.reservation)
            kept -= 1
        await harness.drive()

    is_bound = rng.random() < 0.7
    await (harness.bind(held[0].id, owner="me") if is_bound else harness.delete("Run", "cache"))
    for reservation in held[1:]:
        await harness.bind(reservation.id, owner="me")
    harness.pump()
    await harness.drive()
    placed = harness.placements()
    assert sum(f"ns/{name}" in placed for name in workers) == (kept if is_bound else 0)
    assert Counter(pod.removeprefix("ns/") for pod in placed.values()) == slots

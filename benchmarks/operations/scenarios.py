"""What happens to the pool. Each scenario is called once a second, with the seconds since it began."""

import math
from collections.abc import Awaitable, Callable
from typing import Final, NamedTuple

from benchmarks.operations.pool import Pool

Act = Callable[[Pool, int], Awaitable[None]]


async def _nothing(_pool: Pool, _second: int) -> None:
    """Leave the pool alone."""


async def _break_a_pod(pool: Pool, second: int) -> None:
    if second == 0:
        pool.break_a_pod()


def _drain(nodes: int, evict_after: float) -> Act:
    """Cordon some Nodes together, and later evict the Pods of one Node each minute."""

    async def act(pool: Pool, second: int) -> None:
        for turn, node in enumerate(pool.nodes[:nodes]):
            if second == 0:
                await pool.cordon(node)
            if second == evict_after + 60 * turn:
                await pool.evict(node)

    return act


def _roll_out(*, is_broken: bool = False, pods_that_can_start: float = math.inf) -> Act:
    async def act(pool: Pool, second: int) -> None:
        if second == 0:
            pool.roll_out(is_broken=is_broken, pods_that_can_start=pods_that_can_start)

    return act


class Scenario(NamedTuple):
    """Healthy Runs keep arriving for `seconds` after the scenario has begun."""

    title: str
    seconds: int
    act: Act = _nothing
    faulty_arrivals: tuple[int, ...] = ()
    """The seconds at which another team submits a Run that fails wherever it runs."""


SCENARIOS: Final = {
    "nothing": Scenario("nothing", 240),
    "broken": Scenario("one Pod fails every Run", 240, _break_a_pod),
    "drain": Scenario("a Node is drained without notice", 30, _drain(1, evict_after=0)),
    "announced": Scenario("a Node is drained two minutes after its cordon", 130, _drain(1, evict_after=120)),
    "upgrade": Scenario("three Nodes are cordoned, and one is drained each minute", 190, _drain(3, evict_after=60)),
    "cordoned": Scenario("two Nodes stay cordoned", 240, _drain(2, evict_after=math.inf)),
    "rollout": Scenario("a rollout", 80, _roll_out()),
    "stuck": Scenario("a stuck rollout of a broken version", 240, _roll_out(is_broken=True, pods_that_can_start=3)),
    "trickle": Scenario("another team submits a faulty Run every 2 s", 240, faulty_arrivals=tuple(range(0, 240, 2))),
    "burst": Scenario("another team submits 300 faulty Runs at once", 240, faulty_arrivals=(0,) * 300),
}

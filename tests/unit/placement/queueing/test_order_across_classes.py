"""Freed capacity goes to the waiting Pods in queue order, even when they are in different classes."""

from random import Random

import pytest

from berth_server.queue.backoff import LIMIT
from testkit.pods import node_json, node_of, pod_json, stage


async def placed_after_waiting(sizes: list[int], room: int) -> list[int]:
    """Queue Pods of these sizes in descending priority, add a Node, and return the indexes of the placed Pods."""
    pods = [pod_json(f"p{rank}", cpu=str(size), priority=100 - rank) for rank, size in enumerate(sizes)]
    harness = await stage(node_json("small", cpu="100m"), *pods)
    await harness.drive()
    await harness.advance(2 * LIMIT)
    harness.put(node_json("large", cpu=str(room)))
    harness.pump()
    await harness.drive()
    return [rank for rank in range(len(sizes)) if node_of(harness, f"p{rank}")]


async def test_a_lower_class_does_not_overtake_the_second_of_a_higher_one() -> None:
    """The second large Pod is activated only after the first is placed. The small Pod must not get in between."""
    assert await placed_after_waiting([2, 2, 1], room=4) == [0, 1]


@pytest.mark.one_in(5)
@pytest.mark.parametrize("number", range(20))
async def test_classes_place_as_one_by_one(seed: int, number: int) -> None:
    """For any mix of sizes, the result equals that of trying each Pod individually in priority order."""
    rng = Random(f"{seed}/{number}")
    sizes, room = rng.choices((1, 2, 3), k=10), rng.randint(1, 15)
    want: list[int] = []
    for rank, size in enumerate(sizes):
        if size + sum(sizes[each] for each in want) <= room:
            want.append(rank)
    assert await placed_after_waiting(sizes, room) == want

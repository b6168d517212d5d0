"""Groups of Runs through the queue: a tree waits as one, and goes whole or not at all."""

from testkit.builders import pod
from testkit.group_objects import member_run, pod_group, stage


async def test_a_gang_waits_and_then_starts_whole() -> None:
    """Vector 1: room for three of four binds nobody; the fourth place lets all of them go."""
    runs = [member_run(f"r{number}") for number in range(4)]
    harness = await stage(pod_group(minimum=4), *runs, pod("p1", capacity={"runs": 3}))
    await harness.drive()
    assert harness.placements() == {}
    harness.put(pod("p2", capacity={"runs": 1}))
    harness.pump()
    await harness.advance(1)
    await harness.drive()
    assert len(harness.placements()) == 4

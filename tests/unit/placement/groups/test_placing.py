"""Groups of Runs in the queue: a tree waits as one entry, and is placed completely or not at all."""

from testkit.builders import runtime_pod
from testkit.groups.group_objects import member_run, pod_group, stage


async def test_a_gang_waits_and_then_starts_whole() -> None:
    """Vector 1: with three slots for four members, none is bound. A fourth slot lets all of them be bound."""
    runs = [member_run(f"r{number}") for number in range(4)]
    harness = await stage(pod_group(minimum=4), *runs, runtime_pod("p1", capacity={"runs": 3}))
    await harness.drive()
    assert harness.placements() == {}
    harness.put(runtime_pod("p2", capacity={"runs": 1}))
    harness.pump()
    await harness.advance(1)
    await harness.drive()
    assert len(harness.placements()) == 4

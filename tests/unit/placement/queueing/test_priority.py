"""Freed capacity goes to a waiting item or gang of higher priority, however far its backoff has come."""

import pytest

from testkit.builders import run, runtime_pod
from testkit.groups.group_objects import pod_group, stage
from testkit.groups.members import KINDS
from testkit.pods import pod_json

TIMINGS = (0.0, 0.3, 0.9, 1.7, 5.0)


def lone(members, name, on=""):
    return pod_json(name, on=on) if members.kind == "Pod" else run(name, on=runtime_pod(on) if on else None)


async def waiting_gang(members, size):
    """Return a full cluster, in which an important gang was rejected just now."""
    old = [lone(members, f"old{number}", "n") for number in range(size)]
    gang = [members.member(f"m{number}") for number in range(size)]
    harness = await stage(*members.place("n", size), *old, pod_group("g", size, priority=1000), *gang)
    await harness.drive()
    assert harness.service.queue.unschedulable()
    return harness


async def free_all(harness, members, size):
    for number in range(size):
        await harness.delete(members.kind, f"old{number}")
    harness.pump()


@pytest.mark.one_in(3)
@pytest.mark.parametrize("members", KINDS, ids=lambda members: members.kind)
@pytest.mark.parametrize("size", [1, 4])
@pytest.mark.parametrize("delay", TIMINGS)
async def test_a_gang_in_backoff_gets_the_capacity(members, size, delay):
    harness = await waiting_gang(members, size)
    await harness.advance(delay)
    harness.put(lone(members, "small"))
    await free_all(harness, members, size)
    await harness.drive()
    assert sorted(members.placed(harness)) == [f"m{number}" for number in range(size)]


@pytest.mark.parametrize("members", KINDS, ids=lambda members: members.kind)
async def test_an_item_that_was_popped_before_the_capacity_was_freed_waits(members):
    harness = await waiting_gang(members, 4)
    harness.put(lone(members, "small"))
    harness.pump()
    (small,) = await harness.service.pop(max_items=1, wait=0)
    await free_all(harness, members, 4)
    await harness.driver._place(small)
    await harness.drive()
    assert sorted(members.placed(harness)) == ["m0", "m1", "m2", "m3"]
    assert not [line for line, _ in harness.log.lines if "higher priority" in line]


@pytest.mark.parametrize("cpu", ["1", "2"], ids=["of the same class", "of another class"])
@pytest.mark.parametrize("delay", TIMINGS)
async def test_a_pod_in_backoff_gets_the_capacity(cpu, delay):
    pods = KINDS[1]
    old, important = pod_json("old0", cpu="2", on="n"), pod_json("important", cpu=cpu, priority=1000)
    harness = await stage(*pods.place("n", 2), old, important)
    await harness.drive()
    await harness.advance(delay)
    harness.put(pod_json("small", cpu="2" if cpu == "1" else "1"))
    harness.put(pod_json("like", cpu=cpu))
    await free_all(harness, pods, 1)
    await harness.drive()
    assert sorted(pods.placed(harness)) == (["important", "like"] if cpu == "1" else ["important"])

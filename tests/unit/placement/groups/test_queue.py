"""How a tree of groups waits in the queue: what blocks it, what wakes it, and how many attempts it costs."""

import pytest

from berth_server.api.requests import BindGroupRequest, GroupRef, ReserveGroupRequest
from berth_server.groups.algorithm.bounds import Supply
from berth_server.queue.entry import EntryState
from testkit.builders import Json, run
from testkit.groups.group_objects import composite, gang, member_pod, member_run, pod_group, room, stage
from testkit.groups.progress import queue_state, reasons
from testkit.pods import node_json


async def test_members_that_are_missing_hold_the_others_without_an_attempt() -> None:
    """The group is not popped until its last member exists."""
    harness = await stage(pod_group(minimum=3), *gang(2), room(9))
    assert await harness.drive() == 0
    assert await reasons(harness) == ["WaitingForGroupMembers"]
    harness.put(member_run("last"))
    harness.pump()
    assert await harness.drive() == 1
    assert len(harness.placements()) == 3


async def test_members_come_before_their_group() -> None:
    """Members wait under their own entries, and are queued as one group once the PodGroup exists."""
    harness = await stage(*gang(2), room(9))
    await harness.drive()
    assert harness.placements() == {}
    assert len(harness.service.queue) == 2
    harness.put(pod_group(minimum=2))
    harness.pump()
    assert await harness.drive() == 1
    assert len(harness.placements()) == 2


async def test_a_missing_parent_holds_its_children() -> None:
    """The incomplete tree waits under its topmost existing groups, and is placed once the root exists."""
    children = [pod_group(name, 1, parent="root") for name in ("g", "h")]
    harness = await stage(*children, *gang(1), *gang(1, "h"), room(9))
    assert await harness.drive() == 0
    assert await reasons(harness) == ["GroupNotFound"]
    harness.put(composite("root", 2))
    harness.pump()
    assert await harness.drive() == 1
    assert len(harness.placements()) == 2


@pytest.mark.parametrize(
    ("objects", "lowered"),
    [
        pytest.param([pod_group(minimum=3)], pod_group(minimum=2, version=2), id="minCount"),
        pytest.param(
            [composite("root", 2), pod_group("g", 2, parent="root")],
            composite("root", 1, version=2),
            id="minGroupCount",
        ),
    ],
)
async def test_a_lower_minimum_wakes(objects: list[Json], lowered: Json) -> None:
    """A gang that waits for members is placed when its minimum is lowered."""
    harness = await stage(*objects, *gang(2), room(9))
    assert await harness.drive() == 0
    await harness.change(lowered["kind"], lowered["metadata"]["name"], {"spec": lowered["spec"]})
    harness.pump()
    await harness.drive()
    assert len(harness.placements()) == 2


async def test_a_required_gated_member_holds_all() -> None:
    """Vector 24: the group is placed once the scheduling gate is removed."""
    gated = member_pod("x", gates=["wait"])
    harness = await stage(pod_group(minimum=3), member_pod("a"), member_pod("b"), gated, node_json(cpu="9"))
    await harness.drive()
    assert await reasons(harness) == ["Gated"]
    await harness.change("Pod", "x", {"spec": {"schedulingGates": None}})
    harness.pump()
    await harness.drive()
    assert len(harness.service.state.occupancy.ledger) == 3


async def test_a_group_that_waits_holds_up_nobody() -> None:
    """Later Runs in the same pool are still placed."""
    harness = await stage(pod_group(minimum=4), *gang(4), run("alone"), room(3))
    await harness.drive()
    assert set(harness.placements()) == {"ns/alone"}
    assert queue_state(harness) is EntryState.UNSCHEDULABLE


@pytest.mark.costly
@pytest.mark.parametrize(("passes_count", "want"), [(False, 1), (True, 2)], ids=["ruled out by a count", "by a search"])
async def test_alike_gangs_cost_one_attempt_a_cure(passes_count, want, monkeypatch) -> None:
    """Each of a hundred waiting gangs is tried once. After that, new capacity retries them one at a time."""
    if passes_count:
        monkeypatch.setattr(Supply, "meets", lambda *_: True)
    groups = [thing for number in range(100) for thing in (pod_group(f"g{number}", 2), *gang(2, f"g{number}"))]
    harness = await stage(*groups, room(1))
    assert await harness.drive() == 100
    await harness.advance(30)
    assert await harness.drive() == 0
    harness.put(room(1, "p2"))
    harness.pump()
    assert await harness.drive() == want
    assert len(harness.placements()) == 2


async def test_members_that_come_during_a_cycle_wait_for_its_end() -> None:
    """The next cycle places them, and counts the members that are already bound."""
    harness = await stage(pod_group(minimum=2), *gang(2), room(3))
    (popped,) = await harness.service.pop(max_items=9, wait=0)
    group = GroupRef("PodGroup", "ns", "g")
    await harness.service.reserve_group(ReserveGroupRequest(group, "driver", attempt_id=popped.attempt_id))
    harness.put(member_run("late"))
    harness.pump()
    assert queue_state(harness) is EntryState.IN_FLIGHT
    await harness.service.bind_group(BindGroupRequest(group, "driver", popped.attempt_id))
    await harness.service.done(popped.attempt_id)
    assert len(harness.placements()) == 2
    await harness.drive()
    assert len(harness.placements()) == 3


async def test_a_group_that_is_gone_leaves_its_members_held() -> None:
    """The members are never placed individually."""
    harness = await stage(pod_group(minimum=2), *gang(2), room(1))
    await harness.drive()
    await harness.delete("PodGroup", "g")
    harness.put(room(9, "p2"))
    harness.pump()
    await harness.drive()
    assert queue_state(harness) is None
    assert harness.placements() == {}

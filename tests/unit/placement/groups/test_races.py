"""Trees of groups that change while they are being bound, and clocks that step while they wait."""

from itertools import permutations

import pytest

from berth_server.api.ports import RefusedError
from testkit.builders import Json, ago, runtime_pod
from testkit.groups.group_objects import composite, member_run, pod_group, stage
from testkit.groups.members import KINDS, Members

TREE = [composite("root", 1), pod_group(parent="root")]


@pytest.mark.parametrize("members", KINDS, ids=lambda kind: kind.kind)
@pytest.mark.parametrize(
    ("groups", "recreated"),
    [
        pytest.param([pod_group()], pod_group(uid="new"), id="group"),
        pytest.param(TREE, composite("root", 1, uid="new"), id="root"),
        pytest.param(TREE, pod_group(uid="new"), id="leaf as a root"),
    ],
)
async def test_refused_members_wake_their_new_tree(members: Members, groups: list[Json], recreated: Json) -> None:
    """The attempt that sent the writes belongs to the old tree, so its end does not requeue them."""
    harness = await stage(*groups, members.member("a"), members.member("b"), *members.place("p", 2), held=True)
    await harness.driver.step(wait=0)
    await harness.rest()
    await harness.delete(recreated["kind"], recreated["metadata"]["name"])
    harness.put(recreated)
    harness.pump()
    await harness.rest()
    harness.store.held = False
    for write in list(harness.store.writes):
        harness.store.refuse(write, RefusedError("no", code=403, reason="Forbidden"))
    await harness.advance(10)
    await harness.drive()
    assert members.placed(harness) == {"a": "p", "b": "p"}


@pytest.mark.parametrize("failed_ago", [pytest.param(0, id="delay lasts"), pytest.param(30, id="delay was over")])
@pytest.mark.parametrize("step", [-3600, 3600])
async def test_a_retry_delay_ends_whatever_the_wall_clock_does(failed_ago: int, step: int) -> None:
    """A backward step can revive an expired delay. The gang then lacks a member, and must be woken again."""
    failed = {"type": "Running", "status": "False", "lastTransitionTime": ago(failed_ago)}
    retried = member_run("b", status={"attempt": 2, "conditions": [failed]})
    harness = await stage(pod_group(), member_run("a"), retried, runtime_pod())
    harness.clock.step_wall(step)
    await harness.drive()
    await harness.advance(1)
    await harness.drive()
    assert len(harness.placements()) == 2


@pytest.mark.one_in(3)
@pytest.mark.parametrize("steps", list(permutations(("leaf", "root", "member", "driver"))), ids=", ".join)
async def test_a_deleted_tree_leaves_no_entry(steps: tuple[str, ...]) -> None:
    """During an attempt the tree's parts are deleted and its driver is lost, in any order."""
    harness = await stage(composite("c", 1), pod_group("g", 1, parent="c"), member_run("a"))
    (popped,) = await harness.service.pop(max_items=1, wait=0)
    objects = {"leaf": ("PodGroup", "g"), "root": ("CompositePodGroup", "c"), "member": ("Run", "a")}
    for step in steps:
        if step == "driver":
            harness.service.abandon([popped.attempt_id])
        else:
            await harness.delete(*objects[step])
        harness.pump()
        harness.service.run_due_timers()
    assert not len(harness.service.queue)

"""An invalid tree has one key in the queue, however far its members are from its top."""

import pytest

from testkit.groups.group_objects import composite, member_pod, pod_group, stage
from testkit.groups.members import Pods
from testkit.pods import node_json


@pytest.mark.parametrize("above_first", ["", "c2"], ids=["too deep", "a cycle"])
async def test_the_members_say_what_is_wrong_and_start_once_it_is_corrected(above_first):
    chain = [composite(f"c{level}", 1, parent=f"c{level - 1}" if level else above_first) for level in range(7)]
    harness = await stage(node_json(), *chain, pod_group("g", 1, parent="c6"), member_pod("a"))
    await harness.drive()
    await harness.advance(5)
    await harness.drive()
    assert len(harness.service.queue) == 1
    assert "levels" in harness.service.state.items["ns/a"].message

    await harness.change("CompositePodGroup", "c6", {"spec": {"parentCompositePodGroupName": None}})
    await harness.advance(15)
    await harness.drive()
    assert Pods().placed(harness) == {"a": "n1"}
    assert len(harness.service.queue) == 0

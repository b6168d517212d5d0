"""Trees of groups that change while their members are reserved or being bound."""

import pytest

from berth_server.placement.ports import RefusedError
from tests.builders import Json
from tests.group_objects import composite, pod_group, stage
from tests.members import KINDS, Members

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

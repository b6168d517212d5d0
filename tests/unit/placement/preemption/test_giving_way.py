"""Two preemptors that want the same victims do not call each other off for ever."""

import pytest

from testkit.group_objects import member_pod, pod_group
from testkit.pods import node_json, node_of, pod_json
from testkit.preempting import Preempting


@pytest.mark.parametrize("is_gang", [False, True], ids=["a Pod", "a gang"])
async def test_a_partly_bound_gang_lets_a_higher_priority_plan_first(is_gang):
    nodes = [node_json(name, cpu="1", labels={"open": open_}) for name, open_ in (("n0", "no"), ("n1", "yes"))]
    partly_bound = [
        pod_group(priority=10),
        member_pod("a", on="n0", priority=10, phase="Pending"),
        member_pod("b", priority=10),
    ]
    spec = {"priority": 30, "nodeSelector": {"open": "yes"}}
    urgent = (
        [pod_group("u", 1, priority=30), member_pod("urgent", "u", **spec)] if is_gang else [pod_json("urgent", **spec)]
    )
    h = await Preempting(*nodes, pod_json("victim", on="n1"), *partly_bound, *urgent).start()
    await h.run_for(12)
    assert h.evicted == ["victim"]
    await h.terminate("victim")
    await h.run_for(3)
    assert node_of(h, "urgent") == "n1"

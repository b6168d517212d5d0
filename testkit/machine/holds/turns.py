"""The invariant STEER, and the part of TURN that concerns standing reservations.

STEER: a Pod takes what a waiting gang has gathered if, and only if, it fits nowhere else.
TURN: a new leader gives nobody the capacity that the old one has kept.

Both checks end a history. They run on Nodes of their own, beside whatever the history has left waiting.
"""

from collections import Counter
from typing import Final

from berth_server.placement.standing.eligibility import PERIOD_SECONDS
from testkit.builders import Json
from testkit.groups.group_objects import member_pod, pod_group
from testkit.machine.holds.needs import NODE_CPU
from testkit.machine.holds.world import IMPATIENT, HoldsWorld
from testkit.machine.preemption.pods import node_of
from testkit.pods import node_json, pod_json

_PRIORITY: Final = 200
"""Above that of every other Pod, so that these owners go first."""
_MOST_CHECKS: Final = 6


def check_steering(world: HoldsWorld, coverage: Counter[str]) -> None:
    """A gang needs three new Nodes. Small Pods arrive after the first and the second, and the old Node takes two."""
    _add_node(world, "growing", "old", 2)
    world.cluster.put(pod_group("trainer", 3, priority=_PRIORITY))
    for number in range(3):
        fields = _only_in("growing") | {"cpu": str(NODE_CPU), "priority": _PRIORITY}
        world.cluster.put(member_pod(f"trainer{number}", "trainer", **fields))
    world.settle(1)
    for number in range(2):
        _add_node(world, "growing", f"new{number}", NODE_CPU)
        world.settle(0)
        assert _place(world, "growing", f"steered{number}") == "old", "STEER: a Pod takes a gang's Node without need"
    assert _place(world, "growing", "homeless").startswith("new"), "STEER: a Pod that fits is left unplaced"
    coverage["Pods steered away from a gang's Nodes"] += 2
    for number in range(3):
        world.cluster.remove(_pod(world, f"trainer{number}"))


def check_turn(world: HoldsWorld, coverage: Counter[str], pick: int) -> None:
    """Keep a half-empty Node for a Pod or a gang, and replace the leader while a small Pod waits for it, too."""
    _add_node(world, "kept", "kept", NODE_CPU)
    world.create(_PRIORITY, 1, name="tenant", on="kept")
    if pick % 2:
        world.create(_PRIORITY, NODE_CPU, name="owner0", **_only_in("kept"))
    else:
        world.cluster.put(pod_group("owner", 2, priority=_PRIORITY))
        for number in range(2):
            world.create(_PRIORITY, NODE_CPU // 2, group="owner", name=f"owner{number}", **_only_in("kept"))
    for _ in range(_MOST_CHECKS):
        world.settle(PERIOD_SECONDS)
        world.check_standings(IMPATIENT)
        if any(standing.name.startswith("owner") for standing in world.replica.service.state.kept_places.standings):
            break
    assert not _place(world, "kept", "rival"), "TURN: a small Pod takes the capacity of a standing reservation"
    world.fail_over(behind=pick % 3)
    world.settle(2)
    assert not node_of(_pod(world, "rival")), "TURN: a new leader gives kept capacity away"
    world.cluster.remove(_pod(world, "tenant"))
    world.settle(12)
    assert node_of(_pod(world, "owner0")), "TURN: the owner does not get the capacity after a failover"
    coverage["standing reservations kept through a failover"] += 1


def _only_in(pool: str) -> Json:
    return {"nodeSelector": {"pool": pool}, "tolerations": [{"operator": "Exists"}]}


def _add_node(world: HoldsWorld, pool: str, name: str, cpu: int) -> None:
    """The taint keeps the history's Pods away."""
    taints = [{"key": pool, "effect": "NoSchedule"}]
    world.cluster.put(node_json(name, cpu=str(cpu), labels={"pool": pool}, taints=taints))


def _place(world: HoldsWorld, pool: str, name: str) -> str:
    """Create a small Pod, and return its Node a second later."""
    pod = pod_json(name, priority=_PRIORITY, **_only_in(pool))
    pod["metadata"]["creationTimestamp"] = world.stamp()
    world.cluster.put(pod)
    world.settle(1)
    return node_of(_pod(world, name))


def _pod(world: HoldsWorld, name: str) -> Json:
    return world.cluster.now("Pod")["ns", name]

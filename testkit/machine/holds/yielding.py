"""The invariant YIELD: a Pod that fits beside the running ones is bound within `giveUpAfter` of the last progress.

Once that time has passed, the next Pod that fits does not wait at all, although other owners want the capacity.
"""

from collections import Counter
from typing import Final

from berth_server.placement.standing.eligibility import PERIOD_SECONDS
from testkit.machine.holds.needs import NODE_CPU
from testkit.machine.holds.world import IMPATIENT, HoldsWorld
from testkit.machine.preemption.pods import node_of
from testkit.pods import node_json

_CHECKS: Final = round(IMPATIENT.give_up_after / PERIOD_SECONDS)
_PRIORITY: Final = 100
"""Above that of every workload, so that these owners go first."""
_ONLY_THERE: Final = {"nodeSelector": {"pool": "stuck"}, "tolerations": [{"operator": "Exists"}]}


def check_yield(world: HoldsWorld, coverage: Counter[str]) -> None:
    """Add a Node with a Pod that never ends, and Pods that need all of it. The first of them is deleted halfway."""
    node = node_json("stuck", cpu=str(NODE_CPU), labels={"pool": "stuck"})
    node["spec"]["taints"] = [{"key": "stuck", "effect": "NoSchedule"}]  # the history's Pods would fill it
    world.cluster.put(node)
    world.create(_PRIORITY, 1, name="endless", on="stuck")
    for number in range(3):
        world.create(_PRIORITY, NODE_CPU, name=f"whole{number}", **_ONLY_THERE)
    _wait_until_kept(world)
    _run_checks(world, _CHECKS // 2)
    world.cluster.remove(world.cluster.now("Pod")["ns", "whole0"])
    _wait_until_kept(world)
    assert not _is_bound_after(world, "early", 0), "ONCE: a small Pod takes the capacity of a large one"
    assert _is_bound_after(world, "blocked", _CHECKS // 2), "YIELD: a Pod that fits waits beyond giveUpAfter"
    _run_checks(world, 1)
    assert _is_bound_after(world, "late", 0), "YIELD: capacity that was given up is kept again at once"
    coverage["Pods bound after a standing reservation was given up"] += 1


def _wait_until_kept(world: HoldsWorld) -> None:
    """Each check makes one reservation, and a partly bound gang goes before every priority."""
    for _ in range(_CHECKS):
        _run_checks(world, 1)
        if any(standing.priority == _PRIORITY for standing in world.replica.service.state.kept_places.standings):
            return
    raise AssertionError("WAKE: a large Pod gets no standing reservation")


def _run_checks(world: HoldsWorld, checks: int) -> None:
    for _ in range(checks):
        world.settle(PERIOD_SECONDS)
        world.check_standings(IMPATIENT)


def _is_bound_after(world: HoldsWorld, name: str, checks: int) -> bool:
    """Create a small Pod, and return whether it is bound after so many checks."""
    world.create(_PRIORITY, 1, name=name, **_ONLY_THERE)
    _run_checks(world, checks)
    world.settle(1)
    return bool(node_of(world.cluster.now("Pod")["ns", name]))

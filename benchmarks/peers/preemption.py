"""The cases in which every timed Pod must preempt. All have 200 full Nodes.

The victims have no grace period, so the API server removes them at once and no kubelet is needed.
"""

from collections.abc import Mapping
from typing import Final

from benchmarks.peers.case import Case, World, gang, member, nodes, pod, priority_class, scaled, with_system_pods
from testkit.cluster.api import JSON

NODES: Final = 200
_CAPACITY: Final = {"cpu": "4", "memory": "128Gi", "pods": "110"}
_HIGH: Final = {"priorityClassName": "high"}
_WHOLE_NODE: Final = {"cpu": "4"}
_CONFIG: Final = {"preemption": {"enabled": True}}


def _full_cluster() -> list[JSON]:
    """Return the Nodes, each filled by four Pods."""
    every = nodes(NODES, _CAPACITY)
    names = [each["metadata"]["name"] for each in every]
    low = [pod("low", n, nodeName=names[n % NODES], terminationGracePeriodSeconds=0) for n in range(4 * NODES)]
    return [priority_class("high", 1000), *every, *low]


def _lone(scale: float) -> World:
    return World(_full_cluster(), [pod("high", number, _WHOLE_NODE, **_HIGH) for number in range(scaled(100, scale))])


def _gangs(scale: float) -> World:
    names = [f"g{number}" for number in range(scaled(100, scale))]
    members = [member(name, number, _WHOLE_NODE, **_HIGH) for name in names for number in range(2)]
    return with_system_pods(World([*_full_cluster(), *(gang(name, 2, **_HIGH) for name in names)], members))


def _one_per_node(placed: Mapping[str, str]) -> None:
    assert len(set(placed.values())) == len(placed), "two Pods that each need a whole Node share one"


CASES: Final = (
    Case("preempt", "100 Pods that each evict 4", _lone, config=_CONFIG, check=_one_per_node),
    Case("preempt-gangs", "100 gangs of 2 that each evict 8", _gangs, config=_CONFIG, check=_one_per_node),
)

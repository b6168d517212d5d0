"""Clusters with gangs: one that fits in no rack of any zone, and one in each state."""

from testkit.groups.group_objects import composite, member_pod, pod_group
from testkit.pods import node_json

_RACKS = (("a1", "5"), ("a2", "4"), ("b1", "4"), ("b1", "4"), ("b2", "2"))
"""The rack and the cpu of each Node. A rack's letter is its zone."""
_RUNS, _SUCCEEDED, _FAILED = ({"on": "n1", "phase": phase} for phase in ("Running", "Succeeded", "Failed"))
STATES = {
    "incomplete": ("Incomplete", False, [{}]),
    "pending": ("Pending", False, [{}, {}]),
    "partly-bound": ("PartiallyBound", False, [_RUNS, {"cpu": "99"}]),
    "running": ("Scheduled", True, [_RUNS, _RUNS]),
    "half-done": ("Scheduled", True, [_RUNS, _SUCCEEDED]),
    "degraded": ("Degraded", True, [_RUNS, _FAILED]),
    "succeeded": ("Finished", True, [_SUCCEEDED, _SUCCEEDED]),
    "failed": ("Finished", True, [_FAILED, _FAILED]),
    "cleaned-up": ("Finished", True, []),
}
"""For each gang of two: its state, whether it has been scheduled once, and its members."""


def nested() -> list[dict]:
    """Build a driver and nine workers that need one zone, and a rack each. Rack b1 lacks the least."""
    nodes = [
        node_json(f"n{number}", cpu=cpu, labels={"zone": rack[0], "rack": rack})
        for number, (rack, cpu) in enumerate(_RACKS, 1)
    ]
    groups = [
        composite("training", key="zone"),
        pod_group("driver", 1, parent="training", key="rack"),
        pod_group("workers", 9, parent="training", key="rack"),
    ]
    workers = [member_pod(f"worker-{number}", "workers") for number in range(9)]
    return [*nodes, *groups, member_pod("driver", "driver"), *workers]


def in_each_state() -> list[dict]:
    """Build the gangs of STATES."""
    objects = [node_json("n1", cpu="40")]
    for name, (_, was_scheduled, members) in STATES.items():
        group = pod_group(name)
        if was_scheduled:
            group["status"] = {"conditions": [{"type": "PodGroupInitiallyScheduled", "status": "True"}]}
        objects += [group, *(member_pod(f"{name}-{number}", name, **each) for number, each in enumerate(members))]
    return objects

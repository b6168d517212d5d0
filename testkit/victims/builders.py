"""Builds Nodes that are full of possible victims, and the Pods and gangs that preempt these victims."""

from testkit.groups.group_objects import member_pod, pod_group
from testkit.pods import node_json, pod_json


def full(*priorities):
    """Build Nodes n0, n1, ..., each filled by a Pod v0, v1, ... of that priority."""
    nodes = [node_json(f"n{i}") for i in range(len(priorities))]
    return [*nodes, *(pod_json(f"v{i}", cpu="2", on=f"n{i}", priority=each) for i, each in enumerate(priorities))]


def high(name="high", priority=100, **more):
    """Build a Pod of high priority that needs a whole Node."""
    return pod_json(name, cpu="2", priority=priority, **more)


def gang(name="g", size=2, minimum=2, priority=100, **more):
    """Build a PodGroup of high priority and its members, each of which needs a whole Node."""
    members = [member_pod(f"{name}{i}", name, cpu="2", priority=priority) for i in range(size)]
    return [pod_group(name, minimum, priority=priority, **more), *members]


def owned(pod, kind):
    """Give the Pod a controller of that kind, and return the Pod."""
    pod["metadata"]["ownerReferences"] = [{"kind": kind, "name": "owner", "uid": kind, "controller": True}]
    return pod

"""Reads the JSON of the machine's Pods and Nodes, without the server's code. Pods request whole CPUs only."""

from collections.abc import Iterable

from testkit.builders import Json
from testkit.machine.cluster import uid_of

MARK = "berth.dev/GroupEviction"


def name_of(thing: Json) -> str:
    return thing["metadata"]["name"]


def cpu_of(pods: Iterable[Json]) -> int:
    return sum(int(each["spec"]["containers"][0]["resources"]["requests"]["cpu"]) for each in pods)


def capacity_of(node: Json) -> int:
    """Return 0 for a cordoned Node."""
    return 0 if node["spec"].get("unschedulable") else int(node["status"]["allocatable"]["cpu"])


def node_of(pod: Json) -> str:
    return pod["spec"].get("nodeName") or ""


def priority_of(pod: Json) -> int:
    """Members have the priority of their group."""
    return pod["spec"]["priority"]


def group_of(pod: Json) -> str:
    return (pod["spec"].get("schedulingGroup") or {}).get("podGroupName", "")


def unit_of(pod: Json) -> str:
    """Return the key of a Pod's victim unit. The groups of mode `all` have names that start with `all`."""
    return group_of(pod) if group_of(pod).startswith("all") else uid_of(pod)


def is_terminating(pod: Json) -> bool:
    return bool(pod["metadata"].get("deletionTimestamp"))


def is_running(pod: Json) -> bool:
    return bool(node_of(pod)) and not is_terminating(pod)


def has_condition(pod: Json, name: str) -> bool:
    return any((each["type"], each["status"]) == (name, "True") for each in pod["status"].get("conditions") or ())

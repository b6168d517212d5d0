"""A small cluster with Runs, Pods and groups, and two gangs to simulate in that cluster."""

import berth
from testkit.builders import run, runtime_pod
from testkit.groups.group_objects import composite, member_pod, pod_group
from testkit.pods import node_json

P1 = runtime_pod("p1", node="n1")
CLUSTER = (
    *(node_json("n1", cpu="4"), P1, run("busy", on=P1), run("waits")),
    *(composite("top", 1), pod_group("old", 1, parent="top"), member_pod("old-0", "old", on="n1")),
    *(pod_group("g"), member_pod("g-0"), member_pod("g-1")),
)
NEW_GANG = berth.inline_group(pod_group("new"), (member_pod("m", "new"), 2))
WAITING_GANG = berth.pod_group("g", namespace="ns")

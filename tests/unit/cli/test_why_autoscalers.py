"""`berth why` says what is true of autoscalers: which Nodes are coming, which are starting, and when none will come."""

import pytest

from testkit.cli import Cluster
from testkit.explaining.reports import NOMINATED, SCALE_UP, event_json
from testkit.explaining.troubles import new_node
from testkit.groups.declared_gangs import LABEL
from testkit.pods import pod_json

SYSTEM = new_node("system", 0, cpu="100m")
"""It is too small for any Pod here, and sets the time of the file."""
OLD = 86400
LARGE = pod_json("p", cpu="30")
TWO_NODES = SCALE_UP._replace(message="pod triggered scale-up: [{eks-big-4c2f 1->2 (max: 9)} {eks-big-77 0->1}]")
GROUP = "eks.amazonaws.com/nodegroup"


def why(folder, subject, *objects):
    return Cluster(folder, *objects).ask("why", subject).stdout


def of_group(name, age, group="big", **more):
    return new_node(name, age, labels={GROUP: group}, **more)


ARRIVALS = {
    "none": (TWO_NODES, [], False),
    "one-of-two": (TWO_NODES, [of_group("a", 60)], False),
    "one-starts": (TWO_NODES, [of_group("a", 60), of_group("b", 60, unready_for=60)], False),
    "startup-taint": (
        SCALE_UP,
        [of_group("a", 60, taints=[{"key": "x/agent-not-ready", "effect": "NoExecute"}])],
        False,
    ),
    "another-group": (TWO_NODES, [of_group("a", 60), of_group("b", 60, "small")], False),
    "all": (TWO_NODES, [of_group("a", 60), of_group("b", 60)], True),
    "come-and-broken": (SCALE_UP, [of_group("a", 200, unready_for=5)], True),
    "karpenter": (NOMINATED, [of_group("a", 60)], True),
    "karpenter-sets-up": (NOMINATED, [new_node("a", 60, labels={"karpenter.sh/registered": "true"})], False),
}


@pytest.mark.one_in(3)
@pytest.mark.parametrize(("said", "nodes", "want_arrived"), ARRIVALS.values(), ids=ARRIVALS)
def test_nodes_that_have_come_are_not_coming(tmp_path, said, nodes, want_arrived):
    earlier = of_group("old", OLD)
    clock = LARGE | {"metadata": LARGE["metadata"] | {"creationTimestamp": SYSTEM["metadata"]["creationTimestamp"]}}
    text = why(tmp_path, "pod/p", earlier, *nodes, clock, event_json(LARGE, said, 300))
    got = "has added the Nodes" in text, "would fit" in text, "a Node is coming" not in text
    assert got == (want_arrived,) * 3, text


@pytest.mark.parametrize(
    ("node", "want_starting"),
    [
        pytest.param(new_node("a", 40, unready_for=40), True, id="boots"),
        pytest.param(new_node("a", 40, unready_for=35, kind="NetworkUnavailable"), True, id="has-no-route-yet"),
        pytest.param(new_node("a", 300, unready_for=10), False, id="was-ready"),
        pytest.param(new_node("a", 3600, unready_for=3600), False, id="never-got-ready"),
        pytest.param(new_node("a", 40, unready_for=40, kind="DiskPressure"), False, id="new-and-full"),
    ],
)
def test_only_a_node_that_boots_needs_no_repair(tmp_path, node, want_starting):
    text = why(tmp_path, "pod/p", SYSTEM, node, pod_json("p"))
    got = "has not been ready yet" in text, "unhealthy" not in text, "repaired" not in text
    assert got == (want_starting,) * 3, text
    assert "no CNI" in text


NONE_COMES = "An autoscaler will ask for no further Node"
MAY_MISS = "its Nodes may not help"
AUTOSCALER = pod_json("ca", namespace="kube-system", on="system", cpu="0", labels={"app": "cluster-autoscaler"})
ZONES = [new_node(zone, OLD, labels={"zone": zone}) for zone in "ab"]


def gang(size, key="zone", running=0, **more):
    pods = [pod_json(f"m{index}", cpu="2", on="a" if index < running else "", **more) for index in range(size)]
    return [LABEL.join(pod, "g", size, key=key) for pod in pods]


GANGS = {
    "fits-across-zones": ([AUTOSCALER, *gang(2)], [NONE_COMES]),
    "replacement": ([AUTOSCALER, *gang(2, running=1)], [NONE_COMES]),
    "managed-autoscaler": ([of_group("tiny", OLD, cpu="1"), *gang(2)], [NONE_COMES]),
    "lacks-capacity-too": ([AUTOSCALER, *gang(3)], [MAY_MISS]),
    "pinned": ([AUTOSCALER, *gang(2, nodeSelector={"zone": "a"})], []),
    "no-key": ([AUTOSCALER, *gang(3, key="")], []),
    "no-autoscaler": (gang(2), []),
}


@pytest.mark.one_in(3)
@pytest.mark.parametrize("subject", ["pod/m1", "group/g", "-A"])
@pytest.mark.parametrize(("objects", "want"), GANGS.values(), ids=GANGS)
def test_a_gang_with_a_topology_key_is_told_what_an_autoscaler_will_do(tmp_path, subject, objects, want):
    text = why(tmp_path, subject, SYSTEM, *ZONES, *objects)
    assert [part for part in (NONE_COMES, MAY_MISS) if part in text] == want, text

"""`why` calls a spread constraint of the profile a default, wherever it mentions it."""

import json

import pytest

from testkit.cli import Cluster
from testkit.groups.training import HOST, ZONE
from testkit.pods import node_json, pod_json

LABELS = {"app": "web"}
SERVICE = {
    "apiVersion": "v1",
    "kind": "Service",
    "metadata": {"name": "web", "namespace": "ns"},
    "spec": {"selector": LABELS},
}


def replicas(*nodes):
    return [pod_json(f"web-{number}", on=node, labels=LABELS) for number, node in enumerate(nodes)]


CLUSTERS = {
    "the last Nodes break it": (HOST, [node_json("a"), node_json("b", unschedulable=True), *replicas("a")]),
    "the last Node is full": (HOST, [node_json("a", cpu="8"), node_json("b", cpu="1"), *replicas("a", "a", "b")]),
    "all Nodes lack its label": (ZONE, [node_json("a")]),
    "the Node with its label is full": (
        ZONE,
        [node_json("a"), node_json("b", cpu="1", labels={ZONE: "z"}), *replicas("b")],
    ),
}


@pytest.mark.parametrize("is_own", [False, True], ids=["a default", "the Pod's own"])
@pytest.mark.parametrize(("key", "objects"), CLUSTERS.values(), ids=CLUSTERS)
def test_only_a_constraint_of_the_pod_is_called_its_own(tmp_path, key, objects, is_own):
    rule = {"maxSkew": 1, "topologyKey": key, "whenUnsatisfiable": "DoNotSchedule"}
    spread = {"name": "PodTopologySpread", "args": {"defaultingType": "List", "defaultConstraints": [rule]}}
    config = tmp_path / "scheduler.json"
    head = {"apiVersion": "kubescheduler.config.k8s.io/v1", "kind": "KubeSchedulerConfiguration"}
    config.write_text(json.dumps(head | {"profiles": [{"pluginConfig": [spread]}]}))
    own = {"topologySpreadConstraints": [rule | {"labelSelector": {"matchLabels": LABELS}}]} if is_own else {}
    waiting = pod_json("waits", labels=LABELS, scheduler="default-scheduler", **own)

    said = (
        Cluster(tmp_path, SERVICE, *objects, waiting).ask("why", "pod/waits", "--scheduler-config", str(config)).output
    )
    calls_it_own = "its topology spread" in said or "its spread constraint" in said
    assert (calls_it_own, "default spread constraint" in said) == (is_own, not is_own), said

"""Drawn Deployments and StatefulSets: after a remedy of `berth why`, the real controllers run all their Pods.

The default is a fixed set. BERTH_WHY_WORLDS sets a number of worlds to draw in its place.
"""

import json
import os
import re
from collections import deque
from random import Random

import pytest
from google.protobuf.json_format import ParseDict

from berth.v1 import resources_pb2 as pb
from testkit.cluster.why_objects import APART, GPU_TAINT, worker, workload
from testkit.cluster.why_stage import Stage, why_cluster
from testkit.explaining.remedies import CORDON
from testkit.objects.volumes import STATIC, free_volume, waiting_claim
from testkit.pods import class_json

pytestmark = pytest.mark.cluster

FIRST, LAST = 0, -1
DRAWN = [(seed, choice) for seed in range(int(os.environ.get("BERTH_WHY_WORLDS", "0"))) for choice in (FIRST, LAST)]
FIXED = [
    pytest.param(590, FIRST, id="max-unavailable"),
    pytest.param(11, FIRST, id="partition-and-delete"),
    pytest.param(31, FIRST, id="selector-with-claims"),
    pytest.param(9, FIRST, id="toleration-in-order"),
    pytest.param(59, FIRST, id="uncordon-on-delete"),
    pytest.param(60, FIRST, id="repair-and-recreate"),
    pytest.param(47, LAST, id="add-below-partition"),
    pytest.param(64, LAST, id="requests-with-max-unavailable"),
]
QUIET_POLLS = 8
DISK = {"disk": "ssd"}
NOT_READY = {
    "taints": [{"key": "node.kubernetes.io/not-ready", "effect": "NoSchedule"}],
    "condition": {"type": "Ready", "status": "False"},
}
SPARE_NODES = ({}, {}, {"taints": [GPU_TAINT]}, {"unschedulable": True, "taints": [CORDON]}, NOT_READY)
STRATEGIES = (
    {},
    {"type": "Recreate"},
    {"rollingUpdate": {"maxSurge": 0, "maxUnavailable": 1}},
    {"rollingUpdate": {"maxSurge": 1, "maxUnavailable": 0}},
    {"rollingUpdate": {"maxSurge": "100%", "maxUnavailable": "50%"}},
)
UPDATE_STRATEGIES = ({}, {"type": "RollingUpdate"}, {"type": "OnDelete"}, {"rollingUpdate": {"partition": 1}})


@pytest.fixture(scope="module")
def cluster(binaries, tmp_path_factory):
    with why_cluster(binaries, tmp_path_factory.mktemp("why")) as cluster:
        yield cluster


def world(seed):
    """Return the other objects, and the versions of a workload."""
    rng = Random(seed)
    kind, replicas = ("Deployment", "StatefulSet")[seed % 2], rng.randint(2, 4)
    objects = [worker(f"w{number}", labels=DISK) for number in range(rng.randint(1, 2))]
    if spare := rng.choice(SPARE_NODES):
        objects.append(worker("spare", "20", labels=DISK, **spare))
    spec = {"strategy": rng.choice(STRATEGIES)}
    if kind == "StatefulSet":
        order = rng.choice(["OrderedReady", "Parallel"])
        # With only a type, the controller of a parallel set may create and delete an outdated Pod without end.
        strategies = [each for each in UPDATE_STRATEGIES if order != "Parallel" or each != {"type": "RollingUpdate"}]
        spec = {"updateStrategy": rng.choice(strategies), "podManagementPolicy": order}
        if rng.random() < 0.3:
            spec["volumeClaimTemplates"] = [{"metadata": {"name": "data"}, "spec": waiting_claim("data")["spec"]}]
            objects += [class_json(provisioner=STATIC), *(free_volume(f"v{seed}-{n}") for n in range(replicas))]
    apart = {"affinity": APART} if rng.random() < 0.25 else {}
    versions = []
    for cpu in rng.choice([["3"], ["5"], ["1", "2"], ["1", "3"], ["1", "5"], ["2", "1900m"], ["5", "1"], ["5", "6"]]):
        selector = {"disk": "sdd"} if rng.random() < 0.15 else DISK
        versions.append(workload(kind, replicas, cpu, of_pod=apart | {"nodeSelector": selector}, **spec))
    return objects, versions


def controller(stage):
    return next(thing for thing in stage.objects if thing["metadata"]["name"] == "web")


def runs(stage):
    """Whether all replicas are ready, and the controller will replace none."""
    thing = controller(stage)
    path = f"/apis/apps/v1/namespaces/{stage.namespace}/{thing['kind'].lower()}s/web"
    now = stage.cluster.call("GET", path)
    status, wanted, strategy = now["status"], now["spec"]["replicas"], now["spec"].get("updateStrategy", {})
    kept = wanted if strategy.get("type") == "OnDelete" else strategy.get("rollingUpdate", {}).get("partition", 0)
    want = {"observedGeneration": now["metadata"]["generation"], "replicas": wanted, "readyReplicas": wanted}
    return want.items() <= status.items() and status.get("updatedReplicas", 0) >= wanted - kept


def settle(stage):
    """Wait until the workload runs or is stuck. Return the explanations of its Pending Pods."""
    seen, examples = deque(maxlen=QUIET_POLLS), []

    def has_settled():
        examples.clear()
        if runs(stage):
            return True
        seen.append(stage.pods())
        if seen.count(seen[-1]) < QUIET_POLLS or not stage._is_observed():
            return False
        causes = json.loads(stage.why(f"{controller(stage)['kind'].lower()}/web", "-o", "json")).get("causes", [])
        examples.extend(cause["example"] for cause in causes)
        return causes and all(cause.get("unschedulable") for cause in causes) and stage.pods() == seen[-1]

    stage.wait_until(has_settled)
    return examples


@pytest.mark.parametrize(("seed", "choice"), DRAWN or FIXED)
def test_a_remedy_gets_the_whole_workload_running(cluster, seed, choice, request):
    stage, (objects, versions) = Stage(cluster, f"world-{seed}-{-choice}"), world(seed)
    request.addfinalizer(stage.clear)
    for version in versions:
        stage.change_to([*objects, version])
        examples = settle(stage)
    remedies = [remedy for example in examples for remedy in example.get("remedies", ())]
    if DRAWN and not remedies:
        return  # it runs, or needs more than one change
    if partition := re.search(r"partition to (\d+)", " ".join(remedies[choice].get("steps", ()))):
        strategy = {"updateStrategy": {"rollingUpdate": {"partition": int(partition[1])}}}
        stage.change_to([*objects, version | {"spec": version["spec"] | strategy}])
    stage.apply(ParseDict(remedies[choice], pb.Remedy()))
    assert not settle(stage), remedies[choice]

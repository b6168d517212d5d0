"""Small handwritten clusters are read as an API server would store them, and get the right advice."""

import json

import pytest

from testkit.cli import Cluster, ask_about, berth
from testkit.fakes.helm import app, thing
from testkit.paths import ROOT

pytestmark = pytest.mark.costly
SIZE = {"cpu": "4", "pods": "9"}
THREE = {"resources": {"requests": {"cpu": "3"}}}
SELECTOR = {"matchLabels": {"app": "web"}}
TAINTS = [{"key": "gpu", "effect": "NoSchedule"}]
CLAIMING = {"volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]}
CLASS = {
    "apiVersion": "storage.k8s.io/v1",
    "kind": "StorageClass",
    "metadata": {"name": "standard", "annotations": {"storageclass.kubernetes.io/is-default-class": "true"}},
    "provisioner": "example.com",
    "volumeBindingMode": "WaitForFirstConsumer",
}


def node(name="n1", **spec):
    return {
        "kind": "Node",
        "metadata": {"name": name, "labels": {"zone": name}},
        "spec": spec,
        "status": {"capacity": SIZE},
    }


def pod(name, main=None, **spec):
    template = app(pod=spec, main=main)["spec"]["template"]
    return thing("Pod", spec=template["spec"], metadata={"name": name, "namespace": "ns", **template["metadata"]})


def claim(**spec):
    size = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
    return thing("PersistentVolumeClaim", spec=size | spec)


RANGE = thing("LimitRange", spec={"limits": [{"type": "Container", "default": {"cpu": "5"}}]})
RUNTIME = thing(
    "RuntimeClass", apiVersion="node.k8s.io/v1", metadata={"name": "vm"}, overhead={"podFixed": {"cpu": "2"}}
)
PORT = {"ports": [{"containerPort": 80}]}
APART = {
    "topologyKey": "zone",
    "labelSelector": SELECTOR,
    "namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": "ns"}},
}
REPELLED = {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [APART]}}
SPREAD = [{"topologyKey": "zone", "maxSkew": 1, "labelSelector": SELECTOR, "whenUnsatisfiable": "DoNotSchedule"}]
OLD = pod("old", nodeName="n1")
STARTING = {"status": {"phase": "Pending", "initContainerStatuses": [{"name": "proxy", "state": {"running": {}}}]}}
BETA_DEFAULT = {"storageclass.beta.kubernetes.io/is-default-class": "true"}
BETA_CLASS = CLASS | {"metadata": {"name": "standard", "annotations": BETA_DEFAULT}}
CAUSES = {
    "capacity": ([pod("p", THREE)], "fits"),
    "limits": ([pod("p", {"resources": {"limits": {"cpu": "5"}}})], "5 cpu"),
    "pod-limits": ([pod("p", resources={"limits": {"cpu": "5"}})], "5 cpu"),
    "limit-range": ([RANGE, pod("p")], "5 cpu"),
    "overhead": ([RUNTIME, pod("p", THREE, runtimeClassName="vm")], "5 cpu"),
    "host-network": ([pod("old", PORT, hostNetwork=True, nodeName="n1"), pod("p", PORT, hostNetwork=True)], "port"),
    "default-class": ([CLASS, claim(), pod("p", **CLAIMING)], "fits"),
    "beta-default-class": ([BETA_CLASS, claim(), pod("p", **CLAIMING)], "fits"),
    "no-class": ([CLASS, claim(storageClassName=""), pod("p", **CLAIMING)], "no StorageClass"),
    "namespace": ([thing("Namespace", metadata={"name": "ns"}), OLD, pod("p", affinity=REPELLED)], "anti-affinity"),
    "tainted-domain": (
        [node("n2", taints=TAINTS), OLD, pod("p", topologySpreadConstraints=SPREAD)],
        "nodeTaintsPolicy: Honor",
    ),
    "init": ([pod("p", nodeName="n1", initContainers=[{"name": "proxy"}]) | STARTING], "has not finished"),
    "sidecar": (
        [pod("p", nodeName="n1", initContainers=[{"name": "proxy", "restartPolicy": "Always"}]) | STARTING],
        "has not passed its startup",
    ),
    "taken-name": (
        [
            pod("web-2", nodeName="n1"),
            app("StatefulSet", selector=SELECTOR, ordinals={"start": 2}) | {"status": {"replicas": 0}},
        ],
        "the name web-2 is taken",
    ),
}


@pytest.mark.parametrize(("objects", "want"), CAUSES.values(), ids=CAUSES)
def test_the_cause(tmp_path, objects, want):
    assert want in Cluster(tmp_path, node(), *objects).ask("why").stdout


def test_a_rollout_that_a_quota_stops(tmp_path):
    failure = {"type": "ReplicaFailure", "status": "True", "message": "exceeded quota: team"}
    web = app(replicas=3) | {"status": {"readyReplicas": 3, "conditions": [failure]}}
    assert "raise maxUnavailable" in Cluster(tmp_path, node(), web).ask("why", "deployment/web").stdout


def test_a_gang_shares_no_cause_with_a_lone_pod(tmp_path):
    members = [pod(name, THREE, schedulerName="berth") for name in "ab"]
    for member in members:
        member["metadata"]["labels"] |= {"berth.dev/pod-group-name": "g"}
        member["metadata"]["annotations"] = {"berth.dev/min-count": "2"}
    cluster = Cluster(tmp_path, node(), pod("old", THREE, nodeName="n1"), pod("p", THREE), *members)
    assert "3 Pods Pending in namespace ns, 2 causes" in cluster.ask("why").stdout


FAR = {
    "required": {"nodeSelectorTerms": [{"matchExpressions": [{"key": "zone", "operator": "In", "values": ["far"]}]}]}
}
DISK = thing("PersistentVolume", metadata={"name": "disk"}, spec={"nodeAffinity": FAR})
QUOTA = thing("ResourceQuota", spec={"hard": {"persistentvolumeclaims": "0"}})
FIXES = {
    "missing-class": ([node(), CLASS], claim(storageClassName="gp3"), "Fix: claim data has the StorageClass gp3"),
    "no-classes": ([node()], claim(storageClassName="gp3"), "depends on whether a volume appears: claim data"),
    "cordon": ([node(unschedulable=True), CLASS], claim(), "Fix: uncordon"),
    "taint": ([node(taints=TAINTS), CLASS], claim(), "Fix: give the Pod a toleration"),
    "far-disk": ([node(), node("n2", taints=TAINTS), DISK], claim(volumeName="disk"), "node affinity of its volume"),
    "claim-over-quota": ([node(), node("n2", taints=TAINTS), CLASS, QUOTA], claim(), "PersistentVolumeClaim created"),
}


@pytest.mark.parametrize(("objects", "new_claim", "want"), FIXES.values(), ids=FIXES)
def test_the_fix_for_an_upgrade(tmp_path, objects, new_claim, want):
    said = ask_about(Cluster(tmp_path, *objects), "simulate --update", new_claim, app(pod=CLAIMING, selector=SELECTOR))
    assert want in said.stdout
    assert "completes" not in said.stdout


def test_auto_adds_the_node_that_why_advises():
    files = "-f", str(ROOT / "examples/labelled-gang.yaml"), "--cluster", str(ROOT / "examples/groups.yaml")
    assert "1 more Node like node-3" in berth("why", *files).stdout
    assert "add 1 like node-3" in berth("simulate", "--add", "nodes=auto", *files).stdout


@pytest.mark.parametrize(("ready", "want"), [("True", "good"), ("False", "warn")])
def test_only_a_healthy_pod_is_green(tmp_path, ready, want):
    status = {"phase": "Running", "conditions": [{"type": "Ready", "status": ready}]}
    page = Cluster(tmp_path, node(), OLD | {"status": status}).ask("explain", "pod/old", "--html").stdout
    assert f'</h1><span class="badge {want}">' in page


@pytest.mark.parametrize("verb", ["simulate", "why", "plan --dry-run"])
@pytest.mark.parametrize(("count", "size"), [(1001, 1), (1, 5_000_000)], ids=["many", "large"])
def test_oversized_input_names_its_file(tmp_path, verb, count, size):
    pods = [pod(f"p{number}", {"image": "i" * size}) for number in range(count)]
    assert ask_about(Cluster(tmp_path, node()), verb, *pods).stderr.startswith("error: stdin: ")


@pytest.mark.parametrize(
    "text", ["name: {{ .Release.Name }}", "{{- if .Values.on }}\nkind: Pod", 'a: {{ include "a" . }}-b']
)
def test_a_template_must_be_rendered(tmp_path, text):
    assert "render it first" in Cluster(tmp_path, node()).ask("simulate", "-f", "-", text=text).stderr


@pytest.mark.parametrize(
    ("field", "value"), [("monotonic", None), ("wall", "1"), ("wall", 10**30), ("config", []), ("instance", 1)]
)
def test_a_sorted_dump_opens_and_a_damaged_one_is_named(tmp_path, field, value):
    cluster = Cluster(tmp_path, node())
    dump = json.loads(berth("dump", "-", "--cluster", str(cluster.path)).stdout)
    cluster.path.write_text(json.dumps(dump, sort_keys=True))
    assert "n1" in cluster.ask("get", "nodes").stdout
    dump["header"] |= {field: value, "as_of": None}
    cluster.path.write_text(json.dumps(dump))
    assert cluster.ask("get", "nodes").stderr.startswith(f"error: {cluster.path}: the dump is ")

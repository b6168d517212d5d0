"""`berth why` gives the fact that decides what to do next, and gives no all-clear while something is wrong."""

import json
import re

import pytest

from testkit.builders import ago
from testkit.cli import Cluster, berth
from testkit.explaining.reports import Said, event_json, waiting
from testkit.explaining.troubles import (
    controller_json,
    disk_json,
    new_node,
    owned_by,
    restarted,
    revision_with_disk,
    with_metadata,
)
from testkit.objects.devices import device_claim, from_template, uses
from testkit.objects.volumes import mounts
from testkit.pods import node_json, pod_json

NODES = [new_node("n1", 0, labels={"zone": "a"}, cpu="8"), new_node("n2", 0, labels={"zone": "a"}, cpu="8")]
HEALTHY = {"name": "proxy", "ready": True, "state": {"running": {}}}
CREATING = {"phase": "Pending", "status": waiting()}


def why(folder, subject, *objects):
    return Cluster(folder, *NODES, *objects).ask("why", *subject.split()).stdout


def replica(status=None, **more):
    return owned_by(pod_json("p", on="n1", status=status, **more), "StatefulSet/web")


def unready(message, *conditions, containers=(HEALTHY,)):
    ready = {"type": "Ready", "status": "False", "reason": "ReadinessGatesNotReady", "message": message}
    return replica({"conditions": [ready, *conditions], "containerStatuses": containers})


NOT_TRUE = 'the status of pod readiness gate "a.io/lb" is not "True", but False'
NOT_SET = 'corresponding condition of pod readiness gate "b.io/mesh" does not exist.'
LB = {"type": "a.io/lb", "status": "False", "reason": "Unhealthy", "message": "it gets 503"}
FACTS = {
    "restarts": (
        replica({"containerStatuses": [HEALTHY, restarted()]}),
        ["container main has restarted 23 times", "was 137 (OOMKilled)", "exited 20s ago", "--previous"],
    ),
    "sidecar-restarts": (replica({"initContainerStatuses": [restarted()]}), ["init container main has restarted 23"]),
    "two-restart": (
        replica({"containerStatuses": [restarted("old", 2, 900), restarted()]}),
        ["but its container main has", "container old has restarted 2 times"],
    ),
    "restarts-behind-a-gate": (unready(NOT_TRUE, LB, containers=[restarted()]), ["gets 503", "restarted 23 times"]),
    "gate": (unready(NOT_TRUE, LB), ["Readiness gate a.io/lb is False: Unhealthy: it gets 503."]),
    "two-gates": (unready(f"{NOT_TRUE}, {NOT_SET}", LB), ["gets 503", "set the condition of readiness gate b.io/mesh"]),
    "finalizer": (
        with_metadata(replica(phase="Succeeded", terminating=True), finalizers=["a.io/clean"]),
        ["is held by the finalizer a.io/clean."],
    ),
    "finalizers-and-kubelet": (
        with_metadata(replica(terminating=True), finalizers=["a.io/x", "b.io/y"]),
        ["is held by the finalizers a.io/x, b.io/y.", "its containers have stopped"],
    ),
}


@pytest.mark.one_in(3)
@pytest.mark.parametrize("subject", ["pod/p", "sts/web", "-A"])
@pytest.mark.parametrize(("pod", "want"), FACTS.values(), ids=FACTS)
def test_every_way_of_asking_gives_the_fact(tmp_path, subject, pod, want):
    text = why(tmp_path, subject, pod)
    assert [part for part in want if part not in text] == [], text


@pytest.mark.parametrize(("subject", "want"), [("pod/p", True), ("sts/web", True), ("-A", False)])
def test_an_old_restart_is_shown_only_to_those_who_ask_by_name(tmp_path, subject, want):
    text = why(tmp_path, subject, replica({"containerStatuses": [restarted(count=1, age=40 * 86400)]}))
    assert ("last exited 40d ago" in text, "Nothing is Pending" in text) == (want, not want)


def test_an_init_container_that_has_finished_is_no_restart(tmp_path):
    finished = restarted() | {"state": {"terminated": {"exitCode": 0}}}
    assert "restart" not in why(tmp_path, "sts/web", replica({"initContainerStatuses": [finished]}))


def test_a_pod_that_restarts_has_its_events_and_counts_as_ready(tmp_path):
    pod = replica({"containerStatuses": [restarted()]})
    event = event_json(pod, Said("kubelet", "Unhealthy", "Liveness probe failed"))
    answer = json.loads(why(tmp_path, "-o json", pod, event))
    assert (answer["restarted"], answer.get("unready", 0)) == (1, 0)
    assert answer["restartedCauses"][0]["example"]["reports"][0]["message"] == "Liveness probe failed"


def test_a_workload_that_is_being_deleted_names_its_finalizers(tmp_path):
    deployment = with_metadata(controller_json("Deployment", "web"), deletionTimestamp=ago(9), finalizers=["a.io/x"])
    assert "until these finalizers are removed: a.io/x" in why(tmp_path, "deploy/web", deployment)


@pytest.mark.parametrize(
    ("volume", "want", "want_lost"),
    [
        pytest.param({"on": ["n0"]}, "bound to Node n0, which no longer exists", True, id="node"),
        pytest.param({"on": ["b"], "key": "zone"}, "bound to zone=b, which no Node has", False, id="zone"),
        pytest.param({"on": ["n1"], "key": "disk.io/node"}, "disk.io/node=n1, which no Node has", False, id="label"),
    ],
)
def test_a_volume_that_no_node_reaches_says_so(tmp_path, volume, want, want_lost):
    text = why(tmp_path, "pod/p", pod_json("p", volumes=mounts("data")), *disk_json(**volume))
    assert (want in text, "give up the data" in text) == (True, want_lost), text


def test_a_volume_on_a_full_node_is_not_called_lost(tmp_path):
    text = why(tmp_path, "pod/p", pod_json("p", cpu="9", volumes=mounts("data")), *disk_json(on=["n1"]))
    assert ("no longer exists" in text, "no Node has" in text) == (False, False)


def rollout(old_nodes=("n1",), mode="ReadWriteOnce", **old_state):
    deployment = controller_json("Deployment", "web", replicas=len(old_nodes))
    old = revision_with_disk(1, old_nodes, len(old_nodes), **old_state)
    return [deployment, *disk_json(mode), *old, *revision_with_disk(2, ["n2"], len(old_nodes), **CREATING)]


HELD = "cannot attach the ReadWriteOnce volume of claim data"
BLOCKS = "The rollout blocks itself"
STRATEGY = "would start with the Deployment's strategy.rollingUpdate.maxUnavailable at 1 (no Pod is available"
SHARING = "need a ReadWriteMany volume"
OTHERS = [pod_json("other", on="n1", volumes=mounts("data")), *disk_json()]
DISKS = {
    "rollout": (rollout(), [HELD, BLOCKS, STRATEGY]),
    "several-replicas": (rollout(["n1", "n1"]), [HELD, BLOCKS, SHARING]),
    "old-pod-is-leaving": (rollout(terminating=True), [HELD]),
    "another-workload": ([*OTHERS, *revision_with_disk(2, ["n2"], **CREATING)], [HELD, SHARING]),
    "same-node": (rollout(["n2"]), []),
    "shared-volume": (rollout(mode="ReadWriteMany"), []),
    "old-pod-has-ended": (rollout(phase="Succeeded"), []),
    "both-wait": (rollout(**CREATING), []),
}


@pytest.mark.one_in(3)
@pytest.mark.parametrize("subject", ["pod/v2-0", "deploy/web", "-A"])
@pytest.mark.parametrize(("objects", "want"), DISKS.values(), ids=DISKS)
def test_a_disk_that_another_node_has_gets_the_remedy_that_helps(tmp_path, subject, objects, want):
    text = why(tmp_path, subject, *objects)
    assert [part for part in (HELD, BLOCKS, STRATEGY, SHARING) if part in text] == want, text


def pod_of(owner, name="p", **more):
    return owned_by(pod_json(name, cpu="30", **more), owner)


def below(owner, kind, name="made"):
    return owned_by(controller_json(kind, name), owner)


OWNERS = {
    "direct": ("workflow/x", [pod_of("Workflow/x")]),
    "plural": ("workflows.argoproj.io/x", [pod_of("Workflow/x")]),
    "ray-job": ("rayjob x", [pod_of("RayCluster/x-b7k2q")]),
    "ray-service": ("rayservice/x", [pod_of("RayCluster/x-raycluster-b7k2q")]),
    "ray-submitter": ("rayjob/x", [below("RayJob/x", "Job"), pod_of("Job/made")]),
    "train-job": ("trainjob/x", [pod_of("Job/x-node-0", labels={"jobset.sigs.k8s.io/jobset-name": "x"})]),
    "spark-executor": (
        "sparkapplication/x",
        [owned_by(pod_json("driver", on="n1"), "SparkApplication/x"), pod_of("Pod/driver")],
    ),
    "stateful-set": ("prometheus/x", [below("Prometheus/x", "StatefulSet"), pod_of("StatefulSet/made")]),
    "replica-set": ("rollout/x", [below("Rollout/x", "ReplicaSet"), pod_of("ReplicaSet/made")]),
    "deployment": (
        "inferenceservice/x",
        [below("InferenceService/x", "Deployment"), pod_of("ReplicaSet/made-1", labels={"pod-template-hash": "1"})],
    ),
}


@pytest.mark.one_in(3)
@pytest.mark.parametrize(("subject", "objects"), OWNERS.values(), ids=OWNERS)
def test_any_kind_finds_its_own_pods_and_no_others(tmp_path, subject, objects):
    strangers = [pod_of("RayCluster/x-large", "q"), pod_of("RayCluster/xy-b7k2q", "r"), pod_of("Job/x", "s")]
    answer = json.loads(why(tmp_path, f"{subject} -o json", *objects, *strangers))
    assert [item["name"] for cause in answer["causes"] for item in cause["items"]] == ["p"]


def test_a_workload_below_a_custom_resource_says_what_it_lacks(tmp_path):
    lacking = below("Prometheus/x", "StatefulSet") | {"status": {"replicas": 0}}
    assert "statefulset/made lacks 1 of 1 Pod" in why(tmp_path, "prometheus/x", lacking)


HEALTHY_PART = [below("Kafka/x", "StatefulSet"), owned_by(pod_json("fine", on="n1"), "StatefulSet/made")]
UNTRACED = {
    "alike": ([*HEALTHY_PART, pod_of("StrimziPodSet/x-brokers")], "strimzipodset/x-brokers"),
    "other-name": ([*HEALTHY_PART, pod_of("Pool/brokers")], "pool/brokers"),
    "above-a-workload": ([*HEALTHY_PART, below("Pool/brokers", "Job", "j"), pod_of("Job/j")], "pool/brokers"),
    "lacks-pods": (
        [*HEALTHY_PART, below("Pool/brokers", "StatefulSet", "s") | {"status": {"replicas": 0}}],
        "pool/brokers",
    ),
    "nothing-else": ([owned_by(pod_json("p", on="n1"), "Pool/brokers")], "pool/brokers"),
    "healthy-stranger": ([*HEALTHY_PART, owned_by(pod_json("p", on="n1"), "Pool/brokers")], ""),
    "same-kind": ([*HEALTHY_PART, pod_of("Kafka/x-2")], ""),
    "without-owner": ([*HEALTHY_PART, controller_json("Job", "x-2"), pod_of("Job/x-2")], ""),
    "not-in-the-file": ([*HEALTHY_PART, pod_of("Job/j")], "job/j"),
}


@pytest.mark.parametrize(("objects", "want"), UNTRACED.values(), ids=UNTRACED)
def test_pods_whose_owner_cannot_be_traced_are_not_left_out_in_silence(tmp_path, objects, want):
    text = Cluster(tmp_path, *NODES, *objects).ask("why", "kafkas/x").output
    assert re.findall(r"The Pods of (\S+) are left out", text) == ([want] if want else []), text


def test_a_question_about_all_namespaces_says_what_it_does_not_follow(tmp_path):
    assert "Name a namespace with -n" in Cluster(tmp_path, *NODES, *HEALTHY_PART).ask("why", "kafka/x", "-A").stderr


def ray_cluster(name, owner=""):
    cluster = controller_json("RayCluster", name) | {"apiVersion": "ray.io/v1"}
    return [owned_by(cluster, owner) if owner else cluster, pod_of(f"RayCluster/{name}")]


JOB_SET = controller_json("JobSet", "x") | {"apiVersion": "jobset.x-k8s.io/v1alpha2"}
OF_JOB_SET = pod_of("Job/x-node-0", labels={"jobset.sigs.k8s.io/jobset-name": "x"})
NAMESAKES = {
    "its-own": ("rayjob/x", ray_cluster("x-b7k2q", "RayJob/x"), (True, False)),
    "shortened-name": ("rayjob/x", ray_cluster("other", "RayJob/x"), (True, False)),
    "of-a-service": ("rayjob/x", ray_cluster("x-b7k2q", "RayService/x"), (False, False)),
    "without-owner": ("rayjob/x", ray_cluster("x-b7k2q"), (False, False)),
    "job-set-without-owner": ("trainjob/x", [JOB_SET, OF_JOB_SET], (False, False)),
    "wrapped-job-set": ("appwrapper/y", [owned_by(JOB_SET, "AppWrapper/y"), OF_JOB_SET], (True, False)),
    "not-readable": ("rayjob/x", [pod_of("RayCluster/x-b7k2q")], (True, True)),
}


@pytest.mark.parametrize(("subject", "objects", "want"), NAMESAKES.values(), ids=NAMESAKES)
def test_a_name_counts_only_without_an_owner_reference_and_is_called_a_guess(tmp_path, subject, objects, want):
    text = why(tmp_path, subject, *objects)
    assert ("1 of 1 Pod Pending" in text, "only by its name" in text) == want, text


@pytest.mark.parametrize(
    ("subject", "want_code", "want"),
    [
        ("team/x", 2, "with -n NAMESPACE"),
        ("pod/x team/x", 2, "with -n NAMESPACE"),
        ("rayjob/x", 2, "no Pods of RayJob/x"),
        ("rayjob x", 1, "no Pods of RayJob/x"),
        ("RayJob/x", 1, "no Pods of RayJob/x"),
        ("raycluster/x", 1, "no Pods of RayCluster/x"),
        ("workflows.argoproj.io/x", 1, "no Pods of workflows/x"),
    ],
)
def test_a_word_that_may_be_a_namespace_and_owns_nothing_is_a_usage_error(tmp_path, subject, want_code, want):
    result = Cluster(tmp_path, node_json()).ask("why", *subject.split())
    assert (result.exit_code, want in result.stderr) == (want_code, True), result.stderr
    assert ("is not a kind" in result.stderr) == ("team" in subject)


@pytest.mark.parametrize("subject", ["pod/p", "sts/web"])
def test_a_claim_that_is_being_deleted_names_its_finalizers(tmp_path, subject):
    claim, volume = disk_json()
    claim = with_metadata(claim, deletionTimestamp=ago(9), finalizers=["kubernetes.io/pvc-protection", "a.io/x"])
    lacking = controller_json("StatefulSet", "web") | {"status": {"replicas": 0}}
    event = event_json(lacking, Said("controller", "FailedCreate", "pvc data is being deleted"))
    text = why(tmp_path, subject, claim, volume, lacking, event, pod_json("p", volumes=mounts("data")))
    assert "Claim data is held by the finalizers kubernetes.io/pvc-protection, a.io/x." in text
    assert "until no Pod on a Node uses the claim" in text


@pytest.mark.parametrize(
    ("finalizers", "want"),
    [
        pytest.param(["a.io/x"], "the finalizer a.io/x.", id="one"),
        pytest.param(["a.io/x", "resource.kubernetes.io/delete-protection"], "the finalizers a.io/x, res", id="two"),
    ],
)
@pytest.mark.parametrize("entries", [uses("gpu"), from_template("one")], ids=["named", "from-template"])
def test_a_resource_claim_that_is_being_deleted_names_its_finalizers(tmp_path, entries, finalizers, want):
    claim = with_metadata(device_claim("gpu"), deletionTimestamp=ago(9), finalizers=finalizers)
    made = {"resourceClaimStatuses": [{"name": "one", "resourceClaimName": "gpu"}]}
    text = why(tmp_path, "pod/p", claim, pod_json("p", resourceClaims=entries, status=made))
    assert f"ResourceClaim gpu is held by {want}" in text
    assert ("until the claim is reserved for no Pod" in text) == (len(finalizers) == 2)


@pytest.mark.parametrize(
    ("case", "want"), [("restarts", "its container has restarted."), ("finalizer", "is held by a finalizer.")]
)
def test_a_redacted_dump_states_no_count_or_name_that_it_lacks(tmp_path, case, want):
    dump = str(tmp_path / "dump")
    berth("dump", dump, "--cluster", str(Cluster(tmp_path, *NODES, FACTS[case][0]).path))
    assert want in berth("why", "pod/p", "-n", "ns", "--cluster", dump).output

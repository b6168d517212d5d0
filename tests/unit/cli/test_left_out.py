"""What operators add and merge, and what a verdict says that it left out."""

import json

import pytest

from berth import application
from berth.application.values import pod_count, put
from testkit.cli import Cluster, ask_about
from testkit.objects.applications import MEMBER, POD, RAY, STEP, TORCH, deployment, job, manifest_of, mpi, volcano
from testkit.pods import node_json

GPU = "example.com/gpu"
GPUS = {"limits": {GPU: 8}}
TRAINER = "trainer.kubeflow.org/v1alpha1"
KUEUE = {"kueue.x-k8s.io/queue-name": "q"}


@pytest.fixture
def cluster(tmp_path):
    return Cluster(tmp_path, node_json("n1", cpu="4"))


def pod_sets(*manifests, kinds=""):
    """Return the count and the Pod spec of each Pod set."""
    entries = (entry for entry in application.of_manifests(manifests, kinds=kinds).entries if entry.pod_set)
    return {entry.pod_set: (pod_count(entry.manifest), entry.manifest["spec"]["template"]["spec"]) for entry in entries}


def caveats(*manifests, kinds=""):
    return [
        text for workload in application.of_manifests(manifests, kinds=kinds).workloads for text in workload.caveats
    ]


def test_a_skipped_object_is_in_the_text_the_json_and_the_exit_code(cluster):
    manifests = manifest_of("search.example.com/v1", "Search", {"nodeSets": [{"size": 40}]}), deployment(1)
    for verb in ("simulate", "why", "plan --dry-run"):
        result = ask_about(cluster, f"{verb} --exit-code --strict", *manifests)
        assert (result.exit_code, result.stdout.splitlines()[-2:]) == (
            4,
            ["Search ns/x: left out, and may create Pods", "1 of 1 workload fits (1 of 1 Pod), 1 object left out"],
        )
    data = json.loads(ask_about(cluster, "simulate -o json", *manifests).stdout)
    assert data["leftOut"] == [{"kind": "Search", "namespace": "ns", "name": "x"}]


@pytest.mark.parametrize(
    ("manifests", "want"),
    [
        pytest.param([deployment(1, labels=KUEUE)], "Kueue queue q", id="object"),
        pytest.param([job(1, POD | {"metadata": {"labels": KUEUE}})], "Kueue queue q", id="template"),
        pytest.param(
            [manifest_of("batch/v1", "CronJob", {"jobTemplate": job(1, POD) | {"metadata": {"labels": KUEUE}}})],
            "Kueue queue q",
            id="job-template",
        ),
        pytest.param(
            [deployment(1), manifest_of("kueue.x-k8s.io/v1beta2", "LocalQueue", {}, name="default")],
            "Kueue queue default",
            id="default-local-queue",
        ),
        pytest.param([volcano(1, queue="q")], "Volcano queue q", id="volcano-job"),
        pytest.param(
            [volcano(1), manifest_of("scheduling.volcano.sh/v1beta1", "Queue", {}, name="default")],
            "Volcano queue default",
            id="default-queue",
        ),
        pytest.param(
            [job(1, MEMBER), manifest_of("scheduling.volcano.sh/v1beta1", "PodGroup", {"queue": "q"})],
            "Volcano queue q",
            id="pod-group",
        ),
        pytest.param(
            [put(TORCH, ("spec", "runPolicy", "schedulingPolicy", "queue"), "q")], "Volcano queue q", id="run-policy"
        ),
        pytest.param(
            [deployment(1, annotations={"scheduling.volcano.sh/queue-name": "q"})], "Volcano queue q", id="annotation"
        ),
    ],
)
def test_a_queue_is_a_caveat_wherever_it_is_named(manifests, want):
    assert any(caveat.endswith(want) for caveat in caveats(*manifests))


def test_pod_fields_keeps_the_fields_of_a_pod_and_names_the_others(tmp_path):
    kinds = tmp_path / "kinds.yaml"
    kinds.write_text("kinds: [{group: a.io, kind: A, podSets: [{podFields: spec, replicas: spec.size}]}]")
    spec = POD["spec"] | {"initContainers": [{"name": "i"}], "volumes": [{"name": "v"}], "runtimeClassName": "r"}
    manifest = manifest_of("a.io/v1", "A", spec | {"size": 2, "image": "i", "sidecars": [], "gpus": 1})
    assert pod_sets(manifest, kinds=str(kinds)) == {"pods": (2, spec)}
    assert caveats(manifest, kinds=str(kinds)) == ["the fields gpus, sidecars of spec"]


@pytest.mark.parametrize("spec", [{"podSpec": POD["spec"]}, POD["spec"]], ids=["nested", "beside-the-count"])
def test_a_pod_spec_without_a_template_is_guessed(spec):
    assert pod_sets(manifest_of("a.io/v1", "A", {"replicas": 3, **spec})) == {"pods": (3, POD["spec"])}


@pytest.mark.parametrize(
    ("hooks", "want"),
    [("test", 0), ("test-success", 0), ("pre-delete, post-rollback", 0), ("pre-install", 1), ("test,post-upgrade", 1)],
)
def test_only_the_hooks_of_a_release_count(hooks, want):
    assert len(application.of_manifests([deployment(1, annotations={"helm.sh/hook": hooks})]).entries) == want


def runtime(policy, replicas=1):
    """With MPI the launcher is the trainer. Each container requests one cpu."""
    node = {"name": "node", "replicas": replicas, "template": STEP}
    jobs = [node | {"template": {"spec": STEP["spec"]}}, node | {"name": "launcher"}] if "mpi" in policy else [node]
    return manifest_of(
        TRAINER, "ClusterTrainingRuntime", {"mlPolicy": policy, "template": {"spec": {"replicatedJobs": jobs}}}
    )


@pytest.mark.parametrize(
    ("of_runtime", "nodes", "want"),
    [
        pytest.param(runtime({"numNodes": 2}), None, {"node": (2, True)}, id="default-count"),
        pytest.param(runtime({}, replicas=2), 4, {"node": (4, True)}, id="replicas-share-the-nodes"),
        pytest.param(runtime({"mpi": {}}), 3, {"node": (3, True), "launcher": (1, False)}, id="mpi"),
        pytest.param(
            runtime({"mpi": {"runLauncherAsNode": True}}), 3, {"node": (2, True), "launcher": (1, True)}, id="launcher"
        ),
    ],
)
def test_a_train_job_is_merged_into_its_runtime(of_runtime, nodes, want):
    spec = {"runtimeRef": {"name": "x"}, "trainer": {"numNodes": nodes, "resourcesPerNode": GPUS}}
    sets = pod_sets(manifest_of(TRAINER, "TrainJob", spec), of_runtime)
    assert {name: (count, pod["containers"][0]["resources"]) for name, (count, pod) in sets.items()} == {
        name: (count, {"requests": {"cpu": "1"}} | (GPUS if has_gpus else {}))
        for name, (count, has_gpus) in want.items()
    }


def ray(**spec):
    return manifest_of("ray.io/v1", "RayCluster", RAY | spec)


@pytest.mark.parametrize(
    ("manifest", "pod_set", "want"),
    [
        pytest.param(ray(), "headgroup", ["1"], id="head"),
        pytest.param(ray(), "0", ["1", "200m"], id="worker"),
        pytest.param(ray(enableInTreeAutoscaling=True), "headgroup", ["1", "500m"], id="autoscaler"),
        pytest.param(
            ray(enableInTreeAutoscaling=True, autoscalerOptions={"resources": {"requests": {"cpu": "3"}}}),
            "headgroup",
            ["1", "3"],
            id="autoscaler-options",
        ),
        pytest.param(ray(historyServerOptions={"collectorOptions": {}}), "0", ["1", "50m", "200m"], id="collector"),
        pytest.param(
            manifest_of("ray.io/v1", "RayJob", {"submissionMode": "SidecarMode", "rayClusterSpec": RAY}),
            "headgroup",
            ["1", "500m"],
            id="submitter",
        ),
        pytest.param(TORCH, "worker", ["1", "50m"], id="pytorch"),
    ],
)
def test_operators_add_containers(manifest, pod_set, want):
    _, spec = pod_sets(manifest)[pod_set]
    containers = [*spec["containers"], *spec.get("initContainers", ())]
    assert [container["resources"]["requests"]["cpu"] for container in containers] == want


@pytest.mark.parametrize(
    ("path", "value"),
    [
        (("metadata", "labels", "volcano.sh/queue-name"), "q"),
        (("metadata", "labels", "kai.scheduler/queue"), "q"),
        (("spec", "headGroupSpec", "template", "spec", "schedulerName"), "volcano"),
    ],
)
def test_ray_is_a_gang_under_a_batch_scheduler(path, value):
    group = application.of_manifests([put(ray(), path, value)]).entries[0].manifest
    assert group["spec"]["schedulingPolicy"] == {"gang": {"minCount": 5}}


@pytest.mark.parametrize("minimum", [None, 6], ids=["loose", "gang"])
def test_each_failing_pod_set_is_named(cluster, minimum):
    manifest = put(
        mpi(replicas=5), ("spec", "mpiReplicaSpecs", "Launcher", "template", "spec", "nodeSelector", "a"), "b"
    )
    manifest = put(manifest, ("spec", "runPolicy", "schedulingPolicy", "minAvailable"), minimum)
    lines = ask_about(cluster, "simulate", manifest).stdout.splitlines()
    assert [line for line in lines if "Pod set" in line] == [
        "  Pod set launcher: does not fit",
        "  Pod set worker: 4 of 5 fit",
    ]
    (workload,) = json.loads(ask_about(cluster, "simulate -o json", manifest).stdout)["workloads"]
    assert [(pods["name"], pods["reason"]) for pods in workload["failingPodSets"]] == [
        ("launcher", "NodeAffinity"),
        ("worker", "InsufficientCPU"),
    ]


@pytest.mark.one_in(3)
@pytest.mark.parametrize(
    ("kind", "taint", "want"), [("Deployment", GPU, True), ("Deployment", "other", False), ("DaemonSet", GPU, False)]
)
def test_the_toleration_of_extended_resources_is_offered_where_it_helps(tmp_path, kind, taint, want):
    node = node_json(taints=[{"key": taint, "effect": "NoSchedule"}])
    cluster = Cluster(tmp_path, put(node, ("status", "allocatable", GPU), "8"))
    manifest = manifest_of("apps/v1", kind, {"template": {"spec": {"containers": [{"name": "c", "resources": GPUS}]}}})
    for verb in ("simulate", "why"):
        assert ("add --tolerate-extended-resources" in ask_about(cluster, verb, manifest).stdout) == want
    assert ("(1 of 1 Pod)\n" in ask_about(cluster, "simulate --tolerate-extended-resources", manifest).stdout) == want

"""The Pods that stand in for a custom object have the labels and the rules that its operator gives them."""

import pytest

from berth import application
from berth.application.values import get, put

JOB_SET, LWS = "jobset.sigs.k8s.io/", "leaderworkerset.sigs.k8s.io/"


def reading(label):
    spread = {"topologyKey": "rack", "matchLabelKeys": [label]}
    return {"spec": {"containers": [{"name": "c"}], "topologySpreadConstraints": [spread]}}


def custom(version, kind, **spec):
    return {"apiVersion": version, "kind": kind, "metadata": {"name": "app"}, "spec": spec}


def job_set(pod, replicas=2):
    jobs = [
        {"name": name, "replicas": replicas, "template": {"spec": {"parallelism": 2, "template": pod}}} for name in "ab"
    ]
    return custom("jobset.x-k8s.io/v1alpha2", "JobSet", replicatedJobs=jobs)


def groups(pod):
    return custom(
        "leaderworkerset.x-k8s.io/v1",
        "LeaderWorkerSet",
        replicas=2,
        leaderWorkerTemplate={"size": 3, "workerTemplate": pod},
    )


def ray(pod):
    workers = [{"groupName": "bigGroup", "replicas": 2, "template": pod}]
    return custom("ray.io/v1", "RayCluster", headGroupSpec={"template": pod}, workerGroupSpecs=workers)


def of_pods(manifest, *path):
    specs = [entry.manifest["spec"] for entry in application.of_manifests([manifest]).entries]
    return [get(spec, "template", *path) for spec in specs for _ in range(spec.get("parallelism", 0))]


@pytest.mark.parametrize(
    ("build", "label", "want"),
    [
        (job_set, f"{JOB_SET}job-index", "0 0 1 1 0 0 1 1"),
        (job_set, f"{JOB_SET}job-global-index", "0 0 1 1 2 2 3 3"),
        (job_set, "batch.kubernetes.io/job-completion-index", "0 1 0 1 0 1 0 1"),
        (groups, f"{LWS}group-index", "0 1 0 0 1 1"),
        (groups, f"{LWS}worker-index", "0 0 1 2 1 2"),
        (ray, "ray.io/group", "headgroup bigGroup bigGroup"),
        (ray, "ray.io/is-ray-node", "yes yes yes"),
    ],
)
def test_labels(build, label, want):
    assert of_pods(build(reading(label)), "metadata", "labels", label) == want.split()


@pytest.mark.parametrize(
    ("label", "want_caveats"), [("app", 0), (f"{JOB_SET}job-index", 1), (f"{JOB_SET}restart-attempt", 1)]
)
def test_a_label_that_is_read_but_not_set_is_a_caveat(label, want_caveats):
    (workload,) = application.of_manifests([job_set(reading(label), replicas=1000)]).workloads
    assert (len(workload.parts), len(workload.caveats)) == (2, want_caveats)


def test_a_job_set_can_select_labelled_nodes():
    annotations = {f"alpha.{JOB_SET}exclusive-topology": "rack", f"alpha.{JOB_SET}node-selector": "true"}
    manifest = put(job_set(reading("app")), ("metadata", "annotations"), annotations)
    selected = of_pods(manifest, "spec", "nodeSelector", f"alpha.{JOB_SET}namespaced-job")
    assert selected[::2] == ["default_app-a-0", "default_app-a-1", "default_app-b-0", "default_app-b-1"]


@pytest.mark.parametrize(("build", "prefix", "want"), [(job_set, f"alpha.{JOB_SET}", True), (groups, LWS, False)])
def test_whether_a_topology_is_exclusive_across_namespaces(build, prefix, want):
    manifest = put(build(reading("app")), ("metadata", "annotations", f"{prefix}exclusive-topology"), "rack")
    terms = of_pods(
        manifest, "spec", "affinity", "podAntiAffinity", "requiredDuringSchedulingIgnoredDuringExecution", 0
    )
    assert {"namespaceSelector" in term for term in terms} == {want}


@pytest.mark.parametrize("predictor", ["model", "lightgbm", "onnx", "paddle", "pmml"])
def test_a_predictor_has_its_resources(predictor):
    resources = {"limits": {"nvidia.com/gpu": "8"}}
    manifest = custom("serving.kserve.io/v1beta1", "InferenceService", predictor={predictor: {"resources": resources}})
    assert of_pods(manifest, "spec", "containers", 0, "resources") == [resources]

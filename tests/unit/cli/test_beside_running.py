"""With a running workload, the input is an update that evicts only if asked, and resumes what is suspended."""

import json
from random import Random

import pytest

from berth.application.values import put
from testkit.builders import ago
from testkit.cli import Cluster
from testkit.forecasting.releases import CRON, changed, job, release, running, stored_set, template
from testkit.pods import node_json, pod_json

PRODUCTION = {"apiVersion": "scheduling.k8s.io/v1", "kind": "PriorityClass", "metadata": {"name": "high"}, "value": 9}
UNCHANGED = release(template=template("1", "main:1"))
"""Has one Pod of 1 cpu on each Node of `cluster_with`."""


def cluster_with(folder, *others):
    nodes = node_json("n1", cpu="4"), node_json("n2", cpu="4")
    pods = changed(running(cpu="1"), "status.phase", "Running")
    return Cluster(folder, *nodes, PRODUCTION, stored_set("1"), *pods, *others)


def ask(cluster, verb, *manifests):
    return cluster.ask(*verb.split(), "-f", "-", text="".join(map(json.dumps, manifests)))


def with_priority(pod_template):
    return put(pod_template, ("spec", "priorityClassName"), "high")


def random_workload(rng, name, *, may_be_urgent=True):
    pod = put(template(rng.choice("1123")), ("metadata", "labels"), {"app": name})
    pod = with_priority(pod) if may_be_urgent and rng.random() < 0.5 else pod
    count = rng.randint(1, 2)
    suspend = rng.random() < 0.3
    job_spec = {"parallelism": count, "template": pod}
    match rng.choice(["Deployment", "StatefulSet", "DaemonSet", "Job", "CronJob"]):
        case "Job":
            hook = rng.choice(["", "pre-upgrade", "post-upgrade"])
            made = job(hook) | {"apiVersion": "batch/v1", "spec": job_spec | {"suspend": suspend}}
        case "CronJob":
            made = CRON | {"apiVersion": "batch/v1", "spec": {"jobTemplate": {"spec": job_spec}, "suspend": suspend}}
        case kind:
            made = release(kind, replicas=count, template=pod, selector={"matchLabels": {"app": name}})
    return put(made, ("metadata", "name"), name)


def random_bystander(rng, node, *, may_end=True):
    pod = pod_json(f"other-{node}", cpu=rng.choice("123"), on=node)
    return put(pod, ("metadata", "deletionTimestamp"), ago(-30)) if may_end and rng.random() < 0.3 else pod


def outcomes(cluster, *manifests, flags=""):
    """Return the exit code, and how many Pods each new workload places and evicts."""
    result = ask(cluster, f"simulate -o json {flags}", *manifests)
    assert result.exit_code in (0, 3), result.output
    assert "victimCount" not in result.stdout
    workloads = json.loads(result.stdout)["workloads"]
    return result.exit_code, [each["fits"] for each in workloads if "/new" in each["title"]]


@pytest.mark.costly
def test_a_new_workload_gets_the_same_verdict_beside_an_unchanged_one(tmp_path, seed):
    rng = Random(seed)
    for _ in range(40):
        cluster = cluster_with(tmp_path, *(random_bystander(rng, node, may_end=False) for node in ("n1", "n2")))
        new = random_workload(rng, "new")
        assert outcomes(cluster, UNCHANGED, new) == outcomes(cluster, new), (cluster.path.read_text(), new)


@pytest.mark.costly
def test_the_verdicts_are_those_of_an_update_that_resumes_everything(tmp_path, seed):
    rng = Random(seed)
    for _ in range(25):
        cluster = cluster_with(tmp_path, random_bystander(rng, "n1"), random_bystander(rng, "n2"))
        old = rng.choice([UNCHANGED, release(cpu="1")])
        new = [random_workload(rng, f"new{number}", may_be_urgent=False) for number in range(rng.randint(1, 3))]
        resumed = [put(each, ("spec", "suspend"), False) if "Job" in each["kind"] else each for each in new]
        want = outcomes(cluster, old, *resumed, flags="--update")
        assert outcomes(cluster, old, *new) == want, (cluster.path.read_text(), old, new)


def one_cpu(name, hook=None):
    pod = put(template("1"), ("metadata", "labels"), {"app": name})
    if hook is None:
        return release(name=name, replicas=1, template=pod, selector={"matchLabels": {"app": name}})
    return put(job(hook), ("metadata", "name"), name) | {"apiVersion": "batch/v1", "spec": {"template": pod}}


@pytest.mark.costly
@pytest.mark.parametrize(
    ("others", "want_passes"),
    [
        pytest.param([], True, id="the rollout alone"),
        pytest.param([one_cpu("api")], False, id="a new Deployment may take the capacity for the surge"),
        pytest.param([one_cpu("a", "pre-upgrade"), one_cpu("b", "post-upgrade")], True, id="hooks before and after"),
        pytest.param([one_cpu("a", "pre-upgrade"), one_cpu("b", "pre-upgrade")], True, id="two hooks before"),
        pytest.param([one_cpu("a", "test"), one_cpu("b", "pre-install")], True, id="hooks of no upgrade"),
        pytest.param([put(one_cpu("a", "pre-upgrade"), ("spec", "parallelism"), 2)], False, id="a large hook"),
    ],
)
def test_new_workloads_start_when_kubectl_or_helm_would_start_them(tmp_path, others, want_passes):
    cluster = cluster_with(tmp_path, pod_json("a", cpu="3", on="n1"), pod_json("b", cpu="2", on="n2"))
    result = ask(cluster, "simulate --strict --timeout 120s", release(cpu="1"), *others)
    assert (result.exit_code == 0) is want_passes, result.output


@pytest.mark.parametrize(
    ("verb", "want", "evicts"),
    [("simulate", 3, False), ("simulate --preempt", 0, True), ("simulate --update", 0, True)],
    ids=["unasked", "preempt", "update"],
)
@pytest.mark.parametrize("name", ["w", "new"], ids=["running", "new"])
def test_nothing_is_evicted_unasked(tmp_path, name, verb, want, evicts):
    cluster = cluster_with(tmp_path, pod_json("a", cpu="3", on="n1"), pod_json("b", cpu="3", on="n2"))
    urgent = release(name=name, template=with_priority(template("2")))
    result = ask(cluster, verb, urgent, *([UNCHANGED] if name == "new" else []))
    assert (result.exit_code, "evict" in result.stdout) == (want, evicts)


def test_a_new_workload_gets_the_capacity_that_a_shrinking_one_frees(tmp_path):
    cluster = cluster_with(tmp_path)
    new = release(cpu="4", name="new", replicas=1)
    shrunk = put(UNCHANGED, ("spec", "replicas"), 1)
    assert [ask(cluster, "simulate", new, old).exit_code for old in (UNCHANGED, shrunk)] == [3, 0]


@pytest.mark.costly
@pytest.mark.parametrize("is_applied", [False, True], ids=["before the rollout", "in the stuck rollout"])
def test_why_says_which_requests_of_a_running_deployment_would_fit(tmp_path, is_applied):
    too_large = release(cpu="8")
    new_set = release("ReplicaSet", "8", "w-large", replicas=1)
    owners = [{"apiVersion": "apps/v1", "controller": True, "kind": "ReplicaSet", "name": "w-large"}]
    pending = pod_json("w-p", cpu="8", labels={"app": "w", "pod-template-hash": "large"})
    applied = [too_large, new_set, put(pending, ("metadata", "ownerReferences"), owners)]
    cluster = cluster_with(tmp_path, *(applied if is_applied else []))
    assert "would fit with requests of at most 3 cpu" in ask(cluster, "why --timeout 120s", too_large).stdout


@pytest.mark.costly
@pytest.mark.parametrize(
    ("hook", "is_update", "want_code", "want_skipped"),
    [
        pytest.param("post-install", True, 0, True, id="after an install"),
        pytest.param("pre-install, test", True, 0, True, id="before an install"),
        pytest.param("post-install,post-upgrade", True, 3, False, id="also after an upgrade"),
        pytest.param("post-install", False, 3, False, id="a first install"),
    ],
)
def test_a_hook_that_fits_nowhere_never_counts_as_fitting(tmp_path, hook, is_update, want_code, want_skipped):
    huge = put(one_cpu("seed", hook), ("spec", "template"), template("64"))
    result = ask(cluster_with(tmp_path), "simulate --exit-code", UNCHANGED if is_update else one_cpu("new"), huge)
    assert result.exit_code == want_code, result.output
    assert "2 of 2 workloads" not in result.output
    assert ("Job ns/seed: skipped, because it is a Helm hook that no upgrade runs" in result.output) is want_skipped

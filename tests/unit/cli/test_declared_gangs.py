"""`-f` translates the gangs that are declared without the Workload API as the scheduler does."""

import json

import pytest
import yaml

from testkit.cli import Cluster
from testkit.groups.declared_gangs import COSCHEDULING, LABEL, MIN_COUNT, SOURCES, TOPOLOGY_KEY, VOLCANO
from testkit.groups.gang_owners import job_json as stored_job
from testkit.groups.gang_owners import pods_of
from testkit.paths import ROOT
from testkit.pods import node_json, pod_json

NODES = [node_json("a", cpu="3", labels={"rack": "a"}), node_json("b", cpu="2", labels={"rack": "b"})]
TEMPLATE = {"spec": pod_json()["spec"]}
every_source = pytest.mark.parametrize("source", SOURCES, ids=lambda source: source.name)


def job(source, size, **terms):
    spec = {"parallelism": size, "template": source.join(TEMPLATE, "g", size, **terms)}
    return {"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": "train"}, "spec": spec}


def ask(folder, verb, manifests, stored=()):
    text = "\n".join(map(json.dumps, manifests))
    return Cluster(folder, *NODES, *stored).ask(*verb.split(), "-f", "-", "--exit-code", text=text)


@pytest.mark.one_in(3)
@every_source
@pytest.mark.parametrize(
    ("verb", "size", "key", "want_exit"),
    [("why", 5, "", 0), ("simulate", 6, "", 3), ("plan --dry-run", 4, "rack", 3), ("simulate", 3, "rack", 0)],
)
def test_a_job_and_its_pod_group(tmp_path, source, verb, size, key, want_exit):
    result = ask(tmp_path, verb, [job(source, size, key=key), *source.groups("g", size)])
    assert (result.exit_code, result.stderr) == (want_exit, ""), result.output


@pytest.mark.parametrize(
    ("manifests", "stored", "want_text"),
    [
        pytest.param([job(COSCHEDULING, 4, key="rack")], COSCHEDULING.groups("g", 4), "rack a lacks 1", id="stored"),
        pytest.param([job(COSCHEDULING, 4)], [], "does not exist: create it", id="missing"),
        pytest.param(
            [job(VOLCANO, 4), *VOLCANO.groups("g", 4, minTaskMember={"a": 4})], [], "minTaskMember", id="no-such-task"
        ),
    ],
)
def test_why_it_would_wait(tmp_path, manifests, stored, want_text):
    result = ask(tmp_path, "why", manifests, stored)
    assert result.exit_code == 3, result.output
    assert want_text in result.stdout


@pytest.mark.parametrize("verb", ["why", "simulate", "plan --dry-run"])
def test_a_minimum_without_quotes(tmp_path, verb):
    manifest = job(LABEL, 9)
    manifest["spec"]["template"]["metadata"]["annotations"][MIN_COUNT] = 9
    result = ask(tmp_path, verb, [manifest])
    assert f"metadata.annotations[{MIN_COUNT}] must be a string: write its value in quotes" in result.stderr


def test_the_topology_of_an_operator_s_gang(tmp_path):
    """The operator adds the label of the PodGroup, so its templates have only the annotation."""
    worker = {"replicas": 4, "template": TEMPLATE | {"metadata": {"annotations": {TOPOLOGY_KEY: "rack"}}}}
    spec = {"mpiReplicaSpecs": {"Worker": worker}}
    mpi = {"apiVersion": "kubeflow.org/v2beta1", "kind": "MPIJob", "metadata": {"name": "pi"}, "spec": spec}
    assert "rack a lacks 1" in ask(tmp_path, "why", [mpi]).stdout


@pytest.mark.parametrize(
    ("kind", "scheduler", "want_caveat"),
    [("StatefulSet", "berth", "podManagementPolicy: Parallel"), ("Job", None, "set spec.schedulerName")],
)
def test_a_label_that_would_not_work(tmp_path, kind, scheduler, want_caveat):
    template = LABEL.join({"spec": TEMPLATE["spec"] | {"schedulerName": scheduler}}, "g", 1)
    manifest = {"kind": kind, "metadata": {"name": "train"}, "spec": {"template": template}}
    assert want_caveat in ask(tmp_path, "simulate", [manifest]).stdout


@pytest.mark.one_in(3)
@every_source
def test_a_gang_of_the_cluster(tmp_path, source):
    pods = [source.join(pod_json(f"g{at}"), "g", 4, key="rack") for at in range(4)]
    cluster = Cluster(tmp_path, *NODES, *source.groups("g", 4), *pods)
    for subject in ("group/g", "pod/g0"):
        assert "rack a lacks 1" in cluster.ask("why", subject).stdout


@pytest.mark.parametrize(("size", "want_exit"), [(5, 0), (6, 3)])
def test_all_pods_of_a_manifest(tmp_path, size, want_exit):
    manifest = job(LABEL, size)
    manifest["spec"]["template"]["metadata"]["annotations"][MIN_COUNT] = "all"
    assert ask(tmp_path, "why", [manifest]).exit_code == want_exit


@pytest.mark.parametrize(("running", "want_exit"), [("train", 0), ("earlier", 3)])
def test_the_pods_of_another_run_do_not_count(tmp_path, running, want_exit):
    stored = [stored_job(running, 3, 3), *pods_of(running, 3, 3, on="a")]
    manifest = job(LABEL, 3)
    manifest["metadata"]["namespace"] = "ns"
    result = ask(tmp_path, "plan --dry-run", [manifest], stored)
    assert result.exit_code == want_exit, result.output


@pytest.mark.parametrize("source", [LABEL, COSCHEDULING], ids=lambda source: source.name)
@pytest.mark.parametrize(("size", "is_one_gang"), [(2, True), (3, False)])
def test_jobs_that_would_start_apart_get_a_caveat(tmp_path, source, size, is_one_gang):
    other = job(source, 3)
    other["metadata"]["name"] = "other"
    other["spec"] |= {"parallelism": size, "completions": size}
    result = ask(tmp_path, "simulate --strict", [*source.groups("g", 3), job(source, 3), other])
    has_caveat = "gang of its own" in " ".join(result.stdout.split())
    assert (result.exit_code == 0, has_caveat) == (is_one_gang, not is_one_gang), result.output


@pytest.mark.parametrize("example", ["ray-cluster", "stateful-set"])
@pytest.mark.parametrize(("minimum", "want_caveat"), [("4", True), ("8", False)])
def test_other_workloads_that_would_start_apart_get_a_caveat(tmp_path, example, minimum, want_caveat):
    printed = (ROOT / "examples" / "gangs" / f"{example}.yaml").read_text()
    first = yaml.safe_load(printed.replace('min-count: "4"', f'min-count: "{minimum}"'))
    result = ask(tmp_path, "simulate", [first, first | {"metadata": {"name": "second"}}])
    assert ("gang of its own" in " ".join(result.stdout.split())) == want_caveat, result.output


def job_set(minimum, *annotations):
    jobs = {"name": "a", "template": {"spec": {"parallelism": 2, "template": LABEL.join(TEMPLATE, "g", minimum)}}}
    metadata = {"name": "s", "annotations": {f"alpha.jobset.sigs.k8s.io/{key}": "rack" for key in annotations}}
    spec = {"replicatedJobs": [jobs]}
    return {"apiVersion": "jobset.x-k8s.io/v1alpha2", "kind": "JobSet", "metadata": metadata, "spec": spec}


def leader_ready(**templates):
    group = {"size": 3, "workerTemplate": LABEL.join(TEMPLATE, "g", 2), **templates}
    kind = {"apiVersion": "leaderworkerset.x-k8s.io/v1", "kind": "LeaderWorkerSet"}
    return kind | {"metadata": {"name": "s"}, "spec": {"startupPolicy": "LeaderReady", "leaderWorkerTemplate": group}}


@pytest.mark.parametrize(
    ("manifest", "forms"),
    [
        pytest.param(job_set(2, "exclusive-topology"), False, id="exclusive"),
        pytest.param(job_set(1, "exclusive-topology"), True, id="the-leader-suffices"),
        pytest.param(job_set(2, "exclusive-topology", "node-selector"), True, id="by-node-selector"),
        pytest.param(leader_ready(), False, id="leader-ready"),
        pytest.param(leader_ready(leaderTemplate=TEMPLATE), True, id="a-gang-of-workers"),
    ],
)
def test_followers_that_wait_for_their_leader(tmp_path, manifest, forms):
    prepared = node_json("c", cpu="2", labels={"rack": "c", "alpha.jobset.sigs.k8s.io/namespaced-job": "ns_s-a-0"})
    result = ask(tmp_path, "simulate --strict", [manifest], [prepared])
    assert (result.exit_code == 0, "never forms" in " ".join(result.stdout.split())) == (forms, not forms), (
        result.output
    )

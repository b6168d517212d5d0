"""Whole applications and custom kinds in `simulate`, `why -f` and `plan --dry-run -f`."""

import json
import re

import pytest
import yaml

from berth import Client, application
from berth.application.values import pod_count
from berth.embedded import serving
from berth.manifests import limits
from testkit.cli import Cluster, ask_about
from testkit.forecasting.releases import running
from testkit.objects.applications import MEMBER, POD, RAY, STEP, TORCH, deployment, job, manifest_of, mpi, volcano
from testkit.pods import node_json, pod_json

ONE_ZONE = {"metadata": {"annotations": {"kueue.x-k8s.io/podset-required-topology": "zone"}}, **POD}


def job_set(replicas, size, **metadata):
    """Return a JobSet with one replicated Job."""
    jobs = [{"name": "node", "replicas": replicas, "template": {"spec": {"parallelism": size, "template": POD}}}]
    return manifest_of("jobset.x-k8s.io/v1alpha2", "JobSet", {"replicatedJobs": jobs}, **metadata)


def leader_workers(replicas, size, **metadata):
    """Return a LeaderWorkerSet without a leader template."""
    spec = {"replicas": replicas, "leaderWorkerTemplate": {"size": size, "workerTemplate": POD}}
    return manifest_of("leaderworkerset.x-k8s.io/v1", "LeaderWorkerSet", spec, **metadata)


TRAIN = manifest_of(
    "trainer.kubeflow.org/v1alpha1", "TrainJob", {"runtimeRef": {"name": "x"}, "trainer": {"numNodes": 9}}
)
RUNTIME = manifest_of(
    "trainer.kubeflow.org/v1alpha1", "ClusterTrainingRuntime", {"template": {"spec": job_set(1, 1)["spec"]}}
)
RENAMED = RUNTIME | {"spec": {"template": {"spec": {"replicatedJobs": [{"name": "workers", "template": STEP}]}}}}
UNKNOWN = manifest_of("example.com/v1", "Render", {"pools": [{"width": 3, "pod": POD}]})
JOB_APART = {"alpha.jobset.sigs.k8s.io/exclusive-topology": "zone"}
GROUP_APART = {"leaderworkerset.sigs.k8s.io/exclusive-topology": "zone"}


@pytest.fixture
def cluster(tmp_path):
    """Two zones, each with one Node of four CPUs."""
    return Cluster(tmp_path, *(node_json(f"n{zone}", cpu="4", labels={"zone": zone}) for zone in "12"))


@pytest.mark.parametrize(
    ("manifests", "fits", "pods"),
    [
        pytest.param([job_set(2, 3)], 1, "6 of 6 Pods)", id="jobset"),
        pytest.param([job_set(3, 2, annotations=JOB_APART)], 0, "4 of 6 Pods)", id="exclusive-jobs"),
        pytest.param([leader_workers(2, 3)], 1, "6 of 6 Pods)", id="leader-workers"),
        pytest.param([leader_workers(3, 2, annotations=GROUP_APART)], 0, "4 of 6 Pods)", id="exclusive-groups"),
        pytest.param([manifest_of("ray.io/v1", "RayService", {"rayClusterConfig": RAY})], 1, "5 of 5 Pods)", id="ray"),
        pytest.param([manifest_of("ray.io/v1", "RayJob", {"rayClusterSpec": RAY})], 1, "6 of 6 Pods)", id="submitter"),
        pytest.param(
            [manifest_of("workload.codeflare.dev/v1beta2", "AppWrapper", {"components": [{"template": TORCH}]})],
            1,
            "3 of 3 Pods)",
            id="wrapped",
        ),
        pytest.param([TRAIN, RUNTIME], 0, "8 of 9 Pods)", id="runtime"),
        pytest.param([TRAIN, RENAMED], 0, "8 of 9 Pods)", id="runtime-with-another-job-name"),
        pytest.param(
            [manifest_of("batch.volcano.sh/v1alpha1", "CronJob", {"jobTemplate": volcano(9)})],
            0,
            "0 of 9 Pods)",
            id="cron-gang",
        ),
        pytest.param([TRAIN], 1, "9 of 9 Pods), 1 with caveats", id="no-runtime"),
        pytest.param([volcano(9)], 0, "0 of 9 Pods)", id="gang"),
        pytest.param([volcano(9, minAvailable=8)], 1, "8 of 9 Pods)", id="minimum"),
        pytest.param([job(5, ONE_ZONE)], 0, "0 of 5 Pods)", id="kueue"),
        pytest.param(
            [job(9, MEMBER), manifest_of("scheduling.x-k8s.io/v1alpha1", "PodGroup", {"minMember": 9})],
            0,
            "0 of 9 Pods)",
            id="coscheduling",
        ),
        pytest.param(
            [manifest_of("kruntimes.io/v1alpha1", "Runtime", {"replicas": 9, "template": POD})],
            0,
            "8 of 9 Pods), 1 with caveats",
            id="kruntimes",
        ),
        pytest.param([UNKNOWN], 1, "1 of 1 Pod), 1 with caveats", id="unknown"),
    ],
)
@pytest.mark.slow
def test_kinds(cluster, manifests, fits, pods):
    """Each object is one workload with its own kind and name, and keeps its gang and topology."""
    lines = ask_about(cluster, "simulate", *manifests).stdout.splitlines()
    assert lines[0].startswith(f"{manifests[0]['kind']} ns/x: ")
    assert lines[-1] == f"{fits} of 1 workload fits ({pods}"


def autoscaler(least, kind="Deployment", **metadata):
    """Return a HorizontalPodAutoscaler for the workload x."""
    spec = {"scaleTargetRef": {"kind": kind, "name": "x"}, "minReplicas": least}
    return manifest_of("autoscaling/v2", "HorizontalPodAutoscaler", spec, **metadata)


@pytest.mark.parametrize(
    ("manifests", "want"),
    [
        pytest.param([mpi()], 1, id="mpi-has-no-workers-by-default"),
        pytest.param([mpi(replicas=2)], 3, id="mpi"),
        pytest.param(
            [manifest_of("kruntimes.io/v1alpha1", "Runtime", {"replicas": 0, "template": POD})], 1, id="runtime"
        ),
        pytest.param(
            [manifest_of("a.io/v1", "A", {"replicas": 2, "sets": [{"count": 3, "pod": POD}]})], 6, id="guessed"
        ),
        pytest.param([deployment(None), autoscaler(3)], 3, id="autoscaled"),
        pytest.param([autoscaler(3), deployment(2)], 3, id="below-the-autoscaler"),
        pytest.param([deployment(5), autoscaler(3)], 5, id="above-the-autoscaler"),
        pytest.param([deployment(0), autoscaler(3)], 0, id="autoscaler-is-off"),
        pytest.param([deployment(2), autoscaler(3, "StatefulSet")], 2, id="autoscaler-of-another-kind"),
        pytest.param([deployment(2), autoscaler(3, namespace="far")], 2, id="autoscaler-of-another-namespace"),
    ],
)
def test_pod_counts(manifests, want):
    """The counts are those of each project's controller."""
    assert sum(pod_count(each.manifest) for each in application.of_manifests(manifests).entries) == want


@pytest.mark.parametrize(
    "predictor",
    [{"model": POD["spec"]["containers"][0]}, {"sklearn": POD["spec"]["containers"][0]}, POD["spec"]],
    ids=["model", "framework", "containers"],
)
def test_the_resources_of_a_predictor(cluster, predictor):
    """KServe has several places for them."""
    service = manifest_of(
        "serving.kserve.io/v1beta1", "InferenceService", {"predictor": {"minReplicas": 9, **predictor}}
    )
    assert ask_about(cluster, "simulate", service).stdout.endswith("(8 of 9 Pods), 1 with caveats\n")


@pytest.mark.parametrize(
    ("version", "kind", "spec", "want_warning"),
    [
        pytest.param("a.k8s.io/v1", "A", {"executor": {"instances": 2}}, True, id="nested-count"),
        pytest.param("a.io/v1", "A", {"steps": [{"image": "i"}]}, True, id="image"),
        pytest.param("a.io/v1", "A", {"domain": {"resources": {"requests": {}}}}, True, id="requests"),
        pytest.param("a.io/v1", "A", {"secretName": "s"}, True, id="any-custom-resource"),
        pytest.param("", "A", {"image": "i"}, True, id="no-api-version"),
        pytest.param("networking.k8s.io/v1", "Ingress", {}, False, id="built-in"),
        pytest.param("apiextensions.k8s.io/v1", "CustomResourceDefinition", {"a": {"image": {}}}, False, id="schema"),
        pytest.param("kyverno.io/v1", "ClusterPolicy", {"rules": [{"pattern": POD}]}, False, id="policy"),
    ],
)
def test_an_object_that_may_create_pods_is_not_said_to_need_no_capacity(version, kind, spec, want_warning):
    """It gets a warning instead."""
    app = application.of_manifests([manifest_of(version, kind, spec)])
    assert (app.entries, bool(app.warnings), bool(app.skipped)) == ([], want_warning, not want_warning)


@pytest.mark.one_in(3)
@pytest.mark.parametrize("verb", ["simulate", "why", "plan --dry-run"])
def test_all_replicas(cluster, verb):
    """The three commands agree."""
    result = ask_about(cluster, f"{verb} --exit-code", deployment(100), {"kind": "Secret"})
    assert (result.stdout.splitlines()[-1], result.exit_code) == ("0 of 1 workload fits (8 of 100 Pods)", 3)
    assert result.stdout.startswith(("Deployment ns/x: 8 of 100 fit\n", "Deployment ns/x: 8 of 100 fit; "))
    assert result.stderr == "note: skipped 1 object that needs no capacity: 1 Secret\n"
    assert [ask_about(cluster, f"{verb} --strict", each).exit_code for each in (deployment(1), UNKNOWN)] == [0, 4]


def test_json_keeps_the_answer_about_one_pod(cluster):
    """The simulation is added to the fields that scripts already read."""
    assert {"plan", "verdict"} <= json.loads(ask_about(cluster, "why -o json", deployment(2)).stdout).keys()
    planned = json.loads(ask_about(cluster, "plan --dry-run -o json", deployment(2)).stdout)
    assert ("fits" in planned["results"][0]["response"], planned["simulation"]["fits"]) == (True, True)


@pytest.mark.parametrize(
    ("options", "manifest", "want"),
    [
        ("--add nodes=auto", deployment(8), "; nothing needs to be added"),
        ("--add node/n1=auto", deployment(25), "(25 of 25 Pods); add 5 like n1"),
        ("--add node/n1=auto", volcano(17), "(17 of 17 Pods); add 3 like n1"),
        ("--add node/n1=auto", pod_json("big", cpu="5"), "; adding 1 like n1 is not enough"),
        ("--copies max", deployment(3), "2 whole copies fit"),
        ("--copies max", volcano(3), "2 whole copies fit"),
        ("--count max", leader_workers(1, 4), "2 whole copies fit"),
        ("--copies max", job_set(1, 1, annotations=JOB_APART), "8 whole copies fit, 1 with caveats"),
    ],
)
@pytest.mark.slow
def test_capacity(cluster, options, manifest, want):
    """The last line has the answer."""
    assert ask_about(cluster, f"simulate {options}", manifest).stdout.splitlines()[-1].endswith(want)


@pytest.mark.parametrize(("cpu", "code"), [("4", 0), ("1", 3)])
def test_drain(tmp_path, cpu, code):
    """A drain needs no manifests."""
    cluster = Cluster(tmp_path, node_json("n1", cpu="4"), node_json("n2", cpu=cpu), *running(cpu="2", nodes=["n1"]))
    result = cluster.ask("simulate", "--drain", "node/n1", "--exit-code")
    assert (result.exit_code, result.stdout.startswith("Deployment ns/w: ")) == (code, True)


def test_own_kind(cluster, tmp_path):
    """A description replaces the guess, and a misspelled key in it is an error."""
    kinds = tmp_path / "own-kinds"
    text = (
        "kinds: [{group: example.com, kind: Render, podSets: [{each: spec.pools, template: [pod], replicas: width}]}]"
    )
    kinds.write_text(text)
    assert ask_about(cluster, f"simulate --kinds {kinds}", UNKNOWN).stdout.endswith("(3 of 3 Pods)\n")
    kinds.write_text(text.replace("replicas", "replica"))
    assert "unknown field `replica`" in ask_about(cluster, f"simulate --kinds {kinds}", UNKNOWN).stderr


@pytest.mark.one_in(3)
@pytest.mark.parametrize("line_end", ["\n", "\r\n", "\r"])
@pytest.mark.parametrize(
    ("manifest", "old", "new", "want"),
    [
        (deployment(2), "replicas: 2", "replicas: two", "Deployment/x: spec.replicas: must be an integer"),
        (
            deployment(2),
            "cpu: '1'",
            "cpu: 1x",
            "Deployment/x: spec.template.spec.containers[0].resources.requests.cpu: ",
        ),
        (job_set(2, 1), "cpu: '1'", "cpu: 1x", "JobSet/x: spec.replicatedJobs[0].template.spec.template.spec.conta"),
        (volcano(2), "cpu: '1'", "cpu: 1x", "Job/x: spec.tasks[0].template.spec.containers[0].resources.requests.cpu"),
        (job(2, POD), "kind: Job", "kind: JOB", "JOB/x: kind: must be written Job"),
        (job(2, POD), "kind: Job", "kind: Jbo", "Jbo/x: kind: must be written Job"),
        (job(2, POD), "kind: Job", "kind: Jobs", "Jobs/x: kind: must be written Job"),
        (job_set(2, 1), "kind: JobSet", "kind: Jobset.", "Jobset./x: kind: must be written JobSet"),
        (job_set(2, 1), "replicas: 2", "replicas: -2", "JobSet/x: spec.replicatedJobs[0].replicas: must be an integer"),
        (
            deployment(2),
            "requests:",
            "request:",
            'Deployment/x: spec.template.spec.containers[0].resources.request: unknown field "request"',
        ),
    ],
)
def test_messages_name_the_line(cluster, manifest, old, new, want, line_end):
    """Errors of the reader and of the server, and warnings, point into the file."""
    text = "kind: Secret\n---\n" + yaml.safe_dump(json.loads(json.dumps(manifest))).replace(old, new)
    line = text[: text.index(new)].count("\n") + 1
    result = cluster.ask("simulate", "-f", "-", text=text.replace("\n", line_end))
    assert re.match(rf"(note: .*\n)?(error|warning): stdin: line {line}: {re.escape(want)}", result.stderr)


@pytest.mark.parametrize("verb", ["why", "plan --dry-run"])
def test_a_bad_quantity_in_one_pod(cluster, verb):
    """The commands that do not simulate a single Pod name the line too."""
    result = ask_about(cluster, f"{verb} --exit-code", pod_json("p", cpu="1x"))
    assert (result.stderr.startswith("warning: stdin: line 1: Pod/p: spec.containers[0]"), result.exit_code) == (
        True,
        3,
    )


def test_directories_and_the_size_limit(tmp_path, monkeypatch):
    """Subdirectories are read, and objects are sorted by their effect."""
    (tmp_path / "sub").mkdir()
    (tmp_path / "sub" / "a.json").write_text(json.dumps(job_set(1, 1)))
    (tmp_path / "b.yaml").write_text("kind: Service\n---\nkind: Ingress")
    app = application.read(str(tmp_path))
    assert ([each.title for each in app.workloads], len(app.objects), app.skipped) == (
        ["JobSet default/x"],
        1,
        {"Ingress": 1},
    )
    monkeypatch.setattr(limits, "MANIFEST_LIMIT", 10)
    with pytest.raises(application.InputError, match=r"b\.yaml: is larger than the limit"):
        application.read(str(tmp_path))


def test_without_the_pod_group_api():
    """A gang becomes single Pods with a caveat."""
    app = application.of_manifests([volcano(3)]).without_gangs()
    assert [each.WhichOneof("what") for each in app.steps()] == ["item"]
    assert "schedulingGroup" not in json.dumps(app.entries[0].manifest)
    assert "does not watch PodGroups" in app.workloads[0].caveats[0]


@pytest.mark.parametrize("manifest", [volcano(3), job(3, ONE_ZONE)], ids=["custom", "kueue"])
def test_the_same_generate_name(cluster, manifest):
    """Each object is a gang of its own, and uses capacity of its own."""
    unnamed = {**manifest, "metadata": {"generateName": "x-"}}
    assert ask_about(cluster, "simulate", *[unnamed] * 3).stdout.endswith("2 of 3 workloads fit (6 of 9 Pods)\n")


async def test_a_list_of_manifests_in_the_sdk(cluster):
    """The list is expanded in place, and its caveats are on the right result."""
    async with serving(str(cluster.path)) as target, Client(target) as client:
        answer = await client.simulate(deployment(1), [job_set(2, 2), {"kind": "Secret"}, UNKNOWN])
    assert [(each.items_placed, len(each.caveats)) for each in answer.results] == [(1, 0), (4, 0), (1, 1)]

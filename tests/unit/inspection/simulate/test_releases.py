"""A forecast passes nothing that would fail, and raises no alarm about what a change does not touch."""

import json

import pytest

from berth import whatif
from berth.v1.simulation_pb2 import SimulateRequest
from berth_server.api.ports import RefusedError
from berth_server.inspection.simulate.forecast.forecaster import Forecaster
from berth_server.kube.memory.lookup import FileLookup
from berth_server.objects.admitted_pods import annotate_with_admitted_pod
from berth_server.rpc.codec.simulation import simulate_request
from testkit.cli import Cluster
from testkit.fakes.clock import no_pause
from testkit.forecasting.asking import COMPLETES, FULL, ask, check
from testkit.forecasting.new_workloads import policy
from testkit.forecasting.releases import (
    CRON,
    DATA,
    ONE,
    RECREATE,
    UNBOUND,
    changed,
    claims,
    job,
    quota,
    release,
    running,
    stored_set,
    template,
)
from testkit.pods import node_json, pod_json, stage

ZONE = "topology.kubernetes.io/zone"
DRAIN = [whatif.drain(whatif.node("n1"))]
REFUSED = ("STUCK", "UpdateRefused", "keep its present value")
ON_DELETE = release("StatefulSet", "1", updateStrategy={"type": "OnDelete"})
NO_REQUESTS = changed([release()], "spec.template.spec.containers", [{"name": "c", "image": "new"}])
SURGING = {"deployment.kubernetes.io/desired-replicas": "2", "deployment.kubernetes.io/max-replicas": "3"}
OF_DEPLOYMENT = [{"kind": "Deployment", "name": "w", "uid": "w", "controller": True}]


def edited(field, value):
    return [*running(cpu="1"), *changed([stored_set("1")], f"spec.template.spec.{field}", value)]


def idle(**spec):
    return changed([stored_set("1", replicas=0, **spec)], "metadata.ownerReferences", OF_DEPLOYMENT)


UPGRADES = {
    **{
        f"{field}-left-out-at-{replicas}": (
            [release("StatefulSet", "1")],
            [release("StatefulSet", "1", replicas=replicas, **{field: value})],
            REFUSED,
        )
        for field, value in (
            ("serviceName", "w"),
            ("podManagementPolicy", "Parallel"),
            ("volumeClaimTemplates", claims("1Gi")),
        )
        for replicas in (0, 2)
    },
    "selector-at-0": ([release()], idle(selector={"matchLabels": {"a": "b"}}), REFUSED),
    "scaled-up-from-0": ([release()], idle(), COMPLETES),
    "requests-may-stay": (NO_REQUESTS, [*running(), stored_set("3")], ("DEPENDS", FULL, "")),
    "requests-are-gone": (changed(NO_REQUESTS, "metadata.uid", "u"), [*running(), stored_set("3")], COMPLETES),
    "requests-decide-nothing": (NO_REQUESTS, [*running(cpu="1"), stored_set("1")], COMPLETES),
    "selector-may-stay": ([release(cpu="1")], edited("nodeSelector", {"a": "b"}), ("DEPENDS", "NodeAffinity", "")),
    "switch-to-recreate": (
        [release(strategy=RECREATE)],
        [*running(), *changed([stored_set("3")], "metadata.annotations", SURGING)],
        ("DEPENDS", "UpdateRefused", "100%"),
    ),
    "on-delete-applied-before": (
        [ON_DELETE],
        [
            ON_DELETE | {"status": {"updateRevision": "new"}},
            *changed(running("StatefulSet", "1"), "metadata.labels.controller-revision-hash", "old"),
        ],
        COMPLETES,
    ),
    **{
        f"on-delete-{kind}-{cpu}": ([release(kind, cpu, updateStrategy={"type": "OnDelete"})], running(kind), want)
        for kind in ("StatefulSet", "DaemonSet")
        for cpu, want in (("4", COMPLETES), ("5", ("DEPENDS", FULL, "")))
    },
    "cron-job-runs": ([CRON], running("Job", "4", "job-29970000"), COMPLETES),
    "another-cron-job-runs": ([CRON], running("Job", "4", "other-29970000"), ("STUCK", FULL, "add a Node")),
    "hook-runs-again": ([job("pre-upgrade,post-upgrade"), release(cpu="4")], [], ("STUCK", FULL, "")),
    "daemon-needs-no-node": ([release("DaemonSet")], [pod_json(cpu="2", on="n1")], ("STUCK", FULL, "own Node")),
    "daemons-fill-a-new-node": ([release()], running("DaemonSet", "2", "d"), ("STUCK", FULL, "would not help")),
    "zone-of-a-new-node": (
        [release(cpu="6")],
        [node_json("n3", cpu="8", labels={ZONE: "a"}), node_json("n4", labels={ZONE: "b"})],
        ("STUCK", FULL, "add a Node in zone a, or"),
    ),
}


@pytest.mark.one_in(7)
@pytest.mark.parametrize(("manifests", "cluster", "want"), UPGRADES.values(), ids=UPGRADES)
async def test_upgrades(manifests, cluster, want):
    answer = await ask(*manifests, cluster=cluster, update=True)
    check(answer, answer.results[0], want)


NEEDS = {
    "quota": ({}, quota("pods", "9", "0"), [quota("pods", "0", "0")]),
    "claim": ({"volumes": DATA}, *changed(UNBOUND[2:], "spec.resources.requests.storage", "1Gi"), UNBOUND[1:2]),
    "class": (
        {"priorityClassName": "p"},
        policy("PriorityClass", value=1),
        changed([policy("PriorityClass", value=9)], "metadata.name", "system-node-critical"),
    ),
}


@pytest.mark.one_in(5)
@pytest.mark.parametrize(("spec", "needed", "cluster"), NEEDS.values(), ids=NEEDS)
@pytest.mark.parametrize(
    ("of_job", "of_object", "want"),
    [("pre-upgrade", "", False), ("pre-upgrade", "pre-upgrade", True), ("post-upgrade", "", True)],
)
async def test_a_hook_sees_only_what_is_applied_before_it(spec, needed, cluster, of_job, of_object, want):
    manifests = changed([job(of_job), release()], "spec.template.spec", template("1")["spec"] | spec)
    objects = changed([needed], "metadata.annotations", {"helm.sh/hook": of_object})
    hook, workload = (await ask(*manifests, objects=objects, cluster=cluster, update=True)).results
    assert (hook.fits, "earlier release" in hook.forecast.fix, workload.fits) == (want, not want, True)


@pytest.mark.parametrize("objects", [[], [NEEDS["class"][1]]], ids=["alone", "beside-a-new-class"])
async def test_a_hook_that_the_release_would_not_help_keeps_its_fix(objects):
    answer = await ask(job("pre-upgrade"), objects=objects, cluster=[quota("pods", "0", "0")], update=True)
    assert answer.results[0].forecast.fix == "raise the quota"


@pytest.mark.parametrize("kind", ["DaemonSet", "Deployment"])
@pytest.mark.parametrize(
    ("event", "want"), [("pre-upgrade", ("DEPENDS", "Forbidden", "earlier release")), ("post-upgrade", COMPLETES)]
)
async def test_a_hook_of_any_kind_starts_before_the_release(kind, event, want):
    spec, needed, cluster = NEEDS["class"]
    hooks = changed([release(kind)], "spec.template.spec", template("1")["spec"] | spec)
    hooks = changed(hooks, "metadata.annotations", {"helm.sh/hook": event})
    answer = await ask(*hooks, objects=[needed], cluster=cluster, update=True)
    check(answer, answer.results[0], want)


@pytest.mark.parametrize(("sidecar_cpu", "want_fits"), [("1", True), ("4", False)])
@pytest.mark.parametrize(
    "manifest",
    [release(cpu="1"), release("StatefulSet", "1"), release("DaemonSet", "1"), CRON],
    ids=lambda one: one["kind"],
)
async def test_the_admitted_pod_is_placed(manifest, sidecar_cpu, want_fits):
    sent = template("1")
    sidecar = template(sidecar_cpu)["spec"]["containers"][0] | {"name": "proxy"}
    (returned,) = changed([sent], "spec.containers", [*sent["spec"]["containers"], sidecar])
    (result,) = (await ask(annotate_with_admitted_pod(manifest, sent=sent, returned=returned), update=True)).results
    assert (result.fits, result.caveats) == (want_fits, [])


@pytest.mark.parametrize(("owner", "want_fits"), [("Prometheus/main", True), ("Prometheus/other", False)])
@pytest.mark.parametrize("kind", ["StatefulSet", "ReplicaSet", "DaemonSet"])
async def test_a_custom_resource_owns_the_pods_of_its_controller(kind, owner, want_fits):
    reference = {"kind": "Prometheus", "name": "main", "uid": "main", "controller": True}
    controllers = changed([release(kind)], "metadata.ownerReferences", [reference])
    harness = await stage(node_json("n1", cpu="4"), node_json("n2", cpu="4"), *controllers, *running(kind))
    step = whatif.step(release(name="stand-in"))
    step.owner = owner
    request = await simulate_request(SimulateRequest(steps=[step], update=True), no_pause(), deadline=None)
    assert (await harness.inspector.simulate(request)).fits == want_fits


MODEL = {
    "apiVersion": "serving.kserve.io/v1beta1",
    "kind": "InferenceService",
    "metadata": {"name": "main"},
    "spec": {"predictor": {"minReplicas": 2, "model": {"resources": {"requests": {"cpu": "3"}}}}},
}
OPERATED = {
    "its-own": ({}, "ns", True),
    "other-name": ({"name": "other"}, "ns", False),
    "other-kind": ({"kind": "Kafka"}, "ns", False),
    "no-controller": ({"controller": False}, "ns", False),
    "other-namespace": ({}, "other", False),
}


def simulate_model(folder, reference, namespace, *flags):
    """Ask about an InferenceService on Nodes that the Pods of a Deployment fill."""
    owner = {"kind": "InferenceService", "name": "main", "uid": "main", "controller": True} | reference
    deployment = release() | {"metadata": {"name": "w", "namespace": namespace, "ownerReferences": [owner]}}
    cluster = Cluster(folder, node_json("n1", cpu="4"), node_json("n2", cpu="4"), deployment, *running())
    return cluster.ask("simulate", "--exit-code", *flags, "-f", "-", text=json.dumps(MODEL))


@pytest.mark.parametrize(("reference", "namespace", "want_fits"), OPERATED.values(), ids=OPERATED)
def test_a_custom_resource_owns_the_pods_of_its_deployment(tmp_path, reference, namespace, want_fits):
    result = simulate_model(tmp_path, reference, namespace, "--update")
    assert result.exit_code == (0 if want_fits else 3), result.output
    assert "could not list" not in result.output


def test_the_pods_of_its_deployment_are_replaced_without_the_flag_too(tmp_path):
    assert simulate_model(tmp_path, {}, "ns").output == simulate_model(tmp_path, {}, "ns", "--update").output


def test_an_answer_says_that_the_deployments_could_not_be_read(tmp_path, monkeypatch):
    async def forbidden(*_):
        raise RefusedError("forbidden", code=403, reason="Forbidden")

    monkeypatch.setattr(FileLookup, "find", forbidden)
    assert "could not list all deployments.apps" in simulate_model(tmp_path, {}, "ns", "--update").output


def training(*rules, failed=0, **spec):
    spec["podFailurePolicy"] = {"rules": list(rules)}
    return [
        job() | {"apiVersion": "batch/v1", "spec": spec, "status": {"failed": failed}},
        *running("Job", "1", "job", ["n1"]),
    ]


FAILS = ("STUCK", "JobFails", "podFailurePolicy")
IGNORE = {"action": "Ignore", "onPodConditions": [{"type": "DisruptionTarget"}]}
FAIL = {"action": "FailJob", "onExitCodes": {"operator": "NotIn", "values": [42]}}
DRAINS = {
    "retries-left": (training(), COMPLETES),
    "no-retry": (training(backoffLimit=0), FAILS),
    "retries-used": (training(failed=6), FAILS),
    "no-retry-of-an-index": (training(backoffLimitPerIndex=0), FAILS),
    "disruption-ignored": (training(IGNORE, FAIL, backoffLimit=0), COMPLETES),
    "exit-code-comes-first": (training(FAIL, IGNORE), FAILS),
    "bare-pod": ([pod_json(on="n1")], ("STUCK", "NoController", "--force")),
}


@pytest.mark.one_in(4)
@pytest.mark.parametrize(("cluster", "want"), DRAINS.values(), ids=DRAINS)
async def test_drains(cluster, want):
    answer = await ask(cluster=cluster, changes=DRAIN)
    check(answer, answer.evicted[0], want)


@pytest.mark.one_in(3)
@pytest.mark.parametrize("kind", ["ReplicaSet", "StatefulSet", "DaemonSet"])
async def test_a_deleted_workload_does_not_come_back(kind):
    leaving = [release(kind, "4", "old", replicas=1), *running(kind, "4", "old", ["n2"])]
    answer = await ask(
        cluster=[*ONE, *changed(leaving, "metadata.deletionTimestamp", "2999-01-01T00:00:00Z")], changes=DRAIN
    )
    check(answer, answer.evicted[0], COMPLETES)


async def test_running_out_of_time_is_named_only_where_pods_change(monkeypatch):
    monkeypatch.setattr(Forecaster, "_has_time", lambda _: False)
    manifests = release(template=template("1", "main:1")), release(cpu="1", name="new")
    same, new = (await ask(*manifests, cluster=[*running(cpu="1"), stored_set("1")], update=True)).results
    assert not same.caveats
    assert "the time ran out" in new.caveats[0]


@pytest.mark.costly
def test_only_what_fails_has_details(tmp_path):
    pods = [pod for number in range(12) for pod in running(cpu="10m", name=f"w{number}", nodes=["n1"])]
    cluster = Cluster(tmp_path, node_json("n1"), node_json("n2"), *pods, pod_json("bare", on="n1"))
    lines = cluster.ask("simulate", "--drain", "n1").stdout.splitlines()
    assert [line.split()[0] for line in lines if not line.startswith(" ")] == ["Pod", "No", "13"]


@pytest.mark.costly
def test_hooks_and_cron_jobs_are_not_called_new(tmp_path):
    text = json.dumps(job("pre-upgrade")) + json.dumps(CRON | {"metadata": {"name": "report"}})
    result = Cluster(tmp_path, node_json("n1")).ask("simulate", "--update", "-f", "-", text=text)
    assert result.stdout.endswith("\n2 of 2 workloads fit (4 of 4 Pods)\n")

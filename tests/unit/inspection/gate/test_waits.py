"""`simulate --helm` fails for what `helm upgrade --wait` waits for, and only warns of the rest."""

import msgspec
import pytest

from berth.application.values import put
from berth_server.kube.client.exchange import Response
from testkit.fakes.helm import HelmCluster, app, failure, refusing, revision, thing

MOUNT = {"volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": "data-web-0"}}]}
CLASSES = [
    thing("StorageClass", "late", provisioner="disk", volumeBindingMode="WaitForFirstConsumer"),
    thing("StorageClass", "early", provisioner="disk", volumeBindingMode="Immediate"),
]


def claim(storage_class="late", **spec):
    spec |= {"storageClassName": storage_class, "resources": {"requests": {"storage": "2Gi"}}}
    return thing("PersistentVolumeClaim", "data-web-0", spec=spec)


def volume(size="2Gi", **spec):
    return thing("PersistentVolume", "disk", spec={"capacity": {"storage": size}, **spec})


def cron_job(schedule):
    return put(app("CronJob", pod=MOUNT), ("spec", "schedule"), schedule)


def hook(event, kind="Job"):
    return put(app(kind, pod=MOUNT), ("metadata", "annotations", "helm.sh/hook"), event)


def storing(merged):
    """Answer a patch, which has no kind, with the merged object."""
    return lambda body: None if "kind" in body else Response(200, msgspec.json.encode(merged))


def verdict(tried):
    return next((name for name in ("refusal", "stall", "doubt") if getattr(tried, name)), "passes")


CLAIMS = {
    "unused": ([claim()], "stall"),
    "nightly": ([claim(), cron_job("0 3 * * *")], "stall"),
    "every-minute": ([claim(), cron_job("* * * * *")], "doubt"),
    "no-replicas": ([claim(), app(pod=MOUNT, replicas=0)], "stall"),
    "post-upgrade-hook": ([claim(), hook("post-upgrade")], "stall"),
    "deployment": ([claim(), app(pod=MOUNT)], "passes"),
    "job": ([claim(), app("Job", pod=MOUNT)], "passes"),
    "node-name": ([claim(), app(pod=MOUNT | {"nodeName": "a"})], "stall"),
    "node-name-immediate": ([claim("early"), app(pod=MOUNT | {"nodeName": "a"})], "passes"),
    "adopted": ([claim(), app("StatefulSet", volumeClaimTemplates=[{"metadata": {"name": "data"}}])], "passes"),
    "operator": ([claim(), thing("Database", apiVersion="example.com/v1", spec={"claim": "data-web-0"})], "doubt"),
    "immediate": ([claim("early")], "passes"),
    "missing-class": ([claim("unknown")], "stall"),
    "class-of-the-release": ([claim("own"), thing("StorageClass", "own", provisioner="disk")], "passes"),
    "static-volume": ([claim(""), volume()], "passes"),
    "small-volume": ([claim(""), volume("1Gi")], "stall"),
    "named-volume": ([claim(volumeName="disk"), volume()], "passes"),
    "missing-volume": ([claim("early", volumeName="disk")], "stall"),
    "set-aside": ([claim(), volume(claimRef={"namespace": "ns", "name": "data-web-0"})], "passes"),
}


@pytest.mark.parametrize(("objects", "want"), CLAIMS.values(), ids=CLAIMS)
async def test_helm_waits_for_each_claim(objects, want):
    tried = await HelmCluster(listed={"StorageClass": CLASSES}).upgrade(revision(2, objects))
    assert verdict(tried[0]) == want


ON_DELETE = {"updateStrategy": {"type": "OnDelete"}}
PARTITION = {"updateStrategy": {"rollingUpdate": {"partition": 2}}}
RUNNING = {"replicas": 1, "updatedReplicas": 1, "currentNumberScheduled": 1, "desiredNumberScheduled": 1}
NEW_MOUNTS = {
    "deployment": (app(pod=MOUNT), "passes"),
    "paused": (app(pod=MOUNT, paused=True), "stall"),
    "stateful-set": (app("StatefulSet", pod=MOUNT), "passes"),
    "on-delete": (app("StatefulSet", pod=MOUNT, **ON_DELETE), "stall"),
    "on-delete-grows": (app("StatefulSet", pod=MOUNT, replicas=2, **ON_DELETE), "passes"),
    "below-partition": (app("StatefulSet", pod=MOUNT, replicas=2, **PARTITION), "stall"),
    "above-partition": (app("StatefulSet", pod=MOUNT, replicas=3, **PARTITION), "passes"),
    "daemons": (app("DaemonSet", pod=MOUNT), "passes"),
    "daemons-on-delete": (app("DaemonSet", pod=MOUNT, **ON_DELETE), "stall"),
    "daemons-without-node": (app("DaemonSet", pod=MOUNT | {"nodeSelector": {"a": "b"}}), "stall"),
    "replica-set": (app("ReplicaSet", pod=MOUNT), "stall"),
    "replica-set-grows": (app("ReplicaSet", pod=MOUNT, replicas=2), "passes"),
}


@pytest.mark.parametrize(("new", "want"), NEW_MOUNTS.values(), ids=NEW_MOUNTS)
async def test_a_new_mount_binds_a_claim_only_through_a_new_pod(new, want):
    old = app(new["kind"]) | {"status": RUNNING}
    cluster = HelmCluster([old], answer=storing(new), listed={"StorageClass": CLASSES, "Node": [thing("Node")]})
    assert verdict((await cluster.upgrade(revision(2, [claim(), new])))[0]) == want


@pytest.mark.parametrize("kind", ["Deployment", "Job"])
@pytest.mark.parametrize(("node", "want"), [("", "passes"), ("a", "stall")], ids=["waiting", "bound"])
async def test_an_unchanged_workload_binds_a_claim_only_through_a_waiting_pod(kind, node, want):
    same = app(kind, pod=MOUNT)
    listed = {"StorageClass": CLASSES, "Pod": [thing("Pod", spec=MOUNT | {"nodeName": node})]}
    cluster = HelmCluster([same | {"status": RUNNING}], answer=storing(same), listed=listed)
    assert verdict((await cluster.upgrade(revision(2, [claim(), same])))[0]) == want


@pytest.mark.parametrize(
    ("condition", "status", "apply_method", "want"),
    [
        pytest.param("Failed", "True", "csa", "stall", id="failed"),
        pytest.param("FailureTarget", "True", "csa", "stall", id="failing"),
        pytest.param("Failed", "False", "csa", "passes", id="not-failed"),
        pytest.param("Complete", "True", "csa", "passes", id="complete"),
        pytest.param("Failed", "True", "", "passes", id="helm-3"),
    ],
)
async def test_helm_4_fails_for_a_job_that_has_failed(condition, status, apply_method, want):
    old = app("Job") | {"status": {"conditions": [{"type": condition, "status": status}]}}
    release = msgspec.structs.replace(revision(2, [app("Job")]), apply_method=apply_method)
    assert verdict((await HelmCluster([old], answer=storing(old)).upgrade(release))[0]) == want


@pytest.mark.parametrize(("phase", "want"), [("Bound", "passes"), ("Pending", "stall")])
async def test_helm_waits_for_an_unchanged_claim_too(phase, want):
    old = claim() | {"status": {"phase": phase}}
    release = revision(2, [claim()])
    assert (
        verdict(
            (await HelmCluster([old], answer=storing(claim()), listed={"StorageClass": CLASSES}).upgrade(release))[0]
        )
        == want
    )


@pytest.mark.parametrize(
    ("objects", "want"),
    [
        pytest.param([app()], "refusal", id="deployment"),
        pytest.param([hook("post-upgrade")], "refusal", id="hook"),
        pytest.param([app("Job", pod=MOUNT), claim()], "refusal", id="job-that-binds-a-claim"),
        pytest.param([app("Job")], "doubt", id="job"),
        pytest.param([app("CronJob")], "doubt", id="cron-job"),
        pytest.param([hook("post-upgrade", "Deployment")], "doubt", id="hook-that-is-no-job"),
    ],
)
async def test_a_refused_pod_fails_the_upgrade_only_if_helm_waits_for_it(objects, want):
    cluster = HelmCluster(
        answer=refusing('pods "web-x" is forbidden: violates PodSecurity "baseline:latest": hostPort')
    )
    assert verdict((await cluster.upgrade(revision(2, objects)))[0]) == want


@pytest.mark.parametrize(("image", "want"), [("old", "passes"), ("new", "doubt")])
async def test_helm_4_waits_for_old_pods_and_suspended_jobs(image, want):
    strategy = {"updateStrategy": {"type": "OnDelete"}}
    old = app("DaemonSet", "old", **strategy) | {"status": {"currentNumberScheduled": 1, "updatedNumberScheduled": 1}}
    new = [app("DaemonSet", image, **strategy), app("Job", suspend=image == "new")]
    tried = await HelmCluster([old], answer=storing(new[0])).upgrade(
        msgspec.structs.replace(revision(2, new), apply_method="csa")
    )
    assert [verdict(one) for one in tried] == [want, want]


@pytest.mark.parametrize("value", ['core.PodTemplateSpec{Name:"a}: b", %s}', '{"labels":{"a":"b"},%s}', "[]core.X{%s}"])
async def test_a_refusal_leaves_out_a_long_value(value):
    field = f"spec.template: Invalid value: {value % ('Spec:{}, ' * 200)}: field is immutable"
    cluster = HelmCluster(answer=lambda _: failure(f'[{field}, a: Invalid value: {{"b":1}}: bad, {field}]', 422))
    short = "spec.template: Invalid value: field is immutable"
    tried = await cluster.upgrade(revision(2, [app("Job")]))
    assert tried[-1].refusal.endswith(f'[{short}, a: Invalid value: {{"b":1}}: bad, {short}]')

"""A forecast says whether a change completes, what blocks it, and the fix. `tests/cluster` has the real controllers."""

import json

import pytest

from berth import whatif
from berth_server.inspection.controllers.census import OwnerKey, take_census
from berth_server.state.fork import Fork
from testkit.cli import Cluster
from testkit.forecasting.asking import COMPLETES, FULL, ask, check
from testkit.forecasting.new_workloads import policy
from testkit.forecasting.releases import (
    CRON,
    DATA,
    LABELS,
    NO_DOWNTIME,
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
from testkit.lived_in.cluster import LivedIn
from testkit.pods import claim_json, node_json, pod_json, stage

UNREADY = {"phase": "Running", "conditions": [{"type": "Ready", "status": "False"}]}
DEAD = node_json("n3", cpu="4", taints=[{"key": "node.kubernetes.io/unreachable", "effect": "NoExecute"}])


def disk(mode="ReadWriteOnce", source="csi"):
    """Return one Pod on n1 with a volume."""
    volume = policy("PersistentVolume", spec={"accessModes": [mode], source: {"driver": "p", "volumeHandle": "h"}})
    return [volume, claim_json("data", "p"), *changed(running(cpu="1", nodes=["n1"]), "spec.volumes", DATA)]


def with_disk(**spec):
    return changed([release(cpu="1", replicas=1, **spec)], "spec.template.spec.volumes", DATA)


def stateful(nodes):
    return running("StatefulSet", "1", nodes=nodes)


def budget(name="b", **spec):
    metadata = {"name": name, "namespace": "ns"}
    return {
        "apiVersion": "policy/v1",
        "kind": "PodDisruptionBudget",
        "metadata": metadata,
        "spec": {"selector": {"matchLabels": LABELS}, **spec},
    }


def on_a_dead_node(**limit):
    """Return an unchanged release, and its cluster."""
    tolerations = [{"key": "node.kubernetes.io/unreachable", "operator": "Exists", "effect": "NoExecute", **limit}]
    owners = [release(replicas=1, template=template("3", "main:1")), stored_set("3", replicas=1)]
    manifest, stored = changed(owners, "spec.template.spec.tolerations", tolerations)
    node = DEAD | {"spec": DEAD["spec"] | {"unschedulable": True}}
    return [manifest], [node, stored, *changed(running(nodes=["n3"]), "spec.tolerations", tolerations)]


SPARE = [pod_json(f"spare-{node}", on=node, priority=-1) for node in ("n1", "n2")]
INLINE = [{"name": "data", "awsElasticBlockStore": {"volumeID": "v"}}]
OVERDUE = changed(stateful(["n1"]), "metadata.deletionTimestamp", "1999-01-01T00:00:00Z")
NO_IMAGE = {"phase": "Pending", "containerStatuses": [{"name": "c", "state": {"waiting": {"reason": "ErrImagePull"}}}]}
UNPULLED = [*changed(running(), "status", NO_IMAGE), stored_set("3")]
UPGRADES = {
    "no-surge": ([release()], running(), ("STUCK", FULL, "maxUnavailable to 1")),
    "no-surge-of-daemons": (
        [release("DaemonSet", updateStrategy=NO_DOWNTIME)],
        running("DaemonSet"),
        ("STUCK", FULL, "maxSurge to 0"),
    ),
    "disk": (with_disk(), disk(), ("STUCK", "VolumeInUse", "100%")),
    "disk-and-a-tie": (with_disk(), [*disk(), pod_json(on="n2")], ("DEPENDS", "VolumeInUse", "100%")),
    "disk-recreated": (with_disk(strategy=RECREATE), disk(), COMPLETES),
    "shared-disk": (with_disk(), disk("ReadWriteMany"), COMPLETES),
    "disk-without-attachment": (with_disk(), [*disk(), policy("CSIDriver", spec={"attachRequired": False})], COMPLETES),
    "pending-ordinal": (
        [release("StatefulSet")],
        running("StatefulSet", "9", nodes=[""]),
        ("STUCK", "OutdatedPod", "delete Pod w-0"),
    ),
    "unready-ordinal": (
        [release("StatefulSet")],
        changed(stateful(["n1"]), "status", UNREADY),
        ("STUCK", "OutdatedPod", "delete"),
    ),
    "unready-in-parallel": (
        [release("StatefulSet", podManagementPolicy="Parallel")],
        changed(stateful(["n1"]), "status", UNREADY),
        COMPLETES,
    ),
    "recreated-from-the-old-template": (
        [release("StatefulSet", podManagementPolicy="Parallel", updateStrategy={"type": "RollingUpdate"})],
        changed(stateful(["n2"]), "status", UNREADY) + stateful(["n2", "n1"])[1:],
        ("STUCK", "OutdatedPod", "partition"),
    ),
    "stateful-recreated": ([release("StatefulSet", updateStrategy=RECREATE)], stateful(["n1", ""]), COMPLETES),
    "recreated-on-a-dead-node": (
        [release(strategy=RECREATE)],
        [DEAD, *running(nodes=["n1", "n3"])],
        ("STUCK", "NodeUnreachable", "Node"),
    ),
    "paused": ([release(cpu="1", paused=True)], running(), ("STUCK", "Paused", "spec.paused")),
    "old-template-scales-first": ([release(cpu="2")], running(nodes=["n1"]), ("DEPENDS", FULL, "")),
    "a-pending-pod-takes-the-place": (
        [release(strategy=RECREATE)],
        [*running(), pod_json(cpu="3", priority=1, scheduler="default-scheduler")],
        ("STUCK", FULL, "add a Node"),
    ),
    "its-scheduler-may-not-run": (
        [release(strategy=RECREATE)],
        [*running(), pod_json(cpu="3", priority=1, scheduler="other")],
        ("DEPENDS", FULL, "add a Node"),
    ),
    "preempts": ([release(cpu="1")], [*running(), *SPARE], COMPLETES),
    "may-not-preempt": (
        changed([release(cpu="1")], "spec.template.spec.schedulerName", "berth"),
        [*running(), *SPARE],
        ("STUCK", FULL, "maxUnavailable"),
    ),
    **{
        hook: ([release(cpu="1"), job(hook)], running(), COMPLETES)
        for hook in ("pre-upgrade", "post-upgrade", "post-install")
    },
    **{
        source: (with_disk(), disk(source=source), ("STUCK", "VolumeInUse", "100%"))
        for source in ("iscsi", "fc", "vsphereVolume")
    },
    "nfs": (with_disk(), disk(source="nfs"), COMPLETES),
    "inline-disk": (
        changed(with_disk(), "spec.template.spec.volumes", INLINE),
        changed(disk()[2:], "spec.volumes", INLINE),
        ("STUCK", "VolumeInUse", "100%"),
    ),
    "new-disk": (with_disk(), UNBOUND, COMPLETES),
    "new-disk-for-two": (
        changed(with_disk(), "spec.replicas", 2),
        UNBOUND,
        ("DEPENDS", "VolumeInUse", "ReadWriteMany"),
    ),
    "stuck-terminating": ([release("StatefulSet")], OVERDUE, ("DEPENDS", "PodNotReady", "finalizers")),
    "terminating": (
        [release("StatefulSet")],
        changed(OVERDUE, "metadata.deletionTimestamp", "2999-01-01T00:00:00Z"),
        COMPLETES,
    ),
    "same-missing-image": ([release(template=template("1", "main:1"))], UNPULLED, ("DEPENDS", "PodNotReady", "repair")),
    "another-image": ([release(cpu="1")], UNPULLED, COMPLETES),
    "stays-on-a-dead-node": (*on_a_dead_node(), ("STUCK", "NodeUnreachable", "Node")),
    "leaves-a-dead-node": (*on_a_dead_node(tolerationSeconds=60), COMPLETES),
    "disk-with-stated-limits": (with_disk(strategy=NO_DOWNTIME), disk(), ("STUCK", "VolumeInUse", "100%")),
    "missing-claim": (with_disk(), running(), ("STUCK", "ClaimNotFound", "PersistentVolumeClaim created")),
    "cron-job": ([release(cpu="1"), CRON], running(), COMPLETES),
    "a-job-may-never-end": ([release(cpu="1"), job()], running(), ("DEPENDS", FULL, "")),
}


@pytest.mark.one_in(13)
@pytest.mark.parametrize(("manifests", "cluster", "want"), UPGRADES.values(), ids=UPGRADES)
async def test_upgrades(manifests, cluster, want):
    answer = await ask(*manifests, cluster=cluster, update=True)
    check(answer, answer.results[0], want)


TWO = running(cpu="1", nodes=["n1", "n1"])
TOLERANT = changed(ONE, "spec.tolerations", [{"operator": "Exists"}])
SICK = changed(ONE, "status", UNREADY)
DRAINS = {
    "one-at-a-time": ([*TWO, budget(maxUnavailable=1)], COMPLETES),
    "budget-allows-none": ([*ONE, budget(minAvailable=1)], ("STUCK", "DisruptionBudget", "relax the budget")),
    "budget-waits-for-a-pending-pod": (
        [*TWO, budget(minAvailable="50%"), pod_json(cpu="4", on="n2")],
        ("STUCK", "DisruptionBudget", "add a Node"),
    ),
    "two-budgets": (
        [*ONE, budget(minAvailable=0), budget("c", minAvailable=0)],
        ("STUCK", "DisruptionBudget", "only one"),
    ),
    "unready": ([*SICK, budget(minAvailable=1)], ("STUCK", "DisruptionBudget", "AlwaysAllow")),
    "unready-may-go": ([*SICK, budget(minAvailable=1, unhealthyPodEvictionPolicy="AlwaysAllow")], COMPLETES),
    "returns": ([*TOLERANT, pod_json(cpu="4", on="n2")], ("STUCK", "PodReturns", "tolerations")),
    "may-return": (TOLERANT, ("DEPENDS", "PodReturns", "tolerations")),
    "resized": (
        [*changed(ONE, "metadata.generation", 2), stored_set("5", replicas=1), node_json("n3")],
        ("STUCK", FULL, "would not help"),
    ),
    "over-its-quota": (
        [*ONE, stored_set("1", replicas=1), quota("pods", "0", "1")],
        ("STUCK", "ExceededQuota", "quota"),
    ),
    "stuck-terminating": (OVERDUE, ("DEPENDS", "PodNotReady", "finalizers")),
    "disk-follows": (disk(), COMPLETES),
}


@pytest.mark.one_in(3)
@pytest.mark.parametrize(("cluster", "want"), DRAINS.values(), ids=DRAINS)
async def test_drains(cluster, want):
    answer = await ask(cluster=cluster, changes=[whatif.drain(whatif.node("n1"))])
    check(answer, answer.evicted[0], want)


@pytest.mark.parametrize(
    ("cluster", "want_code", "want_lines"),
    [
        pytest.param(ONE, 0, ["The drain completes\n"], id="completes"),
        pytest.param(
            DRAINS["budget-allows-none"][0],
            3,
            ["  The drain gets stuck\n", "but the drain would get stuck\n"],
            id="stuck",
        ),
        pytest.param(
            TOLERANT, 4, ["  It depends on ties", "    Fix: narrow", "but the drain may get stuck\n"], id="depends"
        ),
    ],
)
def test_the_text_and_the_exit_code(tmp_path, cluster, want_code, want_lines):
    asked = Cluster(tmp_path, node_json("n1"), node_json("n2"), *cluster)
    result = asked.ask("simulate", "--drain", "node/n1", "--exit-code", "--strict")
    assert (result.exit_code, [line for line in want_lines if line not in result.stdout]) == (want_code, [])


REFUSALS = {
    "same-selector": ("Deployment", {}, ""),
    "selector": (
        "Deployment",
        {"selector": {"matchExpressions": [{"key": "app", "operator": "Exists"}]}},
        "selector cannot",
    ),
    "labels": ("DaemonSet", {"selector": {"matchLabels": {"a": "b"}}}, "does not match"),
    "recreate": ("Deployment", {"strategy": RECREATE | NO_DOWNTIME}, "no rollingUpdate"),
    "on-delete": ("StatefulSet", {"updateStrategy": {"type": "OnDelete", "rollingUpdate": {}}}, "no rollingUpdate"),
    "daemons-on-delete": ("DaemonSet", {"updateStrategy": {"type": "OnDelete", "rollingUpdate": {}}}, ""),
    "service": ("StatefulSet", {"serviceName": "other"}, "serviceName"),
    "policy": ("StatefulSet", {"serviceName": "w", "podManagementPolicy": "Parallel"}, "podManagementPolicy"),
    "larger-claims": (
        "StatefulSet",
        {"serviceName": "w", "volumeClaimTemplates": claims("2Gi")},
        "volumeClaimTemplates",
    ),
    "same-values": (
        "StatefulSet",
        {"volumeClaimTemplates": claims("1024Mi"), "podManagementPolicy": "OrderedReady", "serviceName": "w"},
        "",
    ),
}


@pytest.mark.one_in(3)
@pytest.mark.parametrize(("kind", "spec", "want"), REFUSALS.values(), ids=REFUSALS)
async def test_updates_that_the_api_server_refuses(kind, spec, want):
    stored = {
        "Deployment": stored_set("1", selector={"matchLabels": LABELS | {"pod-template-hash": "old"}}),
        "StatefulSet": release(kind, serviceName="w", volumeClaimTemplates=claims("1Gi", volumeMode="Filesystem")),
        "DaemonSet": release(kind),
    }
    answer = await ask(release(kind, "1", **spec), cluster=[stored[kind], *running(kind, "1")], update=True)
    verdict = answer.results[0].forecast.verdict
    assert (verdict.reason == "UpdateRefused") == bool(want)
    assert want in verdict.message


@pytest.mark.parametrize(
    ("annotations", "want"),
    [({}, 1), ({"helm.sh/hook": "pre-upgrade"}, 0), ({"argocd.argoproj.io/hook": "Sync"}, 0)],
    ids=["plain", "helm", "argo"],
)
async def test_a_changed_job_has_a_caveat_unless_it_is_a_hook(annotations, want):
    manifests = changed([job()], "metadata.annotations", annotations)
    answer = await ask(*manifests, cluster=running("Job", "1", "job"), update=True)
    assert len(answer.results[0].caveats) == want


@pytest.mark.parametrize(
    ("revision", "spec", "want"),
    [
        pytest.param("old", {}, True, id="outdated"),
        pytest.param("new", {}, False, id="updated"),
        pytest.param("old", {"podManagementPolicy": "Parallel"}, False, id="parallel"),
        pytest.param("old", {"updateStrategy": {"rollingUpdate": {"partition": 1}}}, False, id="below-the-partition"),
    ],
)
def test_why_names_a_pod_that_its_stateful_set_does_not_replace(tmp_path, revision, spec, want):
    stored = release("StatefulSet", **spec) | {"status": {"currentRevision": "old", "updateRevision": "new"}}
    pods = changed(running("StatefulSet", "99", nodes=[""]), "metadata.labels.controller-revision-hash", revision)
    pods = changed(pods, "spec.schedulerName", "default-scheduler")
    result = Cluster(tmp_path, node_json("n1"), stored, *pods).ask("why", "pod/w-0")
    assert (result.exit_code, "earlier template" in result.stdout) == (0, want), result.output


@pytest.mark.costly
def test_an_unchanged_release_passes_on_a_lived_in_cluster(tmp_path, seed):
    """No Node takes another Pod, so any replacement would get stuck."""
    world = LivedIn(6, pods_per_node=8, seed=seed)
    nodes = changed(world.of_kind("Node"), "status.allocatable.pods", "1")
    others = [thing for thing in world.objects if thing["kind"] != "Node"]
    manifests = "\n".join(json.dumps(workload.owners(ready=0)[0]) for workload in world.workloads)
    asked = Cluster(tmp_path, *nodes, *others)
    result = asked.ask("simulate", "--update", "--exit-code", "--strict", "-o", "wide", "-f", "-", text=manifests)
    assert (result.exit_code, result.stdout.count("replaces no running Pod")) == (0, len(world.workloads)), (
        result.output
    )


async def test_the_state_keeps_no_variables_of_a_template():
    secret = {"name": "c", "env": [{"name": "TOKEN", "value": "secret"}], "args": ["secret"]}
    harness, found = await stage(*ONE, *changed([stored_set("1")], "spec.template.spec.containers", [secret])), {}
    list(take_census(harness.service.state, found))
    (stored,) = found[OwnerKey("ns", "Deployment", "w")].stored.values()
    assert stored.spec.template["spec"] == {"containers": [{"name": "c"}]}


async def test_a_fork_rolls_back():
    harness, fork = await stage(node_json("n1"), node_json("n2"), *disk(), pod_json("waits")), Fork()
    list(fork.copy_from(harness.service.state, {""}))

    def content():
        return [
            dict(part) for part in (fork.items, fork.candidates, fork.related, fork.removed, fork.occupancy.snapshot())
        ]

    before, roll_back = content(), fork.checkpoint()
    for _ in range(2):
        fork.terminate("ns/w-0")
        fork.place(fork.items["ns/waits"], "node/n2")
        fork.remove_related(next(iter(fork.related)))
        fork.delete("ns/w-0")
        fork.delete("node/n1")
        assert all(now != then for now, then in zip(content(), before, strict=True))
        list(roll_back())
        assert (content(), fork.reserved) == (before, {})

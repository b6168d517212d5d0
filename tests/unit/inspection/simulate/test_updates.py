"""An update replaces the Pods of a workload by its strategy."""

import json

import pytest

from berth.application.values import put
from berth.v1.resources_pb2 import VERDICT_CODE_NOT_JUDGED
from berth_server.api.errors import PlacementError
from berth_server.kinds.pod.model.revisions import revision_of
from testkit.cli import Cluster
from testkit.forecasting.asking import ask
from testkit.forecasting.releases import NO_DOWNTIME, RAY, quota, release, running, template
from testkit.pods import node_json, pod_json


def replica_set(image):
    return release("ReplicaSet", name="w-old", template=template("3", image))


def restarted(controller, at):
    return put(controller, ("spec", "template", "metadata", "annotations"), {"kubectl.kubernetes.io/restartedAt": at})


STATEFUL, DAEMONS = running("StatefulSet"), running("DaemonSet")
CASES = {
    # The manifest, the cluster, then whether the result fits, whether the rollout completes, and how far it gets.
    "no-capacity-for-the-surge": (release(), running(), (True, False, 0)),
    "capacity-for-the-surge": (release(cpu="1"), running(), (True, True, 2)),
    "one-unavailable": (release(strategy={"rollingUpdate": {"maxUnavailable": "50%"}}), running(), (True, True, 2)),
    "both-round-to-0": (release(strategy={"rollingUpdate": {"maxSurge": 0}}), running(), (True, True, 2)),
    "recreate": (release(strategy={"type": "Recreate"}), running(), (True, True, 2)),
    "fewer-replicas": (release(replicas=1), running(), (True, True, 1)),
    "more-replicas": (release(replicas=3, strategy={"type": "Recreate"}), running(), (False, False, 2)),
    "replicas-are-left-alone": (release(cpu="1", replicas=None), running(), (True, True, 2)),
    "unchanged": (release(), [*running(), replica_set("new")], (True, True, 2)),
    "replicas-that-wait-count": (
        release(replicas=None, strategy={"type": "Recreate"}),
        running(nodes=("n1", "n2", "")),
        (False, False, 2),
    ),
    "restarted-by-hand": (release(), [*running(), restarted(replica_set("new"), "then")], (True, True, 2)),
    "restarted-by-the-manifest": (
        restarted(release(), "now"),
        [*running(), restarted(replica_set("new"), "then")],
        (True, False, 0),
    ),
    "new-image": (release(), [*running(), replica_set("old")], (True, False, 0)),
    "quota-has-no-surge": (release(cpu="1"), [*running(), quota("pods", "2", "2")], (True, False, 0)),
    "quota-is-freed": (release(cpu="1"), [*running(), quota("requests.cpu", "7", "6")], (True, True, 2)),
    "stateful": (release("StatefulSet", "4"), STATEFUL, (True, True, 2)),
    "stateful-too-large": (release("StatefulSet", "5"), STATEFUL, (False, False, 0)),
    "partition": (
        release("StatefulSet", "5", updateStrategy={"rollingUpdate": {"partition": 2}}),
        STATEFUL,
        (True, True, 2),
    ),
    "daemons": (release("DaemonSet", "4"), DAEMONS, (True, True, 2)),
    "daemons-surge": (release("DaemonSet", updateStrategy=NO_DOWNTIME), DAEMONS, (True, False, 0)),
    "daemons-on-a-full-node": (release("DaemonSet", "4"), [*DAEMONS, pod_json(on="n2")], (False, False, 1)),
}


@pytest.mark.one_in(11)
@pytest.mark.parametrize(("manifest", "cluster", "want"), CASES.values(), ids=CASES)
async def test_rollouts(manifest, cluster, want):
    answer = await ask(manifest, cluster=cluster, update=True)
    (result,) = answer.results
    assert (result.fits, result.rollout.completes, result.rollout.updated) == want
    assert (answer.fits, result.existing, result.caveats) == (want[1], 2, [])


@pytest.mark.parametrize("kind", ["Deployment", "StatefulSet", "DaemonSet"])
@pytest.mark.parametrize("update", [False, True])
async def test_a_constraint_that_is_not_evaluated_gives_no_plain_fit(kind, update):
    gang = {"yunikorn.apache.org/task-group-name": "g"}
    manifest = put(release(kind, "1"), ("spec", "template", "metadata", "annotations"), gang)
    manifest = put(manifest, ("spec", "template", "spec", "schedulerName"), "berth")
    answer = await ask(manifest, cluster=running(kind, "1"), update=update)
    assert answer.verdict.code == VERDICT_CODE_NOT_JUDGED


@pytest.mark.costly
async def test_a_rollout_goes_on_once_another_has_freed_capacity():
    cluster = [*running(cpu="2"), *running(cpu="2", name="v")]
    answer = await ask(release(cpu="2"), release(name="v", replicas=0), cluster=cluster, update=True)
    assert answer.fits


async def test_a_new_workload_may_take_the_capacity_for_the_surge():
    answer = await ask(release(cpu="2"), release(cpu="2", name="new"), cluster=running(cpu="2"), update=True)
    assert [result.fits for result in answer.results] == [True, True]
    assert (answer.verdict.reason, answer.results[0].rollout.completes) == ("Depends", False)


@pytest.mark.one_in(3)
@pytest.mark.parametrize(
    ("manifest", "cluster", "want"),
    [
        pytest.param(release("StatefulSet", "9", updateStrategy={"type": "OnDelete"}), STATEFUL, 1, id="on-delete"),
        pytest.param(
            release(template=template("1", limits={"cpu": "2"})),
            [*running(cpu="1"), quota("limits.cpu", "6", "4")],
            1,
            id="the-old-limits-decide",
        ),
        pytest.param(
            release(template=template("1", limits={"cpu": "2"})),
            [*running(cpu="1"), quota("limits.cpu", "9", "4")],
            0,
            id="the-old-limits-do-not-matter",
        ),
    ],
)
async def test_caveats(manifest, cluster, want):
    answer = await ask(manifest, cluster=cluster, update=True)
    assert (answer.fits, len(answer.results[0].caveats)) == (True, want)


@pytest.mark.parametrize(
    ("kind", "field", "rolling"),
    [
        ("Deployment", "strategy", {"maxSurge": 0, "maxUnavailable": "0%"}),
        ("Deployment", "strategy", {"maxUnavailable": "one"}),
        ("DaemonSet", "updateStrategy", {"maxSurge": 1}),
    ],
)
async def test_an_invalid_strategy(kind, field, rolling):
    with pytest.raises(PlacementError, match=rf"spec\.{field}\.rollingUpdate\.maxUnavailable"):
        await ask(release(kind, **{field: {"rollingUpdate": rolling}}), update=True)


@pytest.mark.one_in(3)
@pytest.mark.parametrize(
    ("manifest", "flags", "want"),
    [
        (
            release(),
            [],
            ("(2 of 2 Pods), but 1 rollout would get stuck\nThe upgrade would fail: Deployment ns/w gets stuck", 3),
        ),
        (release(), ["--count", "1"], ("(0 of 1 Pod)", 3)),
        (
            release(),
            ["--update"],
            ("(2 of 2 Pods), but 1 rollout would get stuck\nThe upgrade would fail: Deployment ns/w gets stuck", 3),
        ),
        (release(), ["--update", "--add", "nodes=auto"], ("(2 of 2 Pods); add 1 like n1", 0)),
        (RAY, ["--update"], ("(1 of 1 Pod), 1 with caveats", 0)),
        (
            release(cpu="1", name="misspelled"),
            ["--update", "--strict"],
            ("(2 of 2 Pods); no running Pods were found for 1 workload, which counts as new", 0),
        ),
        (release(cpu="1", name="another"), [], ("(2 of 2 Pods)", 0)),
    ],
)
def test_the_verdict(tmp_path, manifest, flags, want):
    cluster = Cluster(tmp_path, node_json("n1", cpu="4"), node_json("n2", cpu="4"), *running(manifest["kind"]))
    result = cluster.ask("simulate", "-f", "-", "--exit-code", *flags, text=json.dumps(manifest))
    assert (result.stdout.rstrip().rpartition("workload fits ")[2], result.exit_code) == want


@pytest.mark.parametrize(
    ("manifest", "has_rollout"),
    [
        pytest.param(release(cpu="90"), True, id="a running Deployment"),
        pytest.param(release(cpu="90", name="new"), False, id="a new Deployment"),
        pytest.param(pod_json("bare", cpu="90"), False, id="a Pod"),
    ],
)
def test_only_a_running_workload_has_a_rollout_that_gets_stuck(tmp_path, manifest, has_rollout):
    cluster = Cluster(tmp_path, node_json("n1", cpu="9"), node_json("n2", cpu="9"), *running())
    result = cluster.ask("simulate", "-f", "-", "--update", "--exit-code", text=json.dumps(manifest))
    assert ("The rollout gets stuck" in result.stdout, result.exit_code) == (has_rollout, 3)


def test_an_update_says_which_workload_is_new(tmp_path):
    cluster = Cluster(tmp_path, node_json("n1", cpu="9"), node_json("n2", cpu="9"), *running(), pod_json("waits"))
    text = json.dumps(release(cpu="1")) + json.dumps(release(cpu="1", name="new"))
    assert "Deployment ns/new (new)" in cluster.ask("simulate", "-f", "-", "--update", text=text).stdout
    shown = cluster.ask("simulate", "pod/waits", "-f", "-", "--update", "-o", "wide", text=text).stdout
    before, _, after = shown.partition("Deployment ns/new:")
    assert "counts as new" not in before
    assert "  No running Pods of it were found, so it counts as new\n" in after


@pytest.mark.parametrize(
    ("container", "spec", "want_same"),
    [
        ({"imagePullPolicy": "Always", "env": [], "resources": {"requests": {"cpu": "1000m"}}}, {}, True),
        ({}, {"restartPolicy": "Always", "dnsPolicy": "ClusterFirst", "securityContext": {}}, True),
        ({"imagePullPolicy": "IfNotPresent"}, {}, False),
        ({"restartPolicy": "Always"}, {}, False),
        ({"args": [""]}, {}, False),
        ({}, {"terminationGracePeriodSeconds": 0}, False),
        ({}, {"nodeSelector": {}}, True),
        ({}, {"nodeSelector": {"node-role.kubernetes.io/gpu": ""}}, False),
        ({}, {"nodeSelector": {"protocol": "TCP"}}, False),
    ],
)
def test_a_revision_ignores_only_defaults(container, spec, want_same):
    other = template("1")
    other["spec"] = {"containers": [other["spec"]["containers"][0] | container], **spec}
    assert (revision_of(other) == revision_of(template("1"))) == want_same


@pytest.mark.parametrize(
    ("written", "stored"),
    [
        ({"sizeLimit": "1024Mi"}, {"sizeLimit": "1Gi"}),
        ({"divisor": 1}, {"divisor": "1"}),
        ({}, {"divisor": "0"}),
        ({"requests": {"cpu": 0.0001}}, {"requests": {"cpu": "1m"}}),
        ({"periodSeconds": 0, "hostPort": 0}, {"periodSeconds": 10}),
        ({"reference": "model:1"}, {"reference": "model:1", "pullPolicy": "IfNotPresent"}),
        ({"volumeClaimTemplate": {}}, {"volumeClaimTemplate": {"metadata": {"creationTimestamp": None}}}),
    ],
    ids=str,
)
def test_a_revision_ignores_how_the_api_server_spells_a_value(written, stored):
    assert revision_of({"spec": {"field": written}}) == revision_of({"spec": {"field": stored}}, is_stored=True)


def test_a_revision_keeps_the_labels_of_a_selector():
    def avoiding(labels):
        spread = {"topologyKey": "zone", "labelSelector": {"matchLabels": labels}}
        return revision_of(put(template("1"), ("spec", "topologySpreadConstraints"), [spread]))

    assert avoiding({"app": "w"}) != avoiding({"app": "w", "canary": ""})

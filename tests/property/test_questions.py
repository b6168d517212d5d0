"""From a kubeconfig, `berth why` lists only what it needs, and answers as it would with the whole cluster."""

import asyncio
import json
import re
from contextlib import nullcontext
from email.utils import format_datetime
from random import Random

import pytest

from berth.application.values import put
from berth_server.app.embedded import kubernetes
from berth_server.app.embedded.question import Question
from berth_server.kube.client.exchange import Response
from berth_server.objects.timestamps import instant
from testkit.builders import NOW, runtime_pod
from testkit.cli import Cluster, berth
from testkit.explaining.controllers import SET, daemon_set
from testkit.explaining.failing_pods import LOST, PODS
from testkit.explaining.troubles import disk_json, owned_by, revision_with_disk
from testkit.forecasting.new_workloads import SYSTEM_CLASS
from testkit.forecasting.releases import release
from testkit.groups.group_objects import member_pod, member_run, pod_group, stage
from testkit.objects.devices import device_claim, device_class, device_slice, uses
from testkit.objects.volumes import mounts, waiting_claim
from testkit.pods import class_json, node_json, pod_json
from testkit.property.verdict_worlds import random_world
from testkit.sampling import sampled

OPTIONAL = {"Run", "Job", "PersistentVolume", "ResourceSlice"}


class ApiServer:
    """Stands in for a Connection. It serves the objects of a harness, and notes which kinds are listed whole."""

    server, context = "https://cluster.invalid", "test"

    def __init__(self, harness):
        self.listed = set()
        self._objects = harness.api._objects
        self._apis = {followed.api.path(): followed.api for followed in harness.kinds.followed.values()}

    async def request(self, _method, path, params=None, **_):
        root, is_local, plural = path.partition("/namespaces/ns")
        if api := self._apis.get(root + plural):
            items = [json.loads(stored.json) for stored in self._objects.get(api.name, {}).values()]
            items = [item for item in items if not is_local or item["metadata"]["namespace"] == "ns"]
            if selector := params.get("fieldSelector"):
                part, field, value = re.split("[.=]", selector, maxsplit=2)
                items = [item for item in items if item[part].get(field, "") == value]
            elif not is_local:
                self.listed.add(api.name)
            body = {"metadata": {"resourceVersion": "1"}, "items": items}
        else:
            served = [{"name": api.plural} for api in self._apis.values() if api.root == path]
            body = {"minor": "38", "resources": served}
        return Response(200, json.dumps(body).encode(), date=format_datetime(instant(NOW)))


class RoutingApiServer(ApiServer):
    """Also serves the chart's routing policy, whose annotation has the installed Berth's configuration."""

    def __init__(self, harness, config):
        super().__init__(harness)
        policy = {"metadata": {"annotations": {"berth.dev/config": json.dumps(config)}}}
        self._policies = json.dumps({"metadata": {"resourceVersion": "1"}, "items": [policy]}).encode()
        self._apis[kubernetes.POLICIES.path()] = kubernetes.POLICIES

    async def request(self, method, path, **options):
        if path == kubernetes.POLICIES.path():
            return Response(200, self._policies)
        return await super().request(method, path, **options)


def without_versions(data):
    """Drop what counts the changes of the state, and what is new in each process."""
    if isinstance(data, dict):
        return {key: without_versions(value) for key, value in data.items() if key != "snapshot"}
    return [without_versions(value) for value in data] if isinstance(data, list) else data


@pytest.fixture
def kubeconfig(tmp_path):
    kubeconfig = tmp_path / "kubeconfig"
    clusters = [{"name": "test", "cluster": {"server": ApiServer.server}}]
    contexts = [{"name": "test", "context": {"cluster": "test"}}]
    kubeconfig.write_text(json.dumps({"current-context": "test", "clusters": clusters, "contexts": contexts}))
    return kubeconfig


@pytest.fixture
def ask(monkeypatch, kubeconfig):
    """Return a function that checks the answer against the whole cluster's, and returns what it listed."""

    def answer(harness, name):
        server = ApiServer(harness)
        monkeypatch.setattr(kubernetes, "RetryingConnection", lambda *_, **__: nullcontext(server))
        result = berth("why", *name.split(), "-n", "ns", "--kubeconfig", str(kubeconfig), "-o", "json")
        return (result.exit_code, result.stderr, without_versions(json.loads(result.stdout or "{}"))), server.listed

    def checked(harness, name, among=OPTIONAL):
        got, listed = answer(harness, name)
        with monkeypatch.context() as whole:
            whole.setattr(Question, "of", lambda _, namespace: Question(["causes"], namespace, ()))
            want, everything = answer(harness, name)
        assert everything >= OPTIONAL, want
        assert got == want
        assert got[0] == ("missing" in name), got
        return listed & among

    return checked


def owned(thing, kind):
    reference = {"apiVersion": "apps/v1", "kind": kind, "name": thing["metadata"]["name"], "controller": True}
    thing["metadata"]["ownerReferences"] = [reference]
    return thing


def others():
    runtime = runtime_pod("runtime")
    user = {"on": "n", "volumes": mounts("data")}
    return {
        "nothing": ([], set()),
        "a running Pod with a volume": ([pod_json("b", priority=10, **user)], set()),
        "a waiting Pod with a volume": ([pod_json("b", volumes=mounts("data"))], {"PersistentVolume"}),
        "a DaemonSet with a device": (
            [owned(pod_json("b", on="n", priority=10, resourceClaims=uses("gpu")), "DaemonSet")],
            {"ResourceSlice"},
        ),
        "a victim with a volume": ([pod_json("b", **user)], {"PersistentVolume"}),
        "a victim in a group with a Run": (
            [pod_group(disruptionMode={"all": {}}), member_pod("b", on="n"), runtime, member_run("r", on=runtime)],
            {"Run"},
        ),
    }


def cluster_with(*things):
    related = [class_json(), waiting_claim("data"), device_class(), device_slice("n"), device_claim("gpu")]
    return asyncio.run(stage(node_json("n", cpu="2"), *related, *things))


@pytest.mark.one_in(3)
@pytest.mark.parametrize(("things", "want_listed"), others().values(), ids=others())
def test_the_pods_that_an_answer_evaluates_decide_what_is_listed(ask, things, want_listed):
    assert ask(cluster_with(pod_json("a", cpu="2", priority=10), *things), "pod/a") == want_listed


@pytest.mark.parametrize("name", ["pod/member", "member", "g", ""])
def test_a_waiting_group_gets_the_whole_cluster(ask, name):
    assert ask(cluster_with(pod_group("g"), member_pod("member")), name) == OPTIONAL


@pytest.mark.parametrize("command", ["why pod/member", "simulate -f -"])
@pytest.mark.parametrize(
    ("installed", "is_stuck"),
    [({"groups": {"podGroup": "off"}}, True), ({"groups": {"podGroup": "v1beta1"}}, False), ({}, False)],
    ids=["off", "on", "not stated"],
)
def test_a_snapshot_ignores_the_pod_groups_that_the_installed_berth_ignores(
    monkeypatch, kubeconfig, command, installed, is_stuck
):
    pods = {"mode": "schedule", "runtimePods": True, "routing": {"enabled": True}}
    server = RoutingApiServer(
        cluster_with(pod_group("g", 1), member_pod("member")), installed | {"kinds": {"pod": pods}}
    )
    monkeypatch.setattr(kubernetes, "RetryingConnection", lambda *_, **__: nullcontext(server))
    template = {"spec": {"containers": [{"name": "main", "image": "main"}]}}  # the policy routes it
    spec = {"scheduling": {"schedulingPolicy": {"gang": {}}}, "template": template}
    job = {"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": "j"}, "spec": spec}

    result = berth(*command.split(), "-n", "ns", "--kubeconfig", str(kubeconfig), text=json.dumps(job))

    assert ("does not watch" in result.stdout) == is_stuck, result.output
    assert bool(re.search(r": fits|group fits", result.stdout)) != is_stuck, result.output


@pytest.mark.one_in(5)
@pytest.mark.parametrize("name", ["pod/p", "p", "sts/web", "web", "", "pod/missing", "missing", "sts/missing"])
@pytest.mark.parametrize("trouble", ["crash-loop", "lost-node"])
def test_one_namespace_is_enough_unless_a_pod_in_question_has_no_node(ask, name, trouble):
    cluster = cluster_with(
        node_json(), LOST, SET, PODS[trouble][0], pod_json("waits", namespace="ns" if name else "far")
    )
    assert ask(cluster, name, among=set(cluster.kinds.followed)) == set()


@pytest.mark.parametrize("name", ["pod/p", "ds/web"], ids=["node-gone", "daemon-set"])
def test_some_answers_need_all_nodes_but_no_other_namespace(ask, name):
    cluster = cluster_with(PODS["unknown-phase"][0], daemon_set(nodeSelector={"a": "b"}))
    assert ask(cluster, name, among=set(cluster.kinds.followed)) == {"Node"}


@pytest.mark.parametrize(("old_node", "want"), [("n1", {"PersistentVolume"}), ("n2", set())], ids=["held", "same-node"])
def test_the_volumes_are_read_if_a_pod_on_another_node_may_hold_one(ask, old_node, want):
    pods = [*revision_with_disk(1, [old_node]), *revision_with_disk(2, ["n2"], phase="Pending")]
    cluster = asyncio.run(stage(node_json("n1"), node_json("n2"), *disk_json(), *pods))
    assert ask(cluster, "pod/v2-0", among={"PersistentVolume"}) == want


def test_a_custom_resource_gets_the_cluster_for_a_pod_that_does_not_name_it(ask):
    assert ask(cluster_with(owned_by(pod_json("a", cpu="3"), "RayCluster/x-b7k2q")), "rayjob/x") == OPTIONAL


async def thinned(rng):
    """Return a random world and a pending Pod. Most others are gone, or they would need every resource."""
    world = await random_world(rng)
    asked = rng.choice(world.pending)
    things = [json.loads(stored.json) for kind in world.harness.api._objects.values() for stored in kind.values()]
    kept = []
    for thing in things:
        is_pod = thing["kind"] == "Pod"
        if is_pod and "nodeName" in thing["spec"]:
            thing["spec"]["schedulerName"] = rng.choice(["berth", "default-scheduler"])
            kept.append(owned(thing, rng.choice(["StatefulSet"] * 4 + ["ReplicaSet", "DaemonSet"])))
        elif not is_pod or thing["metadata"]["name"] == asked["metadata"]["name"] or rng.random() < 0.2:
            kept.append(thing)
    return await stage(*kept), f"pod/{asked['metadata']['name']}"


@pytest.mark.costly
@pytest.mark.parametrize("batch", sampled(range(12)))
def test_random_worlds(ask, seed, batch):
    listed = [ask(*asyncio.run(thinned(Random(f"{seed} {batch} {number}")))) for number in range(8)]
    assert any(kinds != OPTIONAL for kinds in listed)


def database(**claim):
    spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}, **claim}
    return release("StatefulSet", cpu="1", volumeClaimTemplates=[{"metadata": {"name": "data"}, "spec": spec}])


@pytest.mark.parametrize("is_live", [True, False], ids=["live", "files"])
@pytest.mark.parametrize(
    "manifest",
    [
        pytest.param(put(release(cpu="1"), ("spec", "template", "spec", "runtimeClassName"), "x"), id="runtime-class"),
        pytest.param(database(storageClassName="fast"), id="storage-class"),
        pytest.param(database(), id="no-default-class"),
    ],
)
def test_a_missing_class_is_a_no_unless_files_may_have_left_it_out(
    monkeypatch, kubeconfig, tmp_path, manifest, is_live
):
    system_class = {"apiVersion": "scheduling.k8s.io/v1", **SYSTEM_CLASS}
    server = ApiServer(asyncio.run(stage(node_json(), system_class)))
    monkeypatch.setattr(kubernetes, "RetryingConnection", lambda *_, **__: nullcontext(server))
    files = Cluster(tmp_path, node_json(), system_class).path
    source = ("--kubeconfig", str(kubeconfig)) if is_live else ("--cluster", str(files))

    result = berth("simulate", "-f", "-", "--count", "1", "-n", "ns", *source, text=json.dumps(manifest))

    assert (result.exit_code, "class" in result.stdout.lower() or "volume" in result.stdout.lower()) == (
        3 if is_live else 0,
        True,
    ), result.output

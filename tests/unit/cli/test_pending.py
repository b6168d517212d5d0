"""Why anything is Pending: causes, workloads, names without a kind, and what the answers name."""

import json
import re

import pytest

import berth
from berth.embedded import serving
from testkit.builders import run, runtime_pod
from testkit.cli import Cluster
from testkit.groups.group_objects import pod_group
from testkit.pods import node_json, pod_json

OTHER = "default-scheduler"
GPU = [{"key": "gpu", "value": "yes", "effect": "NoSchedule"}]
HOST = "kubernetes.io/hostname"
REQUIRED = "requiredDuringSchedulingIgnoredDuringExecution"
TOO_LARGE = "insufficient cpu, even on an empty Node"
DB = [{"topologyKey": HOST, "labelSelector": {"matchLabels": {"app": "db"}}}]


def waiting(name, cpu="1", **spec):
    return pod_json(name, cpu=cpu, scheduler=OTHER, **spec)


def node_affinity(*terms):
    rules = [[{"key": key, "operator": operator, "values": values} for key, operator, values in each] for each in terms]
    return {"nodeAffinity": {REQUIRED: {"nodeSelectorTerms": [{"matchExpressions": each} for each in rules]}}}


def ports(*numbers):
    return [{"name": "a", "image": "a", "ports": [{"containerPort": 1, "hostPort": each} for each in numbers]}]


def spread(key):
    selector = {"matchLabels": {"app": "db"}}
    return [
        {
            "topologyKey": key,
            "maxSkew": 1,
            "minDomains": 9,
            "whenUnsatisfiable": "DoNotSchedule",
            "labelSelector": selector,
        }
    ]


def causes(cluster, *arguments):
    answer = json.loads(cluster.ask("why", *arguments, "-o", "json").stdout)
    return [(each["summary"], [item["name"] for item in each["items"]]) for each in answer.get("causes", ())]


@pytest.mark.one_in(3)
@pytest.mark.parametrize(
    ("spec", "want"),
    [
        pytest.param({"nodeSelector": {"a": "1", "disk": "ssd"}}, "no Node has disk=ssd", id="label"),
        pytest.param({"nodeSelector": {"a": "I"}}, "no Node has a=I (Nodes have 1)", id="label-value"),
        pytest.param(
            {"nodeSelector": {"a": "1", "b": "2"}},
            "no Node meets all conditions of the node selector and affinity",
            id="labels-on-different-nodes",
        ),
        pytest.param(
            {"affinity": node_affinity([("x", "Exists", []), ("y", "Exists", [])], [("a", "Gt", ["3"])])},
            "no Node has a>3 (Nodes have 1)",
            id="nearest-term",
        ),
        pytest.param({"containers": ports(79, 80)}, "host port 80/TCP is in use", id="port"),
        pytest.param(
            {"topologySpreadConstraints": spread("zone")},
            "no suitable Node has the topology label zone",
            id="topology-key",
        ),
        pytest.param(
            {"topologySpreadConstraints": spread(HOST), "labels": {"app": "db"}},
            f"topology spread would exceed maxSkew 1 over {HOST}",
            id="skew",
        ),
        pytest.param(
            {"affinity": {"podAntiAffinity": {REQUIRED: DB}}},
            "anti-affinity: must avoid a Pod with app=db on the same Node",
            id="anti-affinity",
        ),
        pytest.param({"cpu": "9"}, TOO_LARGE, id="resource"),
        pytest.param({"gates": ["kueue"]}, "held by the scheduling gate kueue", id="gate"),
        pytest.param({}, "fits, but default-scheduler has not placed it", id="fits"),
        pytest.param({"on": "n1", "phase": "Pending"}, "bound, but not started by the kubelet", id="bound"),
    ],
)
def test_the_cause_names_what_is_at_fault(tmp_path, spec, want):
    nodes = [node_json("n1", labels={"a": "1"}), node_json("n2", labels={"b": "2"})]
    running = [pod_json(f"db-{on}", on=on, labels={"app": "db"}, containers=ports(80)) for on in ("n1", "n2")]
    assert causes(Cluster(tmp_path, *nodes, *running, waiting("p", **spec))) == [(want, ["p"])]


@pytest.mark.parametrize(
    ("nodes", "want"),
    [
        pytest.param(
            [node_json("big", cpu="3", taints=GPU), node_json("small", cpu="1", labels={"a": "1"})],
            ("small", ["InsufficientCPU"]),
            id="fewest-filters",
        ),
        pytest.param(
            [node_json("other", cpu="8"), node_json("selected", cpu="8", labels={"a": "1"}, taints=GPU)],
            ("selected", ["UntoleratedTaint"]),
            id="a-selected-node-wins-a-tie",
        ),
        pytest.param(
            [node_json("a", cpu="1", taints=GPU), node_json("b", cpu="3", taints=GPU)],
            ("b", ["UntoleratedTaint", "NodeAffinity", "InsufficientCPU"]),
            id="smallest-shortage-behind-other-filters",
        ),
    ],
)
def test_the_nearest_node_counts_all_filters(tmp_path, nodes, want):
    cluster = Cluster(tmp_path, *nodes, waiting("p", "4", nodeSelector={"a": "1"}))
    nearest = json.loads(cluster.ask("why", "p", "-o", "json").stdout)["nearest"]
    assert (nearest["candidate"]["name"], [each["reason"] for each in nearest["reasons"]]) == want


def test_items_are_grouped_by_cause(tmp_path):
    pods = [waiting("a", "3"), waiting("b", "4"), waiting("c", "5", namespace="far"), waiting("d", gates=["g"])]
    ended = [waiting("gone", "9", terminating=True), waiting("failed", "9", phase="Failed")]
    result = Cluster(tmp_path, node_json(), *pods, *ended).ask("why", "-A", "--exit-code")
    pending, _, others = result.stdout.partition("\n2 Pods not ready, 2 causes\n")
    assert re.findall("It .* without a Node", others) == ["It is terminating without a Node", "It ended without a Node"]
    assert pending.splitlines() == [
        "4 Pods Pending, 2 causes",
        "",
        f"3 Pods: {TOO_LARGE}",
        "  far: pod/c",
        "  ns: pod/a, pod/b",
        "  For example, pod/c:",
        "    It requests 5 cpu, more than the only Node could hold even when empty.",
        "    n1 is the largest, with 2 cpu.",
        "    It would fit on n1 with requests of at most 2 cpu per Pod.",
        "",
        "1 Pod: held by the scheduling gate g",
        "  ns: pod/d",
        "  No scheduler tries it until spec.schedulingGates is empty.",
    ]
    assert result.exit_code == 3


def test_the_namespace_and_labels_select(tmp_path):
    pods = [waiting("a", "3", labels={"app": "x"}), waiting("b", "3"), waiting("c", "3", namespace="far")]
    cluster = Cluster(tmp_path, node_json(), *pods)
    assert causes(cluster) == [(TOO_LARGE, ["a", "b"])]
    assert causes(cluster, "-l", "app=x") == [(TOO_LARGE, ["a"])]
    result = cluster.ask("why", "-l", "app=y", "--exit-code")
    assert (result.stdout, result.exit_code) == ("There are no Pods or Runs with these labels in namespace ns.\n", 0)


def test_members_that_fit_alone_get_the_cause_of_their_group(tmp_path):
    members = [pod_json(name, cpu="2", schedulingGroup={"podGroupName": "g"}) for name in "ab"]
    ((summary, names),) = causes(Cluster(tmp_path, node_json(), pod_group("g", 2), *members))
    assert (summary, names) == ("group ns/g: lacks 1 member: needs 4 cpu, has 2 free", ["a", "b"])


@pytest.mark.costly
@pytest.mark.parametrize("scheduler", ["berth", OTHER])
def test_a_member_does_not_get_the_remedy_of_a_lone_pod(tmp_path, scheduler):
    members = [pod_json(name, cpu="3", scheduler=scheduler, schedulingGroup={"podGroupName": "g"}) for name in "ab"]
    cluster = Cluster(tmp_path, node_json(), pod_group("g", 2), *members)
    want = "would fit with requests of at most 1 cpu per Pod."
    assert cluster.ask("why", "-A").stdout.splitlines()[-1] == f"    Its group {want}"
    for subject in ("pod/a", "group/g"):
        assert f"The group {want}" in cluster.ask("why", subject).stdout
        assert json.loads(cluster.ask("why", subject, "-o", "json").stdout)["remedies"][0]["requests"] == {
            "cpu": "1000"
        }


@pytest.mark.parametrize(
    ("name", "want"),
    [("both", "Run ns/both"), ("only-pod", "pod/only-pod is Pending"), ("g", "PodGroup ns/g")],
)
def test_a_name_without_a_kind(tmp_path, name, want):
    things = [run("both"), runtime_pod("p1"), waiting("both", uid="other"), waiting("only-pod"), pod_group("g")]
    assert want in Cluster(tmp_path, node_json(), *things).ask("why", name).stdout


def test_the_gate_of_another_schedulers_pod_is_named(tmp_path):
    said = Cluster(tmp_path, node_json(), waiting("p", gates=["kueue"])).ask("why", "p").stdout
    assert "it is held by the scheduling gate kueue." in said


def test_get_pending_and_top_include_other_schedulers(tmp_path):
    pods = [pod_json("ours"), pod_json("gated", gates=["g"]), waiting("stuck", "3"), pod_json("runs", on="n1")]
    cluster = Cluster(tmp_path, node_json(), *pods)
    assert [" ".join(line.split()) for line in cluster.ask("get", "pending", "--no-headers").stdout.splitlines()] == [
        "pod/ours ACTIVE 1 0 - - 0 -",
        "pod/gated NOT_QUEUED - - - - 0 held by the scheduling gate g",
        "pod/stuck OTHER_SCHEDULER - - - - 0 0/1 nodes: 1 Insufficient cpu",
    ]
    assert "1 InsufficientCPU pod/stuck" in " ".join(cluster.ask("top").stdout.split())


@pytest.mark.parametrize("size", [1, 2, 3, 5, 6])
async def test_pages_continue_from_the_queue_into_the_other_items(tmp_path, size):
    cluster = Cluster(tmp_path, node_json(), *map(pod_json, "ab"), *map(waiting, "cde"))
    names, token = [], ""
    async with serving(str(cluster.path)) as target, berth.Client(target) as client:
        while not names or token:
            page = await client.list_pending(page_size=size, page_token=token, include_unqueued=True)
            names, token = [*names, *(each.item.name for each in page.items)], page.next_page_token
        assert len((await client.list_pending()).items) == 2
    assert names == list("abcde")


@pytest.mark.one_in(3)
@pytest.mark.parametrize(
    ("asked", "kind", "name", "labels"),
    [
        ("deploy/web", "ReplicaSet", "web-5d9", {"pod-template-hash": "5d9"}),
        ("deployment.apps/web", "ReplicaSet", "web-5d9", {"pod-template-hash": "5d9"}),
        ("rs/web-5d9", "ReplicaSet", "web-5d9", {"pod-template-hash": "5d9"}),
        ("cronjob/report", "Job", "report-29000000", {}),
        ("jobset/train", "Job", "train-workers-0", {"jobset.sigs.k8s.io/jobset-name": "train"}),
        ("Widget/w", "Widget", "w", {}),
    ],
)
def test_a_workload_selects_its_pods(tmp_path, asked, kind, name, labels):
    owned = waiting("owned", "3", labels=labels)
    owned["metadata"]["ownerReferences"] = [{"kind": kind, "name": name, "controller": True}]
    cluster = Cluster(tmp_path, node_json(), owned, waiting("other", "3"))
    assert causes(cluster, asked) == [(TOO_LARGE, ["owned"])]
    assert "there are no Pods of" in cluster.ask("why", f"{asked}-2").stderr


@pytest.mark.parametrize(
    ("pods", "flags", "want_kinds", "want_remedy"),
    [
        pytest.param([waiting("large", "64")], ["-A"], ["Pod", "Runs"], False, id="all namespaces"),
        pytest.param([waiting("large", "64")], [], ["Pod", "Runs"], True, id="one namespace"),
        pytest.param([], ["-A"], ["Runs"], True, id="only Runs"),
    ],
)
def test_runs_do_not_bury_pods(tmp_path, pods, flags, want_kinds, want_remedy):
    text = Cluster(tmp_path, node_json(), run("a"), run("b"), *pods).ask("why", *flags).stdout
    assert re.findall(r"^\d (Pod|Runs)[,:]", text, re.MULTILINE) == want_kinds
    assert "run/a, run/b" in text
    assert ("- 1 more Runtime Pod" in text) == want_remedy
    assert ("For the remedies of Runs" in text) != want_remedy

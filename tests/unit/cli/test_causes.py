"""Causes that a cluster in a file shows: which Nodes count, whole requests, and what waits without being Pending."""

import json

import pytest

from testkit.cli import Cluster
from testkit.explaining.controllers import controller
from testkit.explaining.remedies import CONTROL_PLANE
from testkit.groups.declared_gangs import COSCHEDULING, VOLCANO
from testkit.groups.group_objects import pod_group
from testkit.pods import node_json, pod_json

CONTROL = node_json("control", cpu="64", taints=[CONTROL_PLANE])
FULL = [node_json("n1"), pod_json("old", cpu="2", on="n1")]
REFUSAL = {"type": "ReplicaFailure", "status": "True", "message": "exceeded quota: compute"}


def tainted(key, effect="NoSchedule", **more):
    return node_json("n1", taints=[{"key": key, "effect": effect, **more}])


def replica(name, **spec):
    pod = pod_json(name, **spec)
    pod["metadata"]["ownerReferences"] = [{"kind": "Job", "name": "web", "controller": True}]
    return pod


def starting(field, *states):
    statuses = [{"name": f"c{number}", "state": state} for number, state in enumerate(states)]
    return pod_json("p", on="n1", phase="Pending", status={field: statuses})


@pytest.mark.one_in(3)
@pytest.mark.parametrize(
    ("objects", "want_reason", "want_kinds"),
    [
        pytest.param([tainted("team", value="1")], "UntoleratedTaint", ["TOLERATION"], id="dedicated"),
        pytest.param(
            [tainted("node.kubernetes.io/unreachable", "NoExecute")],
            "NodeUnhealthy",
            ["REPAIR", "ADD"],
            id="unreachable",
        ),
        pytest.param(
            [tainted("node.kubernetes.io/memory-pressure")], "NodeUnhealthy", ["REPAIR", "ADD"], id="pressure"
        ),
        pytest.param(
            [tainted("node.kubernetes.io/unschedulable")], "NodeUnschedulable", ["UNCORDON", "ADD"], id="cordon"
        ),
        pytest.param([tainted("ToBeDeletedByClusterAutoscaler")], "NodeInTransition", ["ADD"], id="scale-down"),
        pytest.param([tainted("node.cilium.io/agent-not-ready")], "NodeInTransition", ["ADD"], id="starting"),
        pytest.param([tainted("CriticalAddonsOnly")], "ControlPlaneOnly", [], id="system-pool"),
        pytest.param(FULL, "InsufficientCapacity", ["ADD"], id="full"),
    ],
)
def test_only_a_dedicated_taint_is_to_be_tolerated(tmp_path, objects, want_reason, want_kinds):
    answer = json.loads(Cluster(tmp_path, CONTROL, *objects, pod_json("p")).ask("why", "pod/p", "-o", "json").stdout)
    kinds = [remedy["kind"].removeprefix("REMEDY_KIND_") for remedy in answer.get("remedies", ())]
    assert (answer["cause"]["reason"], kinds) == (want_reason, want_kinds)
    assert len(answer.get("wouldFitIf", ())) == len(kinds)


@pytest.mark.parametrize(
    ("key", "value", "want"), [("arch", "arm64", False), ("os", "windows", False), ("arch", "x86_64", True)]
)
def test_another_platform_is_no_remedy(tmp_path, key, value, want):
    node = node_json(labels={"kubernetes.io/os": "linux", "kubernetes.io/arch": "amd64"})
    cluster = Cluster(tmp_path, node, pod_json("p", nodeSelector={f"kubernetes.io/{key}": value}))
    assert ("in place of" in cluster.ask("why", "pod/p").stdout) == want


def test_a_toleration_is_valid_yaml_on_the_page_too(tmp_path):
    cluster = Cluster(tmp_path, tainted("team", value="true"), pod_json("p"))
    assert '\n  {key: team, operator: Equal, value: "true", effect: NoSchedule}\n' in cluster.ask("why", "pod/p").stdout
    page = cluster.ask("explain", "pod/p", "--html").stdout
    assert "pod/p is Pending: it does not tolerate the taint of the only Node." in page
    assert "<code>{key: team, operator: Equal" in page


@pytest.mark.parametrize("subject", ["pod/a", "job/web", "-A"])
def test_a_remedy_is_for_all_replicas(tmp_path, subject):
    """The terminating Pod makes room for only two of the five."""
    cluster = Cluster(
        tmp_path, node_json(), pod_json("old", cpu="2", on="n1", terminating=True), *map(replica, "abcde")
    )
    text = cluster.ask("why", subject).stdout
    assert "All 5 Pods would fit with 3 more Nodes like n1." in text
    assert "terminating Pod" not in text


def test_a_remedy_names_its_workload_among_several(tmp_path):
    text = Cluster(tmp_path, *FULL, *map(replica, "ab"), pod_json("c")).ask("why").stdout
    assert "3 Pods Pending" in text
    assert "The 2 Pods of job/web would fit with 1 more Node like n1." in text


def test_a_manifest_gets_a_remedy_for_all_replicas(tmp_path):
    template = {"metadata": {"labels": {"app": "web"}}, "spec": pod_json()["spec"]}
    manifest = controller("Deployment", {"replicas": 9, "template": template}, {})
    lines = Cluster(tmp_path, CONTROL, node_json()).ask("why", "-f", "-", text=json.dumps(manifest)).stdout.splitlines()
    assert "2 of 9 fit; the next does not: it needs 1 cpu" in lines[0]
    assert lines[-3:-1] == [
        "All 9 Pods would fit with 4 more Nodes like n1.",
        "Or with requests of at most 222m cpu per Pod.",
    ]


@pytest.mark.parametrize(
    ("requests", "spec", "want"),
    [
        pytest.param({"cpu": "3"}, {"overhead": {"cpu": "250m"}}, "416m cpu", id="overhead"),
        pytest.param({"cpu": "1m", "hugepages-2Mi": "12Mi"}, {}, "2Mi hugepages-2Mi", id="whole-pages"),
    ],
)
def test_lower_requests_can_be_written_into_the_manifest(tmp_path, requests, spec, want):
    node = node_json()
    node["status"]["allocatable"]["hugepages-2Mi"] = "10Mi"
    pods = [replica(name, **spec) for name in "abc"]
    for pod in pods:
        pod["spec"]["containers"][0]["resources"] = {"requests": requests}
    assert f"requests of at most {want} per Pod" in Cluster(tmp_path, node, *pods).ask("why", "job/web").stdout


@pytest.mark.parametrize("source", [COSCHEDULING, VOLCANO], ids=lambda source: source.name)
@pytest.mark.parametrize("has_other_groups", [False, True])
def test_a_dump_may_lack_the_groups_of_other_projects(tmp_path, source, has_other_groups):
    others = source.groups("other", 1) * has_other_groups
    result = Cluster(tmp_path, node_json(), source.join(pod_json("p"), "g", 2), *others).ask("why", "pod/p")
    advice = f"add `podgroups.{source.api_version.partition('/')[0]}` to kubectl get"
    assert "does not exist" in result.stdout
    assert (advice in result.stderr) != has_other_groups


@pytest.mark.parametrize("is_group_stored", [True, False])
def test_the_manifest_of_a_gang_gets_its_cause_and_remedy(tmp_path, is_group_stored):
    group, member = pod_group("g", 1), pod_json("p", schedulingGroup={"podGroupName": "g"})
    cluster = Cluster(tmp_path, CONTROL, tainted("team"), *[group] * is_group_stored)
    text = "".join(map(json.dumps, [member] if is_group_stored else [group, member]))
    lines = cluster.ask("why", "-f", "-", text=text).stdout.splitlines()
    assert lines[0].startswith("A member does not fit: it does not tolerate the taint")
    assert "The group would fit on n1 with this toleration:" in lines
    assert {"cause", "remedies"} <= set(json.loads(cluster.ask("why", "-f", "-", "-o", "json", text=text).stdout))


@pytest.mark.parametrize(
    ("pod", "want"),
    [
        pytest.param(
            starting(
                "initContainerStatuses", {"running": {}}, {"running": {}}, {"waiting": {"reason": "PodInitializing"}}
            ),
            "its init container c1 has not finished",
            id="init-after-a-sidecar",
        ),
        pytest.param(
            starting("containerStatuses", {"running": {}}, {"waiting": {"reason": "ErrImagePull", "message": 7}}),
            "its container c1 is in ErrImagePull",
            id="second-container",
        ),
        pytest.param(pod_json("p", on="n9", phase="Pending"), "n9, which does not exist", id="node-gone"),
    ],
)
def test_a_bound_pod_shows_what_it_waits_for(tmp_path, pod, want):
    assert want in Cluster(tmp_path, node_json(), pod).ask("why", "pod/p").stdout.splitlines()[0]


@pytest.mark.one_in(3)
@pytest.mark.parametrize(
    ("workload", "want"),
    [
        pytest.param(
            controller(
                "ReplicaSet",
                {"replicas": 4},
                {"replicas": 1, "conditions": [REFUSAL]},
                "web-5d",
                **{"pod-template-hash": "5d"},
            ),
            "deployment/web lacks 3 of 4 Pods: the API server refuses them: exceeded quota: compute.",
            id="refused",
        ),
        pytest.param(
            controller("Job", {"suspend": True}, {}), "job/web lacks 1 of 1 Pod: it is suspended.", id="suspended"
        ),
        pytest.param(
            controller("StatefulSet", {"replicas": 3}, {"replicas": 1, "readyReplicas": 1}),
            "statefulset/web lacks 2 of 3 Pods: they have not been created.",
            id="not-created",
        ),
        pytest.param(controller("StatefulSet", {"replicas": 3}, {"replicas": 1}), "", id="one-after-another"),
        pytest.param(
            controller("DaemonSet", {}, {"desiredNumberScheduled": 3, "currentNumberScheduled": 1}),
            "daemonset/web lacks 2 of 3 Pods: they have not been created.",
            id="daemons",
        ),
        pytest.param(controller("ReplicaSet", {"replicas": 2}, {"replicas": 2}), "", id="complete"),
        pytest.param(controller("Job", {}, {"startTime": "2026-01-01T00:00:00Z", "succeeded": 1}), "", id="succeeded"),
        pytest.param(controller("Job", {}, {"startTime": "2026-01-01T00:00:00Z", "failed": 1}), "", id="backing-off"),
    ],
)
def test_missing_replicas_are_no_all_clear(tmp_path, workload, want):
    cluster = Cluster(tmp_path, *FULL, workload)
    result = cluster.ask("why", "--exit-code")
    assert result.stdout.startswith(want or "Nothing is Pending")
    assert result.exit_code == (3 if want else 0)
    assert cluster.ask("why", "-l", "app=other", "--exit-code").exit_code == 0


def test_a_deferred_resize_is_listed_but_is_not_pending(tmp_path):
    condition = {"type": "PodResizePending", "status": "True", "reason": "Deferred"}
    cluster = Cluster(tmp_path, node_json(), pod_json("p", on="n1", status={"conditions": [condition]}))
    result = cluster.ask("why", "--exit-code")
    assert (result.stdout, result.exit_code) == ("pod/p is Running: its resize on n1 is deferred.\n", 0)


@pytest.mark.parametrize("subject", ["-A", "pod/bound", "pod/p", "rs/web"])
def test_the_messages_of_other_components_stay_text(tmp_path, subject):
    noisy = "ring\a\x1b]0;title\a"
    node = tainted("node.kubernetes.io/not-ready")
    node["status"]["conditions"] = [{"type": "Ready", "status": False, "message": noisy}, {"type": [1]}]
    bound = starting("containerStatuses", {"waiting": {"reason": noisy, "message": noisy}})
    bound["metadata"] |= {"name": "bound", "uid": "bound"}
    refused = controller("ReplicaSet", {}, {"replicas": 0, "conditions": [REFUSAL | {"message": noisy}]})
    text = Cluster(tmp_path, node, pod_json("p"), bound, refused).ask("why", subject).stdout
    assert "ring" in text
    assert text.replace("\n", "").isprintable()

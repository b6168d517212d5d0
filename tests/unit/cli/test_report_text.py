"""How `berth why` shows the reports in files."""

import json

import pytest

from testkit.cli import Cluster, berth
from testkit.explaining.controllers import thing
from testkit.explaining.reports import AT_MAXIMUM, NO_INSTANCE, NO_SECRET, NOMINATED, event_json, waiting, workload_json
from testkit.explaining.waiting_pods import (
    CREATING,
    GANG_METADATA,
    GATED,
    LARGE,
    MEMBER_P,
    MEMBER_Q,
    NO_QUOTA,
    gang_members,
)
from testkit.pods import node_json, pod_json

JOB = thing(
    "Job", version="batch/v1", spec={"suspend": True, "parallelism": 2, "template": {"metadata": GANG_METADATA}}
)
GROUP = thing("PodGroup", "g", "scheduling.k8s.io/v1beta1", spec={"schedulingPolicy": {"gang": {"minCount": 2}}})
GROUPED_JOB = JOB | {"spec": JOB["spec"] | {"template": {"spec": {"schedulingGroup": {"podGroupName": "g"}}}}}
HELD = f"Kueue has not admitted it: {NO_QUOTA[2]}"


CASES = {
    "warning-beside-a-wrong-clock": (
        "pod/p",
        [CREATING, event_json(CREATING, NO_SECRET, 72, count=5), event_json(MEMBER_Q, NO_SECRET, -9000)],
        f"ContainerCreating.\nkubelet warns (FailedMount, 5 times, last 12s ago):\n  {NO_SECRET.message}\n",
    ),
    "coming": ("pod/p", [LARGE, event_json(LARGE, NOMINATED)], "is Pending: a Node is coming for it.\n  For now, it"),
    "refused": ("pod/p", [LARGE, event_json(LARGE, AT_MAXIMUM)], "cluster-autoscaler will add no Node"),
    "gated": ("pod/p", [GATED, workload_json(GATED, NO_QUOTA)], f"pod/p is Pending: {HELD}.\n"),
    "overview": ("-A", [LARGE, pod_json("q", cpu="30"), event_json(LARGE, NOMINATED)], "a Node is coming for pod/p ("),
    "queued-job": ("job/web", [JOB, workload_json(JOB, NO_QUOTA)], f"job/web lacks 2 of 2 Pods: {HELD}.\n"),
    "custom-kind": ("raycluster/web", [workload_json(thing("RayCluster"), NO_QUOTA)], f"has no Pods: {HELD}"),
    "gang-without-pods": ("group/g", [JOB, workload_json(JOB, NO_QUOTA)], f"job/web lacks 2 of 2 Pods: {HELD}"),
    "group-without-pods": ("g", [GROUP, GROUPED_JOB, workload_json(JOB, NO_QUOTA)], HELD),
    "gated-gang": (
        "group/g",
        [*gang_members(gates=["kueue.x-k8s.io/admission"]), workload_json(MEMBER_P, NO_QUOTA)],
        HELD,
    ),
    "node-for-another-member": (
        "pod/p",
        [MEMBER_P, MEMBER_Q, event_json(MEMBER_Q, NOMINATED)],
        "a Node is coming for its group",
    ),
    "no-node-for-one-member": (
        "group/g",
        [MEMBER_P, MEMBER_Q, event_json(MEMBER_P, NO_INSTANCE), event_json(MEMBER_Q, NOMINATED)],
        "karpenter will add no Node (FailedScheduling, pod/p",
    ),
    "bound-gang": (
        "group/g",
        [
            pod_json("no-member"),
            *gang_members(on="n1", phase="Pending", status=waiting()),
            event_json(MEMBER_P, NO_SECRET),
        ],
        "ContainerCreating.\nkubelet warns (FailedMount",
    ),
}


@pytest.mark.one_in(3)
@pytest.mark.parametrize(("subject", "objects", "want"), CASES.values(), ids=CASES)
def test_each_report_is_in_the_json_and_once_in_the_text(tmp_path, subject, objects, want):
    cluster, messages = Cluster(tmp_path, node_json("n1"), *objects), []
    text = cluster.ask("why", subject).stdout
    assert want in text

    def collect(part):
        messages.extend(report["message"] for report in part.get("reports", ()))
        return part

    json.loads(cluster.ask("why", subject, "-o", "json").stdout, object_hook=collect)
    assert [text.count(message) for message in messages] == [1]


BARE = {key: value for key, value in event_json(CREATING, NO_SECRET).items() if key not in ("apiVersion", "kind")}
TYPED = json.dumps({"apiVersion": "v1", "kind": "EventList", "items": [BARE]})


@pytest.mark.parametrize(
    ("path", "content", "want"),
    [
        pytest.param("ns/events.json", TYPED, NO_SECRET.message, id="cluster-info"),
        pytest.param("ns/events.json", json.dumps({"items": [BARE]}), NO_SECRET.message, id="old-cluster-info"),
        pytest.param("cluster-resources/events/ns.json", json.dumps([BARE]), NO_SECRET.message, id="support-bundle"),
        pytest.param("cluster-resources/events/ns.json", TYPED[:80], "The dump contains no Events", id="damaged"),
    ],
)
def test_the_events_of_a_bundle_are_read(tmp_path, path, content, want):
    Cluster(tmp_path, node_json("n1"), CREATING)
    (tmp_path / path).parent.mkdir(parents=True)
    (tmp_path / path).write_text(content)
    assert want in berth("why", "pod/p", "-n", "ns", "--cluster", str(tmp_path)).stdout

"""What `berth why` says if the trouble is not whether a Pod fits."""

import pytest

from testkit.builders import ago
from testkit.cli import Cluster
from testkit.explaining.controllers import SET, daemon_set, owned, replica, thing
from testkit.explaining.failing_pods import KILLED, LOST
from testkit.explaining.remedies import REQUIRED
from testkit.explaining.reports import UNKNOWN, Said, event_json
from testkit.explaining.troubles import with_metadata
from testkit.groups.group_objects import member_pod, pod_group
from testkit.objects.volumes import SELECTED_NODE, mounts, waiting_claim
from testkit.pods import class_json, node_json, pod_json


def initializing(**status):
    return replica(phase="Pending", status={"initContainerStatuses": [{"name": "setup", **status}]})


def job(ending, name="web"):
    condition = {"type": ending, "status": "True", "reason": "DeadlineExceeded"}
    return thing("Job", name, "batch/v1", spec={}, status={"conditions": [condition]})


REJECTED = replica(phase="Failed", status={"reason": "SysctlForbidden", "message": "not allowed"})
LEAVING = replica(terminating=True)
CASES = {
    "init-backs-off": (
        "pod/p",
        [initializing(state={"waiting": {"reason": "CrashLoopBackOff"}}, lastState=KILLED)],
        "init container setup is in CrashLoopBackOff.\n  Its last exit code was 137 (OOMKilled).",
    ),
    "init-just-failed": ("pod/p", [initializing(state=KILLED)], "kubectl logs p -c setup -n ns"),
    "init-done": ("pod/p", [initializing(state={"terminated": {"exitCode": 0}}, lastState=KILLED)], "not started it"),
    "failed": ("pod/p", [REJECTED], "pod/p is Failed: it ended on n1 with SysctlForbidden: not allowed."),
    "failed-by-itself": ("pod/p", [replica(phase="Failed")], "it ended on n1.\n  See `kubectl logs p"),
    "failed-warning": ("pod/p", [REJECTED, event_json(REJECTED, UNKNOWN)], UNKNOWN.message),
    "failed-replica": ("sts/web", [REJECTED], "pod/p is Failed: it ended on n1 with SysctlForbidden"),
    "terminating": ("pod/p", [LEAVING], "it is terminating on n1.\n"),
    "terminating-warning": ("pod/p", [LEAVING, event_json(LEAVING, UNKNOWN)], UNKNOWN.message),
    "terminating-replica": ("sts/web", [LEAVING], "The deadline of its deletion is 2025-"),
    "lost-node": ("pod/p", [LOST, replica("lost", terminating=True)], "on lost, which is unreachable"),
    "unready": ("sts/web", [replica(status={"conditions": [{"type": "Ready", "status": "False"}]})], "not ready"),
    "deleted-claim": (
        "sts/web",
        [
            with_metadata(SET, creationTimestamp=ago(60)),
            event_json(SET, Said("controller", "FailedCreate", "error: pvc data-web-0 is being deleted")),
        ],
        "lacks 1 of 1 Pod: claim data-web-0 is being deleted.",
    ),
    "in-tree-provisioner": (
        "pod/p",
        [
            class_json(provisioner="kubernetes.io/aws-ebs"),
            with_metadata(waiting_claim("data"), annotations={SELECTED_NODE: "n1"}),
            pod_json("p", volumes=mounts("data")),
        ],
        "provisioner ebs.csi.aws.com has not created",
    ),
    "failed-job": ("job/web", [job("Failed")], "job/web has no Pods: it has failed: DeadlineExceeded."),
    "failing-job": ("job/web", [job("FailureTarget"), replica(owner=job(""))], "because it has failed"),
    "complete-job": ("job/web", [job("Complete")], "job/web has no Pods: it is complete."),
    "another-job": ("job/web", [job("Failed", "other")], "there is no Job web in namespace ns"),
    "no-daemons": (
        "ds/web",
        [daemon_set(nodeSelector={"a": "b"})],
        "no Node is eligible.\n  The DaemonSet leaves out 1 of 1 Nodes, because it selects only a=b.",
    ),
    "daemons-to-come": ("ds/web", [daemon_set()], "has no Pods: none has been created"),
}


@pytest.mark.one_in(3)
@pytest.mark.parametrize(("subject", "objects", "want"), CASES.values(), ids=CASES)
def test_the_answer_names_the_trouble(tmp_path, subject, objects, want):
    assert want in Cluster(tmp_path, node_json("n1"), *objects).ask("why", subject).output


@pytest.mark.parametrize("subject", ["pod/p", "sts/web"])
@pytest.mark.parametrize("cpu", ["1", "30"], ids=["fits", "does-not-fit"])
def test_a_scheduler_that_writes_only_events_has_answered(tmp_path, subject, cpu):
    pod = replica("", cpu=cpu, scheduler="serverless")
    event = event_json(pod, Said("serverless", "FailedScheduling", "no privileged Pods"))
    text = Cluster(tmp_path, node_json("n1"), pod, event).ask("why", subject).stdout
    assert "pod/p is Pending: serverless reports: no privileged Pods" in text
    assert ("has answered" in text, "would fit" in text) == (False, False)


@pytest.mark.parametrize("subject", ["group/g", "podgroup/g", "pod/a"])
@pytest.mark.parametrize("scheduler", ["berth", "default-scheduler"])
def test_a_group_that_seems_to_fit_quotes_the_refusal_of_its_scheduler(tmp_path, subject, scheduler):
    """The scheduler may have a profile that this process does not know, as on dedicated Nodes."""
    refusal = {"type": "PodScheduled", "status": "False", "reason": "Unschedulable", "message": "untolerated taint"}
    members = [member_pod(name, scheduler=scheduler, status={"conditions": [refusal]}) for name in "ab"]
    text = Cluster(tmp_path, node_json("n1"), pod_group(), *members).ask("why", subject).stdout
    assert f"{scheduler} reports: untolerated taint" in text


@pytest.mark.parametrize("name", ["a$(id)", "a;id", "a`id`", "--all"])
def test_a_command_takes_only_a_valid_name_from_an_event(tmp_path, name):
    event = event_json(SET, Said("controller", "FailedCreate", f"pvc {name} is being deleted"))
    text = Cluster(tmp_path, with_metadata(SET, creationTimestamp=ago(60)), event).ask("why", "sts/web").stdout
    assert (name in text, "kubectl get pvc" in text) == (True, False)


def test_the_page_shows_control_characters_as_the_terminal_does(tmp_path):
    pod = initializing(state={"waiting": {"reason": "left\u202e\x1bright"}})
    page = Cluster(tmp_path, node_json("n1"), pod).ask("explain", "pod/p", "--html").stdout
    assert ("left  right" in page, "\u202e" in page) == (True, False)


@pytest.mark.parametrize("subject", ["ds/web", "pod/a", "pod/b"])
def test_the_requests_for_a_daemon_set_fit_all_its_nodes(tmp_path, subject):
    objects = []
    for name, cpu in (("a", "120m"), ("b", "60m")):
        term = {"matchFields": [{"key": "metadata.name", "operator": "In", "values": [name]}]}
        pod = pod_json(name, affinity={"nodeAffinity": {REQUIRED: {"nodeSelectorTerms": [term]}}})
        objects += [node_json(name, cpu=cpu), owned(pod, daemon_set())]
    assert "Both Pods would fit with requests of at most 60m" in Cluster(tmp_path, *objects).ask("why", subject).stdout

"""Which reports an answer has, and how they change its cause."""

import pytest

from berth_server.api.explanation import ExplainPendingRequest
from berth_server.api.verdict import VerdictCode
from berth_server.objects.advice import RemedyKind
from testkit.builders import ago
from testkit.explaining.asking import explained, inspector_of
from testkit.explaining.controllers import owned, thing
from testkit.explaining.reports import (
    AT_MAXIMUM,
    ATTACHED_ELSEWHERE,
    NO_ADDRESS,
    NO_DISK,
    NO_INSTANCE,
    NO_SECRET,
    NOMINATED,
    SCALE_UP,
    UNKNOWN,
    Said,
    event_json,
    reference,
    waiting,
    workload_json,
)
from testkit.explaining.troubles import with_metadata
from testkit.explaining.waiting_pods import CREATING, GATED, LARGE, NO_QUOTA
from testkit.objects.volumes import mounts, waiting_claim
from testkit.pods import node_json, pod_json

NO_MAP = NO_SECRET._replace(message='MountVolume.SetUp failed for volume "conf" : configmap "conf" not found')
PULLING = Said("kubelet", "Pulling", 'Pulling image "main:1"', "Normal")
PULLED = Said("kubelet", "Pulled", "Successfully pulled", "Normal")
NO_IMAGE = Said("kubelet", "Failed", 'Failed to pull image "main:1": not found')
NO_NODES = Said("berth", "FailedScheduling", "0/1 nodes are available: 1 Insufficient cpu.")
STOCKOUT = Said("cluster-autoscaler", "FailedScaleUp", "Node scale up failed: out of resources")
INSECURE = Said("controller", "FailedCreate", 'Error creating: violates PodSecurity "restricted:latest"')
BACKING_OFF = pod_json("p", on="n1", phase="Pending", status=waiting("ImagePullBackOff", "Back-off pulling"))
UNREADY = pod_json("p", on="n1", status={"conditions": [{"type": "Ready", "status": "False"}]})
STARTED_JOB = thing("Job", version="batch/v1", spec={}, status={"startTime": ago(9)})
SUSPENDED_JOB = thing("Job", version="batch/v1", spec={"suspend": True})


def attached(volume):
    return Said("attachdetach-controller", "SuccessfulAttachVolume", f'succeeded for volume "{volume}"', "Normal")


def nominated_to(node):
    return NOMINATED._replace(message=f"{NOMINATED.message}, node/{node}")


def controller(kind, name="web", has=0, **more):
    return thing(
        kind, name, spec={"replicas": 2, "selector": {"matchLabels": {"a": "b"}}}, status={"replicas": has}, **more
    )


def in_order(about, said):
    return [event_json(about, words, len(said) - index) for index, words in enumerate(said)]


async def pending(workload, *things):
    return await (await inspector_of(*things)).explain_pending(ExplainPendingRequest("ns", workload=workload))


@pytest.mark.parametrize(
    ("pod", "said", "want"),
    [
        pytest.param(CREATING, [UNKNOWN], [UNKNOWN], id="unknown-program"),
        pytest.param(CREATING, [UNKNOWN._replace(type="Normal")], [], id="no-warning"),
        pytest.param(CREATING, [NO_SECRET, NO_MAP, NO_SECRET], [NO_SECRET, NO_MAP], id="two-volumes"),
        pytest.param(CREATING, [NO_SECRET, NO_ADDRESS], [NO_ADDRESS], id="mounted-since"),
        pytest.param(CREATING, [NO_SECRET, UNKNOWN, NO_ADDRESS], [NO_ADDRESS, UNKNOWN], id="mounted-two-events-ago"),
        pytest.param(CREATING, [NO_ADDRESS._replace(message="old"), NO_ADDRESS], [NO_ADDRESS], id="last-attempt"),
        pytest.param(CREATING, [ATTACHED_ELSEWHERE, attached("pv-1")], [], id="attached-since"),
        pytest.param(CREATING, [ATTACHED_ELSEWHERE, attached("pv-2")], [ATTACHED_ELSEWHERE], id="other-attached"),
        pytest.param(CREATING, [NO_ADDRESS, PULLING], [PULLING], id="slow-pull"),
        pytest.param(CREATING, [NO_IMAGE, PULLING, PULLED], [], id="pulled-since"),
        pytest.param(CREATING, [NO_NODES, NO_INSTANCE, SCALE_UP, STOCKOUT], [], id="bound-since"),
        pytest.param(BACKING_OFF, [NO_SECRET, NO_IMAGE], [NO_IMAGE], id="status-is-further"),
        pytest.param(BACKING_OFF, [NO_IMAGE._replace(message="Error: ErrImagePull")], [], id="repeats-the-state"),
        pytest.param(BACKING_OFF, [NO_IMAGE._replace(message="Back-off pulling")], [], id="repeats-a-fact"),
        pytest.param(LARGE, [NO_NODES], [], id="repeats-the-finding"),
        pytest.param(LARGE, [NO_NODES._replace(source="other")], [NO_NODES], id="not-its-scheduler"),
        pytest.param(pod_json("p", on="n1"), [UNKNOWN], [], id="runs"),
        pytest.param(UNREADY, [NO_SECRET, PULLED, UNKNOWN], [UNKNOWN], id="runs-unready"),
    ],
)
async def test_only_current_warnings_are_shown(pod, said, want):
    answer = await explained(pod, *in_order(pod, said))
    assert [report.message for report in answer.reports] == [words.message for words in want]


SERIES = {"eventTime": ago(9000), "series": {"count": 7, "lastObservedTime": ago(5)}}


def newer_api(**more):
    fields = {"regarding": reference(CREATING), "note": UNKNOWN.message, "reportingController": UNKNOWN.source}
    return thing("Event", "p.1", "events.k8s.io/v1", type="Warning", reason=UNKNOWN.reason, **fields, **more)


@pytest.mark.parametrize(
    ("events", "want"),
    [
        pytest.param([event_json(CREATING, UNKNOWN, 3600, count=7)], [(7, 3600)], id="an-hour-old"),
        pytest.param([event_json(CREATING, UNKNOWN, 3601)], [], id="older"),
        pytest.param([event_json(CREATING, UNKNOWN, -30)], [(1, 0)], id="fast-clock"),
        pytest.param([event_json(CREATING, UNKNOWN, lastTimestamp=None, **SERIES)], [(7, 5)], id="core-series"),
        pytest.param([newer_api(**SERIES)], [(7, 5)], id="series"),
        pytest.param([newer_api(deprecatedCount=7, deprecatedLastTimestamp=ago(5))], [(7, 5)], id="converted"),
        pytest.param([newer_api(**SERIES), event_json(CREATING, UNKNOWN, **SERIES)], [(7, 5)], id="both-apis"),
        pytest.param([event_json(with_metadata(CREATING, uid="old"), UNKNOWN)], [], id="predecessor"),
        pytest.param([event_json(with_metadata(CREATING, uid=None), UNKNOWN, 61)], [], id="no-uid-before-creation"),
        pytest.param([event_json(with_metadata(CREATING, uid=None), UNKNOWN, 59)], [(1, 59)], id="no-uid-since"),
        pytest.param([event_json(CREATING | {"kind": "Service"}, UNKNOWN)], [], id="other-kind"),
        pytest.param([event_json(with_metadata(CREATING, namespace="other"), UNKNOWN)], [], id="other-namespace"),
    ],
)
async def test_the_object_the_count_and_the_age_are_read_in_every_form(events, want):
    reports = (await explained(CREATING, *events)).reports
    assert [(report.count, report.age) for report in reports] == want
    assert all((report.source, report.reason, report.message) == UNKNOWN[:3] for report in reports)


@pytest.mark.parametrize(
    ("other", "said", "want"),
    [
        pytest.param(waiting_claim("data"), NO_DISK, True, id="claim"),
        pytest.param(waiting_claim("data", volumeName="pv"), NO_DISK, False, id="claim-bound-since"),
        pytest.param(waiting_claim("other"), NO_DISK, False, id="claim-of-another"),
        pytest.param(controller("ReplicaSet", has=1), INSECURE, True, id="owner"),
        pytest.param(controller("ReplicaSet", has=2), INSECURE, False, id="owner-complete-since"),
    ],
)
async def test_claims_and_owners_report_too(other, said, want):
    pod = owned(pod_json("p", volumes=mounts("data")), controller("ReplicaSet"))
    answer = await explained(pod, other, event_json(other, said))
    assert [report.kind for report in answer.reports] == [other["kind"]] * want


@pytest.mark.parametrize(
    ("events", "want"),
    [
        pytest.param(in_order(LARGE, [NO_INSTANCE, NOMINATED]), ["NodeComing"], id="karpenter-adds"),
        pytest.param(in_order(LARGE, [NOMINATED, NO_INSTANCE]), ["NodeRefused"], id="karpenter-refuses"),
        pytest.param(in_order(LARGE, [NO_INSTANCE._replace(source="managed")]), ["NodeRefused"], id="renamed"),
        pytest.param(in_order(LARGE, [NOMINATED, nominated_to("n1")]), ["NodeExists"], id="existing-node"),
        pytest.param(in_order(LARGE, [nominated_to("new")]), ["NodeComing"], id="starting-node"),
        pytest.param(in_order(LARGE, [nominated_to("newer")]), ["NodeComing"], id="unregistered-node"),
        pytest.param(in_order(LARGE, [AT_MAXIMUM, SCALE_UP]), ["NodeComing"], id="scale-up"),
        pytest.param(in_order(LARGE, [SCALE_UP, AT_MAXIMUM]), ["NodeRefused"], id="at-maximum"),
        pytest.param(in_order(LARGE, [SCALE_UP, STOCKOUT]), ["Warning"], id="cloud-fails"),
        pytest.param(in_order(LARGE, [STOCKOUT, SCALE_UP]), ["Warning", "NodeComing"], id="retry"),
        pytest.param(in_order(LARGE, [NOMINATED, AT_MAXIMUM]), ["NodeComing", "NodeRefused"], id="two-autoscalers"),
        pytest.param([event_json(LARGE, SCALE_UP, 901)], ["NodeOverdue"], id="overdue"),
        pytest.param([event_json(LARGE, nominated_to("new"), firstTimestamp=ago(901))], ["NodeOverdue"], id="stuck"),
        pytest.param([event_json(LARGE, SCALE_UP, firstTimestamp=ago(901))], ["NodeOverdue"], id="repeated"),
        *(
            pytest.param(
                [event_json(LARGE, said, 901), event_json(LARGE, said)], ["NodeOverdue", "Progress"], id=said.source
            )
            for said in (NOMINATED, SCALE_UP)
        ),
        pytest.param(
            [event_json(LARGE, nominated_to("n1"), 901), event_json(LARGE, NOMINATED)], ["NodeComing"], id="first-claim"
        ),
    ],
)
async def test_only_a_coming_node_leads_and_ends_the_advice_to_cut_requests(events, want):
    newer = node_json("newer", taints=[{"key": "karpenter.sh/unregistered", "effect": "NoExecute"}])
    answer = await explained(LARGE, node_json("new", labels={"karpenter.sh/registered": "true"}), newer, *events)
    assert [report.meaning.value for report in answer.reports] == want
    is_coming = "NodeComing" in want
    assert (answer.cause.reason == "NodeComing") == is_coming
    assert (RemedyKind.REQUESTS in [remedy.kind for remedy in answer.remedies]) != is_coming
    assert bool(answer.would_fit_if) != is_coming


@pytest.mark.parametrize("pool", ["gpus", "gpu"], ids=["selector", "toleration"])
async def test_no_edit_is_advised_while_a_node_is_coming(pool):
    taints = [{"key": "gpu", "effect": "NoSchedule"}] if pool == "gpu" else []
    node, pod = node_json("n2", labels={"pool": "gpu"}, taints=taints), pod_json("p", nodeSelector={"pool": pool})
    assert (await explained(node, pod)).remedies
    assert not (await explained(node, pod, event_json(pod, NOMINATED))).remedies


async def test_no_node_is_said_to_come_once_the_pod_fits():
    answer = await explained(pod_json("p"), event_json(LARGE, NOMINATED))
    assert (answer.cause.reason, answer.reports) == ("PendingEvaluation", ())


@pytest.mark.parametrize(
    "owner",
    [
        pytest.param(controller("ReplicaSet"), id="replica-set"),
        pytest.param(controller("StatefulSet"), id="stateful-set"),
        pytest.param(
            thing("DaemonSet", spec={}, status={"desiredNumberScheduled": 1, "currentNumberScheduled": 0}),
            id="daemon-set",
        ),
        pytest.param(STARTED_JOB, id="job"),
        pytest.param(STARTED_JOB | {"status": {"startTime": ago(9), "failed": 1}}, id="job-after-a-failure"),
    ],
)
async def test_a_refusal_is_the_cause_of_a_workload_without_pods(owner):
    workload = f"{owner['kind']}/web"
    answer = await pending(workload, owner, event_json(owner, INSECURE))
    assert [entry.cause.message for entry in answer.stalled] == [f"the API server refuses them: {INSECURE.message}"]
    assert answer.verdict.code is VerdictCode.REFUSED
    for remains in ([], [with_metadata(owner, uid="successor")]):
        assert "PodSecurity" not in str(await pending(workload, *remains, event_json(owner, INSECURE)))


async def test_each_revision_has_its_own_refusal_once():
    old, new = (controller("ReplicaSet", f"web-{has}", has, labels={"pod-template-hash": str(has)}) for has in (0, 1))
    events = event_json(old, INSECURE._replace(message="quota")), event_json(new, INSECURE)
    answer = await pending("", new, old, owned(LARGE, new), *events)
    assert {entry.missing: entry.reports[0].name for entry in answer.stalled} == {2: "web-0", 1: "web-1"}
    assert not answer.causes[0].example.reports


RESERVED = ("QuotaReserved", True, "reserved")
CHECKS = [{"name": "ok", "state": "Ready"}, {"name": "nodes", "state": "Pending", "message": "provisioning"}]


@pytest.mark.parametrize(
    "owner", [GATED, SUSPENDED_JOB, thing("RayCluster", version="ray.io/v1")], ids=lambda owner: owner["kind"]
)
@pytest.mark.parametrize(
    ("conditions", "want"),
    [
        pytest.param([NO_QUOTA], [NO_QUOTA[2]], id="quota"),
        pytest.param([("Evicted", True, "Preempted"), NO_QUOTA], [NO_QUOTA[2], "Preempted"], id="evicted"),
        pytest.param([RESERVED], ["admission check nodes is Pending: provisioning"], id="admission-check"),
        pytest.param([], [], id="behind-others"),
        pytest.param([RESERVED, ("Admitted", True, "")], None, id="admitted"),
        pytest.param([NO_QUOTA, ("Finished", True, "")], None, id="finished"),
    ],
)
async def test_kueues_reason_is_the_cause(owner, conditions, want):
    workload = workload_json(owner, *conditions, admissionChecks=CHECKS)
    answer = await pending("" if owner is GATED else f"{owner['kind']}/web", owner, workload)
    if want is None:
        assert "Kueue" not in str(answer)
        return
    (held,) = answer.stalled or [answer.causes[0].example]
    assert held.cause.message == f"Kueue has not admitted it: {want[0] if want else 'it has not had its turn'}"
    assert [report.message for report in held.reports] == want


async def test_a_queued_job_without_a_workload_of_its_own_names_its_queue():
    job = with_metadata(SUSPENDED_JOB, uid="successor", labels={"kueue.x-k8s.io/queue-name": "research"})
    answer = await pending("Job/web", job, workload_json(SUSPENDED_JOB, NO_QUOTA))
    assert answer.stalled[0].cause.message == "it waits for Kueue to admit it from LocalQueue research"


@pytest.mark.parametrize(
    "state",
    [
        pytest.param({"on": "n1", "phase": "Pending", "status": waiting()}, id="kubelet"),
        pytest.param({"gates": ["kueue.x-k8s.io/admission"]}, id="kueue"),
        pytest.param({"scheduler": "other"}, id="scheduler"),
    ],
)
@pytest.mark.parametrize(("most", "want"), [(9, {"a": 2, "b": 1, "c": 1}), (3, {"a": 2, "b": 2}), (2, {"a": 4})])
async def test_each_workload_has_its_own_reports_and_displaces_no_cause(monkeypatch, state, most, want):
    monkeypatch.setattr("berth_server.inspection.explain.pending.MAX_CAUSES", most)
    pods = [owned(pod_json(name, **state), thing("Job", name[0])) for name in ("a", "a2", "b", "c")]
    events = [event_json(pod, UNKNOWN) for pod in pods]
    *causes, last = (await pending("", *pods, *events, pod_json("z", gates=["other"]))).causes
    assert {cause.example.reports[0].name: cause.count for cause in causes} == want
    assert last.items[0].name == "z"

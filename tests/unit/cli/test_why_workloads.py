"""`berth why` leads with the state of the named workload, and has a cause for each Pod that is not ready."""

import asyncio
import json

import pytest

from berth_server.inspection.remedies.pending import RemedyFinder
from testkit.builders import ago
from testkit.cli import Cluster
from testkit.explaining.controllers import APP, owned, replica, revision, stateful_set, thing
from testkit.explaining.failing_pods import CRASHING, LOST, PODS, PROBED, running
from testkit.explaining.reports import UNKNOWN, event_json
from testkit.explaining.troubles import with_metadata
from testkit.groups.group_objects import member_pod, pod_group
from testkit.pods import node_json, pod_json


def workload(kind, spec=None, **status):
    version = "batch/v1" if "Job" in kind else "apps/v1"
    spec = {"selector": {"matchLabels": APP}} | (spec or {})
    return with_metadata(
        thing(kind, version=version, spec=spec, status={"observedGeneration": 2} | status), generation=2
    )


def failing(name, status):
    return workload("Deployment", conditions=[{"type": name, "status": status, "reason": "Stuck"}])


STATES = {
    "counts": (workload("Deployment", {"replicas": 4}, readyReplicas=3, updatedReplicas=1), "3 of 4 ready, 1 upd", 3),
    "paused": (workload("Deployment", {"paused": True}), "It is paused", 3),
    "zero": (workload("Deployment", {"replicas": 0}), "It is scaled to zero", 0),
    "unseen": (workload("Deployment", observedGeneration=1), "has not yet seen", 3),
    "deadline": (failing("Progressing", "False"), "Progressing=False: Stuck", 3),
    "refused": (failing("ReplicaFailure", "True"), "ReplicaFailure=True: Stuck", 3),
    "deleted": (with_metadata(workload("Deployment"), deletionTimestamp=ago(1)), "It is being deleted", 0),
    "partition": (
        workload("StatefulSet", {"updateStrategy": {"rollingUpdate": {"partition": 2}}}),
        "partition is 2",
        3,
    ),
    "on-delete": (
        workload("DaemonSet", {"updateStrategy": {"type": "OnDelete"}}, desiredNumberScheduled=1),
        "OnDel",
        3,
    ),
    "unseen-job": (workload("Job", {"managedBy": "example.com/other"}), "check example.com/other", 3),
    "suspended": (workload("CronJob", {"suspend": True}), "It is suspended", 0),
    "forbid": (workload("CronJob", {"concurrencyPolicy": "Forbid"}, active=[{"name": "a"}]), "is Forbid", 0),
}


@pytest.mark.one_in(3)
@pytest.mark.parametrize(("stored", "want", "want_code"), STATES.values(), ids=STATES)
def test_the_state_of_a_workload_leads_and_a_bare_name_finds_it(tmp_path, stored, want, want_code):
    result = Cluster(tmp_path, node_json(), stored).ask("why", "web", "--exit-code")
    assert result.stdout.startswith(f"{stored['kind'].lower()}/web: ")
    assert want in "".join(result.stdout.splitlines()[:2])
    assert result.exit_code == want_code


@pytest.mark.parametrize(
    ("objects", "want"),
    [
        pytest.param([thing("Deployment", "other")], "there is no Deployment web", id="absent"),
        pytest.param([], "If it exists", id="not-in-the-files"),
        pytest.param([workload("Deployment", readyReplicas="all")], "`$.status.readyReplicas`. ", id="invalid"),
    ],
)
def test_only_a_workload_that_was_looked_up_is_said_not_to_exist(tmp_path, objects, want):
    result = Cluster(tmp_path, node_json(), *objects).ask("why", "deploy/web")
    assert (want in result.stderr, result.exit_code) == (True, 1)
    assert ("there is no " in result.stderr) == want.startswith("there is no")


def test_a_bare_name_that_is_not_found_says_what_could_not_be_read(tmp_path):
    result = Cluster(tmp_path, node_json(), workload("Deployment", readyReplicas="all")).ask("why", "web")
    assert "deployments.apps of namespace ns are invalid" in result.stderr


def test_the_pods_of_a_custom_job_are_not_taken_for_leftovers(tmp_path):
    pod = owned(pod_json("p"), thing("Job", version="batch.volcano.sh/v1alpha1"))
    text = Cluster(tmp_path, node_json(), pod, thing("Job", "other", "batch/v1")).ask("why", "web").stdout
    assert "not among jobs.batch: it was deleted, or is a custom resource" in text


@pytest.mark.parametrize("count", ["failed", "succeeded"])
def test_a_job_whose_pods_are_gone_has_created_some(tmp_path, count):
    job = workload("Job", {"managedBy": "example.com/other"}, startTime=ago(9), **{count: 1})
    assert "none of them was found" in Cluster(tmp_path, node_json(), job).ask("why", "job/web").stdout


def test_a_cron_job_is_said_to_be_suspended_while_its_job_lacks_pods(tmp_path):
    job = thing("Job", "web-29000000", "batch/v1", spec={}, status={"startTime": ago(9)})
    text = Cluster(tmp_path, node_json(), workload("CronJob", {"suspend": True}), job).ask("why", "web").stdout
    assert "It is suspended" in text


@pytest.mark.one_in(5)
@pytest.mark.parametrize("subject", ["pod/p", "sts/web", "-A"])
@pytest.mark.parametrize(("pod", "want"), PODS.values(), ids=PODS)
def test_each_answer_has_the_cause_of_an_unready_pod_once(tmp_path, subject, pod, want):
    text = Cluster(tmp_path, node_json(), LOST, pod, event_json(pod, UNKNOWN)).ask("why", subject).stdout
    assert {text.count(part) for part in (*want, "pod/p", UNKNOWN.message)} == {1}, text


def test_the_counts_are_no_all_clear_while_a_surge_pod_crashes(tmp_path):
    cluster = Cluster(tmp_path, node_json(), workload("StatefulSet", readyReplicas=1), running(CRASHING))
    assert cluster.ask("why", "web").stdout.startswith("statefulset/web: 1 of 1 ready, 0 updated; 1 Pod not ready\n")


def test_an_unready_pod_changes_neither_the_verdict_nor_the_pending_count(tmp_path):
    fine = pod_json("ready", on="n1"), pod_json("done", on="n1", phase="Succeeded")
    result = Cluster(tmp_path, node_json(), running(CRASHING), *fine).ask("why", "--exit-code", "-o", "json")
    answer = json.loads(result.stdout)
    assert (result.exit_code, answer.get("pending", 0), answer["unready"]) == (0, 0, 1)
    assert answer["unreadyCauses"][0]["example"]["reason"] == "Assigned"


@pytest.mark.parametrize(("of_pod", "want"), [("9", True), ("1", False)], ids=["outdated", "current"])
def test_an_unready_pod_with_an_earlier_template_says_so(tmp_path, of_pod, want):
    owner, pod = stateful_set(1, "1", of_pod)
    pod |= {"spec": pod["spec"] | {"nodeName": "n1"}, "status": running(CRASHING)["status"]}
    text = Cluster(tmp_path, node_json(), owner, pod).ask("why", "sts/web").stdout
    assert ("earlier template" in text, "delete pod/web-0" in text) == (want, want)


@pytest.mark.parametrize(
    ("spec", "want_steps"),
    [
        pytest.param({}, [], id="enough"),
        pytest.param({"strategy": {"type": "Recreate"}}, [], id="recreate"),
        pytest.param({"paused": True}, ["Resume the Deployment, which is paused."], id="paused"),
        pytest.param(
            {"strategy": {"rollingUpdate": {"maxUnavailable": 0}}},
            ["The rollout of this change needs strategy.rollingUpdate.maxUnavailable at 1 or more."],
            id="too-low",
        ),
    ],
)
def test_a_remedy_uses_the_real_strategy(tmp_path, spec, want_steps):
    cluster = Cluster(tmp_path, node_json(cpu="3.5"), workload("Deployment", spec), *revision(1, [*["n1"] * 3, ""], 4))
    lowered = json.loads(cluster.ask("why", "deploy/web", "-o", "json").stdout)["causes"][0]["example"]["remedies"][-1]
    assert (lowered["kind"], lowered.get("steps", [])) == ("REMEDY_KIND_REQUESTS", want_steps)


@pytest.mark.parametrize("subject", ["pod/p", "sts/web", "-A"])
def test_without_a_server_berth_is_quoted_like_any_scheduler(tmp_path, subject):
    pod = replica("", status={"conditions": [{"type": "PodScheduled", "status": "False", "message": "403 Forbidden"}]})
    text = Cluster(tmp_path, node_json(), pod).ask("why", subject).stdout
    assert ("berth reports: 403 Forbidden" in text, "queue" in text) == (True, False)


@pytest.mark.parametrize("subject", ["pod/p", "group/g"])
@pytest.mark.parametrize(
    ("scheduler", "message", "cpu", "want_hint"),
    [
        pytest.param("berth", "0/2 nodes are available", "1", True, id="Berth has refused what fits"),
        pytest.param("berth", "0/2 nodes are available", "99", False, id="it does not fit"),
        pytest.param("berth", "", "1", False, id="not tried"),
        pytest.param("default-scheduler", "0/2 nodes are available", "1", False, id="another scheduler"),
    ],
)
def test_without_a_server_the_leader_may_have_other_settings(tmp_path, subject, scheduler, message, cpu, want_hint):
    condition = {"type": "PodScheduled", "status": "False", "reason": "Unschedulable", "message": message}
    build, groups = (member_pod, [pod_group(minimum=1)]) if subject == "group/g" else (pod_json, [])
    pod = build("p", cpu=cpu, schedulerName=scheduler, status={"conditions": [condition] if message else []})
    text = Cluster(tmp_path, node_json(), *groups, pod).ask("why", subject).stdout
    assert ("may have other settings" in " ".join(text.split())) == want_hint, text


@pytest.mark.parametrize("ending", [{"terminating": True}, {"phase": "Failed"}], ids=["terminating", "failed"])
def test_a_pod_that_ends_is_not_said_to_fail_its_probe(tmp_path, ending):
    text = Cluster(tmp_path, node_json(), running(PROBED, **ending)).ask("why", "pod/p").stdout
    assert ("readiness probe" in text, "proxy was last reported as running" in text) == (False, True)


def test_computing_does_not_use_up_the_time_for_reading_the_strategy(tmp_path, monkeypatch):
    changes, timeout_at, expired = RemedyFinder.find_changes, asyncio.timeout_at, []

    async def after_long_work(*arguments):
        loop = asyncio.get_running_loop()
        time = loop.time
        monkeypatch.setattr(loop, "time", lambda: time() + 4)
        return await changes(*arguments)

    def recorded(deadline):
        expired.append(deadline <= asyncio.get_running_loop().time())
        return timeout_at(deadline)

    monkeypatch.setattr(RemedyFinder, "find_changes", after_long_work)
    monkeypatch.setattr(asyncio, "timeout_at", recorded)
    cluster = Cluster(tmp_path, node_json(cpu="3.5"), workload("Deployment"), *revision(1, [*["n1"] * 3, ""], 4))
    assert (cluster.ask("why", "deploy/web").exit_code, set(expired)) == (0, {False})

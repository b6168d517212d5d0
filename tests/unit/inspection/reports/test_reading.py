"""The limits of reading reports, and the rights that it needs."""

import asyncio

import pytest

from berth_server.api.explanation import ExplainPendingRequest, ExplainRequest
from berth_server.api.ports import Found, KubeError, RefusedError
from berth_server.auth import rights
from berth_server.auth.authorizing_inspection import AuthorizingInspection
from berth_server.inspection.reports import reading, step
from berth_server.inspection.reports.answers import MAX_REPORTS
from berth_server.kube.lookup import ClusterLookup
from berth_server.kube.memory.lookup import FileLookup
from berth_server.objects.access import Right
from berth_server.objects.reports import CORE_EVENTS
from testkit.explaining.asking import explained, inspector_of
from testkit.explaining.controllers import SET, replica, thing
from testkit.explaining.failing_pods import CRASHING, LOST, running
from testkit.explaining.reports import NOMINATED, UNKNOWN, event_json, workload_json
from testkit.explaining.waiting_pods import CREATING, GATED, NO_QUOTA
from testkit.fakes.rights import Granting
from testkit.pods import named, node_json, pod_json

HELD = GATED, workload_json(GATED, NO_QUOTA), event_json(GATED, UNKNOWN)
EVENTS, WORKLOADS = Right("list", "events", "ns", ""), Right("list", "workloads", "ns", "kueue.x-k8s.io")
LEFT_OUT = "Some events are left out: see `kubectl get events`."


def recording(asked, *, is_crowded):
    class Recording(FileLookup):
        async def find(self, api, namespace, selectors):
            asked.append((api.plural, *selectors.values()))
            is_cut = is_crowded and not selectors
            return Found((), is_complete=False) if is_cut else await super().find(api, namespace, selectors)

    return Recording


@pytest.mark.parametrize(
    ("granted", "want_read"),
    [
        pytest.param([], [], id="nothing"),
        pytest.param([EVENTS.within("other"), Right("list", "events", "ns")], [], id="other-namespace-or-group"),
        pytest.param([EVENTS], ["events"], id="events"),
        pytest.param([WORKLOADS], ["workloads"], id="workloads"),
        pytest.param([EVENTS, WORKLOADS], ["events", "workloads"], id="both"),
    ],
)
async def test_only_what_the_caller_may_list_is_read_and_each_missing_right_costs_a_line(granted, want_read):
    asked = []
    inspector = await inspector_of(*HELD, lookup=recording(asked, is_crowded=False))
    inspection = AuthorizingInspection(inspector, Granting(*granted))
    for answer in (
        await inspection.explain(ExplainRequest(named("p"))),
        await inspection.explain_pending(ExplainPendingRequest()),
    ):
        assert (UNKNOWN.message in str(answer)) == ("events" in want_read)
        assert (NO_QUOTA[2] in str(answer)) == ("workloads" in want_read)
        assert sum(note.startswith("You may not list") for note in answer.notes) == 2 - len(want_read)
    assert [plural for (plural,) in asked] == want_read * 2


@pytest.mark.parametrize(
    ("granted", "want_holder"),
    [
        pytest.param([], False, id="nothing"),
        pytest.param([rights.CANDIDATES], False, id="nodes"),
        pytest.param([rights.CANDIDATES, rights.ITEMS], True, id="nodes-and-pods"),
    ],
)
async def test_the_cause_behind_a_coming_node_is_still_redacted(granted, want_holder):
    containers = [{"name": "main", "ports": [{"containerPort": 80, "hostPort": 80}]}]
    pod, holder = (
        pod_json("p", containers=containers),
        pod_json("holder", namespace="other", on="n1", containers=containers),
    )
    inspector = await inspector_of(pod, holder, event_json(pod, NOMINATED))
    answer = await AuthorizingInspection(inspector, Granting(EVENTS, *granted)).explain(ExplainRequest(named("p")))
    assert (answer.cause.reason, "holder" in str(answer.cause.facts)) == ("NodeComing", want_holder)


async def test_a_crowded_namespace_is_read_by_object():
    asked = []
    answer = await explained(*HELD, lookup=recording(asked, is_crowded=True))
    assert ([report.source for report in answer.reports], answer.notes) == (["kueue", UNKNOWN.source], [])
    assert asked[1::2] == [("events", "involvedObject.name=p"), ("workloads", "kueue.x-k8s.io/job-uid in (ns/p)")]


@pytest.mark.parametrize(
    ("is_crowded", "want_lists"), [(False, 1), (True, reading.MAX_LISTS)], ids=["quiet", "crowded"]
)
async def test_the_lists_of_one_call_are_bounded(is_crowded, want_lists):
    jobs, asked = [thing("Job", f"j{number}", "batch/v1", spec={"suspend": True}) for number in range(120)], []
    inspector = await inspector_of(*jobs, event_json(jobs[0], UNKNOWN), lookup=recording(asked, is_crowded=is_crowded))
    answer = await inspector.explain_pending(ExplainPendingRequest(max_names=1000))
    assert (len(asked), LEFT_OUT in answer.notes, len(answer.stalled[0].reports)) == (want_lists, is_crowded, 1)


async def test_the_reports_of_one_answer_are_bounded_and_plain():
    said = [UNKNOWN._replace(message=f"{number}\x1b[2J\n\u202e" + "x" * 5000) for number in range(20)]
    answer = await explained(CREATING, *(event_json(CREATING, words) for words in said))
    assert (len(answer.reports), answer.notes) == (MAX_REPORTS, [LEFT_OUT])
    assert all(report.message.isprintable() and len(report.message) < 1030 for report in answer.reports)


@pytest.mark.parametrize(
    ("error", "want_note"),
    [
        pytest.param(RefusedError("private", code=403, reason=""), "may not list events", id="old-rbac"),
        pytest.param(KubeError("private"), "failed to list events", id="outage"),
        pytest.param(None, "did not list events in time", id="hangs"),
    ],
)
async def test_a_failed_list_costs_one_line(error, want_note, monkeypatch):
    class Failing(FileLookup):
        async def find(self, *_):
            raise error or await asyncio.Future()

    monkeypatch.setattr(step, "_SECONDS", 0)
    answer = await explained(CREATING, event_json(CREATING, UNKNOWN), lookup=Failing)
    assert [want_note in note and "private" not in note for note in answer.notes] == [True]
    assert answer.cause.reason == "ContainerCreating"


@pytest.mark.parametrize(("field", "want_note"), [("count", "$.count"), ("lastTimestamp", "the time of 'p.")])
async def test_an_invalid_event_hides_no_other(field, want_note):
    answer = await explained(CREATING, event_json(CREATING, UNKNOWN, **{field: "?"}), event_json(CREATING, UNKNOWN))
    assert (len(answer.reports), [want_note in note for note in answer.notes]) == (1, [True])


async def test_a_name_in_a_request_changes_neither_the_path_nor_the_selector():
    assert await ClusterLookup(connection=None).find(CORE_EVENTS, "a/../b", {}) == Found(())
    assert reading.field_selector("name", "a,b=c") == {"fieldSelector": r"name=a\,b\=c"}


@pytest.mark.parametrize("is_allowed", [True, False])
async def test_a_workload_and_the_node_of_its_unready_pod_need_the_callers_rights(is_allowed):
    inspector = await inspector_of(SET, LOST, replica("lost", phase="Unknown"))
    granted = [rights.CANDIDATES, Right("list", "statefulsets", "ns", "apps")] if is_allowed else []
    request = ExplainPendingRequest("ns", workload="statefulset/web")
    answer = await AuthorizingInspection(inspector, Granting(EVENTS, *granted)).explain_pending(request)
    assert answer.unready == 1
    assert {bool(answer.workload), not answer.notes, "Ready=" in str(answer), "unreach" in str(answer)} == {is_allowed}


@pytest.mark.parametrize("state", [{}, {"phase": "Pending"}, {"phase": "Failed"}, {"terminating": True}], ids=str)
@pytest.mark.parametrize(("condition", "status"), [("MemoryPressure", "True"), ("Ready", "Unknown")])
async def test_hiding_the_conditions_of_a_node_keeps_the_facts_of_the_pod(state, condition, status):
    node = node_json("bad")
    node["status"]["conditions"] = [{"type": condition, "status": status}]
    inspector = await inspector_of(node, running(CRASHING, on="bad", **state))
    answer = await AuthorizingInspection(inspector, Granting()).explain_pending(ExplainPendingRequest("ns"))
    (cause,) = (*answer.causes, *answer.unready_causes)
    assert "137 (OOMKilled)" in str(cause.example.cause.facts)
    assert cause.summary != "Assigned"
    assert [text for text in (f"{condition}=", "unreachable", "delete node") if text in str(answer)] == []

"""A server that does not watch PodGroups starts no member of one, so no answer says that it would."""

import json

import pytest

from berth_server.api.explanation import ExplainRequest
from berth_server.api.verdict import VerdictCode
from testkit.cli import Terminal
from testkit.groups.group_objects import member_pod, pod_group, stage
from testkit.pods import named, node_json
from testkit.rpc.served_harness import connected


@pytest.mark.parametrize(
    ("scheduler", "want"), [("berth", VerdictCode.INELIGIBLE), ("default-scheduler", VerdictCode.FITS)]
)
async def test_only_a_member_of_another_scheduler_may_fit(scheduler, want):
    harness = await stage(node_json(), member_pod("a", scheduler=scheduler), followed=False)
    verdict = (await harness.inspector.explain(ExplainRequest(named("a")))).plan.verdict
    assert verdict.code is want
    assert ("does not watch" in verdict.message) == (want is VerdictCode.INELIGIBLE)


def job(scheduler, metadata=None, **spec):
    pod = {"schedulerName": scheduler, "containers": [{"name": "main", "image": "main"}]}
    spec["template"] = {"metadata": metadata or {}, "spec": pod}
    return {"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": "j"}, "spec": spec}


def job_set(scheduler):
    """Kueue would admit its Pods together, so the command line sends a PodGroup in its place."""
    metadata = {"name": "s", "labels": {"kueue.x-k8s.io/queue-name": "q"}}
    spec = {"replicatedJobs": [{"name": "j", "replicas": 2, "template": {"spec": job(scheduler)["spec"]}}]}
    return {"apiVersion": "jobset.x-k8s.io/v1alpha2", "kind": "JobSet", "metadata": metadata, "spec": spec}


GROUP = pod_group("g", 1) | {"apiVersion": "scheduling.k8s.io/v1beta1"}
DECLARED = {"labels": {"berth.dev/pod-group-name": "g"}, "annotations": {"berth.dev/min-count": "1"}}
GANG = {"schedulingPolicy": {"gang": {}}}


@pytest.mark.parametrize("is_watched", [False, True], ids=["off", "on"])
@pytest.mark.parametrize(
    ("manifests", "needs_watch"),
    [
        pytest.param([GROUP, member_pod("a") | {"apiVersion": "v1"}], True, id="a PodGroup"),
        pytest.param([job("berth", scheduling=GANG)], True, id="a Job's scheduling"),
        pytest.param([job("default-scheduler", scheduling=GANG)], False, id="another scheduler's"),
        pytest.param([job("berth", DECLARED)], False, id="a label"),
        pytest.param([job_set("berth")], False, id="a JobSet"),
    ],
)
async def test_simulate_starts_no_gang_whose_pod_group_the_server_would_not_see(manifests, needs_watch, is_watched):
    async with connected(await stage(node_json(), followed=is_watched)) as client:
        result = await Terminal(client.target)("simulate", "-f", "-", text="\n".join(map(json.dumps, manifests)))
    is_stuck = needs_watch and not is_watched
    assert ("does not watch PodGroups" in result.output) == is_stuck, result.output
    assert ("1 of 1 workload fits" in result.output) != is_stuck, result.output

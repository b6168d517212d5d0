"""The PodScheduled condition of a waiting Pod, which autoscalers and controllers read."""

import pytest

from berth_server.kinds.pod.eligibility import Ownership
from testkit.builders import Json
from testkit.harness import Harness
from testkit.pods import OURS, condition_of, node_json, node_of, pod_json, stage

RUNTIME = {"runtime": "nodejs"}


async def condition(harness: Harness) -> Json:
    harness.pump()
    await harness.drive()
    await harness.advance(2)
    await harness.drive()
    return condition_of(harness, "a")


@pytest.mark.parametrize(
    ("pod", "reason", "words"),
    [
        pytest.param({"cpu": "3"}, "Unschedulable", "Insufficient cpu", id="too large"),
        pytest.param({"labels": RUNTIME}, "RuntimePod", "kinds.pod.runtimePods", id="label runtime"),
        pytest.param({"cpu": "much"}, "InvalidResources", "cpu", id="invalid"),
        pytest.param(
            {"schedulingGroup": {"podGroupName": "g"}}, "GroupNotFound", "PodGroup ns/g", id="its group is missing"
        ),
    ],
)
async def test_only_a_rejection_by_the_filters_is_unschedulable(pod: Json, reason: str, words: str) -> None:
    made = pod_json(**pod)
    made["metadata"]["generation"] = 3
    found = await condition(await stage(node_json(), made))
    assert (found["status"], found["reason"], found["observedGeneration"]) == ("False", reason, 3)
    assert words in found["message"]


@pytest.mark.parametrize(
    ("pod", "claims"),
    [
        pytest.param({"scheduler": "other"}, Ownership(frozenset({OURS})), id="another scheduler"),
        pytest.param({"gates": ["wait"]}, Ownership(frozenset({OURS})), id="gated"),
        pytest.param({}, Ownership(), id="mode read"),
    ],
)
async def test_a_runtime_pod_that_is_not_waiting_for_berth_is_left_alone(pod: Json, claims: Ownership) -> None:
    assert await condition(await stage(node_json(), pod_json(labels=RUNTIME, **pod), claims=claims)) == {}


async def test_a_declined_pod_is_reported_by_the_leader_and_bound_once_it_is_fixed() -> None:
    harness = await stage(node_json())
    harness.service.reader.replica.leader = False
    harness.put(pod_json(labels=RUNTIME))
    harness.pump()
    await harness.advance(2)
    assert condition_of(harness, "a") == {}
    harness.service.reader.replica.leader = True
    assert (await condition(harness))["reason"] == "RuntimePod"
    await harness.change("Pod", "a", {"metadata": {"labels": {"runtime": None}}})
    await condition(harness)
    assert node_of(harness, "a") == "n1"


async def test_a_new_generation_is_observed_although_the_message_stays() -> None:
    harness = await stage(node_json(), pod_json(cpu="3"))
    before = await condition(harness)
    await harness.change("Pod", "a", {"spec": {"activeDeadlineSeconds": 5}})
    generation = harness.api.get(harness.ref("Pod", "a"))["metadata"]["generation"]
    assert generation != before.get("observedGeneration")
    assert await condition(harness) == before | {"observedGeneration": generation}

"""A place that has refused a claim, a controller or a bind ranks last for a while, in every verb and in replays."""

import pytest

from berth_server.api.ports import RefusedError
from berth_server.api.requests import PlanRequest
from berth_server.kube.memory.edits import merge_patch
from berth_server.placement.binding.refused_candidates import MEMORY_SECONDS
from testkit.calls.replays import check_replay
from testkit.groups.group_objects import RACK, member_pod, pod_group
from testkit.objects import devices
from testkit.objects.devices import DRIVER, device_claim, device_class, device_slice, results_of, uses
from testkit.objects.volumes import CLAIM, SELECTED_NODE, mounts, waiting_claim
from testkit.pods import class_json, named, node_json, node_of, pod_json
from testkit.victims.preempting import Preempting

NODES = [node_json(f"n{number}", cpu="4", labels={RACK: rack}) for number, rack in enumerate("abb", 1)]
SLOW = {"bindingConditions": ["Ready"], "bindingFailureConditions": ["Failed"]}


@pytest.fixture
async def stage():
    started = []

    async def start(*things):
        started.append(await Preempting(*things).start())
        return started[-1]

    yield start
    for harness in started:
        await harness.service.stop()


def replica(name, controller="web"):
    owner = {"kind": "ReplicaSet", "name": controller, "controller": True}
    return merge_patch(pod_json(name), {"metadata": {"ownerReferences": [owner]}})


async def planned(harness, name):
    harness.pump()
    return (await harness.service.plan(PlanRequest(named(name), "me", dry_run=True))).result.candidate.name


@pytest.mark.one_in(3)
@pytest.mark.parametrize(
    ("things", "want_tried"),
    [
        pytest.param([pod_json(volumes=mounts("data"))], ["n1", "n2", "n3", "n1", "n2"], id="a Pod"),
        pytest.param(
            [pod_group("g", 1), member_pod("a", volumes=mounts("data"))], ["n1", "n2", "n3", "n1"], id="a gang"
        ),
        pytest.param(
            [pod_group("g", 1, key=RACK), member_pod("a", volumes=mounts("data"))],
            ["n1", "n2", "n3"],
            id="a gang in one rack",
        ),
    ],
)
async def test_nodes_take_turns_while_a_provisioner_refuses_them(stage, things, want_tried, tmp_path):
    harness = await stage(*NODES, class_json(), waiting_claim("data"), *things)
    tried = []
    for _ in want_tried:
        await harness.run_for(12, 2)
        tried.append(harness.get("data", CLAIM)["metadata"]["annotations"][SELECTED_NODE])
        await harness.change(CLAIM, "data", {"metadata": {"annotations": {SELECTED_NODE: None}}})
    assert tried == want_tried
    await check_replay(harness, tmp_path)


async def test_a_refusal_follows_the_claim_and_spares_other_claims(stage):
    harness = await stage(*NODES, class_json(), waiting_claim("data"), pod_json(volumes=mounts("data")))
    await harness.run_for(1)
    await harness.change(CLAIM, "data", {"metadata": {"annotations": {SELECTED_NODE: None}}})
    await harness.drive()
    await harness.rest()
    await harness.delete("Pod", "a")
    harness.api.load([pod_json("same", volumes=mounts("data")), waiting_claim("b"), pod_json("b", volumes=mounts("b"))])
    assert (await planned(harness, "same"), await planned(harness, "b")) == ("n2", "n1")


@pytest.mark.one_in(3)
@pytest.mark.parametrize(
    ("slices", "count", "want_tried"),
    [
        pytest.param([device_slice(name, **SLOW) for name in ("n1", "n2")], 1, ["n1/d0", "n2/d0", "n1/d0"], id="Nodes"),
        pytest.param([device_slice("n1", 2, **SLOW)], 1, ["n1/d0", "n1/d1", "n1/d0", "n1/d1"], id="one Node"),
        pytest.param([device_slice("n1", 3, **SLOW)], 2, ["n1/d0 n1/d1", "n1/d1 n1/d2"], id="one of two fails"),
        pytest.param(
            [device_slice("net", 2, where={"allNodes": True}, **SLOW)], 1, ["net/d0", "net/d1"], id="on the network"
        ),
    ],
)
async def test_a_device_that_has_failed_is_tried_last(stage, slices, count, want_tried, tmp_path):
    harness = await stage(
        *NODES, device_class(), *slices, device_claim("gpu", count), pod_json(resourceClaims=uses("gpu"))
    )
    tried = []
    for _ in want_tried:
        await harness.run_for(12, 2)
        results = results_of(harness.get("gpu", devices.CLAIM))
        tried.append(" ".join(f"{result['pool']}/{result['device']}" for result in results))
        failed = {"driver": DRIVER, "pool": results[0]["pool"], "device": results[0]["device"]}
        await harness.set_status(
            devices.CLAIM, "gpu", devices=[failed | {"conditions": [{"type": "Failed", "status": "True"}]}]
        )
    assert tried == want_tried
    await check_replay(harness, tmp_path)


@pytest.mark.parametrize(
    ("statuses", "want_node"),
    [
        pytest.param([{"phase": "Failed", "reason": "OutOfcpu"}], "n2", id="OutOfcpu"),
        pytest.param([{"phase": "Failed", "reason": "TopologyAffinityError"}], "n2", id="TopologyAffinityError"),
        pytest.param([{"phase": "Failed"}], "n1", id="a container fails"),
        pytest.param([{"phase": "Failed", "reason": "DeadlineExceeded"}], "n1", id="deadline"),
        pytest.param([{"phase": "Running"}, {"phase": "Failed", "reason": "Evicted"}], "n1", id="it had started"),
    ],
)
async def test_a_controller_avoids_a_kubelet_that_has_rejected_its_pod(stage, statuses, want_node):
    harness = await stage(*NODES, replica("a"))
    await harness.drive()
    for status in statuses:
        await harness.set_status("Pod", "a", **status)
    harness.api.load([replica("b"), replica("other", "db")])
    assert (await planned(harness, "b"), await planned(harness, "other")) == (want_node, "n1")
    await harness.advance(MEMORY_SECONDS)
    assert await planned(harness, "b") == "n1"


@pytest.mark.parametrize(
    "things",
    [
        pytest.param([pod_json(labels={"app": "web"})], id="a Pod"),
        pytest.param([replica("a")], id="a replica"),
        pytest.param([pod_group("g", 1), member_pod("a")], id="a gang"),
    ],
)
async def test_a_node_that_a_policy_guards_is_avoided(stage, things, tmp_path):
    harness = await stage(*NODES, *things)
    harness.store.admit = lambda _, node: RefusedError("no", code=403, reason="Forbidden") if node == "n1" else None
    await harness.run_for(10)
    assert node_of(harness, "a") == "n2"
    await check_replay(harness, tmp_path)

"""Whom the planner evicts or awaits, given time, health and ties to a Node; and when a preemptor plans again."""

import pytest

from berth_server.placement.preemption.actuator import KEEP_SECONDS
from testkit.builders import ago
from testkit.groups.group_objects import stage
from testkit.objects.devices import allocated, device_claim, device_class, device_slice, uses
from testkit.objects.volumes import free_volume, mounts
from testkit.pods import budget_json, claim_json, node_json, node_of, pod_json, storage_json
from testkit.victims.builders import full, gang, high, owned
from testkit.victims.plans import HARD, JOB, outcome, plan
from testkit.victims.preempting import Preempting

DAY = 86_400
NODES = [node_json("n1"), node_json("n2")]


def running(name, on, priority=0, grace=30, **more):
    return pod_json(name, cpu="2", on=on, priority=priority, terminationGracePeriodSeconds=grace, **more)


def leaving(seconds, priority=0, on="n1"):
    pod = running("leaving", on, priority, DAY)
    pod["metadata"]["deletionTimestamp"] = ago(-seconds)
    return pod


@pytest.mark.parametrize(
    ("objects", "want_victims", "want_awaited"),
    [
        pytest.param([leaving(60), running("b", "n2")], [], ["leaving"], id="a short wait"),
        pytest.param([leaving(60, 99), running("b", "n2")], [], ["leaving"], id="a short wait for a higher priority"),
        pytest.param([leaving(DAY), running("b", "n2", 5)], ["b"], [], id="a long wait"),
        pytest.param([leaving(DAY), running("b", "n2", grace=900)], ["b"], [], id="a much shorter long wait"),
        pytest.param([leaving(DAY), running("b", "n2", grace=DAY)], [], ["leaving"], id="no quicker victim"),
        pytest.param([leaving(DAY), running("b", "n2"), budget_json()], [], ["leaving"], id="not beyond a budget"),
        pytest.param([leaving(-60), running("b", "n2")], [], ["leaving"], id="late"),
        pytest.param([leaving(-600), running("b", "n2")], ["b"], [], id="overdue"),
        pytest.param([running("a", "n1", grace=DAY), running("b", "n2")], ["b"], [], id="a slow victim"),
        pytest.param([running("a", "n1", grace=DAY), running("b", "n2", 5)], ["a"], [], id="grace is no shield"),
    ],
)
async def test_waiting_has_a_cost(objects, want_victims, want_awaited):
    planned = await plan(await stage(*NODES, JOB, *objects))
    assert (outcome(planned), [item.name for item in planned.awaited]) == (want_victims, want_awaited)


UNREADY = {"conditions": [{"type": "Ready", "status": "False"}]}
READY = {"conditions": [{"type": "Ready", "status": "True"}]}
ALWAYS = {"unhealthyPodEvictionPolicy": "AlwaysAllow"}


@pytest.mark.parametrize(
    ("pod_status", "spec", "status", "want_evicted"),
    [
        pytest.param(UNREADY, ALWAYS, {}, True, id="unready, AlwaysAllow"),
        pytest.param(UNREADY, {}, {"currentHealthy": 1, "desiredHealthy": 1}, True, id="unready, healthy budget"),
        pytest.param(UNREADY, {}, {"currentHealthy": 1, "desiredHealthy": 2}, False, id="unready, disrupted budget"),
        pytest.param(READY, ALWAYS, {"currentHealthy": 1, "desiredHealthy": 1}, False, id="ready"),
        pytest.param({"phase": "Pending"}, {}, {}, True, id="not started"),
        pytest.param(READY, {}, {"disruptionsAllowed": 1, "observedGeneration": 2}, True, id="allowed"),
        pytest.param(READY, {}, {"disruptionsAllowed": 1, "observedGeneration": 1}, False, id="outdated status"),
    ],
)
async def test_budgets_are_charged_as_by_the_eviction_api(pod_status, spec, status, want_evicted):
    budget = budget_json()
    budget["metadata"]["generation"] = 2
    budget["spec"] |= spec
    budget["status"] |= status
    harness = await stage(NODES[0], JOB, budget, running("a", "n1", status=pod_status))
    assert (outcome(await plan(harness, config=HARD)) == ["a"]) is want_evicted


@pytest.mark.parametrize("nodes", [("n1", "n2"), ("n2", "n1")], ids=["first", "second"])
@pytest.mark.parametrize(
    "pods",
    [
        pytest.param(lambda a, b: [owned(running("a", a), "DaemonSet"), running("b", b)], id="DaemonSet"),
        pytest.param(
            lambda a, b: [running("a", a, nodeSelector={"kubernetes.io/hostname": a}), running("b", b)], id="selector"
        ),
        pytest.param(lambda a, b: [running("a", a, status=READY), running("b", b, status=UNREADY)], id="ready"),
    ],
)
async def test_of_two_equal_victims_in_a_full_cluster_the_lesser_loss_goes(pods, nodes):
    assert outcome(await plan(await stage(*NODES, JOB, *pods(*nodes)))) == ["b"]


def with_devices(ended):
    """The Pod `ended` still has the device of n1, and `b` uses that of n2."""
    users = {
        "n1": pod_json("ended", on="n1", phase="Succeeded"),
        "n2": pod_json("b", on="n2", resourceClaims=uses("n2")),
    }
    claims = [allocated(device_claim(node), node, users=[user]) for node, user in users.items()]
    urgent = pod_json("high", priority=100, resourceClaims=uses("high"))
    pods = [users["n2"], *([users["n1"]] if ended == "finished" else [])]
    return [device_class(), *map(device_slice, users), *claims, device_claim("high"), *pods, urgent]


def with_volumes():
    """An unused volume is still attached to n1, and `b` uses the only slot of n2."""
    limit = {"drivers": [{"name": "disk", "allocatable": {"count": 1}}]}
    attachment = {"attacher": "disk", "nodeName": "n1", "source": {"persistentVolumeName": "old"}}
    return [
        *(storage_json("CSINode", node, spec=limit) for node in ("n1", "n2")),
        storage_json("VolumeAttachment", "n1", spec=attachment),
        *(free_volume(name, on=["n1", "n2"]) for name in ("old", "b", "high")),
        *(claim_json(name, name) for name in ("b", "high")),
        pod_json("b", on="n2", volumes=mounts("b")),
        pod_json("high", priority=100, volumes=mounts("high")),
    ]


@pytest.mark.one_in(3)
@pytest.mark.parametrize("is_released", [True, False], ids=["released", "stuck"])
@pytest.mark.parametrize(
    ("objects", "leftover"),
    [
        pytest.param(with_devices("finished"), ("ResourceClaim", "n1", "ns"), id="the device of a finished Pod"),
        pytest.param(with_devices("deleted"), ("ResourceClaim", "n1", "ns"), id="the device of a deleted Pod"),
        pytest.param(with_volumes(), ("VolumeAttachment", "n1", ""), id="an attach slot"),
    ],
)
async def test_nobody_is_evicted_for_what_is_about_to_be_released(objects, leftover, is_released):
    h = await Preempting(*NODES, *objects).start()
    await h.run_for(KEEP_SECONDS - 10, step=5)
    assert (h.evicted, h.nominated("high")) == ([], "n1")
    assert h.condition("high")["message"].endswith("deallocated" if leftover[0] == "ResourceClaim" else "detached")
    if is_released:
        await h.delete(*leftover)
    await h.run_for(25, step=5)
    assert (h.evicted, node_of(h, "high")) == (([], "n1") if is_released else (["b"], ""))


async def _cordon(h, node):
    await h.change("Node", node, {"spec": {"unschedulable": True}}, "")


async def _taint(h, node):
    await h.change("Node", node, {"spec": {"taints": [{"key": "k", "effect": "NoSchedule"}]}}, "")


async def _shrink(h, node):
    await h.set_status("Node", node, "", allocatable={"cpu": "1", "memory": "8Gi", "pods": "110"})


async def _fill(h, node):
    h.put(pod_json("intruder", on=node, priority=500))


async def _repel(h, node):
    term = {"topologyKey": "kubernetes.io/hostname", "labelSelector": {}}
    away = {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}}
    h.put(pod_json("intruder", cpu="0", on=node, priority=500, affinity=away))


async def _grow(h, node):
    h.put(pod_json("neighbour", cpu="0", on=node, priority=500))
    await h.run_for(1)
    await h.change("Pod", "neighbour", {"spec": {"containers": pod_json("grown")["spec"]["containers"]}})


@pytest.mark.one_in(5)
@pytest.mark.parametrize("spoil", [_cordon, _taint, _shrink, _fill, _repel, _grow])
@pytest.mark.parametrize(("preemptor", "members"), [([high()], ["high"]), (gang(), ["g0", "g1"])], ids=["Pod", "gang"])
async def test_a_preemptor_plans_again_at_once_when_its_node_can_no_longer_take_it(preemptor, members, spoil):
    h = await Preempting(*full(*range(len(members) + 1)), *preemptor).start()
    await h.run_for(1)
    spoiled = h.nominated(members[-1])
    await spoil(h, spoiled)
    await h.run_for(1)
    assert len(h.evicted) == len(members) + 1
    await h.terminate(*h.evicted)
    assert not {"", spoiled} & {node_of(h, member) for member in members}

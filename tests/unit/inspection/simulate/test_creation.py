"""A simulation places the Pods that controllers and admission would create."""

import pytest

from berth import whatif
from berth.v1 import simulation_pb2 as pb
from berth_server.rpc.codec.simulation import simulate_question, simulate_response
from testkit.pods import node_json, pod_json
from tests.unit.inspection.simulate.test_simulator import stage

CPU = {"resources": {"requests": {"cpu": "1"}}}


def workload(kind="Deployment", container=None, **spec):
    template = {"spec": {"containers": [{"name": "c", **(container or {})}], **spec}}
    return {"kind": kind, "metadata": {"name": "w"}, "spec": {"replicas": 9, "template": template}}


def policy(kind, **content):
    return {"kind": kind, "metadata": {"name": "p"}, **content}


def limit_range(**rule):
    return policy("LimitRange", spec={"limits": [{"type": "Container", **rule}]})


async def ask(*manifests, objects=(), cluster=(), **fields):
    """Simulate on two Nodes with 4 cpu each."""
    harness = await stage(node_json("n1", cpu="4"), node_json("n2", cpu="4"), *cluster)
    request = pb.SimulateRequest(steps=map(whatif.step, manifests), **fields)
    for each in objects:
        request.objects.add().update(each)
    return simulate_response(await harness.inspector.simulate(simulate_question(request, deadline=None)))


CASES = {
    "host-network": (workload(container={"ports": [{"containerPort": 80}]}, hostNetwork=True), [], 2),
    "pod-level-limit": (workload(container=CPU, resources={"limits": {"cpu": "4"}}), [], 8),
    "default-request": (workload(), [limit_range(defaultRequest={"cpu": "2"})], 4),
    "above-the-maximum": (workload(container=CPU), [limit_range(max={"cpu": "500m"})], 0),
    "quota": (workload(container=CPU), [policy("ResourceQuota", spec={"hard": {"requests.cpu": "3"}})], 3),
    "overhead": (workload(runtimeClassName="p"), [policy("RuntimeClass", overhead={"podFixed": {"cpu": "2"}})], 4),
    "daemon-set": (workload("DaemonSet"), [], 2),
}


@pytest.mark.parametrize(("manifest", "objects", "want"), CASES.values(), ids=CASES)
async def test_placed_pods(manifest, objects, want):
    assert (await ask(manifest, objects=objects)).results[0].placed == want


async def test_copies_of_all_steps_leave_room_for_a_daemon_set():
    answer = await ask(pod_json("a", cpu="1"), pod_json("b", cpu="1"), workload("DaemonSet", CPU), fill_copies=True)
    assert (answer.fits, answer.copies) == (True, 3)


@pytest.mark.parametrize(("cpu", "want"), [("2", True), ("3", False)])
async def test_a_drain_places_the_evicted_pods(cpu, want):
    running = pod_json("a", cpu=cpu, on="n1"), pod_json("b", cpu="2", on="n2")
    answer = await ask(cluster=running, changes=[pb.ClusterChange(drain=whatif.node("n1"))])
    assert (answer.fits, [each.title for each in answer.evicted]) == (want, ["Pod ns/a"])

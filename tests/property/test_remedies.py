"""On random clusters with a tainted control plane, every remedy works, and none that works goes unnoticed.

The judge is the scheduling loop: it must bind every Pod of the request once the change is made to the manifests.
"""

import json
from collections import Counter
from random import Random

import pytest

from berth.v1 import resources_pb2 as pb
from berth_server.api.explanation import ExplainRequest
from berth_server.api.requests import HypotheticalItem
from berth_server.api.simulation import SimulateRequest, Step
from berth_server.rpc.codec.responses import encoded
from testkit.explaining.asking import started
from testkit.explaining.remedies import CONTROL_PLANE, CORDON, REQUIRED, applied
from testkit.groups.group_objects import pod_group
from testkit.objects.volumes import HOSTNAME, SELECTED_NODE, complete, mounts, stored, waiting_claim
from testkit.pods import class_json, named, node_json, pod_json
from testkit.sampling import sampled

WORLDS = 16
DEDICATED = [{"key": "dedicated", "value": team, "effect": "NoSchedule"} for team in ("a", "b")]
UNHEALTHY = [{"key": f"node.kubernetes.io/{name}", "effect": "NoSchedule"} for name in ("not-ready", "disk-pressure")]
OURS = {"app": "ours"}


def random_nodes(rng):
    yield node_json("control", cpu="8", labels={"disk": "ssd", "zone": "a"}, taints=[CONTROL_PLANE])
    for name in ("n1", "n2", "n3", "n4")[: rng.randint(1, 4)]:
        is_cordoned, cpu = rng.random() < 0.25, rng.choice([2, 4, 4])
        taints = [rng.choice(pool) for pool, share in ((DEDICATED, 0.3), (UNHEALTHY, 0.2)) if rng.random() < share]
        labels = {"disk": rng.choice(["ssd", "hdd"]), "zone": rng.choice("ab")}
        yield node_json(
            name, cpu=str(cpu), labels=labels, unschedulable=is_cordoned, taints=taints + [CORDON] * is_cordoned
        )
        if used := rng.choice([0, 0, 1, cpu - 1, cpu]):
            yield pod_json(f"old-{name}", cpu=str(used), on=name, terminating=rng.random() < 0.35)


def random_world(rng):
    """Return a cluster with a request: replicas of a controller, or a gang. Its Pods are named p0, p1 and so on."""
    objects, count = [*random_nodes(rng), class_json()], rng.choice([1, 1, 2, 3, 5])
    spec = {"cpu": rng.choice(["1", "2", "3", "5"]), "labels": OURS}
    rule = {"labelSelector": {"matchLabels": OURS}}
    if rng.random() < 0.3:
        spec["nodeSelector"] = rng.choice([{"disk": "ssd"}, {"disk": "sdd"}, {"disc": "ssd"}])
    match rng.randrange(8):
        case 0:
            spec["affinity"] = {"podAntiAffinity": {REQUIRED: [rule | {"topologyKey": HOSTNAME}]}}
        case 1:
            spread = {"topologyKey": "zone", "maxSkew": 1, "whenUnsatisfiable": "DoNotSchedule"}
            spec["topologySpreadConstraints"] = [rule | spread]
        case 2:
            spec["volumes"], count = mounts("data"), 1
            claim = waiting_claim("data")
            claim["metadata"]["annotations"] = {SELECTED_NODE: "gone"}
            objects += rng.choice([[], [claim], [waiting_claim("data", storage_class="standrad")]])
        case 3 | 4:
            spec["schedulingGroup"] = {"podGroupName": "g"}
            objects.append(pod_group("g", count, key=rng.choice(["", "zone"])))
    for number in range(count):
        pod = pod_json(f"p{number}", **spec)
        pod["metadata"]["ownerReferences"] = [{"kind": "Job", "name": "ours", "controller": True}]
        objects.append(json.loads(json.dumps(pod)))
    return objects


def is_requested(thing):
    return thing["kind"] == "Pod" and "ownerReferences" in thing["metadata"]


async def binds_all(objects):
    harness = await started(objects)
    for _ in range(3):  # a claim is annotated, provisioned and bound in turn
        await harness.drive()
        await harness.advance(0.1)
        await complete(harness.api)
    await harness.drive()
    return all(pod["spec"].get("nodeName") for pod in stored(harness.api, "Pod"))


def largest_changes(objects):
    """Yield the most that each kind of remedy can do, without looking at why the request waits."""
    nodes = {node["metadata"]["name"]: node for node in objects if node["kind"] == "Node"}
    del nodes["control"]
    pods = list(filter(is_requested, objects))
    leaving = [{"name": pod["metadata"]["name"]} for pod in objects if pod["metadata"].get("deletionTimestamp")]
    if leaving:
        yield pb.Remedy(awaited=leaving)
    if "volumes" in pods[0]["spec"]:
        yield pb.Remedy(claim={"name": "data", "storage_class": "standard"})
    for key, value in pods[0]["spec"].get("nodeSelector", {}).items():
        if (key, value) != ("disk", "ssd"):
            for new_value in ["ssd", "hdd"] if key == "disk" else [value]:
                yield pb.Remedy(selector={"key": key, "value": value, "new_key": "disk", "new_value": new_value})
    yield pb.Remedy(kind=pb.REMEDY_KIND_REPAIR, nodes=list(nodes))
    # A new Node would have the defect that all others have.
    if len(nodes) == 1 or not any(
        all(taint in node["spec"]["taints"] for node in nodes.values()) for taint in UNHEALTHY
    ):
        yield from (pb.Remedy(like=name, count=len(pods)) for name in nodes)
    yield pb.Remedy(tolerations=[taint | {"operator": "Equal"} for taint in DEDICATED])
    yield pb.Remedy(requests={"cpu": 1})


async def simulated_remedies(objects):
    """Ask about the request as a manifest. Return None if it is a gang."""
    pod = next(filter(is_requested, objects))
    if "schedulingGroup" in pod["spec"]:
        return None
    harness = await started([thing for thing in objects if not is_requested(thing)])
    manifest = HypotheticalItem("Pod", json.dumps(pod).encode(), "ns")
    step = Step("steps[0]", manifest, count=sum(map(is_requested, objects)))
    return (await harness.inspector.simulate(SimulateRequest([step], remedies=True))).remedies


async def check(objects):
    """Return the kinds of the remedies that were checked."""
    harness = await started(objects)
    answer = await harness.inspector.explain(ExplainRequest(named("p0")))
    # A replica that fits alone is about to be bound, so it has no remedies, even if the other replicas will not fit.
    offers = [] if answer.cause.reason == "PendingEvaluation" else [answer.remedies]
    if (simulated := await simulated_remedies(objects)) is not None:
        offers.append(simulated)
    if await binds_all(objects):
        assert not any(offers)
        return []
    kinds = []
    for remedies in offers:
        for remedy in (encoded(pb.Remedy, remedy) for remedy in remedies):
            assert {added.key for added in remedy.tolerations} <= {"dedicated"}
            assert remedy.items == sum(map(is_requested, objects))
            assert await binds_all(applied(remedy, objects)), remedy
            kinds.append(remedy.kind)
    if not all(offers):
        for change in largest_changes(objects):
            assert not await binds_all(applied(change, objects)), f"no remedy, but this works: {change}"
    return kinds


@pytest.mark.parametrize("batch", sampled(range(12)))
async def test_every_remedy_works_and_one_is_found_if_any_exists(seed, batch):
    kinds = Counter()
    for number in range(WORLDS):
        kinds.update(await check(random_world(Random(f"{seed} {batch} {number}"))))
    assert len(kinds) >= 3

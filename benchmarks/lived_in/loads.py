"""The work that the schedulers get on a lived-in cluster: bursts, shapes that could hide a cliff, and preemptors."""

from collections import Counter
from dataclasses import replace
from itertools import cycle, islice
from random import Random
from typing import Any, Final

from benchmarks.lived_in.track import Load
from berth_server.kube.memory.edits import merge_patch
from testkit.builders import Json
from testkit.lived_in.cluster import LivedIn
from testkit.lived_in.loading import key_of
from testkit.lived_in.nodes import Node, listed_image
from testkit.lived_in.objects import stored

UNRELATED, UNRELATED_NAMESPACES = 4_000, 400
BURSTS: Final = 3
CONFIG: Final = {"preemption": {"enabled": True}}
BURST, PREEMPTORS = 600, 10
_PLAIN: Final = {"kind": "Deployment", "cpu": 100, "memory": 64, "anti_affinity": "", "spreading": ""}


def burst(world: LivedIn) -> Load:
    """Return new workloads like those that run, at most three Pods for each Node, with status updates as churn."""
    size = missing = min(BURST, 3 * len(world.nodes))
    objects = []
    while missing:
        drawn = world.workload(priority="standard")
        # Zonal volumes meet a hard spread constraint only in some orders, so the rate would measure the backoff.
        spreading = "preferred" if drawn.disks and drawn.spreading else drawn.spreading
        replicas = min(drawn.replicas, 30, missing)
        objects += replace(drawn, replicas=replicas, spreading=spreading).pending()
        missing -= replicas
    return Load(objects, window=500, churn=list(islice(world.status_updates(), size)))


def plain_burst(world: LivedIn) -> Load:
    """Return a burst like `burst`, but of Deployments whose Pods request the same, and have no affinity or volumes."""
    size = min(BURST, 3 * len(world.nodes))
    objects = _pending(world, workloads=size // 30, replicas=30)
    return Load(objects, window=500, churn=list(islice(world.status_updates(), size)))


def shapes(world: LivedIn) -> dict[str, Load]:
    """Return loads of one sort of Pod each. They fit on 20 Nodes."""
    across = _pending(world, 12, 10, anti_affinity="required")
    for pod in (thing for thing in across if thing["kind"] == "Pod"):
        for terms in pod["spec"]["affinity"]["podAntiAffinity"].values():
            terms[0]["namespaceSelector"] = {}
    return {
        "small Deployments": Load(_pending(world, 40, 3, anti_affinity="preferred")),
        "Pods with labels of their own": Load(_pending(world, 1, 120, kind="StatefulSet", disks=0)),
        "Pods with volumes": Load(_pending(world, 30, 3, kind="StatefulSet", disks=1)),
        "anti-affinity across namespaces": Load(across),
        "single Pods while Nodes pull images": Load(_pending(world, 1, 40), window=1, churn=_pulls(world, 40)),
    }


def preemptors(world: LivedIn) -> dict[str, Load]:
    """Return loads of Pods that must each evict some, once the Nodes are `full`."""

    def pods(**given: Any) -> list[Json]:
        return _pending(world, 1, PREEMPTORS, cpu=4000, priority="urgent", **given)

    spent = {"spec": {"maxUnavailable": 0, "selector": {}}, "status": {"disruptionsAllowed": 0}}
    budgets = [stored("PodDisruptionBudget", "all", namespace, None, **spent) for namespace in world.namespaces]
    tiny = [Node(len(world.nodes) + number, 100, 100).objects(Random(number))[0] for number in range(PREEMPTORS)]
    return {
        "a preemptor among varied Pods": Load(pods()),
        "a preemptor with anti-affinity": Load(pods(anti_affinity="required")),
        "a preemptor when all budgets are spent": Load([*budgets, *pods()]),
        "a preemptor while Nodes join": Load(pods(), window=1, churn=tiny),
    }


def full(world: LivedIn, stored_pods: set[str]) -> list[Json]:
    """Return the Nodes, each with only the CPU that its Pods request. `stored_pods` has the keys of those left."""
    cpu = {workload.name: workload.cpu for workload in world.workloads}
    used = Counter[str]()
    for pod in world.of_kind("Pod"):
        if key_of(pod) in stored_pods:
            used[pod["spec"]["nodeName"]] += cpu[pod["metadata"]["labels"]["app.kubernetes.io/instance"]]
    return [
        merge_patch(node, {"status": {"allocatable": {"cpu": f"{used[node['metadata']['name']]}m"}}})
        for node in world.of_kind("Node")
    ]


def unrelated(world: LivedIn) -> list[Json]:
    """Return running workloads of one Pod with preferred anti-affinity each, in namespaces of their own."""
    names = [f"other-{number}" for number in range(UNRELATED_NAMESPACES)]
    objects = [stored("Namespace", name, status={"phase": "Active"}) for name in names]
    for number in range(UNRELATED):
        given = _PLAIN | {"anti_affinity": "preferred", "namespace": names[number % len(names)]}
        objects += world.workload(**given).pod(0, world.nodes[number % len(world.nodes)])
    return objects


def _pending(world: LivedIn, workloads: int, replicas: int, **given: Any) -> list[Json]:
    fields = _PLAIN | {"replicas": replicas, "priority": "standard"} | given
    return [thing for _ in range(workloads) for thing in world.workload(**fields).pending()]


def _pulls(world: LivedIn, count: int) -> list[Json]:
    """Return Nodes that report one new image each."""
    pulls = []
    for number, node in enumerate(islice(cycle(world.of_kind("Node")), count)):
        new = listed_image(f"{world.workload().image}-{number}")
        pulls.append(merge_patch(node, {"status": {"images": [*node["status"]["images"][:-1], new]}}))
    return pulls

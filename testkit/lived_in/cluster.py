"""Draws a cluster: its Nodes, the workloads that run on them, new workloads, and status updates."""

from collections.abc import Iterator
from dataclasses import replace
from itertools import count
from random import Random
from typing import Any, Final

from berth_server.kube.memory.edits import merge_patch
from testkit.builders import Json, ago
from testkit.lived_in.nodes import ATTACH_LIMIT, DISK_DRIVER, MAX_PODS, ZONES, Node, listed_image
from testkit.lived_in.objects import stored
from testkit.lived_in.workloads import PRIORITIES, STORAGE_CLASS, Workload
from testkit.objects.devices import device_class
from testkit.pods import OURS

_DAEMON_SETS: Final = 3
_REPLICAS: Final = {1: 20, 2: 25, 3: 25, 5: 14, 10: 11, 30: 4, 100: 1}
"""How many of a hundred workloads have each size."""


class LivedIn:
    """A cluster that a scheduler could have filled: its Pods keep their rules, and no Node is over a limit.

    Give `objects` to `testkit.pods.stage`, or to `loading.load` for a real API server.
    """

    def __init__(
        self, nodes: int, *, pods_per_node: int = 20, namespaces: int = 0, seed: int = 1, scheduler: str = OURS
    ) -> None:
        """By default there is a namespace for every three Nodes."""
        self._random = Random(seed)
        self._scheduler = scheduler
        self._serial = count()
        self.nodes = [Node.drawn(number, self._random) for number in range(nodes)]
        self.namespaces = [f"team-{number}" for number in range(namespaces or nodes // 3 + 1)]
        self.workloads: list[Workload] = []
        """The workloads that run."""
        self.objects = [
            *(stored("Namespace", name, status={"phase": "Active"}) for name in self.namespaces),
            *(stored("PriorityClass", name, value=value) for name, value in PRIORITIES.items()),
            stored("CSIDriver", DISK_DRIVER, spec={}),
            stored("StorageClass", STORAGE_CLASS, provisioner=DISK_DRIVER, volumeBindingMode="WaitForFirstConsumer"),
            stored("DeviceClass", "gpu", spec=device_class()["spec"]),
        ]
        self._fill(pods_per_node)
        self.objects += [thing for node in self.nodes for thing in node.objects(self._random)]

    def workload(self, **given: Any) -> Workload:
        """Draw a new workload. `given` sets fields of it."""
        random = self._random
        kind = given.get("kind") or self._weighted({"Deployment": 70, "StatefulSet": 20, "Job": 10})
        is_service = kind in {"Deployment", "StatefulSet"}
        drawn = Workload(
            name=f"release-{next(self._serial)}",
            namespace=random.choice(self.namespaces),
            kind=kind,
            replicas=min(self._weighted(_REPLICAS), len(self.nodes) // 3 + 1),
            cpu=random.choice((50, 100, 200, 250, 500, 1000, 2000)),
            memory=64 * random.randint(1, 32),
            variables=random.randint(16, 30),
            has_sidecar=random.random() < 0.6,
            has_budget=is_service and random.random() < 0.4,
            anti_affinity=self._weighted({"": 4, "preferred": 5, "required": 1}) if is_service else "",
            spreading=self._weighted({"": 7, "preferred": 2, "required": 1}) if is_service else "",
            priority=self._weighted({"standard": 9, "important": 1}) if is_service else "batch",
            disks=random.randint(1, 4) if kind == "StatefulSet" else 0,
            scheduler=self._scheduler,
        )
        return replace(drawn, **given)

    def run(self, workload: Workload, nodes: list[Node]) -> None:
        """Add a workload with one running Pod on each of these Nodes."""
        workload = replace(workload, replicas=len(nodes))
        self.workloads.append(workload)
        self.objects += workload.owners(ready=len(nodes))
        for index, node in enumerate(nodes):
            node.used_cpu += workload.cpu
            node.used_memory += workload.memory
            node.disks += workload.disks
            node.pods += 1
            node.images.append(workload.image)
            self.objects += workload.pod(index, node)

    def of_kind(self, kind: str) -> list[Json]:
        return [thing for thing in self.objects if thing["kind"] == kind]

    def status_updates(self) -> Iterator[Json]:
        """Yield objects with a new status without end, as kubelets and controllers would write them."""
        nodes = self.of_kind("Node")
        replica_sets = [thing for thing in self.of_kind("ReplicaSet") if thing["spec"]["replicas"]]
        subjects = {_probed: self.of_kind("Pod"), _counted: replica_sets, _heartbeat: nodes, _pulled: nodes}
        for serial in count():
            change = self._weighted({_probed: 72, _counted: 18, _heartbeat: 7, _pulled: 3})
            if things := subjects[change]:
                index = self._random.randrange(len(things))
                things[index] = merge_patch(things[index], {"status": change(things[index]["status"], serial)})
                yield things[index]

    def _fill(self, pods_per_node: int) -> None:
        daemon_sets = min(_DAEMON_SETS, pods_per_node)
        for _ in range(daemon_sets):
            self.run(self.workload(kind="DaemonSet", cpu=100, memory=128, priority="daemon"), self.nodes)
        missing, misses = (pods_per_node - daemon_sets) * len(self.nodes), 0
        while missing:
            workload = self.workload()
            if nodes := self._choose(workload, min(workload.replicas, missing)):
                self.run(workload, nodes)
            missing -= len(nodes)
            misses = 0 if nodes else misses + 1
            assert misses < 1_000, f"{pods_per_node} Pods do not fit on each Node"

    def _choose(self, workload: Workload, replicas: int) -> list[Node]:
        """Return up to `replicas` different Nodes, from each zone in turn, which meets every rule of a workload."""
        chosen: list[Node] = []
        first = self._random.randrange(len(ZONES))
        for index in range(first, first + replicas):
            in_zone = self.nodes[index % len(ZONES) :: len(ZONES)]
            sample = self._random.sample(in_zone, min(len(in_zone), 4))
            feasible = [node for node in sample if node not in chosen and _fits(workload, node)]
            if not feasible:
                break
            chosen.append(min(feasible, key=lambda node: node.used_cpu / node.cpu))
        return chosen

    def _weighted(self, weights: dict[Any, int]) -> Any:
        return self._random.choices(list(weights), list(weights.values()))[0]


def _fits(workload: Workload, node: Node) -> bool:
    return (
        node.used_cpu + workload.cpu <= node.cpu
        and node.used_memory + workload.memory <= node.memory
        and node.disks + workload.disks <= ATTACH_LIMIT
        and node.pods < MAX_PODS
    )


def _probed(status: Json, _: int) -> Json:
    *others, ready = status["conditions"]
    return {"conditions": [*others, ready | {"status": str(ready["status"] != "True")}]}


def _counted(status: Json, _: int) -> Json:
    were_all_ready = status["readyReplicas"] == status["replicas"]
    return {"readyReplicas": status["replicas"] - were_all_ready}


def _heartbeat(status: Json, serial: int) -> Json:
    return {"conditions": [condition | {"lastHeartbeatTime": ago(-serial)} for condition in status["conditions"]]}


def _pulled(status: Json, serial: int) -> Json:
    return {"images": [*status["images"][:-1], listed_image(f"registry.example.com/new/job-{serial}:1")]}

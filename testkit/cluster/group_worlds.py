"""Random trees of groups with their Pods and Nodes, as manifests for a real API server.

Worlds share one cluster but are isolated: each has its own namespace, label keys and Nodes. The members of one PodGroup
differ only in their index, because kube-scheduler orders members by when they reached its queue.
"""

from random import Random
from typing import Final

from testkit.cluster.api import JSON
from testkit.groups.group_objects import composite, pod_group
from testkit.groups.training import CONTROLLERS, HOST, created_by, system_pods

WORLD: Final = "example.com/world"


class World:
    """`nodes`, `groups` (parents first) and `pods` of one seed. `name` is also the namespace."""

    def __init__(self, seed: int) -> None:
        self._rng = rng = Random(seed)
        self.name = f"w{seed}"
        self._keys = [f"{self.name}.example.com/{level}" for level in ("zone", "rack")]
        self._running = rng.random() < 0.25
        self.nodes = [self._node(f"{self.name}-{number}") for number in range(rng.randrange(3, 8))]
        self.groups: list[JSON] = []
        self._controller = CONTROLLERS[seed % len(CONTROLLERS)]
        self.pods: list[JSON] = system_pods([node["metadata"]["name"] for node in self.nodes], priority=0)
        for pod in self.pods:
            pod["metadata"] |= {"namespace": self.name, "resourceVersion": "", "uid": ""}
        self._tree("g", "", 0, gang=False)

    def _node(self, name: str) -> JSON:
        rng = self._rng
        labels = {key: rng.choice(("a", "b", "a", "b", "c", "")) for key in self._keys if rng.random() < 0.9}
        # Odd sizes, so that scores seldom tie.
        room = {"cpu": f"{rng.randrange(800, 6000)}m", "memory": f"{rng.randrange(2000, 9000)}Mi", "pods": "20"}
        return {
            "apiVersion": "v1",
            "kind": "Node",
            "metadata": {"name": name, "labels": {WORLD: self.name, HOST: name, **labels}},
            "spec": {"unschedulable": rng.random() < 0.08},
            "status": {"allocatable": room, "capacity": room},
        }

    def _tree(self, name: str, parent: str, depth: int, *, gang: bool) -> None:
        """Add a random subtree. `gang` means that the parent is a gang, so a basic policy makes the tree invalid."""
        rng = self._rng
        is_leaf = depth == 2 or rng.random() > (0.55, 0.2)[depth]
        size = rng.randrange(1, 6 if is_leaf else 4)
        minimum = rng.choices((size, rng.randint(1, size), size + 1, None), (12, 6, 1, 0.5 if gang else 4))[0]
        build, workload = pod_group if is_leaf else composite, "other" if rng.random() < 0.02 else "w"
        group = build(name, minimum, parent=parent, key=rng.choice(("", *self._keys)), workload=workload)
        self.groups.append({**group, "metadata": {"name": name, "namespace": self.name}})
        if is_leaf:
            self._members(name, size)
            return
        for number in range(size):
            self._tree(f"{name}{number}", name, depth + 1, gang=minimum is not None)

    def _members(self, group: str, count: int) -> None:
        rng = self._rng
        requests = {"cpu": f"{rng.randrange(400, 2200)}m"}
        if rng.random() < 0.6:
            requests["memory"] = f"{rng.randrange(300, 2500)}Mi"
        for number in range(count):
            spec: JSON = {
                "schedulingGroup": {"podGroupName": group},
                "nodeSelector": {WORLD: self.name},
                "containers": [{"name": "main", "image": "main:1", "resources": {"requests": requests}}],
            }
            if number and self._running and rng.random() < 0.35:
                spec["nodeName"] = rng.choice(self.nodes)["metadata"]["name"]
            elif rng.random() < 0.005:
                spec["schedulingGates"] = [{"name": "example.com/gate"}]
            metadata = {"name": f"{group}-{number}", "namespace": self.name}
            pod = {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec}
            self.pods.append(created_by(self._controller, group, number, pod))

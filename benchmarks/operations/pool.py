"""A model of the Nodes and of the Deployment of Runtime Pods, which writes its changes to the API server.

The Deployment has a surge of 25 %, lets 25 % be unavailable, and removes unready Pods first. There is no
PodDisruptionBudget. A Node holds two Pods, and a new Node is there as soon as one is needed.
"""

import math
from collections import Counter
from dataclasses import dataclass
from random import Random
from typing import Final

from testkit.builders import node_for_runs, runtime_pod
from testkit.kruntimes.virtual import VirtualCluster
from testkit.kruntimes.virtual_guard import VirtualGuard, as_replica

_PODS_ON_A_NODE: Final = 2
_BOOT_SECONDS: Final = (14, 26)


@dataclass
class Pod:
    """A Runtime Pod. A broken one is ready, but fails each Run at once."""

    name: str
    node: str
    version: int
    ready_at: float
    is_ready: bool = False
    is_broken: bool = False


class Pool:
    """Call `step` once a second. With a `guard`, a rollout leaves the old Pods to it."""

    def __init__(
        self,
        cluster: VirtualCluster,
        replicas: int,
        slots: int,
        rng: Random,
        *,
        shows_cordons: bool,
        guard: VirtualGuard | None = None,
    ) -> None:
        self.pods: dict[str, Pod] = {}
        self.nodes: list[str] = []
        self.rng = rng
        self._harness = cluster.berth
        self._kruntimes = cluster.kruntimes
        self._guard = guard
        self._replicas = replicas
        self._slots = slots
        self._shows_cordons = shows_cordons
        self._cordoned: set[str] = set()
        self._version = 0
        self._is_version_broken = False
        self._pods_that_can_start = math.inf
        for _ in range(replicas):
            self._add_pod(ready_at=0)

    def break_a_pod(self) -> None:
        """Have one Pod fail all its further Runs."""
        self.rng.choice(list(self.pods.values())).is_broken = True

    async def cordon(self, node: str) -> None:
        """Keep new Pods off the Node."""
        self._cordoned.add(node)
        if self._shows_cordons:
            await self._harness.change("Node", node, {"spec": {"unschedulable": True}}, "")

    async def evict(self, node: str) -> None:
        """Delete the Node's Pods. The next step replaces them."""
        for pod in [pod for pod in self.pods.values() if pod.node == node]:
            del self.pods[pod.name]
            await self._harness.delete("Pod", pod.name)

    def scale_to(self, replicas: int) -> None:
        """Grow the pool."""
        self._replicas = replicas

    def roll_out(self, *, is_broken: bool = False, pods_that_can_start: float = math.inf) -> None:
        """Begin to replace every Pod."""
        self._version += 1
        self._is_version_broken = is_broken
        self._pods_that_can_start = pods_that_can_start

    async def step(self, now: int) -> None:
        """Do the work of the kubelets and of the Deployment's controller."""
        for pod in self.pods.values():
            if not pod.is_ready and pod.ready_at <= now:
                pod.is_ready = True
                await self._harness.set_ready(pod.name, "True")
        await self._kruntimes.step()  # starts their runtimeds
        for name, runtimed in self._kruntimes.runtimeds.items():
            runtimed.fails_runs = name in self.pods and self.pods[name].is_broken
        if self._guard:
            await self._guard.step()

        new = [pod for pod in self.pods.values() if pod.version == self._version]
        old = [pod for pod in self.pods.values() if pod.version != self._version]
        least_available = self._replicas - self._replicas // 4
        spare = len(self.pods) - least_available - sum(not pod.is_ready for pod in new)
        for pod in sorted(old, key=lambda pod: pod.is_ready)[: max(spare, 0)]:
            del self.pods[pod.name]
            await (self._guard.release(pod.name) if self._guard else self._harness.delete("Pod", pod.name))

        most_pods = self._replicas + math.ceil(self._replicas / 4)
        for _ in range(min(self._replicas - len(new), most_pods - len(self.pods))):
            self._pods_that_can_start -= 1
            can_start = self._pods_that_can_start >= 0
            self._add_pod(now + self.rng.randint(*_BOOT_SECONDS) if can_start else math.inf)

    def _add_pod(self, ready_at: float) -> None:
        # Equal scores go to the first name, so the names are random, as those of a Deployment are.
        name = f"runtime-python-{self.rng.getrandbits(40):010x}"
        pod = Pod(name, self._free_node(), self._version, ready_at, is_broken=self._is_version_broken)
        self.pods[name] = pod
        self._harness.put(as_replica(runtime_pod(name, capacity={"runs": self._slots}, ready="False", node=pod.node)))

    def _free_node(self) -> str:
        pods_by_node = Counter(pod.node for pod in self.pods.values())
        for node in self.nodes:
            if node not in self._cordoned and pods_by_node[node] < _PODS_ON_A_NODE:
                return node
        node = f"node-{len(self.nodes)}"
        self.nodes.append(node)
        self._harness.put(node_for_runs(node))
        return node

"""A model of the Nodes, of the Deployment of Runtime Pods and of a drain, which writes its changes to the API server.

The Deployment has a surge of 25 %, lets 25 % be unavailable, and removes unready Pods first. There is no
PodDisruptionBudget. A new Node is there as soon as one is needed.
"""

import math
from collections import Counter
from dataclasses import dataclass
from random import Random
from typing import Final

from benchmarks.days.days import Day, Event, Incident
from benchmarks.days.work import BUILD_STEP
from berth_server.state.pauses import Pauses
from testkit.builders import RUN_POOL, node_for_runs, runtime_pod
from testkit.kruntimes.scripts import Result
from testkit.kruntimes.virtual import VirtualCluster
from testkit.kruntimes.virtual_guard import VirtualGuard, as_replica

_BOOT_SECONDS: Final = (14, 26)
_EVICTION_PERIOD_SECONDS: Final = 5


@dataclass
class Pod:
    """A Runtime Pod."""

    name: str
    node: str
    version: int
    ready_at: float
    fault: Incident | None = None
    fails_after: int = 1
    deleted_at: int | None = None
    is_ready: bool = False
    is_released: bool = False
    """Whether the Deployment has left it to the guard."""


@dataclass
class Removal:
    """The drain of one Node, a rollout or a scale-down. It lasts until all its Pods have gone."""

    what: Incident
    pods: list[str]
    began_at: int | None = None
    seconds: int | None = None


class Pool:
    """Call `step` once a second."""

    def __init__(self, cluster: VirtualCluster, day: Day, guard: VirtualGuard | None, seed: str) -> None:
        self.pods: dict[str, Pod] = {}
        self.removals: list[Removal] = []
        self.paused_seconds = 0
        """For how long healthy Pods have been paused, all added up."""
        self._cluster = cluster
        self._guard = guard
        self._rng = Random(f"pool {seed}")
        self._replicas = day.pods
        self._slots = day.slots
        self._pods_on_a_node = 1 if day.pods < 4 else 2
        self._nodes: list[str] = []
        self._cordoned: set[str] = set()
        self._drain_from = 0
        self._version = 0
        self._fault_of_version: Incident | None = None
        self._pods_that_can_start = math.inf
        for _ in range(day.pods):
            self._add_pod(ready_at=0)

    async def begin(self, event: Event) -> None:
        """Begin an incident."""
        replicas = [pod for pod in self.pods.values() if not pod.is_released]
        nodes = list(dict.fromkeys(pod.node for pod in replicas))[: event.count]
        match event.what:
            case Incident.BROKEN_POD | Incident.BROKEN_BUILDS | Incident.STUCK_POD:
                _break_pods(replicas, event)
            case Incident.DELETED_STEP:
                executing = self._cluster.kruntimes.executing()
                step = next(run for run, pod in executing.items() if self.pods[pod].node in nodes)
                await self._cluster.kruntimes.delete("Run", step)
            case Incident.DEAD_NODE:
                self._silence([pod for pod in replicas if pod.node in nodes], event)
            case Incident.CORDON | Incident.DRAIN:
                for node in nodes:
                    await self._cordon(node, event)
            case Incident.ROLLOUT:
                self._version += 1
                self.removals.append(Removal(event.what, [pod.name for pod in replicas], event.at))
            case Incident.BROKEN_ROLLOUT:
                self._version += 1
                self._fault_of_version = Incident.BROKEN_POD
                self._pods_that_can_start = event.count
            case Incident.SCALE_UP:
                self._replicas += event.count
            case Incident.SCALE_DOWN:
                self._replicas -= event.count
                youngest = replicas[-event.count :]
                self.removals.append(Removal(event.what, [pod.name for pod in youngest], event.at))
                await self._release(youngest)

    def _silence(self, pods: list[Pod], event: Event) -> None:
        for pod in pods:
            self._cluster.kruntimes.runtimeds[pod.name].is_frozen = True
            pod.deleted_at = event.at + event.seconds

    async def _cordon(self, node: str, event: Event) -> None:
        self._cordoned.add(node)
        await self._cluster.berth.change("Node", node, {"spec": {"unschedulable": True}}, "")
        if event.what is Incident.DRAIN:
            self._drain_from = event.at + event.seconds
            self.removals.append(Removal(event.what, [pod.name for pod in self.pods.values() if pod.node == node]))

    async def step(self, now: int) -> None:
        """Play one second of the guard, the drains, the Deployment's controller and the kubelets."""
        if self._guard:
            await self._guard.step()
        for pod in self.pods.values():
            if pod.deleted_at == now:
                await self._cluster.berth.delete("Pod", pod.name)
        await self._forget_deleted_pods(now)
        await self._drain(now)
        await self._roll_out(now)
        await self._start_pods(now)
        self._count_pauses()

    def _count_pauses(self) -> None:
        if self._cluster.is_berth_down:
            return
        state = self._cluster.berth.service.state
        paused = state.indexes.get(Pauses).of(RUN_POOL)
        names = {pod.name for pod in state.candidates.values() if pod.uid in paused}
        healthy = (pod for pod in self.pods.values() if pod.fault is None and pod.deleted_at is None)
        self.paused_seconds += sum(pod.name in names for pod in healthy)

    async def _forget_deleted_pods(self, now: int) -> None:
        kruntimes = self._cluster.kruntimes
        await kruntimes.step()  # delivers the events, also to the guard
        self.pods = {name: pod for name, pod in self.pods.items() if kruntimes.cache.get("Pod", name)}
        for removal in self.removals:
            if removal.began_at is not None and removal.seconds is None and self.pods.keys().isdisjoint(removal.pods):
                removal.seconds = now - removal.began_at

    async def _drain(self, now: int) -> None:
        """Drain one Node after the other."""
        drain = next((each for each in self.removals if each.what is Incident.DRAIN and each.seconds is None), None)
        if drain is None or now < self._drain_from:
            return
        if drain.began_at is None:
            drain.began_at = now
        if (now - drain.began_at) % _EVICTION_PERIOD_SECONDS:
            return
        for name in drain.pods:
            if name in self.pods:
                await (self._guard.evict(name) if self._guard else self._cluster.berth.delete("Pod", name))
        await self._forget_deleted_pods(now)

    async def _roll_out(self, now: int) -> None:
        """Remove old Pods and add new ones, as far as the Deployment's limits allow."""
        replicas = [pod for pod in self.pods.values() if not pod.is_released]
        new = [pod for pod in replicas if pod.version == self._version]
        old = [pod for pod in replicas if pod.version != self._version]
        least_available = self._replicas - self._replicas // 4
        spare = len(replicas) - least_available - sum(not pod.is_ready for pod in new)
        await self._release(sorted(old, key=lambda pod: pod.is_ready)[: max(spare, 0)])

        most_pods = self._replicas + math.ceil(self._replicas / 4)
        for _ in range(min(self._replicas - len(new), most_pods - len(replicas))):
            self._pods_that_can_start -= 1
            can_start = self._pods_that_can_start >= 0
            self._add_pod(now + self._rng.randint(*_BOOT_SECONDS) if can_start else math.inf)

    async def _release(self, pods: list[Pod]) -> None:
        for pod in pods:
            pod.is_released = True
            await (self._guard.release(pod.name) if self._guard else self._cluster.berth.delete("Pod", pod.name))

    async def _start_pods(self, now: int) -> None:
        kruntimes = self._cluster.kruntimes
        for pod in self.pods.values():
            if not (pod.is_ready or pod.is_released) and pod.ready_at <= now:
                pod.is_ready = True
                await self._cluster.berth.set_ready(pod.name, "True")
                await kruntimes.step()  # starts its runtimed
            if pod.fault and (runtimed := kruntimes.runtimeds.get(pod.name)):
                runtimed.fails_runs = pod.fault is Incident.BROKEN_POD
                runtimed.failing_step = BUILD_STEP
                runtimed.failure = Result(pod.fails_after, has_failed=True)
                runtimed.is_healthy = pod.fault is not Incident.STUCK_POD

    def _add_pod(self, ready_at: float) -> None:
        # Equal scores go to the first name, so the names are random, as those of a Deployment are.
        name = f"runtime-py-{self._rng.getrandbits(24):06x}"
        pod = self.pods[name] = Pod(name, self._free_node(), self._version, ready_at, self._fault_of_version)
        manifest = runtime_pod(name, capacity={"runs": self._slots}, ready="False", node=pod.node)
        self._cluster.berth.put(as_replica(manifest))

    def _free_node(self) -> str:
        pods_by_node = Counter(pod.node for pod in self.pods.values())
        for node in self._nodes:
            if node not in self._cordoned and pods_by_node[node] < self._pods_on_a_node:
                return node
        node = f"node-{len(self._nodes)}"
        self._nodes.append(node)
        self._cluster.berth.put(node_for_runs(node))
        return node


def _break_pods(replicas: list[Pod], event: Event) -> None:
    """A Pod that claims nothing matters only if a quiet pool uses it, so it is the one with the first name."""
    is_stuck = event.what is Incident.STUCK_POD
    pods = sorted(replicas, key=lambda pod: pod.name) if is_stuck else replicas[len(replicas) // 2 :]
    for pod in pods[: event.count]:
        pod.fault = Incident(event.what)
        pod.fails_after = event.lasts or 1

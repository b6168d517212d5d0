"""Random workloads, and the tenants that create, scale and delete them. A seed fixes what they do, but not when."""

import asyncio
import time
from collections import deque
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from itertools import count
from random import Random
from typing import Final

import msgspec

from berth_server.objects.item import PLACED_BY
from testkit.cluster.api import JSON
from testkit.cluster.kubelet import Exit
from testkit.cluster.realistic.devices import DRIVER
from testkit.cluster.realistic.plan import manifest
from testkit.cluster.realistic.worlds import WORKLOAD
from testkit.groups.declared_gangs import DISRUPTION_MODE, LABEL, MIN_COUNT, TOPOLOGY_KEY
from testkit.oracle.pods.random_terms import ZONE
from testkit.oracle.pods.world import HOST
from testkit.soaks.churn.client import Client
from testkit.soaks.churn.site import NAMESPACES, NODES, PRIORITIES, RACK, TAINT

LIVE_WORKLOADS: Final = 14
"""Together they ask for somewhat more cpu than the cluster has."""
CALLED: Final = "called-"
OUTAGE: Final = "outage-"
_STEP_SECONDS: Final = 1.0
_RUN_SECONDS: Final = "example.com/run-seconds"
_STOP_SECONDS: Final = "example.com/stop-seconds"
_ODD_PARAMETERS: Final = (b'{"label":"\xff"}', b'{"\xc3(":["\xfe"]}', b'{"label":"\\ud800"}')
"""JSON that Go accepts, and a strict decoder does not: bytes that are not UTF-8, and half of a surrogate pair."""


@dataclass
class Workload:
    """`pod` is the spec of its Pods. `objects` are created in order; the last one is the controller's."""

    name: str
    namespace: str
    size: int
    pod: JSON
    annotations: dict[str, str]
    objects: list[JSON] = field(default_factory=list)
    labels: dict[str, str] = field(default_factory=dict)

    @property
    def selector(self) -> JSON:
        return {"matchLabels": {WORKLOAD: self.name}}

    @property
    def template(self) -> JSON:
        labels = {WORKLOAD: self.name, **self.labels}
        return {"metadata": {"labels": labels, "annotations": self.annotations}, "spec": self.pod}

    def add(self, kind: str, **spec: object) -> None:
        self.objects.append(manifest(kind, self.name, self.namespace, spec=spec))


def stop_seconds(pod: JSON) -> float:
    return float(pod["metadata"]["annotations"][_STOP_SECONDS])


def exit_of(pod: JSON) -> Exit | None:
    seconds = pod["metadata"]["annotations"].get(_RUN_SECONDS)
    return Exit(float(seconds)) if seconds else None


def _selector(rng: Random, workload: Workload) -> None:
    workload.pod["nodeSelector"] = {ZONE: rng.choice("12")}


def _toleration(rng: Random, workload: Workload) -> None:
    workload.pod["tolerations"] = [{"key": TAINT["key"], "operator": "Exists"}]


def _host_port(rng: Random, workload: Workload) -> None:
    workload.pod["containers"][0]["ports"] = [{"containerPort": 80, "hostPort": 8080}]


def _anti_affinity(rng: Random, workload: Workload) -> None:
    term = {"labelSelector": workload.selector, "topologyKey": rng.choice((HOST, RACK))}
    workload.pod["affinity"] = {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}}


def _budget(rng: Random, workload: Workload) -> None:
    workload.add("PodDisruptionBudget", selector=workload.selector, maxUnavailable=rng.choice((0, 1)))


def _urgent(rng: Random, workload: Workload) -> None:
    """Ask for so much, at the highest priority, that it will probably preempt."""
    workload.pod["priorityClassName"] = "high"
    workload.pod["containers"][0]["resources"]["requests"]["cpu"] = "2"


def _devices(rng: Random, workload: Workload) -> None:
    request = {"name": "gpu", "exactly": {"deviceClassName": "gpu", "count": rng.choice((1, 1, 2))}}
    workload.add("ResourceClaimTemplate", spec={"devices": {"requests": [request]}})
    workload.pod["resourceClaims"] = [{"name": "gpu", "resourceClaimTemplateName": workload.name}]


def _static_volume(rng: Random, workload: Workload) -> None:
    workload.pod["volumes"] = [{"name": "data", "ephemeral": {"volumeClaimTemplate": _claim("local")}}]


def _provisioned_volume(rng: Random, workload: Workload) -> None:
    workload.pod["volumes"] = [{"name": "data", "ephemeral": {"volumeClaimTemplate": _claim("dynamic")}}]


def _claim(storage_class: str) -> JSON:
    resources = {"requests": {"storage": "1Gi"}}
    return {"spec": {"accessModes": ["ReadWriteOnce"], "resources": resources, "storageClassName": storage_class}}


def _deployment(rng: Random, workload: Workload) -> None:
    workload.add("Deployment", replicas=workload.size, selector=workload.selector, template=workload.template)


def _stateful_set(rng: Random, workload: Workload) -> None:
    workload.add(
        "StatefulSet",
        replicas=workload.size,
        selector=workload.selector,
        template=workload.template,
        podManagementPolicy="Parallel",
        volumeClaimTemplates=[{"metadata": {"name": "data"}} | _claim("dynamic")],
    )


def _job(rng: Random, workload: Workload) -> None:
    workload.pod["restartPolicy"] = "Never"
    workload.annotations[_RUN_SECONDS] = str(rng.randint(3, 12))
    completions = workload.size * rng.randint(1, 2)
    workload.add("Job", parallelism=workload.size, completions=completions, template=workload.template)


def _gang(rng: Random, workload: Workload) -> None:
    # Some gangs have a spare member, and some lack one and must never start.
    minimum = max(2, workload.size + rng.choice((0, 0, 0, 0, -1, 1)))
    mode = rng.choice(("all", "single"))
    if int(workload.name[-1]) % 2:  # every other gang has no PodGroup
        workload.labels[LABEL.link] = workload.name
        workload.annotations |= {MIN_COUNT: str(minimum), TOPOLOGY_KEY: RACK, DISRUPTION_MODE: mode}
    else:
        workload.pod["schedulingGroup"] = {"podGroupName": workload.name}
        workload.add(
            "PodGroup",
            schedulingPolicy={"gang": {"minCount": minimum}},
            schedulingConstraints={"topology": [{"key": RACK}]},
            disruptionMode={mode: {}},
            priorityClassName=workload.pod["priorityClassName"],
        )
    _job(rng, workload)


Step = Callable[[Random, Workload], None]
_RECIPES: Final[tuple[tuple[Step, ...], ...]] = (
    (_budget, _deployment),
    (_selector, _budget, _deployment),
    (_host_port, _toleration, _deployment),
    (_anti_affinity, _deployment),
    (_static_volume, _deployment),
    (_provisioned_volume, _selector, _deployment),
    (_devices, _deployment),
    (_toleration, _job),
    (_host_port, _anti_affinity, _job),
    (_devices, _static_volume, _job),
    (_urgent, _selector, _job),
    (_urgent, _devices, _job),
    (_gang,),
    (_urgent, _gang),
    (_devices, _gang),
    (_provisioned_volume, _gang),
)


def _make(rng: Random, serial: int, recipe: tuple[Step, ...]) -> Workload:
    requests = {"cpu": rng.choice(("500m", "1", "1", "2")), "memory": rng.choice(("1Gi", "1Gi", "3Gi"))}
    pod = {
        "schedulerName": "berth",
        "priorityClassName": rng.choices(list(PRIORITIES), weights=(3, 2, 1))[0],
        "containers": [{"name": "main", "image": "main", "resources": {"requests": requests}}],
    }
    name = f"{recipe[-1].__name__.strip('_').replace('_', '-')}-{serial}"
    annotations = {_STOP_SECONDS: rng.choice(("0.5", "1", "3"))}
    workload = Workload(name, rng.choice(NAMESPACES), rng.randint(2, 4), pod, annotations)
    for step in recipe:
        step(rng, workload)
    return workload


def for_caller(rng: Random, serial: int) -> Workload:
    """Return a bare Pod, one that follows its stand-in, or a gang of two, that the driver leaves alone."""
    workload = _make(rng, serial, (_toleration,))
    workload.name, workload.size = f"{CALLED}{serial}", rng.choice((1, 2))
    workload.pod["containers"][0]["resources"]["requests"] = {"cpu": "250m"}
    rng.choice((_selector, _toleration, _anti_affinity, _provisioned_volume))(rng, workload)
    workload.labels[PLACED_BY] = "churn"
    if workload.size > 1:
        priority = workload.pod["priorityClassName"]
        workload.add(
            "PodGroup",
            schedulingPolicy={"gang": {"minCount": 2}},
            schedulingConstraints={"topology": [{"key": RACK}]},
            priorityClassName=priority,
        )
        workload.pod["schedulingGroup"] = {"podGroupName": workload.name}
    workload.objects += [_bare_pod(workload, str(number)) for number in range(rng.randint(workload.size, 2))]
    return workload


def through_outage(serial: int) -> JSON:
    """Return a caller's Pod that always fits and that nothing outranks, so that only a fault can end its hold."""
    spec = {"schedulerName": "berth", "priorityClassName": "high", "containers": [{"name": "main", "image": "main"}]}
    pod = bare_pod(f"{OUTAGE}{serial}", NAMESPACES[0], spec)
    pod["metadata"]["labels"][PLACED_BY] = "churn"
    return pod


def contestants(rng: Random, serial: int) -> tuple[JSON, JSON, JSON]:
    """Return three Pods that need only the same port of one Node: its user, a rival, and a caller's."""
    workload, node = _make(rng, serial, (_toleration,)), rng.choice(NODES)
    workload.name = f"contest-{serial}"
    workload.pod["nodeSelector"] = {HOST: node}
    port = {"containerPort": 80, "hostPort": 10_000 + serial % 10_000}
    workload.pod["containers"][0] |= {"ports": [port], "resources": {"requests": {"cpu": "0"}}}
    running = _bare_pod(workload, "running", priorityClassName="high", nodeName=node)
    rival = _bare_pod(workload, "rival", priorityClassName="low")
    workload.labels[PLACED_BY] = "churn"
    return running, rival, _bare_pod(workload, "waiter", priorityClassName="medium")


def _bare_pod(workload: Workload, suffix: str, **spec: object) -> JSON:
    pod = manifest("Pod", f"{workload.name}-{suffix}", workload.namespace, spec=workload.pod | spec)
    pod["metadata"] |= workload.template["metadata"]
    return pod


def endless_job(name: str, namespace: str, spec: JSON) -> JSON:
    """Return a Job that runs one short Pod after another."""
    pod = {"restartPolicy": "Never", "containers": [{"name": "main", "image": "main"}], **spec}
    workload = Workload(name, namespace, 1, pod, {_STOP_SECONDS: "0.5", _RUN_SECONDS: "15"})
    workload.add("Job", completions=100_000, template=workload.template)
    return workload.objects[-1]


def deployment(name: str, namespace: str, replicas: int, spec: JSON) -> JSON:
    workload = Workload(name, namespace, replicas, spec, {_STOP_SECONDS: "0.5"})
    workload.add("Deployment", replicas=replicas, selector=workload.selector, template=workload.template)
    return workload.objects[-1]


def bare_pod(name: str, namespace: str, spec: JSON) -> JSON:
    return _bare_pod(Workload(name, namespace, 1, spec, {_STOP_SECONDS: "0.5"}), "0")


def add_odd_bytes(rng: Random, workload: Workload) -> None:
    """Give two of three workloads with devices odd parameters, which the API server stores as they are."""
    for raw in workload.objects:
        if raw["kind"] == "ResourceClaimTemplate" and rng.random() < 2 / 3:
            opaque = {"driver": DRIVER, "parameters": msgspec.Raw(rng.choice(_ODD_PARAMETERS))}
            raw["spec"]["spec"]["devices"]["config"] = [{"opaque": opaque}]


def share(rng: Random, workload: Workload) -> None:
    """Berth keeps the gangs, which are a quarter of all, and a third of the others. That leaves half."""
    if "schedulingGroup" not in workload.pod and rng.random() < 2 / 3:
        workload.pod["schedulerName"] = "default-scheduler"


def _arrivals(rng: Random, *more: Step) -> Iterator[Workload]:
    """Yield workloads for ever. Each round has every recipe once, so that a short run lacks none."""
    serials = count(1)
    while True:
        for recipe in rng.sample(_RECIPES, len(_RECIPES)):
            workload = _make(rng, next(serials), recipe)
            for step in more:
                step(rng, workload)
            yield workload


class Tenants:
    """The users of the cluster. Each of `edits` changes a workload before it is created."""

    def __init__(self, client: Client, rng: Random, *edits: Step) -> None:
        self._client = client
        self._rng = rng
        self._arrivals = _arrivals(rng, *edits)
        self._live: deque[Workload] = deque()
        # It stays for the whole run, so that its Pods come back to volumes that are bound already.
        self._database = _make(rng, 0, (_stateful_set,))

    async def churn(self) -> None:
        """Change one workload at each step, until cancelled."""
        await self._create(self._database)
        while True:
            began = time.monotonic()
            await self._step()
            # On a busy machine, a fixed rate would swamp the API server, and workloads would go before they are bound.
            backpressure = min(10 * (time.monotonic() - began), 5)
            await asyncio.sleep(max(_STEP_SECONDS, backpressure))

    async def free_capacity(self) -> set[str]:
        """Delete the older half of the workloads, and return their names."""
        leaving = [self._live.popleft() for _ in range(len(self._live) // 2)]
        for workload in leaving:
            await self._delete(workload)
        return {workload.name for workload in leaving}

    async def leave(self) -> None:
        """Delete all workloads."""
        for workload in (self._database, *self._live):
            await self._delete(workload)

    async def _step(self) -> None:
        if len(self._live) == LIVE_WORKLOADS:
            if self._rng.random() < 0.3:
                await self._scale()
                return
            await self._delete(self._live.popleft())
        self._live.append(next(self._arrivals))
        await self._create(self._live[-1])

    async def _create(self, workload: Workload) -> None:
        for raw in workload.objects:
            await self._client.create(raw)

    async def _delete(self, workload: Workload) -> None:
        for raw in reversed(workload.objects):
            await self._client.delete(raw)

    async def _scale(self) -> None:
        deployments = [workload for workload in self._live if workload.objects[-1]["kind"] == "Deployment"]
        workload = self._rng.choice(deployments) if deployments and self._rng.random() < 0.5 else self._database
        await self._client.patch(workload.objects[-1], {"spec": {"replicas": self._rng.randint(1, 5)}})

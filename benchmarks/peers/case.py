"""What a case of the comparison consists of, and builders for its objects."""

from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import AbstractAsyncContextManager, nullcontext
from dataclasses import dataclass, field, replace
from typing import Any, Final

from benchmarks.peers.schedulers import Scheduler, berth, kube_scheduler
from testkit.cluster.api import JSON, Api
from testkit.groups.training import created_by, system_pods

NAMESPACE: Final = "default"
HOST: Final = "kubernetes.io/hostname"
ZONE: Final = "topology.kubernetes.io/zone"
RACK: Final = "example.com/rack"
CAPACITY: Final = {"cpu": "32", "memory": "128Gi", "pods": "110"}


@dataclass(frozen=True, slots=True)
class World:
    """The objects of a case. They are created in order, before a scheduler starts."""

    cluster: Sequence[JSON]
    """Everything but the timed Pods. An object with a `status` gets it by a second write."""
    pods: Sequence[JSON]
    """The Pods whose binding is timed. They name no scheduler, and have a priority below 1,000,000."""
    running: Iterable[JSON] = ()
    """Pods that have a Node. They are written straight to etcd, because there may be very many."""


@dataclass(frozen=True, slots=True)
class Case:
    """One row of the comparison."""

    key: str
    title: str
    world: Callable[[float], World]
    """Builds the world at a scale, where 1 is the size in the title."""
    config: Mapping[str, Any] = field(default_factory=dict)
    """Keys that the case adds to Berth's configuration file."""
    ours: Scheduler = berth
    theirs: Scheduler = kube_scheduler
    beside: Callable[[Api], AbstractAsyncContextManager[object]] = lambda _: nullcontext()
    """Runs the controllers that the case needs, while a scheduler is timed."""
    check: Callable[[Mapping[str, str]], None] = lambda _: None
    """Asserts that a result is valid. It gets the Node's name for each timed Pod's name."""
    times_start_up: bool = False
    """Whether the clock starts with the scheduler's process, and not with its first binding."""
    question: "Case | None" = None
    """A second row, which compares `berth why` on the same cluster with kube-scheduler's figures for this case."""


def with_system_pods(world: World) -> World:
    """Add CoreDNS, a DaemonSet and a service with anti-affinity."""
    names = [each["metadata"]["name"] for each in world.cluster if each["kind"] == "Node"]
    return replace(world, running=[*world.running, *system_pods(names)])


def scaled(count: int, scale: float) -> int:
    """Return `count` at a scale, and at least 1."""
    return max(1, round(count * scale))


def nodes(count: int, capacity: Mapping[str, str] = CAPACITY) -> list[JSON]:
    """Return Nodes named `zZONE-rRACK-NUMBER`, in 50 racks and 10 zones."""

    def node(number: int) -> JSON:
        zone, rack = f"z{number % 10}", f"r{number % 50}"
        name = f"{zone}-{rack}-{number}"
        metadata = {"name": name, "labels": {HOST: name, ZONE: zone, RACK: rack}}
        status = {"allocatable": dict(capacity), "capacity": dict(capacity)}
        return {"apiVersion": "v1", "kind": "Node", "metadata": metadata, "status": status}

    return [node(number) for number in range(count)]


def pod(app: str, number: int, requests: Mapping[str, str] | None = None, **spec: Any) -> JSON:
    """Return the Pod `APP-NUMBER` with the label `app`. It requests 1 cpu by default, and `spec` adds fields."""
    containers = [{"name": "main", "image": "main:1", "resources": {"requests": dict(requests or {"cpu": "1"})}}]
    metadata = {"namespace": NAMESPACE, "name": f"{app}-{number}", "labels": {"app": app}}
    return {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": {"containers": containers, **spec}}


def member(group: str, index: int, requests: Mapping[str, str] | None = None, **spec: Any) -> JSON:
    """Return a Pod of a PodGroup, as an Indexed Job creates it. See `pod`."""
    plain = pod(group, index, requests, schedulingGroup={"podGroupName": group}, **spec)
    created: JSON = created_by("Job", group, index, plain)
    return created


def gang(name: str, size: int, key: str = "", **spec: Any) -> JSON:
    """Return the PodGroup of a gang. With a topology `key`, the gang must fit in one domain."""
    spec["schedulingPolicy"] = {"gang": {"minCount": size}}
    if key:
        spec["schedulingConstraints"] = {"topology": [{"key": key}]}
    metadata = {"namespace": NAMESPACE, "name": name}
    return {"apiVersion": "scheduling.k8s.io/v1beta1", "kind": "PodGroup", "metadata": metadata, "spec": spec}


def priority_class(name: str, value: int) -> JSON:
    """Return a PriorityClass."""
    return {"apiVersion": "scheduling.k8s.io/v1", "kind": "PriorityClass", "metadata": {"name": name}, "value": value}

"""Computes a Pod's resource requests as kube-scheduler 1.38 does (`PodRequests` in k8s.io/component-helpers).

1. Take the most that the containers need at one time, and add the extra resources of the Pod's devices.
2. Where the Pod has Pod-level requests (`spec.resources`), they replace that sum.
3. Add the overhead, and only then round up.

During a resize, the spec has the desired amount, the kubelet admits it as the allocated one, and the running container
gets it as the actuated one. The largest counts: a Pod that shrinks from 4 cpu to 2 has 4 until the end. The exception
is an infeasible resize, which the kubelet will never grant: the desired amount does not count then.

The total is computed twice. The filter uses the real requests. Scores use *assumed* requests, in which a container that
requests no cpu or memory counts with a default amount.
"""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import field
from math import ceil
from typing import Any, Final, Literal, NamedTuple

from berth_server.kinds.pod.model.objects import RESIZE_PENDING, Container, ContainerStatus, PodSpec, PodStatus
from berth_server.kinds.pod.model.reports import shortened
from berth_server.kinds.pod.model.requests import (
    ASSUMED_CPU,
    ASSUMED_MEMORY,
    CPU,
    EPHEMERAL_STORAGE,
    INVALID_RESOURCES,
    MEMORY,
    PODS,
    Amount,
    Amounts,
    add_amounts,
    is_counted,
    largest,
    parse_amount,
    parse_resource_list,
    requests_of,
    stated_requests,
    status_amounts,
    subtracted,
    whole_units,
)
from berth_server.objects.faults import Faults
from berth_server.objects.frozen import OMITTED, read_only
from berth_server.objects.item import Requests
from berth_server.objects.json_values import at
from berth_server.objects.quantity import MAX_REQUEST

INFEASIBLE: Final = "Infeasible"
"""The reason of the condition PodResizePending if the kubelet will never grant the resize."""
_SCORING_DEFAULTS: Final = {CPU: 100, MEMORY: 200 * 2**20}
"""What scores assume for a container without a request: 100 millicores and 200 MiB (`GetNonzeroRequests`)."""
_NO_STATUS: Final = PodStatus()


class RequestSource(NamedTuple):
    """The container that requests the most of a resource."""

    resource: str
    units: int
    title: str
    """Such as `init container migrate`."""
    is_init: bool = False
    is_limit: bool = False
    """Whether the container's limit equals its request. The request may then have been left out and defaulted."""


@read_only
class Asked:
    """The resource requests of a Pod, for filtering and for scoring."""

    requests: Requests
    """The requests that must fit on the Node, including `pods: 1`."""
    assumed: tuple[int, int]
    """The cpu (millicores) and memory (bytes) that NodeResourcesFit assumes for this Pod while scoring Nodes for it."""
    tally: Requests
    """The same amounts, as the usage that this Pod adds to its Node when later Pods are scored."""
    overhead: Requests = ()
    """The part of `requests` that the Pod's RuntimeClass adds."""
    sources: tuple[RequestSource, ...] = field(default=(), metadata=OMITTED)
    """For explanations: where the requests come from. The plain request of a Pod's only container has no entry."""


def asked_by(spec: PodSpec, status: PodStatus | None, faults: Faults) -> Asked:
    """Compute the requests of a Pod. `status` is None if the Pod is not bound, or reports no resources."""
    pod = _PodAmounts(spec, status or _NO_STATUS, faults)
    requests = _round_requests(pod.total(defaults={}), faults)

    total_for_scores = pod.total(defaults=_SCORING_DEFAULTS)
    assumed_cpu = whole_units(CPU, total_for_scores)
    assumed_memory = whole_units(MEMORY, total_for_scores)
    tally = {ASSUMED_CPU: assumed_cpu, ASSUMED_MEMORY: assumed_memory}

    return Asked(
        requests=_sorted_without_zeros(requests),
        assumed=(assumed_cpu, assumed_memory),
        tally=_sorted_without_zeros(tally),
        overhead=tuple((name, whole_units(name, pod.overhead)) for name in sorted(pod.overhead)),
        sources=pod.sources(),
    )


def _round_requests(exact: Amounts, faults: Faults) -> dict[str, int]:
    """Return the whole units that must fit on the Node, including `pods: 1`. Too large a sum is an error."""
    requests = {name: ceil(amount) for name, amount in exact.items() if is_counted(name)}
    requests[PODS] = 1
    for name, amount in requests.items():
        if amount > MAX_REQUEST:
            faults.invalid(INVALID_RESOURCES, "spec.containers", f"{name} adds up to more than {MAX_REQUEST}")
            requests[name] = MAX_REQUEST
    return requests


def _sorted_without_zeros(units: dict[str, int]) -> Requests:
    return tuple((name, units[name]) for name in sorted(units) if units[name])


class _PodAmounts:
    """The parsed resource amounts from a Pod's spec and status."""

    def __init__(self, spec: PodSpec, status: PodStatus, faults: Faults) -> None:
        # The kubelet will never grant an infeasible resize, so the spec of such a Pod does not count.
        is_infeasible = _is_resize_infeasible(status)
        containers = parse_containers(
            spec.containers, status.container_statuses, faults, is_init=False, is_resize_infeasible=is_infeasible
        )
        init_containers = parse_containers(
            spec.init_containers,
            status.init_container_statuses,
            faults,
            is_init=True,
            is_resize_infeasible=is_infeasible,
        )
        self._is_resize_infeasible = is_infeasible
        self._containers = [*containers, *init_containers]
        self._pod_level = _parse_pod_level_requests(spec.resources, self._containers, faults)
        self.overhead = parse_resource_list(spec.overhead, "spec.overhead", faults)
        self._device_requests = _extra_requests_of_devices(status)

        # Since 1.36, kubelets also report the allocated and the actuated total of the whole Pod.
        # Those totals include the overhead, which `total` adds again.
        totals = (status_amounts(status.allocated_resources), stated_requests(status.resources))
        self._reported_totals = [subtracted(total, self.overhead) for total in totals if total is not None]
        self._reports_both_totals = None not in totals
        self._reports_pod_resources = status.allocated_resources is not None or status.resources is not None

    def total(self, defaults: Mapping[str, Amount]) -> Amounts:
        """Return the Pod's effective requests. `defaults` replace the requests that a container lacks."""
        of_containers = largest(self._desired_total(defaults), *self._granted_totals(defaults))
        with_pod_level = of_containers | self._effective_pod_level()
        return add_amounts(with_pod_level, self.overhead)

    def _desired_total(self, defaults: Mapping[str, Amount]) -> Amounts:
        if self._is_resize_infeasible:
            return {}
        desired = peak_requests(self._containers, "desired", defaults)
        return add_amounts(desired, self._device_requests)

    def _granted_totals(self, defaults: Mapping[str, Amount]) -> list[Amounts]:
        """Return the allocated and the actuated total.

        These are the kubelet's totals for the whole Pod, if it reports both. Otherwise they are summed from the
        containers, unless they would only repeat the desired total: the result is then empty.
        """
        if self._reports_both_totals:
            return self._reported_totals
        if not self._is_resizing():
            return []
        allocated = peak_requests(self._containers, "allocated", defaults)
        actuated = peak_requests(self._containers, "actuated", defaults)
        # A container's actuated amounts include the extra resources of its devices already.
        return [add_amounts(allocated, self._device_requests), actuated]

    def _is_resizing(self) -> bool:
        if self._is_resize_infeasible:
            return True
        for container in self._containers:
            if container.allocated != container.desired or container.actuated != container.desired:
                return True
        return False

    def _effective_pod_level(self) -> Amounts:
        """Return the amounts that replace the containers' sum. There are none without a Pod-level request.

        During a resize, the largest of the Pod-level request and the kubelet's totals for the whole Pod counts.
        """
        if not self._pod_level or not self._reports_pod_resources:
            return self._pod_level
        desired = {} if self._is_resize_infeasible else self._pod_level
        return _only_pod_level_resources(largest(desired, *self._reported_totals))

    def sources(self) -> tuple[RequestSource, ...]:
        """Return where most of each request comes from, if that could surprise the Pod's author."""
        sources = []
        for resource in (CPU, MEMORY, EPHEMERAL_STORAGE):
            if resource in self._pod_level:
                sources.append(RequestSource(resource, whole_units(resource, self._pod_level), "spec.resources"))
                continue
            source = surprising_source(self._containers, resource)
            if source is not None:
                sources.append(source)
        return tuple(sources)


def _is_resize_infeasible(status: PodStatus) -> bool:
    for condition in status.conditions or ():
        if condition.type == RESIZE_PENDING:
            return condition.reason == INFEASIBLE
    return False


def _parse_pod_level_requests(resources: Any, containers: "list[ContainerAmounts]", faults: Faults) -> Amounts:
    """Parse `spec.resources` of a Pod."""
    requests = requests_of(resources, "spec.resources", faults)
    stated = stated_requests(resources) or {}
    for name in (CPU, MEMORY):
        # The API server defaults a Pod-level request to the limit only if no container requests the resource.
        is_from_limit = name in requests and name not in stated
        if is_from_limit and any(name in container.desired for container in containers):
            del requests[name]
    return _only_pod_level_resources(requests)


def _only_pod_level_resources(requests: Amounts) -> Amounts:
    """Keep the resources that Kubernetes supports in `spec.resources`."""
    return {name: amount for name, amount in requests.items() if name in (CPU, MEMORY) or name.startswith("hugepages-")}


def _extra_requests_of_devices(status: PodStatus) -> Amounts:
    """Return what the Pod's devices take of the Node's own resources. The entry without a container has the total."""
    for entry in status.extra_node_allocatable_resources or ():
        if not entry.container_name:
            return status_amounts(entry.requests) or {}
    return {}


# --- the requests of containers -----------------------------------------------------------------------------------

ResizeStep = Literal["desired", "allocated", "actuated"]


class ContainerAmounts(NamedTuple):
    """The requests of one container."""

    desired: Amounts
    allocated: Amounts
    actuated: Amounts
    is_init: bool
    is_sidecar: bool
    """A sidecar is an init container that keeps running."""
    spec: Container | None
    """None if the container has been removed from the spec, and only its status is left."""

    @property
    def role(self) -> str:
        """What explanations call the container."""
        if self.is_sidecar:
            return "sidecar"
        return "init container" if self.is_init else "container"


def parse_containers(
    containers: list[Container] | None,
    statuses: list[ContainerStatus] | None,
    faults: Faults,
    *,
    is_init: bool,
    is_resize_infeasible: bool,
) -> Iterator[ContainerAmounts]:
    """Yield the amounts of the containers, or of the init containers, each matched with its status by name."""
    path = "spec.initContainers" if is_init else "spec.containers"
    unmatched_statuses = {status.name: status for status in statuses or () if isinstance(status.name, str)}

    for index, container in enumerate(containers or ()):
        desired = requests_of(container.resources, f"{path}[{index}].resources", faults)
        status = unmatched_statuses.pop(container.name, None) if isinstance(container.name, str) else None
        # The kubelet will never grant an infeasible resize, so such a spec says nothing about what is allocated.
        default = {} if is_resize_infeasible else desired
        allocated, actuated = _allocated_and_actuated(status, default)
        is_sidecar = is_init and container.restart_policy == "Always"
        yield ContainerAmounts(desired, allocated, actuated, is_init, is_sidecar, spec=container)

    # A container that was removed from the spec keeps its resources until it stops.
    for status in unmatched_statuses.values():
        if status.state is not None and status.state.running is not None:
            allocated, actuated = _allocated_and_actuated(status, default={})
            yield ContainerAmounts({}, allocated, actuated, is_init, is_sidecar=False, spec=None)


def _allocated_and_actuated(status: ContainerStatus | None, default: Amounts) -> tuple[Amounts, Amounts]:
    """Read the requests in a container's status. `default` replaces allocated requests that the status lacks."""
    if status is None:
        return default, default
    allocated = status_amounts(status.allocated_resources)
    if allocated is None:
        allocated = default
    actuated = stated_requests(status.resources)
    if actuated is None:
        actuated = allocated
    return allocated, actuated


def peak_requests(containers: Sequence[ContainerAmounts], step: ResizeStep, defaults: Mapping[str, Amount]) -> Amounts:
    """Return the most that the containers need at one time. `defaults` replace the requests that a container lacks.

    Containers and sidecars run together. Other init containers run one at a time, beside the sidecars before them.
    """
    running_total: Amounts = {}
    sidecar_total: Amounts = {}
    init_peak: Amounts = {}
    for container in containers:
        requests: Amounts = getattr(container, step)
        if container.spec is not None:
            requests = {**defaults, **requests}

        if container.is_sidecar:
            running_total = add_amounts(running_total, requests)
            sidecar_total = add_amounts(sidecar_total, requests)
        elif container.is_init:
            init_peak = largest(init_peak, add_amounts(requests, sidecar_total))
        else:
            running_total = add_amounts(running_total, requests)
    return largest(running_total, init_peak)


def surprising_source(containers: Sequence[ContainerAmounts], resource: str) -> RequestSource | None:
    """Return the container that requests the most of a resource, for explanations.

    Return None if that would not surprise the Pod's author, because a single ordinary container states the request.
    """
    requesting = [container for container in containers if container.desired.get(resource)]
    long_running = [container for container in requesting if container.is_sidecar or not container.is_init]
    large_inits = _init_containers_above_the_rest(requesting, resource)
    contenders = large_inits or long_running
    if not contenders:
        return None
    biggest = max(contenders, key=lambda container: container.desired[resource])
    if biggest.spec is None:
        return None

    limit = at(biggest.spec.resources, "limits").get(resource)
    is_limit = parse_amount(resource, limit) == biggest.desired[resource]
    may_surprise = large_inits or is_limit or biggest.is_sidecar or len(long_running) > 1
    if not may_surprise:
        return None

    title = f"{biggest.role} {shortened(biggest.spec.name)}".rstrip()
    units = whole_units(resource, biggest.desired)
    return RequestSource(resource, units, title, is_init=bool(large_inits), is_limit=is_limit)


def _init_containers_above_the_rest(requesting: list[ContainerAmounts], resource: str) -> list[ContainerAmounts]:
    """Return the init containers, except sidecars, that request more than all ordinary containers together."""
    inits = []
    ordinary_total: Amount = 0
    for container in requesting:
        if not container.is_init:
            ordinary_total += container.desired[resource]
        elif not container.is_sidecar:
            inits.append(container)
    return [container for container in inits if container.desired[resource] > ordinary_total]

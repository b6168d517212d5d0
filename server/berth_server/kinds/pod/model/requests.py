"""Computes a Pod's resource requests as kube-scheduler 1.38 does (`PodRequests` in k8s.io/component-helpers).

Containers run together. Init containers run one at a time, alongside the sidecars that started before them. The extra
resources of the Pod's devices are added, Pod-level resources replace that sum, and overhead is added last. During a
resize, the largest of the desired, the allocated and the actuated amount counts. cpu is in millicores and other
resources are in base units. Amounts stay exact and are rounded up only at the end.

A resize has three steps: the spec has the *desired* amount, the kubelet admits it as the *allocated* one, and the
running container gets it as the *actuated* one. So a Pod that shrinks from 4 cpu to 2 counts with 4 until the end.
"""

from collections.abc import Iterator, Mapping
from dataclasses import field
from fractions import Fraction
from math import ceil
from typing import Any, Final, Literal, NamedTuple

from berth_server.kinds.pod.model.objects import RESIZE_PENDING, Container, ContainerStatus, PodSpec, PodStatus
from berth_server.kinds.pod.model.reports import shortened
from berth_server.objects.faults import Faults, shown
from berth_server.objects.item import Requests
from berth_server.objects.quantity import MAX_REQUEST, MAX_UNITS, parse_quantity
from berth_server.objects.read_only import read_only
from berth_server.objects.sensitive import OMITTED
from berth_server.objects.template import at

CPU: Final = "cpu"
MEMORY: Final = "memory"
EPHEMERAL_STORAGE: Final = "ephemeral-storage"
PODS: Final = "pods"
ASSUMED_CPU: Final = "assumed:cpu"
ASSUMED_MEMORY: Final = "assumed:memory"
TALLIED: Final = (ASSUMED_CPU, ASSUMED_MEMORY)
"""The pseudo-resources under which scores track a Node's usage.

They differ from cpu and memory in that a container without a request counts with a default amount.
"""
INVALID_RESOURCES: Final = "InvalidResources"

_ASSUMED: Final = {CPU: 100, MEMORY: 200 * 2**20}
"""The defaults for a container without a request: 100 millicores and 200 MiB (`GetNonzeroRequests`)."""
_NATIVE: Final = frozenset({CPU, MEMORY, EPHEMERAL_STORAGE, PODS})
_SCALAR_PREFIXES: Final = ("hugepages-", "attachable-volumes-")
INFEASIBLE: Final = "Infeasible"
_NO_STATUS: Final = PodStatus()
MILLI: Final = 1000
"""Millicores per core."""

Amount = int | Fraction
"""Millicores for cpu, base units otherwise. A Fraction is used only if needed: ints add ten times faster."""
Amounts = dict[str, Amount]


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
    requests = pod.total(missing={})
    assumed = pod.total(missing=_ASSUMED)
    whole = {**{name: ceil(amount) for name, amount in requests.items() if is_counted(name)}, PODS: 1}
    for name, amount in whole.items():
        if amount > MAX_REQUEST:
            faults.invalid(INVALID_RESOURCES, "spec.containers", f"{name} adds up to more than {MAX_REQUEST}")
            whole[name] = MAX_REQUEST
    tally = ((ASSUMED_CPU, _bounded(CPU, assumed)), (ASSUMED_MEMORY, _bounded(MEMORY, assumed)))
    overhead = tuple((name, _bounded(name, pod.overhead)) for name in sorted(pod.overhead))
    return Asked(
        requests=tuple(sorted((name, amount) for name, amount in whole.items() if amount)),
        assumed=(_bounded(CPU, assumed), _bounded(MEMORY, assumed)),
        tally=tuple((name, amount) for name, amount in tally if amount),
        overhead=overhead,
        sources=tuple(filter(None, map(pod.source, (CPU, MEMORY, EPHEMERAL_STORAGE)))),
    )


def is_counted(name: str) -> bool:
    """Whether the resource is one that a Node can run out of: native, extended, huge pages or volumes."""
    return name in _NATIVE or "/" in name or name.startswith(_SCALAR_PREFIXES)


def amounts(raw: Any, path: str, faults: Faults) -> Amounts:
    """Parse a ResourceList, with cpu in millicores. Null is empty. Malformed and negative quantities are reported."""
    if raw is None:
        return {}
    if not isinstance(raw, dict):
        faults.unsupported(path, raw)
        return {}
    total: Amounts = {}
    for name, value in raw.items():
        amount = _amount(name, value)
        if amount is None:
            faults.invalid(
                INVALID_RESOURCES, f"{path}.{name}", f"{shown(value)} is not a quantity, such as 500m or 2Gi"
            )
        elif amount < 0:
            faults.invalid(INVALID_RESOURCES, f"{path}.{name}", f"{shown(value)} is negative; write 0 or more")
        else:
            total[name] = amount
    return total


class _ContainerAmounts(NamedTuple):
    """The requests of one container. A container that was removed from the spec has only those of its status."""

    desired: Amounts
    allocated: Amounts
    """What the kubelet has admitted."""
    actuated: Amounts
    """What the running container has."""
    is_init: bool
    is_sidecar: bool
    is_removed: bool
    spec: Container | None = None

    @property
    def role(self) -> str:
        if self.is_sidecar:
            return "sidecar"
        return "init container" if self.is_init else "container"


class _PodAmounts:
    """The parsed resource amounts from a Pod's spec and status."""

    def __init__(self, spec: PodSpec, status: PodStatus, faults: Faults) -> None:
        # The kubelet will never grant an infeasible resize, so the spec of such a Pod does not count.
        self._infeasible = _is_infeasible(status)
        self._containers = [
            *self._parse(spec.containers, status.container_statuses, faults, is_init=False),
            *self._parse(spec.init_containers, status.init_container_statuses, faults, is_init=True),
        ]
        self._pod_level = self._parse_pod_level(spec.resources, faults)
        self.overhead = amounts(spec.overhead, "spec.overhead", faults)
        self._extra = _extra_requests(status)
        # Kubelets report the Pod's allocated and actuated totals since 1.36. They include the overhead, which
        # `total` adds again.
        totals = (_reported(status.allocated_resources), _reported_requests(status.resources))
        self._totals = [_less(total, self.overhead) for total in totals if total is not None]
        self._has_both_totals = None not in totals
        self._has_pod_status = status.allocated_resources is not None or status.resources is not None
        # Outside a resize, the status only repeats the spec.
        is_settled = all(
            container.desired == container.allocated == container.actuated for container in self._containers
        )
        self._is_spec_only = is_settled and not (self._infeasible or self._has_both_totals)

    def total(self, missing: Mapping[str, Amount]) -> Amounts:
        """Return the Pod's effective requests. `missing` holds defaults for container requests that are not set."""
        desired = {} if self._infeasible else added(self._sum("desired", missing), self._extra)
        # `held` has the allocated and the actuated amounts, unless they only repeat the desired ones.
        if self._is_spec_only:
            held: list[Amounts] = []
        elif self._has_both_totals:
            held = self._totals
        else:
            # Of the amounts in a container's status, only the actuated ones include its extra resources.
            held = [added(self._sum("allocated", missing), self._extra), self._sum("actuated", missing)]
        return added(largest(desired, *held) | self._effective_pod_level(), self.overhead)

    def source(self, resource: str) -> RequestSource | None:
        """Return where most of a request comes from, if that could surprise the Pod's author, or else None.

        It could if the source is `spec.resources`, an init container, a sidecar, one of several containers, or a limit.
        """
        if resource in self._pod_level:
            return RequestSource(resource, _bounded(resource, self._pod_level), "spec.resources")
        asking = [container for container in self._containers if container.desired.get(resource)]
        running = [container for container in asking if container.is_sidecar or not container.is_init]
        # An init container matters only if it takes more than the containers that run after it.
        later = sum(container.desired[resource] for container in running if not container.is_init)
        peaks = [container for container in asking if container.is_init and not container.is_sidecar]
        peaks = [container for container in peaks if container.desired[resource] > later]
        biggest = max(peaks or running, key=lambda container: container.desired[resource], default=None)
        if biggest is None or biggest.spec is None:
            return None
        limit = at(biggest.spec.resources, "limits").get(resource)
        is_limit = _amount(resource, limit) == biggest.desired[resource]
        may_surprise = peaks or is_limit or biggest.is_sidecar or len(running) > 1
        if not may_surprise:
            return None
        title = f"{biggest.role} {shortened(biggest.spec.name)}".rstrip()
        return RequestSource(
            resource, _bounded(resource, biggest.desired), title, is_init=bool(peaks), is_limit=is_limit
        )

    def _sum(self, step: Literal["desired", "allocated", "actuated"], missing: Mapping[str, Amount]) -> Amounts:
        """Return the most that the containers need at one time, with their amounts at one step of a resize."""
        running: Amounts = {}
        sidecars: Amounts = {}
        peak: Amounts = {}  # the most that an init container needs, together with the sidecars before it
        for container in self._containers:
            own: Amounts = getattr(container, step)
            if not container.is_removed:
                own = {**missing, **own}
            if container.is_sidecar:
                running = added(running, own)
                sidecars = added(sidecars, own)
            elif container.is_init:
                peak = largest(peak, added(own, sidecars))
            else:
                running = added(running, own)
        return largest(running, peak)

    def _effective_pod_level(self) -> Amounts:
        """Return the amounts that replace the containers' sum. There are none without a Pod-level request."""
        if not self._pod_level or not self._has_pod_status:
            return self._pod_level
        effective = largest({} if self._infeasible else self._pod_level, *self._totals)
        return {name: amount for name, amount in effective.items() if _is_pod_level(name)}

    def _parse(
        self,
        containers: list[Container] | None,
        statuses: list[ContainerStatus] | None,
        faults: Faults,
        *,
        is_init: bool,
    ) -> Iterator[_ContainerAmounts]:
        """Yield the amounts of the containers, or of the init containers, each matched with its status by name."""
        path = "spec.initContainers" if is_init else "spec.containers"
        unmatched = {status.name: status for status in statuses or () if isinstance(status.name, str)}
        for index, container in enumerate(containers or ()):
            desired = requests_of(container.resources, f"{path}[{index}].resources", faults)
            status = unmatched.pop(container.name, None) if isinstance(container.name, str) else None
            allocated, actuated = _held(status, {} if self._infeasible else desired)
            is_sidecar = is_init and container.restart_policy == "Always"
            yield _ContainerAmounts(desired, allocated, actuated, is_init, is_sidecar, is_removed=False, spec=container)
        # A container that was removed from the spec keeps its resources until it stops.
        for status in unmatched.values():
            if status.state is not None and status.state.running is not None:
                allocated, actuated = _held(status, default={})
                yield _ContainerAmounts({}, allocated, actuated, is_init, is_sidecar=False, is_removed=True)

    def _parse_pod_level(self, resources: Any, faults: Faults) -> Amounts:
        requests = requests_of(resources, "spec.resources", faults)
        explicit = _reported_requests(resources) or {}
        for name in (CPU, MEMORY):
            # The API server defaults a Pod-level request to the limit only if no container requests the resource.
            is_from_limit = name in requests and name not in explicit
            if is_from_limit and any(name in container.desired for container in self._containers):
                del requests[name]
        return {name: amount for name, amount in requests.items() if _is_pod_level(name)}


def _held(status: ContainerStatus | None, default: Amounts) -> tuple[Amounts, Amounts]:
    """Return the allocated and the actuated requests of a container.

    If the status lacks the allocated ones, they are `default`. If it lacks the actuated ones, they are the allocated.
    """
    if status is None:
        return default, default
    allocated = _reported(status.allocated_resources)
    actuated = _reported_requests(status.resources)
    if allocated is None:
        allocated = default
    return allocated, allocated if actuated is None else actuated


def _extra_requests(status: PodStatus) -> Amounts:
    """Return what the Pod's devices take of the Node's own resources. The entry without a container has the total."""
    for entry in status.extra_node_allocatable_resources or ():
        if not entry.container_name:
            return _reported(entry.requests) or {}
    return {}


def added(one: Amounts, other: Mapping[str, Amount]) -> Amounts:
    """Return the sum of two sets of amounts, by resource."""
    result = dict(one)
    for name, amount in other.items():
        result[name] = result.get(name, 0) + amount
    return result


def largest(*lists: Mapping[str, Amount]) -> Amounts:
    """Return the largest amount of each resource."""
    result: Amounts = {}
    for amounts_of in lists:
        for name, amount in amounts_of.items():
            if name not in result or amount > result[name]:
                result[name] = amount
    return result


def _less(total: Amounts, part: Amounts) -> Amounts:
    """Subtract `part` from `total`, by resource, and stop at 0."""
    return {name: max(amount - part.get(name, 0), 0) for name, amount in total.items()}


def _reported(raw: Any) -> Amounts | None:
    """Parse amounts in a status, or return None if there are none. The user cannot fix malformed ones, so skip them."""
    return None if raw is None else amounts(raw, "status", Faults())


def _reported_requests(resources: Any) -> Amounts | None:
    return _reported(resources.get("requests")) if isinstance(resources, dict) else None


def requests_of(resources: Any, path: str, faults: Faults) -> Amounts:
    """Parse the requests in the `resources` of a container or Pod."""
    if resources is None:
        return {}
    if not isinstance(resources, dict):
        faults.unsupported(path, resources)
        return {}
    limits = resources.get("limits")
    requested = amounts(resources.get("requests"), f"{path}.requests", faults)
    # The API server defaults a missing request to the limit. Do the same for manifests that were never submitted.
    if isinstance(limits, dict):
        return {**amounts(limits, f"{path}.limits", faults), **requested}
    return requested


def _amount(name: str, value: Any) -> Amount | None:
    """Parse the quantity of the resource `name`, with cpu in millicores. None if it is malformed."""
    if isinstance(value, str):
        parsed = parse_quantity(value)
    else:
        parsed = parse_quantity(repr(value)) if type(value) in (int, float) else None
    if parsed is None or name != CPU:
        return parsed
    milli, rest = divmod(parsed.numerator * MILLI, parsed.denominator)  # multiplying a Fraction is slow
    return parsed * MILLI if rest else milli


def _bounded(name: str, requested: Mapping[str, Amount]) -> int:
    """Return the amount of one resource as a whole number, at most MAX_UNITS."""
    return min(ceil(requested.get(name, 0)), MAX_UNITS)


def _is_pod_level(name: str) -> bool:
    return name in (CPU, MEMORY) or name.startswith("hugepages-")


def _is_infeasible(status: PodStatus) -> bool:
    condition = next((entry for entry in status.conditions or () if entry.type == RESIZE_PENDING), None)
    return condition is not None and condition.reason == INFEASIBLE

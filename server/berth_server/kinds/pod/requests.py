"""Computes a Pod's resource requests as kube-scheduler 1.37 does (`PodRequests` in k8s.io/component-helpers).

Containers run together. Init containers run one at a time, alongside the sidecars that started before them. Pod-level
resources replace the sum, and overhead is added. During a resize, the larger of the desired and the allocated amount
counts. cpu is in millicores and other resources are in base units. Amounts stay exact and are rounded up only at the
end.
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from fractions import Fraction
from math import ceil
from typing import Any, Final

from berth_server.kinds.pod.objects import RESIZE_PENDING, Container, ContainerStatus, PodSpec, PodStatus
from berth_server.objects import quantity
from berth_server.objects.faults import Faults, shown
from berth_server.objects.item import Requests
from berth_server.objects.quantity import MAX_REQUEST, MAX_UNITS, parse_quantity

CPU: Final = "cpu"
MEMORY: Final = "memory"
EPHEMERAL_STORAGE: Final = "ephemeral-storage"
PODS: Final = "pods"
ASSUMED_CPU: Final = "assumed:cpu"
ASSUMED_MEMORY: Final = "assumed:memory"
TALLIED: Final = (ASSUMED_CPU, ASSUMED_MEMORY)
"""The pseudo-resources under which scores track a Node's usage. A container without a request adds a default."""
INVALID_RESOURCES: Final = "InvalidResources"

_ASSUMED: Final = {CPU: 100, MEMORY: 200 * 2**20}
"""The defaults for a container without a request: 100 millicores and 200 MiB (`GetNonzeroRequests`)."""
_NATIVE: Final = frozenset({CPU, MEMORY, EPHEMERAL_STORAGE, PODS})
_SCALAR_PREFIXES: Final = ("hugepages-", "attachable-volumes-")
_INFEASIBLE: Final = "Infeasible"
MILLI: Final = 1000
"""Millicores per core."""

Amount = int | Fraction
"""Millicores for cpu, base units otherwise. A Fraction is used only if needed: ints add ten times faster."""
Amounts = dict[str, Amount]


@dataclass(frozen=True, slots=True)
class Asked:
    """The resource requests of a Pod, for filtering and for scoring."""

    requests: Requests
    """The requests that must fit on the Node, including `pods: 1`."""
    assumed: tuple[int, int]
    """The cpu (millicores) and memory (bytes) that NodeResourcesFit assumes for this Pod while scoring Nodes for it."""
    tally: Requests
    """The same amounts, as the usage that this Pod adds to its Node when later Pods are scored."""


def asked_by(spec: PodSpec, status: PodStatus | None, faults: Faults) -> Asked:
    """Compute the requests of a Pod. `status` is None if no kubelet has reported resources for it."""
    own = _Declared(spec, status, faults)
    requests = own.total({})
    assumed = own.total(_ASSUMED)
    whole = {**{name: ceil(amount) for name, amount in requests.items() if is_counted(name)}, PODS: 1}
    for name, amount in whole.items():
        if amount > MAX_REQUEST:
            faults.invalid(INVALID_RESOURCES, "spec.containers", f"{name} adds up to more than {MAX_REQUEST}")
            whole[name] = MAX_REQUEST
    tally = ((ASSUMED_CPU, _bounded(CPU, assumed)), (ASSUMED_MEMORY, _bounded(MEMORY, assumed)))
    return Asked(
        tuple(sorted((name, amount) for name, amount in whole.items() if amount)),
        (_bounded(CPU, assumed), _bounded(MEMORY, assumed)),
        tuple((name, amount) for name, amount in tally if amount),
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
    found: Amounts = {}
    for name, value in raw.items():
        amount = _amount(name, value)
        if amount is None:
            faults.invalid(
                INVALID_RESOURCES, f"{path}.{name}", f"{shown(value)} is not a quantity, such as 500m or 2Gi"
            )
        elif amount < 0:
            faults.invalid(INVALID_RESOURCES, f"{path}.{name}", f"{shown(value)} is negative; write 0 or more")
        else:
            found[name] = amount
    return found


def written(resource: str, units: int) -> str:
    """Format an amount as a Kubernetes quantity. For cpu, `units` are millicores."""
    cores, milli = divmod(units, MILLI)
    return quantity.amount(units) if resource != CPU else f"{units}m" if milli else str(cores)


class _Declared:
    """The parsed resource amounts from a Pod's spec and status.

    `_lists` holds up to three distinct lists of amounts: desired, allocated by the kubelet, and actuated (applied to
    the running containers). Each list has one entry per container, followed by the init containers. `_reported` holds
    the allocated and actuated amounts of the whole Pod. If the status reports these totals, they replace the allocated
    and actuated lists.
    """

    def __init__(self, spec: PodSpec, status: PodStatus | None, faults: Faults) -> None:
        containers, init = spec.containers or (), spec.init_containers or ()
        wanted = [
            requests_of(one.resources, f"spec.containers[{index}].resources", faults)
            for index, one in enumerate(containers)
        ] + [
            requests_of(one.resources, f"spec.initContainers[{index}].resources", faults)
            for index, one in enumerate(init)
        ]
        self._sidecars = [None] * len(containers) + [one.restart_policy == "Always" for one in init]
        whole = requests_of(spec.resources, "spec.resources", faults)
        self._pod = {name: amount for name, amount in whole.items() if _is_pod_level(name)}
        self._overhead = amounts(spec.overhead, "spec.overhead", faults)
        self._status = status
        self._infeasible = status is not None and _is_infeasible(status)
        statuses = {} if status is None else _by_name(status)
        self._lists = [wanted]
        self._reported = _of_the_whole(status)
        if self._reported:
            self._lists = [] if self._infeasible else [wanted]
        elif statuses:
            seen = [statuses.get(_name(one)) for one in (*containers, *init)]
            allocated = [self._allocated(own, one) for own, one in zip(wanted, seen, strict=True)]
            actuated = [_actuated(own, one) for own, one in zip(allocated, seen, strict=True)]
            every = (allocated, actuated) if self._infeasible else (wanted, allocated, actuated)
            self._lists = [each for index, each in enumerate(every) if each not in every[:index]]

    def total(self, missing: Mapping[str, Amount]) -> Amounts:
        """Return the Pod's effective requests. `missing` holds defaults for container requests that are not set."""
        total = largest(
            *self._reported, *(self._aggregate([{**missing, **own} for own in each]) for each in self._lists)
        )
        if self._pod:
            total = {**total, **self._of_pod()}
        return added(total, self._overhead)

    def _aggregate(self, every: Iterable[Amounts]) -> Amounts:
        running: Amounts = {}
        sidecars: Amounts = {}
        peak: Amounts = {}
        for own, is_sidecar in zip(every, self._sidecars, strict=True):
            if is_sidecar is None:
                running = added(running, own)
            elif is_sidecar:
                running = added(running, own)
                sidecars = added(sidecars, own)
                peak = largest(peak, sidecars)
            else:
                peak = largest(peak, added(own, sidecars))
        return largest(running, peak)

    def _allocated(self, own: Amounts, status: ContainerStatus | None) -> Amounts:
        if status is not None and status.allocated_resources is not None:
            return _seen(status.allocated_resources)
        return {} if self._infeasible else own

    def _of_pod(self) -> Amounts:
        status = self._status
        if status is None or status.resources is None:
            return self._pod
        reported = status.resources.get("requests") if isinstance(status.resources, dict) else None
        found = largest(_seen(reported), _seen(status.allocated_resources))
        if not self._infeasible:
            found = largest(self._pod, found)
        return {name: amount for name, amount in found.items() if _is_pod_level(name)}


def _of_the_whole(status: PodStatus | None) -> tuple[Amounts, ...]:
    """Return the allocated and the actuated amounts of the whole Pod, or () unless the status has both."""
    requests = status.resources.get("requests") if status is not None and isinstance(status.resources, dict) else None
    if status is None or status.allocated_resources is None or requests is None:
        return ()
    return _seen(status.allocated_resources), _seen(requests)


def added(one: Amounts, other: Mapping[str, Amount]) -> Amounts:
    """Return the sum of two sets of amounts, by resource."""
    result = dict(one)
    for name, amount in other.items():
        result[name] = result.get(name, 0) + amount
    return result


def largest(*lists: Mapping[str, Amount]) -> Amounts:
    """Return the largest amount of each resource."""
    result: Amounts = {}
    for each in lists:
        for name, amount in each.items():
            if name not in result or amount > result[name]:
                result[name] = amount
    return result


def _actuated(allocated: Amounts, status: ContainerStatus | None) -> Amounts:
    resources = None if status is None else status.resources
    found = resources.get("requests") if isinstance(resources, dict) else None
    return allocated if found is None else _seen(found)


def _seen(raw: Any) -> Amounts:
    """Parse amounts that the kubelet wrote. Malformed values are ignored, because the user cannot fix them."""
    return amounts(raw, "status", Faults())


def requests_of(resources: Any, path: str, faults: Faults) -> Amounts:
    """Parse the requests in the `resources` of a container or Pod."""
    if resources is None:
        return {}
    if not isinstance(resources, dict):
        faults.unsupported(path, resources)
        return {}
    limits = resources.get("limits")
    found = amounts(resources.get("requests"), f"{path}.requests", faults)
    # The API server defaults a missing request to the limit. Do the same for manifests that were never submitted.
    if isinstance(limits, dict):
        return {**amounts(limits, f"{path}.limits", faults), **found}
    return found


def _amount(name: str, value: Any) -> Amount | None:
    if isinstance(value, bool) or not isinstance(value, str | int | float):
        return None
    found = parse_quantity(value if isinstance(value, str) else repr(value))
    if found is None or name != CPU:
        return found
    milli = found * MILLI
    return milli if milli.denominator > 1 else milli.numerator


def _bounded(name: str, found: Mapping[str, Amount]) -> int:
    return min(ceil(found.get(name, 0)), MAX_UNITS)


def _is_pod_level(name: str) -> bool:
    return name in (CPU, MEMORY) or name.startswith("hugepages-")


def _is_infeasible(status: PodStatus) -> bool:
    found = next((each for each in status.conditions or () if each.type == RESIZE_PENDING), None)
    return found is not None and found.reason == _INFEASIBLE


def _name(container: Container) -> str:
    return container.name if isinstance(container.name, str) else ""


def _by_name(status: PodStatus) -> dict[str, ContainerStatus]:
    every: Iterable[ContainerStatus] = (*(status.init_container_statuses or ()), *(status.container_statuses or ()))
    return {each.name: each for each in every if isinstance(each.name, str)}

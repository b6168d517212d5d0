"""Parses the requests of a Pod's containers, and finds the most that they need at one time.

During a resize a container has three amounts. The spec has the desired amount, the kubelet admits it as the allocated
one, and the running container gets it as the actuated one.
"""

from collections.abc import Iterator, Mapping, Sequence
from typing import Literal, NamedTuple

from berth_server.kinds.pod.model.objects import Container, ContainerStatus
from berth_server.kinds.pod.model.reports import shortened
from berth_server.kinds.pod.model.requests import (
    Amount,
    Amounts,
    add_amounts,
    largest,
    parse_amount,
    requests_of,
    stated_requests,
    status_amounts,
    whole_units,
)
from berth_server.objects.faults import Faults
from berth_server.objects.template import at

ResizeStep = Literal["desired", "allocated", "actuated"]


class RequestSource(NamedTuple):
    """The container that requests the most of a resource."""

    resource: str
    units: int
    title: str
    """Such as `init container migrate`."""
    is_init: bool = False
    is_limit: bool = False
    """Whether the container's limit equals its request. The request may then have been left out and defaulted."""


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

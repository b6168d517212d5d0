"""Says where a Pod's request for a resource comes from, if the Pod does not fit because of that request.

Users are often surprised by a request that they never wrote. It may come from an init container, from a limit without
a request, from the default of a LimitRange, or from the overhead of a RuntimeClass.
"""

from collections.abc import Iterator
from math import ceil

from berth.amounts import needed
from berth_server.framework.contracts import Lack
from berth_server.kinds.pod.advice.rejections import NodeRejections
from berth_server.kinds.pod.model.container_requests import RequestSource
from berth_server.kinds.pod.model.objects import POD
from berth_server.kinds.pod.model.pod import routing_of
from berth_server.kinds.pod.simulation.admission.limits import defaults_of
from berth_server.kinds.pod.simulation.admission.policies import LimitRange, Policies
from berth_server.kinds.pod.simulation.admission.values import parse_quantities
from berth_server.objects.item import Item


def describe_request_origins(rejections: NodeRejections, lack: Lack) -> Iterator[str]:
    """Yield sentences on the request for a short resource. Yields none for the plain request of a single container."""
    resource = lack.resource
    overhead = dict(rejections.needs.asked.overhead).get(resource, 0)
    default_requests = _default_requests(rejections, resource)

    container = _largest_container(rejections, resource)
    if container:
        request = container.units
        yield _describe_container(container, default_requests)
    else:
        request = lack.needs - overhead

    yield from _describe_limit_ranges(rejections.item, resource, request, default_requests)
    if overhead:
        yield f"Its RuntimeClass adds {needed(POD, resource, overhead)} {resource}."


def _default_requests(rejections: NodeRejections, resource: str) -> dict[str, int]:
    """Return the default requests for a resource in the Pod's namespace, by the name of their LimitRange."""
    limit_ranges = rejections.view.index(Policies).of(LimitRange, rejections.item.namespace)
    default_requests = {}
    for name, limit_range in limit_ranges.items():
        _limits, requests = defaults_of(limit_range)
        amounts = parse_quantities(requests)
        if resource in amounts:
            default_requests[name] = ceil(amounts[resource])
    return default_requests


def _largest_container(rejections: NodeRejections, resource: str) -> RequestSource | None:
    """Return the container that requests the most of a resource, or None for the plain request of a single one."""
    # The Pod's parser has picked that container already: `sources` has at most one entry for each resource.
    for container in rejections.needs.asked.sources:
        if container.resource == resource:
            return container
    return None


def _describe_container(container: RequestSource, default_requests: dict[str, int]) -> str:
    amount = needed(POD, container.resource, container.units)
    clause = f"Its {container.title} requests {amount} {container.resource}"
    # A request that equals its limit was probably left out, unless a LimitRange has the same amount as its default.
    if container.is_limit and container.units not in default_requests.values():
        return f"{clause}, which is its limit: a missing request defaults to the limit."
    if container.is_init:
        return f"{clause}, which the Pod keeps while it runs."
    return f"{clause}."


def _describe_limit_ranges(pod: Item, resource: str, request: int, default_requests: dict[str, int]) -> Iterator[str]:
    """Yield a sentence for each LimitRange that may have set the request."""
    is_defaulted = resource in routing_of(pod).defaulted  # the Pod's annotation says that a LimitRange has set it
    for name, default in default_requests.items():
        if is_defaulted or default == request:
            yield f"LimitRange {name} sets a default request of {needed(POD, resource, default)} {resource}."
    if is_defaulted and not default_requests:
        yield f"A LimitRange has set its request of {resource}."

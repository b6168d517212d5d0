"""The API server's validation of `resources`, both in the containers of a Pod and at the Pod level.

For example, a container must not request more cpu than its limit. Each function yields a message for each violation.
"""

from collections.abc import Iterator
from typing import Final

from berth.amounts import is_extended
from berth_server.kinds.pod.model.requests import CPU, EPHEMERAL_STORAGE, MEMORY, Amount, Amounts
from berth_server.kinds.pod.simulation.admission.policies import JSON
from berth_server.kinds.pod.simulation.admission.values import (
    container_amounts,
    containers,
    containers_peak,
    format_amount,
    objects_in_list,
    parse_quantities,
)
from berth_server.objects.quantity import parse_quantity
from berth_server.objects.selectors import LABEL_KEY
from berth_server.objects.template import at

_HUGE_PAGES: Final = "hugepages-"
_SWAP: Final = "swap"
"""A feature gate decides whether this resource is allowed, so Berth lets it pass."""


def container_violations(spec: JSON) -> Iterator[str]:
    """Yield the violations in the `resources` of the containers."""
    pod_claim_names = [claim.get("name") for claim in objects_in_list(spec.get("resourceClaims"))]
    for container in containers(spec):
        who = f"container {container.get('name')}"
        resources = at(container, "resources")
        for name in (*at(resources, "limits"), *at(resources, "requests")):
            if not _is_container_resource(name):
                yield f"{who} asks for {name}, which is no resource; write cpu, memory or a name such as nvidia.com/gpu"

        yield from _amount_violations(who, resources)

        for claim in objects_in_list(resources.get("claims")):
            if claim.get("name") not in pod_claim_names:
                yield f"{who} uses the claim {claim.get('name')}, which is not in spec.resourceClaims"


def _is_container_resource(name: str) -> bool:
    if name in (CPU, MEMORY, EPHEMERAL_STORAGE, _SWAP) or name.startswith(_HUGE_PAGES):
        return True
    # Any other resource has the form of a label key with a domain, such as nvidia.com/gpu.
    return "/" in name and not name.startswith("requests.") and LABEL_KEY.fullmatch(name) is not None


def pod_level_violations(spec: JSON) -> Iterator[str]:
    """Yield the violations in `spec.resources`, which must also cover what the containers ask for."""
    resources = at(spec, "resources")
    if not resources:
        return
    requests = parse_quantities(resources.get("requests"))
    limits = parse_quantities(resources.get("limits"))

    for name in (*limits, *requests):
        if name not in (CPU, MEMORY, _SWAP) and not name.startswith(_HUGE_PAGES):
            yield f"spec.resources has {name}, which only a container can ask for"
    if resources.get("claims"):
        yield "spec.resources has claims, which only a container can use"
    if at(spec, "os").get("name") == "windows":
        yield "a Windows Pod must not set spec.resources"
    yield from _amount_violations("the Pod", resources)

    # The containers' requests are summed. Their limits are compared one by one, because limits can be overcommitted.
    # Those of huge pages cannot be, but they equal the requests, and so are summed too.
    yield from _uncovered_amounts("request", requests, "its containers", containers_peak(spec, "requests"))
    for container in containers(spec):
        who = f"container {container.get('name')}"
        yield from _uncovered_amounts("limit", limits, who, container_amounts(container, "limits"))


def _uncovered_amounts(noun: str, pod_level_amounts: Amounts, who: str, needed_amounts: Amounts) -> Iterator[str]:
    """Yield a message for each Pod-level amount that is below what `who` needs. `noun` is "request" or "limit"."""
    for name, needed in needed_amounts.items():
        if name in pod_level_amounts and pod_level_amounts[name] < needed:
            given = format_amount(name, pod_level_amounts[name])
            yield f"the Pod's {name} {noun} of {given} is below the {format_amount(name, needed)} of {who}"


def _amount_violations(who: str, resources: JSON) -> Iterator[str]:
    """Yield the violations in one `resources` field. `who` is its owner: "the Pod" or "container app"."""
    requests = parse_quantities(resources.get("requests"))
    limits = parse_quantities(resources.get("limits"))

    for name, amount in (*limits.items(), *requests.items()):
        if is_extended(name) and amount % 1 != 0:
            yield f"{who} asks for {float(amount):g} {name}, which must be a whole number"
        if name.startswith(_HUGE_PAGES) and not _is_whole_pages(name, amount):
            yield f"{who} asks for {format_amount(name, amount)} {name}, which is not a whole number of pages"

    for name, request in requests.items():
        limit = limits.get(name)
        if limit is not None and request > limit:
            limit_text = format_amount(name, limit)
            yield f"{who} requests {format_amount(name, request)} {name}, above its limit of {limit_text}"
        elif limit != request and not _can_be_overcommitted(name):
            yield f"{who} must have a {name} limit that equals its request of {format_amount(name, request)}"

    names = requests.keys() | limits.keys()
    has_huge_pages = any(name.startswith(_HUGE_PAGES) for name in names)
    if has_huge_pages and CPU not in names and MEMORY not in names:
        yield f"{who} asks for huge pages, and so must also ask for cpu or memory"


def _can_be_overcommitted(name: str) -> bool:
    return not is_extended(name) and not name.startswith(_HUGE_PAGES)


def _is_whole_pages(name: str, amount: Amount) -> bool:
    page_size = parse_quantity(name.removeprefix(_HUGE_PAGES))
    return page_size is not None and page_size > 0 and amount % page_size == 0

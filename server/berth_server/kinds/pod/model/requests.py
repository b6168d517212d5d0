"""The names of resources, and the parsing and arithmetic of their amounts.

cpu is in millicores, and other resources are in base units, such as bytes. Amounts stay exact, so that a sum is rounded
only once. `pod_requests` uses this module to add up the requests of a Pod.
"""

from collections.abc import Mapping
from fractions import Fraction
from math import ceil
from typing import Any, Final

from berth_server.kinds.pod.model.untyped import as_mapping
from berth_server.objects.faults import Faults, shown
from berth_server.objects.quantity import MAX_UNITS, parse_quantity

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

_NATIVE: Final = frozenset({CPU, MEMORY, EPHEMERAL_STORAGE, PODS})
_SCALAR_PREFIXES: Final = ("hugepages-", "attachable-volumes-")
MILLI: Final = 1000
"""Millicores per core."""

Amount = int | Fraction
"""Millicores for cpu, base units otherwise. A Fraction is used only if needed: ints add ten times faster."""
Amounts = dict[str, Amount]


def is_counted(name: str) -> bool:
    """Whether the resource is one that a Node can run out of: native, extended, huge pages or volumes."""
    return name in _NATIVE or "/" in name or name.startswith(_SCALAR_PREFIXES)


def requests_of(resources: Any, path: str, faults: Faults) -> Amounts:
    """Parse the requests in the `resources` of a container or Pod."""
    resources = as_mapping(resources, path, faults)
    requests = parse_resource_list(resources.get("requests"), f"{path}.requests", faults)
    raw_limits = resources.get("limits")
    if not isinstance(raw_limits, dict):
        return requests
    # The API server defaults a missing request to the limit. Do the same for manifests that were never submitted.
    limits = parse_resource_list(raw_limits, f"{path}.limits", faults)
    return limits | requests


def parse_resource_list(raw: Any, path: str, faults: Faults) -> Amounts:
    """Parse a ResourceList, with cpu in millicores. Null is empty. Malformed and negative quantities are reported."""
    parsed: Amounts = {}
    for name, value in as_mapping(raw, path, faults).items():
        amount = parse_amount(name, value)
        if amount is None:
            problem = f"{shown(value)} is not a quantity, such as 500m or 2Gi"
            faults.invalid(INVALID_RESOURCES, f"{path}.{name}", problem)
        elif amount < 0:
            faults.invalid(INVALID_RESOURCES, f"{path}.{name}", f"{shown(value)} is negative; write 0 or more")
        else:
            parsed[name] = amount
    return parsed


def parse_amount(resource: str, value: Any) -> Amount | None:
    """Parse the quantity of one resource, with cpu in millicores. Return None if it is malformed."""
    if isinstance(value, str):
        quantity = parse_quantity(value)
    elif type(value) in (int, float):
        quantity = parse_quantity(repr(value))
    else:
        return None
    if quantity is None or resource != CPU:
        return quantity

    # Multiplying a Fraction is slow, so it is done only if the millicores are no whole number.
    millicores, remainder = divmod(quantity.numerator * MILLI, quantity.denominator)
    return quantity * MILLI if remainder else millicores


def status_amounts(raw: Any) -> Amounts | None:
    """Parse a ResourceList in a status, or return None if it is absent. Users cannot fix it, so errors are ignored."""
    if raw is None:
        return None
    return parse_resource_list(raw, "status", Faults())


def stated_requests(resources: Any) -> Amounts | None:
    """Return `resources.requests` without defaults from the limits, or None if it is absent. Errors are ignored."""
    if not isinstance(resources, dict):
        return None
    return status_amounts(resources.get("requests"))


def add_amounts(one: Amounts, other: Mapping[str, Amount]) -> Amounts:
    """Return the sum of two sets of amounts, by resource."""
    result = dict(one)
    for name, amount in other.items():
        result[name] = result.get(name, 0) + amount
    return result


def subtracted(total: Amounts, part: Amounts) -> Amounts:
    """Subtract `part` from `total`, by resource, and stop at 0."""
    return {name: max(amount - part.get(name, 0), 0) for name, amount in total.items()}


def largest(*resource_lists: Mapping[str, Amount]) -> Amounts:
    """Return the largest amount of each resource."""
    result: Amounts = {}
    for resource_list in resource_lists:
        for name, amount in resource_list.items():
            if name not in result or amount > result[name]:
                result[name] = amount
    return result


def whole_units(resource: str, requests: Mapping[str, Amount]) -> int:
    """Return the amount of one resource, rounded up, and at most MAX_UNITS."""
    amount = requests.get(resource, 0)
    return min(ceil(amount), MAX_UNITS)

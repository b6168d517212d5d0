"""Pod requests, by the rules of resource.PodRequests, and Node allocatable, as exact fractions."""

import math
from fractions import Fraction
from functools import cache, lru_cache

from msgspec.json import decode, encode

from testkit.oracle.pods.world import Json

Amounts = dict[str, Fraction]
ASSUMED = {"cpu": "100m", "memory": "200Mi"}
"""The requests that scoring assumes for a container that does not set them."""
SUFFIXES = {
    "": Fraction(1),
    "u": Fraction(1, 10**6),
    "m": Fraction(1, 1000),
    "k": Fraction(10**3),
    "M": Fraction(10**6),
    "G": Fraction(10**9),
    "Ki": Fraction(2**10),
    "Mi": Fraction(2**20),
    "Gi": Fraction(2**30),
}


@cache
def amount(text: str) -> Fraction:
    """Read a quantity."""
    digits = text.rstrip("umkKMGi")
    return Fraction(digits) * SUFFIXES[text[len(digits) :]]


def requests(pod: Json, default: dict[str, str] | None = None) -> Amounts:
    """Return what a Pod asks for, or holds if that is more. `default` fills in missing container requests."""
    spec, default = pod["spec"], default or {}
    status = pod.get("status", {}) if spec.get("nodeName") else {}
    overhead = read(spec.get("overhead", {}))
    for_pod = [one for one in status.get("extraNodeAllocatableResources", []) if one["containerName"] == ""]
    extra = read(for_pod[0].get("requests", {})) if for_pod else {}
    infeasible = any(
        (one["type"], one.get("reason")) == ("PodResizePending", "Infeasible") for one in status.get("conditions", [])
    )
    desired = {one["name"]: stated(one) or {} for one in (*spec["containers"], *spec.get("initContainers", []))}
    reports = [*status.get("containerStatuses", []), *status.get("initContainerStatuses", [])]
    allocated = {} if infeasible else dict(desired)
    allocated |= {one["name"]: one["allocatedResources"] for one in reports if "allocatedResources" in one}
    actuated = allocated | {one["name"]: stated(one) for one in reports if stated(one) is not None}
    # The kubelet's totals have the overhead and the extra resources in them.
    totals = [
        minus(read(one), overhead) for one in (status.get("allocatedResources"), stated(status)) if one is not None
    ]
    if len(totals) == 2:
        counts = list(totals)
    else:
        counts = [plus(of_containers(spec, status, allocated, default), extra)]
        counts.append(of_containers(spec, status, actuated, default))
    if not infeasible:
        counts.append(plus(of_containers(spec, status, desired, default), extra))
    whole = read(stated(spec) or {})
    if whole and status.keys() & {"resources", "allocatedResources"}:
        whole = largest({} if infeasible else whole, *totals)
    whole = {key: value for key, value in whole.items() if key.startswith(("cpu", "memory", "hugepages-"))}
    return plus(largest(*counts) | whole, overhead)


def stated(holder: Json) -> Json | None:
    """Return `resources.requests` of a spec or a status, of a Pod or a container."""
    return holder.get("resources", {}).get("requests")


def of_containers(spec: Json, status: Json, by_name: Json, default: dict[str, str]) -> Amounts:
    """Sum the requests in `by_name` over the containers, and over those that only the status has and that still run."""

    def listed(field: str, status_field: str) -> list[tuple[Amounts, Json]]:
        containers = spec.get(field, [])
        names = {one["name"] for one in containers}
        running = [one["name"] for one in status.get(status_field, []) if "running" in one.get("state", {})]
        removed = [(read(by_name.get(name, {})), {}) for name in running if name not in names]
        return [(read(default | by_name.get(one["name"], {})), one) for one in containers] + removed

    total: Amounts = {}
    for own, _ in listed("containers", "containerStatuses"):
        total = plus(total, own)
    sidecars: Amounts = {}
    peaks: list[Amounts] = []
    for own, container in listed("initContainers", "initContainerStatuses"):
        peaks.append(plus(sidecars, own))
        if container.get("restartPolicy") == "Always":
            total, sidecars = plus(total, own), plus(sidecars, own)
    return largest(total, *peaks)


def read(found: dict[str, str]) -> Amounts:
    """Parse a ResourceList."""
    return {key: amount(value) for key, value in found.items()}


def plus(one: Amounts, other: Amounts) -> Amounts:
    return {key: one.get(key, Fraction(0)) + other.get(key, Fraction(0)) for key in {*one, *other}}


def minus(one: Amounts, other: Amounts) -> Amounts:
    return {key: max(value - other.get(key, Fraction(0)), Fraction(0)) for key, value in one.items()}


def largest(*lists: Amounts) -> Amounts:
    """Return the largest amount of each resource."""
    return {key: max(each[key] for each in lists if key in each) for key in {key for each in lists for key in each}}


def units(found: Amounts, key: str) -> int:
    """Return an amount rounded up to whole units, or to millicores for cpu."""
    return math.ceil(found.get(key, Fraction(0)) * (1000 if key == "cpu" else 1))


def asked(pod: Json, key: str) -> int:
    """Return the Pod's request for one resource."""
    return units(_requests_of_text(encode([pod, None])), key)


def assumed(pod: Json, key: str) -> int:
    """Return the usage that scoring assumes for a Pod, whether it is incoming or bound."""
    return units(_requests_of_text(encode([pod, ASSUMED])), key)


def allocatable(node: Json, key: str) -> int:
    return units({key: amount(node["status"]["allocatable"].get(key, "0"))}, key)


@lru_cache(maxsize=1024)
def _requests_of_text(arguments: bytes) -> Amounts:
    """The oracle asks again for each Node and resource. The key is JSON, because tests change Pods in place."""
    return requests(*decode(arguments))

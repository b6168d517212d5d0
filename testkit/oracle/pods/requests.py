"""Pod requests, by the rules of resource.PodRequests, and Node allocatable, as exact fractions."""

import math
from fractions import Fraction
from functools import cache

from testkit.oracle.pods.world import Json

Amounts = dict[str, Fraction]
ASSUMED = {"cpu": "100m", "memory": "200Mi"}
"""The requests that scoring assumes for a container that does not set them."""
SUFFIXES = {
    "": Fraction(1),
    "m": Fraction(1, 1000),
    "Ki": Fraction(2**10),
    "Mi": Fraction(2**20),
    "Gi": Fraction(2**30),
}


@cache
def amount(text: str) -> Fraction:
    """Read a quantity."""
    digits = text.rstrip("mKMGi")
    return Fraction(digits) * SUFFIXES[text[len(digits) :]]


def requests(pod: Json, default: dict[str, str] | None = None) -> Amounts:
    """Return the larger of a Pod's requests and its allocation. `default` fills in missing container requests."""
    status = pod.get("status", {})
    if "allocatedResources" in status and "requests" in status.get("resources", {}):
        held = [read(status["allocatedResources"]), read(status["resources"]["requests"])]
    else:
        allocated = {
            one["name"]: one["allocatedResources"]
            for one in status.get("containerStatuses", [])
            if "allocatedResources" in one
        }
        held = [of_containers(pod, allocated, default or {})]
    total = largest(of_containers(pod, {}, default or {}), *held)
    whole = read(pod["spec"].get("resources", {}).get("requests", {}))
    if whole and "resources" in status:
        reported = status["resources"].get("requests", {}), status.get("allocatedResources", {})
        whole = largest(whole, *map(read, reported))
    total |= whole
    return plus(total, read(pod["spec"].get("overhead", {})))


def of_containers(pod: Json, allocated: dict[str, dict[str, str]], default: dict[str, str]) -> Amounts:
    """Sum the containers' requests. An entry in `allocated`, keyed by container name, replaces that one's requests."""

    def of(container: Json) -> Amounts:
        wanted = container.get("resources", {}).get("requests", {})
        return read(default | allocated.get(container["name"], wanted))

    total: Amounts = {}
    for container in pod["spec"]["containers"]:
        total = plus(total, of(container))
    sidecars: Amounts = {}
    peaks: list[Amounts] = []
    for container in pod["spec"].get("initContainers", []):
        if container.get("restartPolicy") == "Always":
            total, sidecars = plus(total, of(container)), plus(sidecars, of(container))
            peaks.append(sidecars)
        else:
            peaks.append(plus(sidecars, of(container)))
    return largest(total, *peaks)


def read(found: dict[str, str]) -> Amounts:
    """Parse a ResourceList."""
    return {key: amount(value) for key, value in found.items()}


def plus(one: Amounts, other: Amounts) -> Amounts:
    return {key: one.get(key, Fraction(0)) + other.get(key, Fraction(0)) for key in {*one, *other}}


def largest(*lists: Amounts) -> Amounts:
    """Return the largest amount of each resource."""
    return {key: max(each[key] for each in lists if key in each) for key in {key for each in lists for key in each}}


def units(found: Amounts, key: str) -> int:
    """Return an amount rounded up to whole units, or to millicores for cpu."""
    return math.ceil(found.get(key, Fraction(0)) * (1000 if key == "cpu" else 1))


def asked(pod: Json, key: str) -> int:
    """Return the Pod's request for one resource."""
    return units(requests(pod), key)


def assumed(pod: Json, key: str) -> int:
    """Return the usage that scoring assumes for a Pod, whether it is incoming or bound."""
    return units(requests(pod, ASSUMED), key)


def allocatable(node: Json, key: str) -> int:
    return units({key: amount(node["status"]["allocatable"].get(key, "0"))}, key)

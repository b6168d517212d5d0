"""Reads and changes the JSON of a manifest, and sums its resources.

The manifest has not been validated, so any field may have the wrong type. These helpers treat such a field as empty,
and never raise. For example, `entries(spec.get("containers"))` is [] if `containers` is a string.
"""

from collections.abc import Iterator
from math import ceil
from typing import Any

from berth.amounts import of_item
from berth_server.kinds.pod.model.objects import POD
from berth_server.kinds.pod.model.requests import Amount, Amounts, added, amounts, largest
from berth_server.kinds.pod.simulation.admission.policies import JSON
from berth_server.objects.faults import Faults
from berth_server.objects.template import at


def entries(value: Any) -> list[JSON]:
    """Return the objects in a list, or none if the value is not a list."""
    return [entry for entry in value if isinstance(entry, dict)] if isinstance(value, list) else []


def containers(spec: JSON) -> Iterator[JSON]:
    """Yield the containers and init containers of a Pod."""
    yield from entries(spec.get("containers"))
    yield from entries(spec.get("initContainers"))


def fill(parent: JSON, path: tuple[str, ...], defaults: JSON) -> None:
    """Add the missing keys of `defaults` to the object at a path. Creates the object, but replaces no other value."""
    if not defaults:
        return
    for step in path:
        if parent.get(step) is None:
            parent[step] = {}
        if not isinstance(parent[step], dict):
            return
        parent = parent[step]
    parent.update({key: value for key, value in defaults.items() if key not in parent})


def parsed(quantities: Any) -> Amounts:
    """Parse a ResourceList, leaving out malformed quantities."""
    return amounts(quantities, "", Faults())


def written(resource: str, amount: Amount) -> str:
    """Format an amount as a quantity."""
    return of_item(POD, resource, ceil(amount))


def of_containers(spec: JSON, field: str) -> Amounts:
    """Return the most that the containers need at one time. `field` is `requests` or `limits`.

    Init containers run one by one, each beside the sidecars before it. Then the containers run beside all sidecars.
    """
    running: Amounts = {}
    peak: Amounts = {}
    for container in entries(spec.get("initContainers")):
        total = added(running, parsed(at(container, "resources", field)))
        peak = largest(peak, total)
        if container.get("restartPolicy") == "Always":
            running = total
    for container in entries(spec.get("containers")):
        running = added(running, parsed(at(container, "resources", field)))
    return largest(running, peak)


def of_pod(spec: JSON, field: str) -> Amounts:
    """Return a Pod's `requests` or `limits`, without overhead. Pod-level resources replace those of the containers."""
    return {**of_containers(spec, field), **parsed(at(spec, "resources", field))}

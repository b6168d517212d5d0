"""Reads the annotation in which the API server lists the defaults that LimitRanges have given a Pod.

Only this annotation shows that a stored Pod's request comes from a LimitRange, and not from the Pod's author.
"""

from collections.abc import Iterator
from typing import Final, NamedTuple

LIMIT_RANGER: Final = "kubernetes.io/limit-ranger"


class DefaultedResource(NamedTuple):
    """One value that a LimitRange has set."""

    container: str
    part: str
    """`requests` or `limits`."""
    resource: str


def defaulted_resources(annotation: str) -> Iterator[DefaultedResource]:
    """Read `LimitRanger plugin set: cpu, memory request for container app; cpu limit for init container setup`."""
    _prefix, _, entries = annotation.partition(": ")
    for entry in entries.split("; "):
        values, _, container = entry.partition(" for ")  # "cpu, memory request" and "container app"
        resources, _, part = values.rpartition(" ")  # "cpu, memory" and "request"
        if not container or part not in ("request", "limit"):
            continue
        _, _, container_name = container.rpartition(" ")
        for resource in resources.split(", "):
            yield DefaultedResource(container_name, f"{part}s", resource)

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
    for entry in annotation.partition(": ")[2].split("; "):
        values, _, container = entry.partition(" for ")
        resources, _, part = values.rpartition(" ")
        if container and part in ("request", "limit"):
            name = container.rpartition(" ")[2]
            yield from (DefaultedResource(name, f"{part}s", resource) for resource in resources.split(", "))

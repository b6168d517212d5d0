"""Builds events: each is one change to the cluster of a harness, which may wake a waiting Run."""

from collections.abc import Awaitable, Callable
from typing import Any

from testkit.builders import Json
from testkit.harness import Harness

Event = Callable[[Harness], Awaitable[object]]


def annotate(**annotations: Any) -> Event:
    """Change annotations of Run a."""
    return lambda h: h.change("Run", "a", {"metadata": {"annotations": annotations}})


def ready(name: str = "p1", **how: Any) -> Event:
    """Write the conditions of a Pod."""
    return lambda h: h.set_ready(name, **how)


def capacity(name: str = "p1", **amounts: object) -> Event:
    """Advertise another capacity."""
    return lambda h: h.set_capacity(name, "ns", **amounts)


def gone(kind: str, name: str) -> Event:
    """Delete an object."""
    return lambda h: h.delete(kind, name)


def comes(thing: Json) -> Event:
    """Create an object."""

    async def event(harness: Harness) -> None:
        harness.put(thing)

    return event


def label(kind: str, name: str, **labels: str) -> Event:
    """Set labels."""
    return lambda h: h.label(kind, name, **labels)


def status(kind: str, name: str, **values: Any) -> Event:
    """Write a status."""
    return lambda h: h.set_status(kind, name, **values)


def spec(kind: str, name: str, **values: Any) -> Event:
    """Write a spec."""
    return lambda h: h.change(kind, name, {"spec": values})

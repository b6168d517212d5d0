"""What a kubelet reports about a container or a Node. Only explanations read the reasons and messages.

These fields stay untyped, so that a mistake in one does not hide its Pod or Node from the scheduler.
"""

from collections.abc import Iterable
from dataclasses import field
from typing import Any, Final

import msgspec

from berth_server.objects.read_only import read_only
from berth_server.objects.sensitive import OMITTED

_LONGEST: Final = 500
_HEALTHY: Final = {
    "Ready": "True",
    **dict.fromkeys(("MemoryPressure", "DiskPressure", "PIDPressure", "NetworkUnavailable"), "False"),
}


class Running(msgspec.Struct, frozen=True):
    """The state of a running container. Its start time differs from Pod to Pod, so is skipped."""


class Waiting(msgspec.Struct, frozen=True):
    """The state of a container that has not started."""

    reason: Any = None
    message: Any = None


class Terminated(msgspec.Struct, frozen=True, rename="camel"):
    """The state of a container that has ended."""

    reason: Any = None
    exit_code: Any = None


class ContainerState(msgspec.Struct, frozen=True):
    """The state of a container."""

    running: Running | None = None
    waiting: Waiting | None = None
    terminated: Terminated | None = None


class NodeCondition(msgspec.Struct, frozen=True, gc=False):
    """One entry of `status.conditions` of a Node."""

    type: Any = None
    status: Any = None
    message: Any = None


@read_only
class Stall:
    """The state of a container or, without `container`, why the Pod has failed, is not ready or is not resized."""

    reason: str
    container: str = field(default="", metadata=OMITTED)
    message: str = field(default="", metadata=OMITTED)
    is_init: bool = field(default=False, metadata=OMITTED)
    last_exit: str = field(default="", metadata=OMITTED)
    """How the container has last ended, such as `137 (OOMKilled)`."""
    restarts: int = field(default=0, metadata=OMITTED)


def unhealthy_conditions(conditions: Iterable[NodeCondition]) -> tuple[str, ...]:
    """Describe the conditions for which Kubernetes taints a Node, such as `Ready=False: PLEG is not healthy`."""
    return tuple(
        f"{condition.type}={condition.status}" + (f": {shortened(condition.message)}" if condition.message else "")
        for condition in conditions
        if _HEALTHY.get(str(condition.type)) not in (None, str(condition.status))
    )


def shortened(message: object, longest: int = _LONGEST) -> str:
    """Return the message of another component on one line of bounded length."""
    text = " ".join(str(message or "")[: 2 * longest].split())
    return text if len(text) <= longest else f"{text[:longest]}..."

"""What a kubelet reports about a container or a Node, and the finalizers that hold up a deletion.

Only explanations read the reasons and messages. These fields stay untyped, so that a mistake in one does not hide its
Pod or Node from the scheduler.
"""

from collections.abc import Iterable
from dataclasses import field
from typing import Any, Final

import msgspec

from berth_server.objects.clock import SECOND
from berth_server.objects.frozen import OMITTED, read_only
from berth_server.objects.timestamps import micros

_MAX_MESSAGE_LENGTH: Final = 500
_HEALTHY_STATUS: Final = {
    "Ready": "True",
    "MemoryPressure": "False",
    "DiskPressure": "False",
    "PIDPressure": "False",
    "NetworkUnavailable": "False",
}
"""The healthy status of each condition for which Kubernetes taints a Node."""
_CONDITIONS_OF_STARTING_NODE: Final = (("Ready", "False"), ("NetworkUnavailable", "True"))
"""The unhealthy conditions, as (type, status), that are normal while a Node starts."""
_FIRST_REPORT_WITHIN: Final = 60 * SECOND
"""A condition that was set this soon after the Node's creation counts as its first state.

The two times come from different programs, and from different clocks.
"""
STARTS_WITHIN: Final = 15 * 60 * SECOND
"""By default, Cluster Autoscaler and Karpenter give up on a new Node after this time."""


class Running(msgspec.Struct, frozen=True):
    """The state of a running container. The start time is not decoded, because it differs from Pod to Pod."""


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


class EarlierEnd(Terminated, frozen=True, rename="camel"):
    """How and when the run before a container's restart has ended."""

    finished_at: Any = None


class EarlierState(msgspec.Struct, frozen=True):
    """The `lastState` of a container. Only this has a time, so that Pods which never restarted have equal states."""

    terminated: EarlierEnd | None = None


class NodeCondition(msgspec.Struct, frozen=True, gc=False, rename="camel"):
    """One entry of `status.conditions` of a Node."""

    type: Any = None
    status: Any = None
    message: Any = None
    last_transition_time: Any = None
    last_heartbeat_time: Any = None


@read_only
class Stall:
    """One thing that holds a Pod up, for explanations.

    With `container` it is the state of that container, such as CrashLoopBackOff. Without, it says why the Pod as a
    whole has failed, is not ready, is not resized or is not deleted.
    """

    reason: str
    container: str = field(default="", metadata=OMITTED)
    message: str = field(default="", metadata=OMITTED)
    is_init: bool = field(default=False, metadata=OMITTED)
    last_exit: str = field(default="", metadata=OMITTED)
    """How the container has last ended, such as `137 (OOMKilled)`."""
    restarts: int = field(default=0, metadata=OMITTED)
    restarted_at: int = field(default=0, metadata=OMITTED)
    """The time of `last_exit`, in wall microseconds, if the container has been restarted since. Otherwise 0."""


def deletion_of(finalizers: object) -> Stall | None:
    """Return a Stall for the `metadata.finalizers` of an object, or None if it has none.

    Its message names them, as in `the finalizer example.com/backup`.
    """
    if not (finalizers and isinstance(finalizers, list)):
        return None
    noun = "finalizer" if len(finalizers) == 1 else "finalizers"
    names = shortened(", ".join(map(str, finalizers)))
    return Stall("Finalizers", message=f"the {noun} {names}")


def held_by(deletion: Stall) -> str:
    """Return a phrase such as `held by the finalizer example.com/backup`. A redacted dump has no names."""
    return f"held by {deletion.message or 'a finalizer'}"


def unhealthy_conditions(conditions: Iterable[NodeCondition]) -> tuple[str, ...]:
    """Describe the conditions for which Kubernetes taints a Node, such as `Ready=False: PLEG is not healthy`."""
    descriptions = []
    for condition in conditions:
        if _is_unhealthy(condition):
            detail = f": {shortened(condition.message)}" if condition.message else ""
            descriptions.append(f"{condition.type}={condition.status}{detail}")
    return tuple(descriptions)


def unready_since(conditions: Iterable[NodeCondition]) -> int:
    """Return when the condition Ready became False or Unknown, in wall microseconds, or else 0."""
    for condition in conditions:
        if condition.type == "Ready" and _is_unhealthy(condition):
            return time_of(condition.last_transition_time)
    return 0


def is_starting(conditions: Iterable[NodeCondition], created: int) -> bool:
    """Whether a Node is new, and unhealthy only in the ways in which every Node is until it has started."""
    unhealthy = [condition for condition in conditions if _is_unhealthy(condition)]
    if not unhealthy:
        return False
    return all(_is_caused_by_startup(condition, created) for condition in unhealthy)


def _is_caused_by_startup(condition: NodeCondition, created: int) -> bool:
    """Whether a condition is one that new Nodes have, and the Node has had it since its creation, but not for too long.

    A kubelet registers its Node with Ready=False, so that condition is as old as the Node until the Node gets ready.
    The kubelet's heartbeat shows how long that has lasted.
    """
    if (str(condition.type), str(condition.status)) not in _CONDITIONS_OF_STARTING_NODE:
        return False
    changed = time_of(condition.last_transition_time)
    if not created or not changed:
        return False  # a time is unknown
    if changed - created > _FIRST_REPORT_WITHIN:
        return False
    last_heartbeat = time_of(condition.last_heartbeat_time) or changed
    return last_heartbeat - created <= STARTS_WITHIN


def _is_unhealthy(condition: NodeCondition) -> bool:
    healthy_status = _HEALTHY_STATUS.get(str(condition.type))
    return healthy_status is not None and str(condition.status) != healthy_status


def time_of(value: object) -> int:
    """Return the time in an untyped field in wall microseconds, or 0 if it has none."""
    if not isinstance(value, str):
        return 0
    return micros(value) or 0


def shortened(message: object, longest: int = _MAX_MESSAGE_LENGTH) -> str:
    """Return the message of another component on one line of bounded length."""
    # Cut first, so that a huge message costs little. Twice the length leaves room for the whitespace that is dropped.
    beginning = str(message or "")[: 2 * longest]
    line = " ".join(beginning.split())
    return line if len(line) <= longest else f"{line[:longest]}..."

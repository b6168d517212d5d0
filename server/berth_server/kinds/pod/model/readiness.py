"""Reads from a Pod's status what keeps it from being ready, and which of its containers have restarted.

Each finding is a `Stall`, with a reason. The reason is the kubelet's, such as CrashLoopBackOff, or one of the constants
below. An *obstacle* is a stall that keeps the Pod from being ready. `advice.unready` puts them into words.
"""

import re
from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import Final

from berth_server.kinds.pod.model.objects import ContainerStatus, PodCondition, PodStatus
from berth_server.kinds.pod.model.reports import ContainerState, EarlierState, Stall, Terminated, shortened, time_of

INIT_RUNNING: Final = "InitContainerRunning"
NOT_READY: Final = "ContainerNotReady"
"""The container runs, but has not passed its probes."""
STILL_RUNNING: Final = "ContainerStillRunning"
"""The container runs and is ready. That is an obstacle only if another container has finished."""
COMPLETED: Final = "Completed"
READINESS_GATES: Final = "ReadinessGatesNotReady"
RESTARTED: Final = "ContainerRestarted"
_RUNNING: Final = (NOT_READY, STILL_RUNNING)
_GATE: Final = re.compile(r'readiness gate "([^"]+)"')
"""How a kubelet names each gate that is not met, in the message of the condition Ready."""


def obstacles_of(status: PodStatus) -> tuple[Stall, ...]:
    """Return the containers and readiness gates that a Pod waits for or has failed with, the likeliest cause first."""
    # Any other reason, such as a crash, comes first. A container often fails its probe because another one is down.
    rank = {NOT_READY: 1, STILL_RUNNING: 2, COMPLETED: 3}
    return tuple(sorted(_obstacles(status), key=lambda stall: rank.get(stall.reason, 0)))


def restarts_of(status: PodStatus) -> tuple[Stall, ...]:
    """Return the containers of a running Pod that have restarted, the latest first.

    A container without a readiness probe is ready between its crashes, so nothing else shows them.
    """
    mains = [container for container in status.container_statuses or () if container.restart_count]
    inits = [container for container in status.init_container_statuses or () if container.restart_count]
    if not (mains or inits):
        return ()
    # Only a sidecar still runs. The retries of any other init container are over.
    sidecars = [container for container in inits if container.state and container.state.running]
    restarted = [_stall_of(container, is_init=False) for container in mains]
    restarted += [_stall_of(container, is_init=True) for container in sidecars]
    restarted.sort(key=lambda stall: -stall.restarted_at)
    return tuple(replace(stall, reason=RESTARTED, message="") for stall in restarted if stall.restarts > 0)


def _obstacles(status: PodStatus) -> Iterator[Stall]:
    inits = [_stall_of(container, is_init=True) for container in status.init_container_statuses or ()]
    mains = [_stall_of(container, is_init=False) for container in status.container_statuses or ()]
    if status.phase == "Pending":
        yield from _obstacles_to_start(inits, mains)
        return
    # A ready container matters only if it keeps the Pod from ending.
    has_ended_in_part = any(map(_has_finished, status.container_statuses or ()))
    yield from (stall for stall in mains if stall.reason and (stall.reason != STILL_RUNNING or has_ended_in_part))
    # An init container that has completed, and a sidecar that is ready, are as they should be.
    yield from (stall for stall in inits if stall.reason not in ("", COMPLETED, STILL_RUNNING))
    yield from _unmet_gates(status.conditions or ())


def _unmet_gates(conditions: Sequence[PodCondition]) -> Iterator[Stall]:
    for condition in conditions:
        if condition.reason == READINESS_GATES:
            message = shortened(condition.message)
            gates = [_state_of_gate(gate, conditions) for gate in _GATE.findall(message)]
            yield Stall(READINESS_GATES, message=" ".join(gates) or message)


def _state_of_gate(gate: str, conditions: Sequence[PodCondition]) -> str:
    """Quote the gate's own condition, in which its controller says why, such as `the load balancer gets 503`."""
    gate_condition = next((condition for condition in conditions if condition.type == gate), None)
    if gate_condition is None:
        return f"No controller has set the condition of readiness gate {gate}: check that its controller runs."
    parts = [
        f"Readiness gate {gate} is {shortened(gate_condition.status)}",
        shortened(gate_condition.reason),
        shortened(gate_condition.message),
    ]
    return ": ".join(filter(None, parts)).removesuffix(".") + "."


def _obstacles_to_start(inits: list[Stall], mains: list[Stall]) -> list[Stall]:
    """Return the stuck containers of a Pending Pod or, if none is stuck, the init container that it waits for."""
    # Init containers start in order, so any earlier one that still runs is a sidecar.
    running = [replace(stall, reason=INIT_RUNNING) for stall in inits if stall.reason in _RUNNING]
    stuck = [stall for stall in (*inits, *mains) if stall.reason not in ("", COMPLETED, *_RUNNING)]
    return stuck or running[-1:]


def _has_finished(container: ContainerStatus) -> bool:
    """Whether a container has succeeded and will not run again.

    A container that was restarted after one success will be restarted after this one too.
    """
    return _is_success(container.state) and not _is_success(container.last_state)


def _is_success(state: ContainerState | EarlierState | None) -> bool:
    return state is not None and state.terminated is not None and not state.terminated.exit_code


def _stall_of(container: ContainerStatus, *, is_init: bool) -> Stall:
    """Describe the state of one container. The reason is empty if the state says nothing about this container."""
    state = container.state or ContainerState()
    reason = message = ""
    if state.running:
        reason = STILL_RUNNING if container.ready else NOT_READY
    elif state.terminated:
        reason = _ending(state.terminated) if state.terminated.exit_code else COMPLETED
    elif state.waiting and state.waiting.reason != "PodInitializing":  # that only means "waits for an init container"
        reason = shortened(state.waiting.reason)
        message = shortened(state.waiting.message)
    restarts = container.restart_count if type(container.restart_count) is int else 0
    earlier = container.last_state.terminated if container.last_state else None
    last_exit = _exit_of(state.terminated or earlier)
    # Only a container that is not terminated now has been restarted since its last exit.
    restarted_at = time_of(earlier.finished_at) if earlier and not state.terminated else 0
    return Stall(reason, shortened(container.name), message, is_init, last_exit, restarts, restarted_at)


def _exit_of(ended: Terminated | None) -> str:
    """Return a text such as `137 (OOMKilled)`, or "" if the container has never ended."""
    return f"{shortened(ended.exit_code) or 0} ({_ending(ended)})" if ended else ""


def _ending(ended: Terminated) -> str:
    return shortened(ended.reason or ("Error" if ended.exit_code else COMPLETED))

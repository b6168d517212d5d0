"""Reads from a Pod's status what keeps it from being ready, and which of its containers have restarted.

Each finding is a `Stall`, with a reason. The reason is the kubelet's, such as CrashLoopBackOff, or one of the constants
below. An *obstacle* is a stall that keeps the Pod from being ready. `advice.unready` puts them into words.

Every container is first described as a Stall, also a healthy one. Which reasons are obstacles depends on the phase:

- A Pending Pod waits for its stuck containers, such as one in ImagePullBackOff, or else for a running init container.
- After the start, a container that is down or unready is an obstacle, and so is an unmet readiness gate. A ready
  container is one only if another has finished, because it then keeps the Pod from ending.
"""

import re
from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import Final

from berth_server.kinds.pod.model.objects import ContainerStatus, PodCondition, PodSpec, PodStatus
from berth_server.kinds.pod.model.reports import ContainerState, EarlierState, Stall, Terminated, shortened, time_of

INIT_RUNNING: Final = "InitContainerRunning"
NOT_READY: Final = "ContainerNotReady"
"""The container runs, but has not passed its probes."""
STILL_RUNNING: Final = "ContainerStillRunning"
"""The container runs and is ready. That is an obstacle only if another container has finished."""
COMPLETED: Final = "Completed"
READINESS_GATES: Final = "ReadinessGatesNotReady"
RESTARTED: Final = "ContainerRestarted"
_NO_REASON: Final = ""
"""The reason of a container whose state says nothing about it."""
_RUNNING_REASONS: Final = (NOT_READY, STILL_RUNNING)
_RANK_OF_REASON: Final = {NOT_READY: 1, STILL_RUNNING: 2, COMPLETED: 3}
"""Any other reason, such as a crash, comes first. A container often fails its probe because another one is down."""
_GATE: Final = re.compile(r'readiness gate "([^"]+)"')
"""How a kubelet names each gate that is not met, in the message of the condition Ready."""


def obstacles_of(spec: PodSpec | None, status: PodStatus) -> tuple[Stall, ...]:
    """Return the containers and readiness gates that a Pod waits for or has failed with, the likeliest cause first."""
    inits = [_describe_container(container, is_init=True) for container in status.init_container_statuses or ()]
    mains = [_describe_container(container, is_init=False) for container in status.container_statuses or ()]
    if status.phase == "Pending":
        obstacles = _obstacles_to_start(inits, mains, spec)
    else:
        obstacles = _obstacles_after_start(inits, mains, status)
    obstacles.sort(key=lambda stall: _RANK_OF_REASON.get(stall.reason, 0))
    return tuple(obstacles)


def _obstacles_to_start(inits: list[Stall], mains: list[Stall], spec: PodSpec | None) -> list[Stall]:
    """Return the stuck containers of a Pending Pod or, if none is stuck, the init container that it waits for."""
    harmless_reasons = (_NO_REASON, COMPLETED, *_RUNNING_REASONS)
    stuck = [stall for stall in (*inits, *mains) if stall.reason not in harmless_reasons]
    if stuck:
        return stuck

    # Init containers start in order, so the Pod waits for the last one that runs. Any earlier one is a sidecar.
    declared = spec.init_containers if spec else None
    sidecars = [container.name for container in declared or () if container.restart_policy == "Always"]
    for stall in reversed(inits):
        if stall.reason not in _RUNNING_REASONS:
            continue
        if stall.container in sidecars:  # it never finishes, and only has to pass its probe
            return [stall] if stall.reason == NOT_READY else []
        return [replace(stall, reason=INIT_RUNNING)]
    return []


def _obstacles_after_start(inits: list[Stall], mains: list[Stall], status: PodStatus) -> list[Stall]:
    # A ready container matters only if another one has finished, because it then keeps the Pod from ending.
    has_finished_container = any(map(_has_finished, status.container_statuses or ()))
    harmless_reasons = (_NO_REASON,) if has_finished_container else (_NO_REASON, STILL_RUNNING)
    obstacles = [stall for stall in mains if stall.reason not in harmless_reasons]

    # An init container that has completed, and a sidecar that is ready, are as they should be.
    obstacles += [stall for stall in inits if stall.reason not in (_NO_REASON, COMPLETED, STILL_RUNNING)]
    obstacles += _unmet_gates(status.conditions or ())
    return obstacles


def _has_finished(container: ContainerStatus) -> bool:
    """Whether a container has succeeded and will not run again.

    A container that was restarted after one success will be restarted after this one too.
    """
    return _is_success(container.state) and not _is_success(container.last_state)


def _is_success(state: ContainerState | EarlierState | None) -> bool:
    return state is not None and state.terminated is not None and not state.terminated.exit_code


def _unmet_gates(conditions: Sequence[PodCondition]) -> Iterator[Stall]:
    for condition in conditions:
        if condition.reason == READINESS_GATES:
            kubelet_message = shortened(condition.message)
            descriptions = [_describe_gate(gate, conditions) for gate in _GATE.findall(kubelet_message)]
            yield Stall(READINESS_GATES, message=" ".join(descriptions) or kubelet_message)


def _describe_gate(gate: str, conditions: Sequence[PodCondition]) -> str:
    """Quote the gate's own condition, in which its controller says why, such as `the load balancer gets 503`."""
    for condition in conditions:
        if condition.type == gate:
            parts = [
                f"Readiness gate {gate} is {shortened(condition.status)}",
                shortened(condition.reason),
                shortened(condition.message),
            ]
            sentence = ": ".join(part for part in parts if part)
            return sentence.removesuffix(".") + "."
    return f"No controller has set the condition of readiness gate {gate}: check that its controller runs."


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
    restarted = [_describe_container(container, is_init=False) for container in mains]
    restarted += [_describe_container(container, is_init=True) for container in sidecars]
    restarted.sort(key=lambda stall: stall.restarted_at, reverse=True)
    return tuple(replace(stall, reason=RESTARTED, message="") for stall in restarted if stall.restarts > 0)


def _describe_container(container: ContainerStatus, *, is_init: bool) -> Stall:
    """Return the state of one container as a Stall, even if the container is fine. Callers filter by the reason."""
    state = container.state or ContainerState()
    reason, message = _reason_and_message(state, is_ready=bool(container.ready))
    restarts = container.restart_count if type(container.restart_count) is int else 0

    previous_run = container.last_state.terminated if container.last_state else None
    last_exit = ""
    restarted_at = 0
    if state.terminated:
        last_exit = _describe_exit(state.terminated)
    elif previous_run:
        last_exit = _describe_exit(previous_run)
        restarted_at = time_of(previous_run.finished_at)
    return Stall(
        reason,
        container=shortened(container.name),
        message=message,
        is_init=is_init,
        last_exit=last_exit,
        restarts=restarts,
        restarted_at=restarted_at,
    )


def _reason_and_message(state: ContainerState, *, is_ready: bool) -> tuple[str, str]:
    """Say why a container is in its state. Only a waiting container has a message."""
    if state.running:
        reason = STILL_RUNNING if is_ready else NOT_READY
        return reason, ""
    if state.terminated:
        reason = _exit_reason(state.terminated) if state.terminated.exit_code else COMPLETED
        return reason, ""
    if state.waiting and state.waiting.reason != "PodInitializing":  # that only means "waits for an init container"
        return shortened(state.waiting.reason), shortened(state.waiting.message)
    return _NO_REASON, ""


def _describe_exit(ended: Terminated) -> str:
    """Return a text such as `137 (OOMKilled)`."""
    exit_code = shortened(ended.exit_code) or "0"
    return f"{exit_code} ({_exit_reason(ended)})"


def _exit_reason(ended: Terminated) -> str:
    if ended.reason:
        return shortened(ended.reason)
    return "Error" if ended.exit_code else COMPLETED

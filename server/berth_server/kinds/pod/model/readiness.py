"""Reads from a Pod's status what keeps it from being ready."""

from collections.abc import Iterator
from dataclasses import replace
from typing import Final

from berth_server.kinds.pod.model.objects import ContainerStatus, PodStatus
from berth_server.kinds.pod.model.reports import ContainerState, Stall, shortened

INIT_RUNNING: Final = "InitContainerRunning"
NOT_READY: Final = "ContainerNotReady"
STILL_RUNNING: Final = "ContainerStillRunning"
COMPLETED: Final = "Completed"
READINESS_GATES: Final = "ReadinessGatesNotReady"
_RUNNING: Final = (NOT_READY, STILL_RUNNING)


def obstacles_of(status: PodStatus) -> tuple[Stall, ...]:
    """Return the containers and readiness gates that a Pod waits for or has failed with, the likeliest cause first."""
    # A container often fails its probe because another one is down.
    last = {NOT_READY: 1, STILL_RUNNING: 2, COMPLETED: 3}
    return tuple(sorted(_obstacles(status), key=lambda stall: last.get(stall.reason, 0)))


def _obstacles(status: PodStatus) -> Iterator[Stall]:
    inits = [_stall_of(container, is_init=True) for container in status.init_container_statuses or ()]
    mains = [_stall_of(container, is_init=False) for container in status.container_statuses or ()]
    if status.phase == "Pending":
        yield from _obstacles_to_start(inits, mains)
        return
    # A ready container matters only if it keeps the Pod from ending.
    has_ended_in_part = any(map(_has_finished, status.container_statuses or ()))
    yield from (stall for stall in mains if stall.reason and (stall.reason != STILL_RUNNING or has_ended_in_part))
    yield from (stall for stall in inits if stall.reason not in ("", COMPLETED, STILL_RUNNING))
    for condition in status.conditions or ():
        if condition.reason == READINESS_GATES:
            yield Stall(READINESS_GATES, message=shortened(condition.message))


def _obstacles_to_start(inits: list[Stall], mains: list[Stall]) -> list[Stall]:
    # Init containers start in order, so any earlier one that still runs is a sidecar.
    running = [replace(stall, reason=INIT_RUNNING) for stall in inits if stall.reason in _RUNNING]
    stuck = [stall for stall in (*inits, *mains) if stall.reason not in ("", COMPLETED, *_RUNNING)]
    return stuck or running[-1:]


def _has_finished(container: ContainerStatus) -> bool:
    """A container that was restarted after one success will be restarted after this one too."""
    return _is_success(container.state) and not _is_success(container.last_state)


def _is_success(state: ContainerState | None) -> bool:
    return state is not None and state.terminated is not None and not state.terminated.exit_code


def _stall_of(container: ContainerStatus, *, is_init: bool) -> Stall:
    """The reason is empty if the state says nothing about this container."""
    state = container.state or ContainerState()
    reason = message = ending = last_exit = ""
    if ended := state.terminated or (container.last_state or state).terminated:
        ending = shortened(ended.reason or ("Error" if ended.exit_code else COMPLETED))
        last_exit = f"{shortened(ended.exit_code) or 0} ({ending})"
    if state.running:
        reason = STILL_RUNNING if container.ready else NOT_READY
    elif state.terminated:
        reason = ending if state.terminated.exit_code else COMPLETED
    elif state.waiting and state.waiting.reason != "PodInitializing":  # then an earlier container is at fault
        reason = shortened(state.waiting.reason)
        message = shortened(state.waiting.message)
    restarts = container.restart_count if type(container.restart_count) is int else 0
    return Stall(reason, shortened(container.name), message, is_init, last_exit, restarts)

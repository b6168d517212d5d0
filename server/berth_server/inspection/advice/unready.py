"""Explains what is wrong with a Pod that waits for no scheduler: it has a Node, has ended or is being deleted.

`cause_of` is the entry point. The cause is usually the first container that keeps the Pod from being ready, as in "it
is on node-1, and its container app is in CrashLoopBackOff". If the Node is gone or unreachable, that is the cause
instead.

A `Stall` is one problem from the Pod's status, such as the state of one container. `model.readiness` extracts them,
and `routing_of(pod)`, the Pod-specific part of an item's status, has them in these fields:

- `obstacles`: all that keeps a bound Pod from being ready.
- `restarts`: the containers of a running Pod that have restarted.
- `stall`: what the kubelet reports about a Pod that has not started, has failed, or waits for a resize.
- `deletion`: the finalizers that keep a Pod that is being deleted.
"""

from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import Final

from berth.commands import command
from berth_server.inspection.advice.cause_text import describe_conditions
from berth_server.kinds.pod.model import readiness
from berth_server.kinds.pod.model.node import facts_of
from berth_server.kinds.pod.model.pod import routing_of
from berth_server.kinds.pod.model.reports import Stall, held_by
from berth_server.objects.advice import Cause
from berth_server.objects.candidate import POD, Candidate
from berth_server.objects.item import Item
from berth_server.objects.plural import counted
from berth_server.objects.workload import revision_name
from berth_server.state.view import View

NODE_GONE: Final = "NodeGone"
_STATE_PHRASES: Final = {
    readiness.INIT_RUNNING: "has not finished",
    readiness.NOT_READY: "has not passed its startup or readiness probe",
    readiness.STILL_RUNNING: "still runs, although another has completed",
    readiness.COMPLETED: "has completed",
}
"""The words for the states that Berth names itself. Any other state is printed as the kubelet's reason."""
_RUNS_AGAIN: Final = (readiness.NOT_READY, readiness.INIT_RUNNING, readiness.STILL_RUNNING, readiness.RESTARTED)
"""The states in which a container that has exited before is running now."""


def has_trouble(item: Item) -> bool:
    """Whether the item is a Pod that is neither Ready nor Succeeded, or that is being deleted."""
    is_fine = item.phase == "Succeeded" or (item.phase == "Running" and not item.unready)
    return item.kind == POD and (item.terminating or not is_fine)


def restarts_of(item: Item) -> tuple[Stall, ...]:
    """Return the containers of a running Pod that have restarted, the latest first."""
    return routing_of(item).restarts if item.kind == POD else ()


def resize_of(item: Item) -> Cause | None:
    """Return a cause if the item is a running Pod that waits for an in-place resize, or else None."""
    if item.kind != POD or item.phase != "Running" or item.terminating:
        return None
    stall = routing_of(item).stall
    if not stall:
        return None
    facts = [stall.message] if stall.message else []
    return Cause(stall.reason, f"its resize on {item.assigned_name} is {stall.reason.lower()}", facts)


def cause_of(pod: Item, view: View) -> Cause | None:
    """Return what is wrong with a Pod, with the state of its containers and of its Node. None if nothing is."""
    if not has_trouble(pod):
        return _cause_of_ready_pod(pod)

    pod_cause = _cause_from_pod_status(pod)
    resize = resize_of(pod)
    if resize:
        pod_cause = replace(pod_cause, facts=[*pod_cause.facts, *resize.as_facts("Besides")])

    node = view.candidate_named(pod.assigned_name)
    if node is not None:
        return _with_node_conditions(pod, pod_cause, node)

    still_needs_node = not pod.terminating and pod.phase != "Failed"
    knows_nodes = len(view.columns) > 0  # without any Nodes in the view, a missing one proves nothing
    if still_needs_node and knows_nodes:
        message = f"it is bound to {pod.assigned_name}, which does not exist"
        return Cause(NODE_GONE, message, summary="bound to a Node that is gone")
    return pod_cause


def _with_node_conditions(pod: Item, pod_cause: Cause, node: Candidate) -> Cause:
    """Add the Node's unhealthy conditions to the Pod's own cause. An unreachable Node becomes the cause instead."""
    conditions = describe_conditions(node)
    if not conditions:
        return pod_cause
    # The Node's conditions are private facts: a caller who may not list Nodes gets only what the Pod's status shows.
    cause = replace(pod_cause, public=pod_cause.message, private_facts=conditions)

    is_unreachable = any(condition.startswith("Ready=Unknown") for condition in facts_of(node).conditions)
    if is_unreachable and pod.terminating:
        return _terminating_on_unreachable_node(pod, cause, conditions)
    if is_unreachable and pod.phase != "Failed":  # a Pod that has ended waits for nothing from its Node
        return _on_unreachable_node(pod, cause, conditions)
    return replace(cause, facts=[*conditions, *cause.facts])


def _terminating_on_unreachable_node(pod: Item, cause: Cause, conditions: list[str]) -> Cause:
    node_name = pod.assigned_name
    delete_node = command("kubectl delete node {}", node_name)
    advice = f"Bring {node_name} back or, only if its machine is shut down, run `{delete_node}`."

    facts = list(conditions)
    if routing_of(pod).deletion:
        # The message that is replaced below names the finalizers, which keep the Pod even after its Node is deleted.
        replaced_message, *_ = cause.as_facts("Besides")
        facts.append(replaced_message)
    return replace(
        cause,
        message=f"it is terminating on {node_name}, which is unreachable",
        facts=[*facts, *cause.facts, advice],
        summary="terminating on an unreachable Node",
        private_facts=[*conditions, advice],
    )


def _on_unreachable_node(pod: Item, cause: Cause, conditions: list[str]) -> Cause:
    # What the kubelet has last reported may no longer be true, so it is only among the facts.
    last_reports = _describe_stalls(pod, routing_of(pod).obstacles)
    return replace(
        cause,
        message=f"it is on {pod.assigned_name}, which is unreachable",
        facts=[*conditions, *last_reports],
        summary="on an unreachable Node",
    )


def _cause_of_ready_pod(pod: Item) -> Cause | None:
    """Return a cause for a Pod that is ready now, but waits for a resize or has restarted. None if neither is so.

    A container that crashes every few minutes is ready most of the time.
    """
    restarts = restarts_of(pod)
    resize = resize_of(pod)
    if not restarts:
        return resize
    latest = restarts[0]
    facts = list(_describe_stalls(pod, restarts))
    summary = "ready, but a container has restarted"
    if latest.last_exit:
        summary += f" after exit code {latest.last_exit}"
    if resize:
        return replace(resize, facts=[*resize.facts, *facts], summary=summary)
    clause = f"it is ready on {pod.assigned_name}, but its {_describe_state(latest)}"
    # The first fact would repeat the clause.
    return Cause(readiness.RESTARTED, clause, facts[1:], summary=summary)


def _cause_from_pod_status(pod: Item) -> Cause:
    """Return the cause that the Pod's own status shows, whatever the state of its Node."""
    obstacles = routing_of(pod).obstacles
    described_containers = {obstacle.container for obstacle in obstacles}
    other_restarts = [restart for restart in restarts_of(pod) if restart.container not in described_containers]
    facts = list(_describe_stalls(pod, [*obstacles, *other_restarts]))

    if pod.terminating:
        return _cause_of_terminating_pod(pod, facts)
    if pod.phase == "Failed":
        return _cause_of_failed_pod(pod, facts)
    if obstacles:
        return _cause_of_first_obstacle(pod, obstacles[0], facts)
    if pod.phase in ("", "Pending"):
        clause = f"it is bound to {pod.assigned_name}, whose kubelet has not started it"
        return Cause("NotStarted", clause, summary="bound, but not started by the kubelet")
    summary = "not ready, though no container reports why"
    return Cause("NotReady", f"it is {_location(pod)}, and is not ready", facts, summary=summary)


def _cause_of_first_obstacle(pod: Item, obstacle: Stall, facts: list[str]) -> Cause:
    clause = f"it is {_location(pod)}, and its {_describe_state(obstacle)}"
    # The summary names no container, so that it is equal for all Pods with this problem.
    anonymous_obstacle = replace(obstacle, container="", is_init=False)
    summary = f"bound, but a {_describe_state(anonymous_obstacle)}"
    # The first fact would repeat the clause.
    return Cause(obstacle.reason, clause, facts[1:], summary=summary)


def _cause_of_failed_pod(pod: Item, facts: list[str]) -> Cause:
    stall = routing_of(pod).stall
    if stall:
        clause = f"it ended {_location(pod)} with {_reason_and_message(stall)}"
        return Cause(stall.reason, clause, facts, summary=f"failed with {stall.reason}")
    logs = command("kubectl logs {} --all-containers -n {}", pod.name, pod.namespace)
    return Cause("Terminal", f"it ended {_location(pod)}", facts or [f"See `{logs}`."], summary="failed")


def _cause_of_terminating_pod(pod: Item, container_facts: Sequence[str]) -> Cause:
    """Return the cause of a Pod that is being deleted. It stays until its containers stop and its finalizers go."""
    stall = routing_of(pod).stall
    deletion = routing_of(pod).deletion  # set if finalizers keep the Pod
    clause = f"it is terminating {_location(pod)}"
    summary = "terminating"

    facts = []
    if pod.phase == "Failed" and stall:
        facts.append(f"It ended with {_reason_and_message(stall)}")
    facts += container_facts
    if pod.assigned and pod.phase not in ("Succeeded", "Failed"):
        facts.append("It stays until its kubelet reports that its containers have stopped.")
    if deletion:
        held = held_by(deletion)
        clause += f", and is {held}"
        summary += f", and {held}"
        facts.append("The controller that added a finalizer has to remove it: check that this controller runs.")
    if revision_name(pod).startswith("StatefulSet/"):
        facts.append("Its StatefulSet creates no replacement until the Pod is gone.")
    return Cause("Terminating", clause, facts, summary=summary)


def _location(pod: Item) -> str:
    return f"on {pod.assigned_name}" if pod.assigned else "without a Node"


def _reason_and_message(stall: Stall) -> str:
    return f"{stall.reason}: {stall.message}" if stall.message else stall.reason


def _describe_state(stall: Stall) -> str:
    """Describe a stall, to follow "its". For example: `container app is in CrashLoopBackOff`."""
    if stall.reason == readiness.READINESS_GATES:
        return "readiness gate is not met"
    is_init = stall.is_init or stall.reason == readiness.INIT_RUNNING
    subject = "init container" if is_init else "container"
    if stall.container:
        subject += f" {stall.container}"

    if stall.reason != readiness.RESTARTED:
        state = _STATE_PHRASES.get(stall.reason, f"is in {stall.reason}")
        return f"{subject} {state}"
    if stall.restarts:
        return f"{subject} has restarted {counted(stall.restarts, 'time')}"
    return f"{subject} has restarted"  # a redacted dump has no count


def _describe_stalls(pod: Item, stalls: Sequence[Stall]) -> Iterator[str]:
    """Yield sentences for each stall: its state, its message, its last exit code, and the command for its log."""
    is_shutting_down = pod.terminating or pod.phase == "Failed"
    for stall in stalls:
        if stall.reason == readiness.NOT_READY and is_shutting_down:
            # The kubelet marks the containers of such a Pod as unready, whatever their probes say.
            yield f"Its container {stall.container} was last reported as running."
        else:
            yield f"Its {_describe_state(stall)}."
        if stall.message:
            yield stall.message
        if stall.last_exit:
            yield _describe_last_exit(stall)

        has_log = stall.last_exit or stall.reason in _STATE_PHRASES
        if stall.container and has_log:
            yield _point_to_log(pod, stall)


def _describe_last_exit(stall: Stall) -> str:
    sentence = f"Its last exit code was {stall.last_exit}."
    state_has_count = stall.reason == readiness.RESTARTED
    if stall.restarts and not state_has_count:
        sentence += f" Its restart count is {stall.restarts}."
    return sentence


def _point_to_log(pod: Item, stall: Stall) -> str:
    logs = command("kubectl logs {} -c {} -n {}", pod.name, stall.container, pod.namespace)
    # Until a container runs again, kubectl shows the log of the run that has ended.
    if stall.last_exit and stall.reason in _RUNS_AGAIN:
        return f"See `{logs}`, and with --previous the run before."
    return f"See `{logs}`."

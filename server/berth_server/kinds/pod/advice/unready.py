"""Explains what is wrong with a Pod that waits for no scheduler: it has a Node, has ended or is being deleted.

`cause_of` is the entry point. The cause is usually the first container that keeps the Pod from being ready, as in "it
is on node-1, and its container app is in CrashLoopBackOff". If the Node is gone or unreachable, that is the cause
instead.

A `Stall` is one problem from the Pod's status, such as the state of one container. `model.readiness` extracts them.
"""

import shlex
from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import Final

from berth_server.kinds.pod.advice.wording import conditions_of
from berth_server.kinds.pod.model import readiness
from berth_server.kinds.pod.model.finalizers import held_by
from berth_server.kinds.pod.model.node import facts_of
from berth_server.kinds.pod.model.objects import POD
from berth_server.kinds.pod.model.pod import routing_of
from berth_server.kinds.pod.model.reports import Stall
from berth_server.objects.advice import Cause
from berth_server.objects.item import Item
from berth_server.objects.plural import counted
from berth_server.objects.workload import revision_name
from berth_server.state.view import View

NODE_GONE: Final = "NodeGone"
_STATES: Final = {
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
    if item.kind != POD or item.phase != "Running" or item.terminating or not (stall := routing_of(item).stall):
        return None
    facts = [stall.message] if stall.message else []
    return Cause(stall.reason, f"its resize on {item.assigned_name} is {stall.reason.lower()}", facts)


def cause_of(pod: Item, view: View) -> Cause | None:
    """Return what is wrong with a Pod, with the state of its containers and of its Node. None if nothing is."""
    if not has_trouble(pod):
        return _cause_of_ready(pod)
    node_name = pod.assigned_name
    pod_cause = _own_cause(pod)
    if resize := resize_of(pod):
        pod_cause = replace(pod_cause, facts=[*pod_cause.facts, *resize.as_facts("Besides")])
    node = view.candidate_named(node_name)
    is_live = not (pod.terminating or pod.phase == "Failed")
    knows_nodes = len(view.columns) > 0  # without any Nodes in the view, a missing one proves nothing
    if node is None and is_live and knows_nodes:
        return Cause(
            NODE_GONE, f"it is bound to {node_name}, which does not exist", summary="bound to a Node that is gone"
        )
    if node is None or not (conditions := conditions_of(node)):
        return pod_cause
    # The Node's conditions are private facts: a caller who may not list Nodes does not get them.
    cause = replace(
        pod_cause, facts=[*conditions, *pod_cause.facts], public=pod_cause.message, private_facts=conditions
    )
    is_unreachable = any(condition.startswith("Ready=Unknown") for condition in facts_of(node).conditions)
    if not is_unreachable:
        return cause
    if pod.phase == "Failed" and not pod.terminating:
        return cause  # the Pod has ended, and waits for nothing from its Node
    if pod.terminating:
        advice = (
            f"Bring {node_name} back or, only if its machine is shut down, run {_kubectl('delete', 'node', node_name)}."
        )
        state = "terminating on"
        # The message no longer names the finalizers, which keep the Pod even after its Node is deleted.
        old_message, *_ = pod_cause.as_facts("Besides")
        finalizers = [old_message] if routing_of(pod).deletion else []
        facts = [*conditions, *finalizers, *pod_cause.facts, advice]
        cause = replace(cause, private_facts=[*conditions, advice])
    else:
        # What its kubelet has last reported may no longer be true, so it is not the cause.
        state = "on"
        facts = [*conditions, *_facts(pod, routing_of(pod).obstacles)]
    clause = f"it is {state} {node_name}, which is unreachable"
    return replace(cause, message=clause, facts=facts, summary=f"{state} an unreachable Node")


def _cause_of_ready(pod: Item) -> Cause | None:
    """Return a cause for a Pod that is ready now, but waits for a resize or has restarted. None if neither is so.

    A container that crashes every few minutes is ready most of the time.
    """
    restarts = restarts_of(pod)
    resize = resize_of(pod)
    if not restarts:
        return resize
    latest = restarts[0]
    facts = list(_facts(pod, restarts))
    summary = "ready, but a container has restarted"
    if latest.last_exit:
        summary += f" after exit code {latest.last_exit}"
    if resize:
        return replace(resize, facts=[*resize.facts, *facts], summary=summary)
    clause = f"it is ready on {pod.assigned_name}, but its {_state(latest)}"
    # The first fact would repeat the clause.
    return Cause(readiness.RESTARTED, clause, facts[1:], summary=summary)


def _own_cause(pod: Item) -> Cause:
    """Return the cause that the Pod's own status shows, whatever the state of its Node.

    Where the message names the first obstacle, the first fact would repeat it, and is left out.
    """
    stall = routing_of(pod).stall
    obstacles = routing_of(pod).obstacles
    if stall and not obstacles and pod.phase == "Pending":
        obstacles = (stall,)  # from the dump of an earlier version
    where = f"on {pod.assigned_name}" if pod.assigned else "without a Node"
    described = {obstacle.container for obstacle in obstacles}
    restarts = [restart for restart in restarts_of(pod) if restart.container not in described]
    facts = list(_facts(pod, [*obstacles, *restarts]))
    if pod.terminating:
        return _terminating(pod, where, facts)
    if pod.phase == "Failed" and stall:
        clause = ": ".join(filter(None, [f"it ended {where} with {stall.reason}", stall.message]))
        return Cause(stall.reason, clause, facts, summary=f"failed with {stall.reason}")
    if pod.phase == "Failed":
        logs = _kubectl("logs", pod.name, "--all-containers", "-n", pod.namespace)
        return Cause("Terminal", f"it ended {where}", facts or [f"See {logs}."], summary="failed")
    if obstacles:
        first = obstacles[0]
        # The summary names no container, so that it is equal for all Pods with this problem.
        summary = f"bound, but a {_state(replace(first, container='', is_init=False))}"
        return Cause(first.reason, f"it is {where}, and its {_state(first)}", facts[1:], summary=summary)
    if pod.phase in ("", "Pending"):
        clause = f"it is bound to {pod.assigned_name}, whose kubelet has not started it"
        return Cause("NotStarted", clause, summary="bound, but not started by the kubelet")
    summary = "not ready, though no container reports why"
    return Cause("NotReady", f"it is {where}, and is not ready", facts, summary=summary)


def _terminating(pod: Item, where: str, of_containers: Sequence[str]) -> Cause:
    """Return the cause of a Pod that is being deleted. It stays until its containers stop and its finalizers go.

    `where` is a phrase such as `on node-1`, and `of_containers` has the facts about the containers.
    """
    stall = routing_of(pod).stall
    deletion = routing_of(pod).deletion  # set if finalizers keep the Pod
    clause = f"it is terminating {where}"
    summary = "terminating"
    facts = list(of_containers)
    if pod.phase == "Failed" and stall:
        facts.insert(0, ": ".join(filter(None, [f"It ended with {stall.reason}", stall.message])))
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


def _state(stall: Stall) -> str:
    """Describe a stall, to follow "its". For example: `container app is in CrashLoopBackOff`."""
    if stall.reason == readiness.READINESS_GATES:
        return "readiness gate is not met"
    noun = "init container" if stall.is_init or stall.reason == readiness.INIT_RUNNING else "container"
    state = _STATES.get(stall.reason, f"is in {stall.reason}")
    if stall.reason == readiness.RESTARTED:
        # A redacted dump has no count.
        state = f"has restarted {counted(stall.restarts, 'time')}" if stall.restarts else "has restarted"
    return " ".join(filter(None, [noun, stall.container, state]))


def _facts(pod: Item, obstacles: Sequence[Stall]) -> Iterator[str]:
    """Yield sentences for each obstacle: its state, its message, its last exit code, and the command for its log."""
    for stall in obstacles:
        if stall.reason == readiness.NOT_READY and (pod.terminating or pod.phase == "Failed"):
            # The kubelet marks the containers of such a Pod as unready, whatever their probes say.
            yield f"Its container {stall.container} was last reported as running."
        else:
            yield f"Its {_state(stall)}."
        if stall.message:
            yield stall.message
        if stall.last_exit:
            has_count = stall.restarts and stall.reason != readiness.RESTARTED  # that state has the count already
            restarts = f" Its restart count is {stall.restarts}." if has_count else ""
            yield f"Its last exit code was {stall.last_exit}.{restarts}"
        if stall.container and (stall.last_exit or stall.reason in _STATES):
            # Until it runs again, kubectl shows the log of the container that has ended.
            is_rerun = stall.last_exit and stall.reason in _RUNS_AGAIN
            previous = ", and with --previous the run before" if is_rerun else ""
            yield f"See {_kubectl('logs', pod.name, '-c', stall.container, '-n', pod.namespace)}{previous}."


def _kubectl(*words: str) -> str:
    """Format a command for the user to copy. It is quoted for a shell, because names may come from unchecked input."""
    return f"`kubectl {shlex.join(words)}`"

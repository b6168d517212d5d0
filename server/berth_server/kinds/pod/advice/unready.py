"""The cause of a Pod that no scheduler has to act on: it has a Node, has ended or is being deleted."""

import shlex
from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import Final

from berth_server.kinds.pod.advice.wording import conditions_of
from berth_server.kinds.pod.model import readiness
from berth_server.kinds.pod.model.node import facts_of
from berth_server.kinds.pod.model.objects import POD
from berth_server.kinds.pod.model.pod import routing_of
from berth_server.kinds.pod.model.reports import Stall
from berth_server.objects.advice import Cause
from berth_server.objects.item import Item
from berth_server.objects.workload import revision_name
from berth_server.state.view import View

_STATES: Final = {
    readiness.INIT_RUNNING: "has not finished",
    readiness.NOT_READY: "has not passed its startup or readiness probe",
    readiness.STILL_RUNNING: "still runs, although another has completed",
    readiness.COMPLETED: "has completed",
}


def has_trouble(item: Item) -> bool:
    """Whether it is a Pod that is neither Ready nor Succeeded, or is being deleted."""
    is_fine = item.phase == "Succeeded" or (item.phase == "Running" and not item.unready)
    return item.kind == POD and (item.terminating or not is_fine)


def resize_of(item: Item) -> Cause | None:
    """Return the cause of a running Pod that waits for a resize."""
    if item.kind != POD or item.phase != "Running" or item.terminating or not (stall := routing_of(item).stall):
        return None
    facts = [stall.message] if stall.message else []
    return Cause(stall.reason, f"its resize on {item.assigned_name} is {stall.reason.lower()}", facts)


def cause_of(pod: Item, view: View) -> Cause | None:
    """Return what is wrong with a Pod, with the state of its containers and of its Node."""
    if not has_trouble(pod):
        return resize_of(pod)
    name = pod.assigned_name
    own = _own_cause(pod)
    if resize := resize_of(pod):
        own = replace(own, facts=[*own.facts, *resize.as_facts("Besides")])
    node = view.candidate_named(name)
    is_live = not (pod.terminating or pod.phase == "Failed")
    if node is None and is_live and len(view.columns):
        return Cause("NodeGone", f"it is bound to {name}, which does not exist", summary="bound to a Node that is gone")
    if node is None or not (conditions := conditions_of(node)):
        return own
    cause = replace(own, facts=[*conditions, *own.facts], public=own.message, private_facts=conditions)
    if not any(condition.startswith("Ready=Unknown") for condition in facts_of(node).conditions):
        return cause
    if pod.terminating:
        advice = f"Bring {name} back or, only if its machine is shut down, run {_kubectl('delete', 'node', name)}."
        state = "terminating on"
        facts = [*cause.facts, advice]
        cause = replace(cause, private_facts=[*conditions, advice])
    elif is_live:
        # What its kubelet has last reported may no longer be true, so it is not the cause.
        state = "on"
        facts = [*conditions, *_facts(pod, routing_of(pod).obstacles)]
    else:
        return cause
    clause = f"it is {state} {name}, which is unreachable"
    return replace(cause, message=clause, facts=facts, summary=f"{state} an unreachable Node")


def _own_cause(pod: Item) -> Cause:
    stall = routing_of(pod).stall
    obstacles = routing_of(pod).obstacles
    if stall and not obstacles and pod.phase == "Pending":
        obstacles = (stall,)  # from the dump of an earlier version
    where = f"on {pod.assigned_name}" if pod.assigned else "without a Node"
    facts = list(_facts(pod, obstacles))
    if pod.terminating:
        if pod.phase == "Failed" and stall:
            facts.insert(0, ": ".join(filter(None, [f"It ended with {stall.reason}", stall.message])))
        facts.append("It stays until its containers have stopped and its metadata.finalizers are empty.")
        if revision_name(pod).startswith("StatefulSet/"):
            facts.append("Its StatefulSet creates no replacement until then.")
        return Cause("Terminating", f"it is terminating {where}", facts, summary="terminating")
    if pod.phase == "Failed" and stall:
        clause = ": ".join(filter(None, [f"it ended {where} with {stall.reason}", stall.message]))
        return Cause(stall.reason, clause, facts, summary=f"failed with {stall.reason}")
    if pod.phase == "Failed":
        logs = _kubectl("logs", pod.name, "--all-containers", "-n", pod.namespace)
        return Cause("Terminal", f"it ended {where}", facts or [f"See {logs}."], summary="failed")
    if obstacles:
        first = obstacles[0]
        summary = f"bound, but a {_state(replace(first, container='', is_init=False))}"
        return Cause(first.reason, f"it is {where}, and its {_state(first)}", facts[1:], summary=summary)
    if pod.phase in ("", "Pending"):
        clause = f"it is bound to {pod.assigned_name}, whose kubelet has not started it"
        return Cause("NotStarted", clause, summary="bound, but not started by the kubelet")
    return Cause("NotReady", f"it is {where}, and is not ready", summary="not ready, though no container reports why")


def _state(stall: Stall) -> str:
    if stall.reason == readiness.READINESS_GATES:
        return "readiness gate is not met"
    noun = "init container" if stall.is_init or stall.reason == readiness.INIT_RUNNING else "container"
    return " ".join(filter(None, [noun, stall.container, _STATES.get(stall.reason, f"is in {stall.reason}")]))


def _facts(pod: Item, obstacles: Sequence[Stall]) -> Iterator[str]:
    """Yield the state of each obstacle, followed by its details."""
    for stall in obstacles:
        if stall.reason == readiness.NOT_READY and (pod.terminating or pod.phase == "Failed"):
            # The kubelet marks the containers of such a Pod as unready, whatever their probes say.
            yield f"Its container {stall.container} was last reported as running."
        else:
            yield f"Its {_state(stall)}."
        if stall.message:
            yield stall.message
        if stall.last_exit:
            restarts = f" Its restart count is {stall.restarts}." if stall.restarts else ""
            yield f"Its last exit code was {stall.last_exit}.{restarts}"
        if stall.container and (stall.last_exit or stall.reason in _STATES):
            # Until it runs again, kubectl shows the log of the container that has ended.
            is_rerun = stall.last_exit and stall.reason in (readiness.NOT_READY, readiness.INIT_RUNNING)
            previous = ", and with --previous the run before" if is_rerun else ""
            yield f"See {_kubectl('logs', pod.name, '-c', stall.container, '-n', pod.namespace)}{previous}."


def _kubectl(*words: str) -> str:
    """The names in a status or a file are not validated."""
    return f"`kubectl {shlex.join(words)}`"

"""Names the state of a Runtime Pod, and the operator's next step. Every view takes both from `state_of`."""

from collections.abc import Mapping
from typing import Final, NamedTuple

from berth.commands import command
from berth.durations import span
from berth_server.objects.candidate import Candidate
from berth_server.objects.clock import SECOND
from berth_server.objects.item import Item
from berth_server.objects.plural import counted
from berth_server.placement.context.reader import Reader
from berth_server.placement.recovery.rescue import GRACE_SECONDS
from berth_server.state.pauses import Pauses

_LOGS: Final = "kubectl logs {} -n {} -c runtimed"
_STEP_IF_UNAVAILABLE: Final[Mapping[str, str]] = {
    "RuntimePodTerminating": "Wait until it is gone.",
    "RuntimePodNotReady": "See `{describe}`.",
    "StaleHeartbeat": "Read `{logs}`.",
    "SkewedClock": "Correct the clock of its Node.",
    "InvalidCapacity": "Correct its annotations kruntimes.io/capacity.*.",
}


class PodState(NamedTuple):
    """Both fields are empty for a Pod that is in order, and for a Node."""

    name: str = ""
    next_step: str = ""


def state_of(reader: Reader, pod: Candidate, now: int) -> PodState:
    """Return the first state that applies."""
    if not pod.pool.is_of_runs:
        return PodState()
    if reason := reader.kinds[pod.pool.kind].messages.unavailable[reader.state.availability(pod)]:
        describe = command("kubectl describe pod {} -n {}", pod.name, pod.namespace)
        logs = command(_LOGS, pod.name, pod.namespace)
        return PodState(reason, _STEP_IF_UNAVAILABLE[reason].format(describe=describe, logs=logs))

    runs = reader.state.items_placed_on(pod.uid)
    if unclaimed := [run for run in runs if is_long_unclaimed(reader, run, now)]:
        fact = f"It has left {counted(len(unclaimed), 'Run')} unclaimed for over a minute."
        return PodState("Unclaimed", f"{fact} {step_for_unclaimed(unclaimed[0])}")
    if pod.leaves_by is not None:
        return _state_of_leaving(pod, (pod.leaves_by - now) / SECOND)
    if pod.is_draining:
        check_drain = command("berth simulate --drain candidate/{} -n {} --strict", pod.name, pod.namespace)
        return _state_of_drain(len(runs), f"`{check_drain}`")
    if pause := reader.state.indexes.get(Pauses).of(pod.pool).get(pod.uid):
        fact = f"It takes one Run at a time until one succeeds, because {pause.cause}."
        logs = command(_LOGS, pod.name, pod.namespace)
        return PodState("Paused", f"{fact} Read `{logs}`, and repair or replace the Pod.")
    return PodState()


def _state_of_leaving(pod: Candidate, seconds_left: float) -> PodState:
    if seconds_left > 0:
        return PodState("Leaving", f"Wait: it can go once it is empty, or in {span(seconds_left)}.")
    reopen = command("kubectl annotate pod {} -n {} berth.dev/leaving-", pod.name, pod.namespace)
    return PodState("Leaving", f"Its time is up. If it stays, check the guard's Pods, or reopen it with `{reopen}`.")


def _state_of_drain(run_count: int, check: str) -> PodState:
    if run_count:
        return PodState("Draining", f"Wait for the end of {counted(run_count, 'Run')}, and then check {check}.")
    return PodState("Drained", f"Remove it if {check} finds no loss, or restore kruntimes.io/capacity.runs.")


def is_long_unclaimed(reader: Reader, run: Item, now: int) -> bool:
    """Whether the Run has been Scheduled for much longer than a healthy runtimed takes to claim it.

    runtimed claims one Run after another, so the time counts from the last start of a Run that was ahead of this one.
    """
    if run.phase != "Scheduled":
        return False
    eligibility = reader.kind(run).eligibility
    assigned_at = eligibility.assigned_at(run)
    long_ago = now - GRACE_SECONDS * SECOND
    if assigned_at is None or assigned_at > long_ago:
        return False
    neighbours = reader.state.items_placed_on(reader.state.occupancy.assigned_to(run) or "")
    just_started = (other for other in neighbours if other.started and other.started > long_ago)
    return all((eligibility.assigned_at(other) or 0) > assigned_at for other in just_started)


def step_for_unclaimed(run: Item) -> str:
    """Return what to do about a Run that a ready Pod does not claim."""
    logs = command(_LOGS, run.assigned_name, run.namespace)
    return f"Read `{logs}`: it may only be slow. If you delete the Pod, Berth places its unclaimed Runs again."

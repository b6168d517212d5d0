"""The causes that lie in the item itself, whatever the candidates are.

The item may be assigned, reserved or invalid, or it may not be tried yet because of a scheduling gate or a retry delay.
"""

from dataclasses import replace

from berth_server.framework.eligibility import AlreadyAssigned, Ineligible, IneligibleReason, Invalid
from berth_server.framework.kind import Kind
from berth_server.inspection.explain.reason import FitReason
from berth_server.inspection.explain.wait_cause import WaitCause
from berth_server.kinds.pod.advice import stalls, unready
from berth_server.kinds.pod.model.objects import POD
from berth_server.objects.clock import Clock
from berth_server.objects.item import Item, is_waiting
from berth_server.placement.cycle.evaluation import Evaluation


def cause_in_own_state(evaluation: Evaluation) -> WaitCause | None:
    """Return the cause if the item's verdict does not depend on the candidates, or else None."""
    verdict = evaluation.obstacle()
    if verdict is None:
        return None
    return replace(_describe_own_state(evaluation), verdict=verdict)


def _describe_own_state(evaluation: Evaluation) -> WaitCause:
    match evaluation.kind.eligibility.settled(evaluation.item):
        case AlreadyAssigned() if trouble := trouble_with_runtime_pod(evaluation):
            return WaitCause((FitReason.ASSIGNED.value,), f"already assigned, but {trouble}")
        case AlreadyAssigned():
            wait = WaitCause((FitReason.ASSIGNED.value,), "already assigned; waiting for images, volumes or start-up")
            return _with_stall_of_pod(wait, evaluation)
        case Invalid(violations=[violation, *_]):
            return WaitCause((violation.reason,), violation.message).with_clause(violation.message)
        case Ineligible(why=IneligibleReason.UNSUPPORTED_FIELD as why, detail=detail):
            return WaitCause((why.value,), detail).with_clause(detail)
        case Ineligible(why=why, detail=detail):
            return _with_stall_of_pod(WaitCause((why.value,), detail), evaluation)
        case _:
            wait = WaitCause((FitReason.RESERVED.value,), "reserved, and not bound yet")
            return _with_stall_of_pod(wait, evaluation)


def trouble_with_runtime_pod(evaluation: Evaluation) -> str:
    """Return a clause if a Run is assigned, and its Runtime Pod may never claim it. Otherwise return ""."""
    item = evaluation.item
    if item.kind == POD or not evaluation.kind.eligibility.is_unstarted(item):
        return ""

    state = evaluation.reader.state
    candidate = state.candidates.get(state.occupancy.assigned_to(item) or "")
    if candidate is None:
        return "its Runtime Pod is gone"
    if candidate.final_phase:
        return f"its Runtime Pod has ended with the phase {candidate.final_phase}"

    columns = evaluation.cycle.view.columns
    row = columns.row_of_uid.get(candidate.uid)
    if row is None:
        return ""  # the Pod has the label of another runtime now
    reason = evaluation.kind.messages.unavailable[columns.availability[row]]
    return f"its Runtime Pod is unavailable ({reason})" if reason else ""


def _with_stall_of_pod(wait: WaitCause, evaluation: Evaluation) -> WaitCause:
    """Make the cause more exact if a Pod is stuck, as in ImagePullBackOff or on a volume that is being provisioned."""
    item = evaluation.item
    if item.kind != POD:
        return wait
    if is_waiting(item):
        stall = stalls.cause_of_provisioning(item, evaluation.cycle.view)
    else:
        stall = unready.cause_of(item, evaluation.cycle.view)
    if stall is None:
        return wait
    return replace(wait, summary=stall.summary, cause=stall)


def cause_of_postponement(kind: Kind, item: Item, clock: Clock, afterwards: WaitCause) -> WaitCause | None:
    """Return the cause of an item with a retry delay or a gate, or None. `afterwards` is its cause without that."""
    if kind.eligibility.delayed(item, wall=clock.wall(), monotonic=clock.monotonic()):
        return WaitCause((IneligibleReason.RETRY_DELAY.value,), "waiting for the retry delay to end")
    if item.gates:
        return _cause_of_gates(item, afterwards)
    return None


def _cause_of_gates(item: Item, afterwards: WaitCause) -> WaitCause:
    facts = ["No scheduler tries it until spec.schedulingGates is empty."]
    if afterwards.unschedulable and afterwards.cause and not item.group:
        facts.append(f"Then it would not fit: {afterwards.cause.message}.")

    summary = f"held by the scheduling gate {', '.join(item.gates)}"
    clause = f"it is {summary}"
    wait = WaitCause((IneligibleReason.SCHEDULING_GATED.value,), summary)
    return wait.with_clause(clause, *facts, public=clause)

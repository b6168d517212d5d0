"""Chooses the one reason that Explain reports for an item, as a word and as a sentence. It has no side effects.

The first reason that applies wins: the item is ineligible; it does not fit (the most frequent rejection is reported);
or it fits and is waiting for something else. The sentence names only the item's own candidate, because other candidates
may belong to another tenant.
"""

from enum import Enum, auto

from berth_server.api.explanation import QueuePlace
from berth_server.api.results import Diagnosis, Fits, PendingState, PlanResult, Unschedulable
from berth_server.api.verdict import VerdictCode
from berth_server.framework.eligibility import (
    AlreadyAssigned,
    Ineligibility,
    Ineligible,
    IneligibleReason,
    Invalid,
    Member,
)
from berth_server.framework.kind import Kind
from berth_server.objects.frozen import Frozen
from berth_server.objects.item import Item
from berth_server.placement.cycle import evaluation
from berth_server.placement.cycle.admission import refusal_message
from berth_server.placement.cycle.descriptions import not_eligible
from berth_server.placement.cycle.left_to_callers import WAITING_FOR_CALLER, is_left_to_caller
from berth_server.queue.wait import Wait


class FitReason(Enum):
    """The reasons for an item that fits, is reserved or is assigned."""

    ASSIGNED = evaluation.ASSIGNED
    RESERVED = evaluation.RESERVED
    MEMBER_OF_GROUP = evaluation.MEMBER_OF_GROUP
    WAITING_FOR_CALLER = WAITING_FOR_CALLER
    BRAKE = "Brake"
    BACKING_OFF = "BackingOff"
    IN_FLIGHT = "InFlight"
    PENDING_EVALUATION = "PendingEvaluation"
    FITS = "Fits"


class QueueSource(Enum):
    """What the queue of this process says about the cluster."""

    OWN = auto()
    """This process schedules from its queue."""
    FILES = auto()
    """The cluster comes from files, and nothing schedules. The queue only shows the order in which Berth would try."""
    NONE = auto()
    """The queue says nothing. If Berth schedules this cluster, another process does."""

    def state_of(self, item: Item) -> str:
        """Return the end of a sentence that begins "it fits,", for an item that nothing is known to hold back."""
        return "and is waiting in the queue" if self is QueueSource.OWN else f"but {schedulers_word(item)}"


class ItemStatus(Frozen):
    """What may hold an item back apart from the filters. The defaults are those of a manifest."""

    is_unjudged: bool
    """Whether the item has an unsupported constraint that keeps Berth from placing it."""
    ineligibility: Ineligibility | None = None
    place: QueuePlace | None = None
    brake: str | None = None
    """Why the circuit breaker pauses the item's workload: "" if it does not, and None for a manifest."""
    wait: Wait | None = None
    queue: QueueSource = QueueSource.OWN


def schedulers_word(item: Item) -> str:
    """Return a clause such as `default-scheduler reports: ...`. Only the item's status shows what that process did."""
    report = f"reports: {item.message.removesuffix('.')}" if item.message else "has not placed it"
    return f"{item.scheduler or 'its scheduler'} {report}"


def reason_of(kind: Kind, item: Item, plan: PlanResult, status: ItemStatus) -> tuple[str, str]:
    """Return the reason word and its sentence. `plan` is the result of a dry run."""
    if plan.verdict.code is VerdictCode.REFUSED:
        return plan.verdict.reason, refusal_message(item.title, plan.verdict)
    # What rules the item out goes before the result of the dry run.
    finding = status.ineligibility if isinstance(status.ineligibility, Ineligible | Invalid) else plan.result
    match finding:
        case AlreadyAssigned(candidate=candidate):
            return FitReason.ASSIGNED.value, f"{item.title} is on {candidate.name or candidate.uid or '(unknown)'}."
        case Ineligible(why=IneligibleReason.OTHER_SCHEDULER as word, detail=detail):
            return word.value, f"{detail[:1].upper()}{detail[1:]}."
        case Ineligible(why=word):
            return word.value, not_eligible(item, finding).message
        case Invalid(violations=violations):
            return violations[0].reason, not_eligible(item, finding).message
        case Unschedulable(reservation=None):
            return _no_fit(kind, item, plan.diagnosis)
    # No case has matched, so the item fits or is reserved.
    reason, predicate = wait_of(item, plan, status)
    return reason, f"{item.title} {predicate}."


def wait_of(item: Item, plan: PlanResult, status: ItemStatus) -> tuple[str, str]:
    """Return the reason of an item that fits or is reserved, with a predicate such as `fits on n1, and ...`."""
    result = plan.result
    brake = status.brake
    assert isinstance(result, Fits | Unschedulable)
    if (held := result.reservation) is not None:
        waits = f", and waits for {held.waiting_for}" if held.waiting_for else ""
        return FitReason.RESERVED.value, f"is reserved on {held.candidate.name} by {held.owner}{waits}"
    assert isinstance(result, Fits)
    fits = f"fits on {result.candidate.name}"
    as_member = f"{fits} by itself, but is placed only with its group {item.group}"
    if brake is None:  # the item is a manifest, so it waits for nothing
        return FitReason.FITS.value, as_member if item.group else f"would go to {result.candidate.name}"
    if status.is_unjudged:
        return IneligibleReason.NOT_JUDGED.value, f"{fits}, but has unsupported constraints, so Berth will not place it"
    if status.wait and is_left_to_caller(status.wait):
        return WAITING_FOR_CALLER, f"fits, but {status.wait.message}"
    if isinstance(status.ineligibility, Member):
        if item.message and status.queue is not QueueSource.OWN:
            as_member += f", and {schedulers_word(item)}"
        if brake:
            as_member += f". Placement is paused: {brake}"
        return FitReason.MEMBER_OF_GROUP.value, as_member
    if brake:
        return FitReason.BRAKE.value, f"{fits}, but placement is paused: {brake}"
    return _queue_reason(fits, item, status)


def _no_fit(kind: Kind, item: Item, diagnosis: Diagnosis) -> tuple[str, str]:
    """Return the most frequent rejection, and a sentence that counts all of them."""
    words = kind.messages
    if not diagnosis.reasons:  # the pool is empty, and `words.none` is the reason for that
        return words.none, f"{item.title} needs {kind.messages.describe(item.pool)}, and there is none."
    listed = ", ".join(f"{reason.count} {reason.reason}" for reason in diagnosis.reasons)
    sentence = f"{item.title} fits on 0 of {diagnosis.considered} {words.candidates}: {listed}."
    return diagnosis.reasons[0].reason, sentence


def _queue_reason(fits: str, item: Item, status: ItemStatus) -> tuple[str, str]:
    """Return the reason and the predicate for an item that waits only for the queue. `fits` is like `fits on n1`."""
    place = status.place
    if place is not None and place.item.state is PendingState.IN_FLIGHT:
        return FitReason.IN_FLIGHT.value, f"{fits}, and is being placed"
    if place is not None and place.item.state is PendingState.BACKOFF:
        left = f"{place.item.backoff_left:.0f} s"
        after = _attempts(place) + (f": {place.item.message}" if place.item.errors and place.item.message else "")
        return FitReason.BACKING_OFF.value, f"{fits}, but is in backoff for another {left} after {after}"
    if place is not None and place.item.state is PendingState.RETRY_DELAY and place.item.message:
        return FitReason.PENDING_EVALUATION.value, f"{fits}, but {place.item.message}"
    return FitReason.PENDING_EVALUATION.value, f"{fits}, {status.queue.state_of(item)}"


def _attempts(place: QueuePlace) -> str:
    failed = place.item.attempts + place.item.errors
    return "1 attempt" if failed == 1 else f"{failed} attempts"

"""Chooses the one reason that Explain reports for an item, as a word and as a sentence. It has no side effects.

The first reason that applies wins: the item is ineligible; it does not fit (the most frequent rejection is reported);
or it fits and is waiting for something else. The sentence names only the item's own candidate, because other candidates
may belong to another tenant.
"""

from enum import Enum, auto
from typing import NamedTuple

from berth.no_driver import NO_DRIVER
from berth_server.api.explanation import QueuePlace
from berth_server.api.results import Diagnosis, Fits, PendingItem, PendingState, PlanResult, Unschedulable
from berth_server.api.verdict import VerdictCode
from berth_server.framework.kind import Kind
from berth_server.objects.eligibility import (
    AlreadyAssigned,
    Ineligibility,
    Ineligible,
    IneligibleReason,
    Invalid,
    Member,
)
from berth_server.objects.frozen import Frozen
from berth_server.objects.item import Item
from berth_server.placement.cycle import evaluation
from berth_server.placement.cycle.descriptions import not_eligible
from berth_server.placement.cycle.left_to_callers import WAITING_FOR_CALLER, is_left_to_caller
from berth_server.placement.cycle.resource_quotas import refusal_message
from berth_server.queue.wait import Wait


class FitReason(Enum):
    """The reasons for an item that fits, is reserved or is assigned."""

    ASSIGNED = evaluation.ASSIGNED
    RESERVED = evaluation.RESERVED
    MEMBER_OF_GROUP = evaluation.MEMBER_OF_GROUP
    WAITING_FOR_CALLER = WAITING_FOR_CALLER
    BRAKE = "Brake"
    DRIVER_IS_MISSING = NO_DRIVER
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
        if self is QueueSource.OWN:
            return "and is waiting in the queue"
        return f"but {report_of_scheduler(item)}"


class ItemStatus(Frozen):
    """What may hold an item back apart from the filters. The defaults are those of a manifest."""

    is_stored: bool
    """True for an item of the cluster, and False for a manifest in the request."""
    is_unjudged: bool
    """Whether the item has an unsupported constraint that keeps Berth from placing it."""
    ineligibility: Ineligibility | None = None
    position: QueuePlace | None = None
    brake: str = ""
    """Why the circuit breaker pauses the item's workload, or "" if it does not."""
    why_no_driver: str = ""
    wait: Wait | None = None
    queue: QueueSource = QueueSource.OWN


class ReasonText(NamedTuple):
    """A reason as a word from a closed list, and as a text for the user."""

    word: str
    text: str


def reason_of(kind: Kind, item: Item, plan: PlanResult, status: ItemStatus) -> ReasonText:
    """Return the reason with a whole sentence. `plan` is the result of a dry run."""
    if plan.verdict.code is VerdictCode.REFUSED:
        return ReasonText(plan.verdict.reason, refusal_message(item.title, plan.verdict))

    # What rules the item out goes before the result of the dry run.
    finding = status.ineligibility if isinstance(status.ineligibility, Ineligible | Invalid) else plan.result
    match finding:
        case AlreadyAssigned(candidate=candidate):
            where = candidate.name or candidate.uid or "(unknown)"
            return ReasonText(FitReason.ASSIGNED.value, f"{item.title} is on {where}.")
        case Ineligible(why=IneligibleReason.OTHER_SCHEDULER as why, detail=detail):
            return ReasonText(why.value, _as_sentence(detail))
        case Ineligible(why=IneligibleReason.TERMINAL as why, detail=detail):
            return ReasonText(why.value, f"{item.title} has ended: {detail}.")
        case Ineligible(why=why):
            return ReasonText(why.value, not_eligible(item, finding).message)
        case Invalid(violations=violations):
            return ReasonText(violations[0].reason, not_eligible(item, finding).message)
        case Unschedulable(reservation=None):
            return _reason_of_rejected(kind, item, plan.diagnosis)
        case _:  # the item fits or is reserved
            reason = reason_of_fitting(item, plan, status)
            return ReasonText(reason.word, f"{item.title} {reason.text}.")


def _as_sentence(clause: str) -> str:
    return f"{clause[:1].upper()}{clause[1:]}."


def _reason_of_rejected(kind: Kind, item: Item, diagnosis: Diagnosis) -> ReasonText:
    """Return the most frequent rejection, and a sentence that counts all of them."""
    messages = kind.messages
    is_pool_empty = not diagnosis.reasons
    if is_pool_empty:
        return ReasonText(messages.none, f"{item.title} needs {messages.describe(item.pool)}, and there is none.")
    most_frequent = diagnosis.reasons[0]
    counts = ", ".join(f"{reason.count} {reason.reason}" for reason in diagnosis.reasons)
    sentence = f"{item.title} fits on 0 of {diagnosis.considered} {messages.candidates}: {counts}."
    return ReasonText(most_frequent.reason, sentence)


def reason_of_fitting(item: Item, plan: PlanResult, status: ItemStatus) -> ReasonText:
    """Return the reason of an item that fits or is reserved. Its text has no subject: `fits on n1, and ...`."""
    result = plan.result
    assert isinstance(result, Fits | Unschedulable)
    reservation = result.reservation
    if reservation is not None:
        text = f"is reserved on {reservation.candidate.name} by {reservation.owner}"
        if reservation.waiting_for:
            text += f", and waits for {reservation.waiting_for}"
        return ReasonText(FitReason.RESERVED.value, text)

    assert isinstance(result, Fits)
    if status.is_stored:
        return _reason_of_stored_item(item, result.candidate.name, status)
    # A manifest waits for nothing.
    if item.group:
        return ReasonText(FitReason.FITS.value, _fits_only_with_group(item, result.candidate.name))
    return ReasonText(FitReason.FITS.value, f"would go to {result.candidate.name}")


def _reason_of_stored_item(item: Item, candidate_name: str, status: ItemStatus) -> ReasonText:
    """Return what an item of the cluster waits for, although it fits on the named candidate."""
    fits = f"fits on {candidate_name}"
    if status.is_unjudged:
        text = f"{fits}, but has unsupported constraints, so Berth will not place it"
        return ReasonText(IneligibleReason.NOT_JUDGED.value, text)
    if status.wait and is_left_to_caller(status.wait):
        return ReasonText(WAITING_FOR_CALLER, f"fits, but {status.wait.message}")
    if isinstance(status.ineligibility, Member):
        return _reason_of_member(item, candidate_name, status)
    if status.why_no_driver:
        return ReasonText(NO_DRIVER, f"{fits}, but {status.why_no_driver}")
    if status.brake:
        return ReasonText(FitReason.BRAKE.value, f"{fits}, but placement is paused: {status.brake}")

    if status.position is not None:
        queue_row = status.position.item
        if queue_row.state is PendingState.IN_FLIGHT:
            return ReasonText(FitReason.IN_FLIGHT.value, f"{fits}, and is being placed")
        if queue_row.state is PendingState.BACKOFF:
            return ReasonText(FitReason.BACKING_OFF.value, f"{fits}, but {_describe_backoff(queue_row)}")
        if queue_row.state is PendingState.RETRY_DELAY and queue_row.message:
            return ReasonText(FitReason.PENDING_EVALUATION.value, f"{fits}, but {queue_row.message}")
    return ReasonText(FitReason.PENDING_EVALUATION.value, f"{fits}, {status.queue.state_of(item)}")


def _reason_of_member(item: Item, candidate_name: str, status: ItemStatus) -> ReasonText:
    text = _fits_only_with_group(item, candidate_name)
    if item.message and status.queue is not QueueSource.OWN:
        text += f", and {report_of_scheduler(item)}"
    if status.brake:
        text += f". Placement is paused: {status.brake}"
    return ReasonText(FitReason.MEMBER_OF_GROUP.value, text)


def _fits_only_with_group(item: Item, candidate_name: str) -> str:
    return f"fits on {candidate_name} by itself, but is placed only with its group {item.group}"


def _describe_backoff(queue_row: PendingItem) -> str:
    failure_count = queue_row.attempts + queue_row.errors
    attempts = "1 attempt" if failure_count == 1 else f"{failure_count} attempts"
    text = f"is in backoff for another {queue_row.backoff_left:.0f} s after {attempts}"
    if queue_row.errors and queue_row.message:
        text += f": {queue_row.message}"
    return text


def report_of_scheduler(item: Item) -> str:
    """Return a clause such as `default-scheduler reports: ...`. Only the item's status shows what that process did."""
    scheduler = item.scheduler or "its scheduler"
    if not item.message:
        return f"{scheduler} has not placed it"
    return f"{scheduler} reports: {item.message.removesuffix('.')}"

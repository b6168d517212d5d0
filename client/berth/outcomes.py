"""The results of Plan as dataclasses, so that callers can use `match` instead of reading a protobuf oneof.

For example:
    match berth.outcome(answer):
        case berth.Reserved(reservation): ...
        case berth.Unschedulable(): print(answer.diagnosis.message)
"""

from dataclasses import dataclass
from datetime import UTC, datetime
from typing import TypeAlias

from berth.errors import BerthError
from berth.v1 import placement_service_pb2 as placement_pb
from berth.v1 import resources_pb2 as pb


@dataclass(frozen=True, slots=True)
class Reserved:
    """This call reserved capacity for the item."""

    reservation: pb.Reservation


@dataclass(frozen=True, slots=True)
class AlreadyReserved:
    """The item already had a reservation, made with the same caller identity and owner token."""

    reservation: pb.Reservation


@dataclass(frozen=True, slots=True)
class Fits:
    """A dry run found that the item fits on `candidate`.

    Attributes:
        reservation: The item's existing reservation, if any, which the dry run does not count as used capacity.
        group: The item's group, if any. A member is only placed together with its group.
    """

    candidate: pb.CandidateRef
    reservation: pb.Reservation | None = None
    group: str = ""


@dataclass(frozen=True, slots=True)
class Unschedulable:
    """Nothing fits at present; the response's `diagnosis` has the reasons. The attributes are those of `Fits`."""

    reservation: pb.Reservation | None = None
    group: str = ""


@dataclass(frozen=True, slots=True)
class Ineligible:
    """The item cannot be scheduled as it is, for example because it has ended.

    Attributes:
        why: The reason as one word, such as TERMINAL or RETRY_DELAY.
        detail: Details, such as the path and value of an unsupported field.
        until: When a retry delay ends, in UTC.
    """

    why: str
    detail: str = ""
    until: datetime | None = None


@dataclass(frozen=True, slots=True)
class AlreadyAssigned:
    """The item is already assigned to `candidate`."""

    candidate: pb.CandidateRef


@dataclass(frozen=True, slots=True)
class Invalid:
    """The item's spec is invalid. Each violation has a reason, a field and a message."""

    violations: tuple[placement_pb.Violation, ...]


@dataclass(frozen=True, slots=True)
class Unrecognized:
    """A newer server answered with an outcome that this version does not know."""


Outcome: TypeAlias = (
    Reserved | AlreadyReserved | Fits | Unschedulable | Ineligible | AlreadyAssigned | Invalid | Unrecognized
)
"""The type that `outcome` returns."""


def outcome(answer: placement_pb.PlanResponse) -> Outcome:
    """Convert the response of `plan` to one of the classes below, on which you can `match`."""
    match answer.WhichOneof("result"):
        case "reserved":
            return Reserved(answer.reserved)
        case "already_reserved":
            return AlreadyReserved(answer.already_reserved)
        case "fits":
            return Fits(answer.fits.candidate, _existing_reservation(answer.fits), answer.fits.group)
        case "unschedulable":
            return Unschedulable(_existing_reservation(answer.unschedulable), answer.unschedulable.group)
        case "ineligible":
            return _ineligible(answer.ineligible)
        case "already_assigned":
            return AlreadyAssigned(answer.already_assigned.candidate)
        case "invalid":
            return Invalid(tuple(answer.invalid.violations))
        case _:
            return Unrecognized()


def batch_results(batch: placement_pb.PlanBatchResponse) -> list[placement_pb.PlanResponse | BerthError]:
    """Return, for each plan of a batch, its response or the error that a single call would have raised."""
    return [
        BerthError.from_failure(result.failure) if result.HasField("failure") else result.response
        for result in batch.results
    ]


def _existing_reservation(result: placement_pb.Fits | placement_pb.Unschedulable) -> pb.Reservation | None:
    return result.reservation if result.HasField("reservation") else None


def _ineligible(result: placement_pb.Ineligible) -> Ineligible:
    until = result.until.ToDatetime(UTC) if result.HasField("until") else None
    return Ineligible(_name_of_reason(result.why), result.detail, until)


def _name_of_reason(reason: "placement_pb.IneligibleReason.ValueType") -> str:
    """Return the name without its prefix, or the number of a reason that only a newer server knows."""
    if reason not in placement_pb.IneligibleReason.values():
        return str(reason)
    return placement_pb.IneligibleReason.Name(reason).removeprefix("INELIGIBLE_REASON_")

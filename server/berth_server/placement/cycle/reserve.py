"""Reserve and Release, for a candidate that the caller names.

There is no await between the check and the reservation. A row is a candidate's index in the item's pool.
"""

from dataclasses import dataclass
from typing import Final

from berth_server.api import results
from berth_server.api.decisions import Basis
from berth_server.api.errors import PlacementError, Reason
from berth_server.api.requests import PlanRequest, ReadOptions, ReleaseRequest, ReserveRequest
from berth_server.framework.cycle import Cycle
from berth_server.framework.eligibility import Ineligible
from berth_server.framework.kind import Kind
from berth_server.framework.recheck import CandidateGone, Rejected, recheck, unjudged
from berth_server.objects.candidate import CandidateRef
from berth_server.objects.item import Item
from berth_server.placement.context import decision_results
from berth_server.placement.context.attempts import Attempts
from berth_server.placement.context.cycle_result import CONFLICT, CycleResult, Done
from berth_server.placement.context.decision_ring import DecisionRing
from berth_server.placement.context.reader import Reader
from berth_server.placement.context.telemetry import Telemetry
from berth_server.placement.cycle.descriptions import (
    check_owner,
    check_single,
    conflict,
    not_eligible,
    reservation_info,
    stale_item,
)
from berth_server.placement.cycle.diagnosis import EMPTY_DIAGNOSIS
from berth_server.placement.cycle.quota import check_quota
from berth_server.placement.cycle.rows import rejection_at
from berth_server.state.reservations import End, Reservation, Reservations, State

_ONLY_WHEN_PLACED: Final = {("PodTopologySpread", "TopologySpread"), ("InterPodAffinity", "PodAffinity")}
"""Any Pod that comes or goes elsewhere can cause these. They end neither a running Pod nor a caller's reservation."""


@dataclass(eq=False)
class Reserver:
    """Creates and releases reservations. Calls are idempotent: repeating a Reserve renews the same reservation."""

    _reader: Reader
    _reservations: Reservations
    _attempts: Attempts
    _decisions: DecisionRing
    _telemetry: Telemetry

    async def reserve(self, request: ReserveRequest) -> results.ReserveResult:
        """Run the filters on the named candidate, then reserve it. A repeated call renews the hold."""
        read = ReadOptions(profile=request.profile, deadline=request.deadline)
        item = await self._reader.locate(request.item, read)
        cycle = self._reader.new_cycle(item, request.profile)
        reservation = self.take(cycle, request)
        return results.ReserveResult(self._reader.snapshot(cycle), reservation_info(self._reader.clock, reservation))

    async def release(self, request: ReleaseRequest) -> bool:
        """Release a HELD reservation. Return False if it does not exist."""
        reservation = self._reservations.get(request.reservation_id)
        if reservation is None:
            return False
        if not request.of_others:
            check_owner(reservation, request.owner)
        check_single(reservation)
        if reservation.state is not State.HELD:
            raise _in_progress(reservation)
        self._reservations.drop(reservation, End.RELEASED)
        return True

    def take(self, cycle: Cycle, request: ReserveRequest) -> Reservation:
        """Create or renew a reservation, using a fresh cycle. On PlacementError, nothing new is reserved."""
        item = cycle.item
        self._attempts.of(request.attempt_id, item.uid)
        why = self._reader.ineligibility(item) or unjudged(self._reader.kind(item), item, cycle.view, cycle.profile)
        if why is not None:
            raise not_eligible(item, why)
        held = self._reservations.of_item(item.uid)
        if held is not None:
            return self._renew(cycle, held, request)
        row = row_of(cycle, request.candidate, self._reader.kind(item))
        return self._attempts.record(request.attempt_id, self.hold(cycle, row, request)).unwrap()

    def hold(
        self, cycle: Cycle, row: int, request: PlanRequest | ReserveRequest, diagnosis: results.Diagnosis | None = None
    ) -> CycleResult[Reservation]:
        """Run all filters on `row` again, then reserve it. Raises PlacementError TOO_MANY_HELD.

        `diagnosis` comes from the cycle that chose the row. It is None if the caller named the candidate.
        """
        item, clock = cycle.item, self._reader.clock
        if code := cycle.filter_one(row):
            self._telemetry.metrics.reservation_conflicts["reserve"].inc()
            error = conflict(item, cycle.view.columns.names[row], rejection_at(cycle, row, code))
            return CycleResult(CONFLICT, error)
        if not request.attempt_id:
            check_quota(self._reader, self._reservations, (item,), request.owner)
        assumed = cycle.reserve(row)
        recorded = decision_results.of_cycle(cycle, row, diagnosis or EMPTY_DIAGNOSIS)
        basis = Basis.CALLER if diagnosis is None else Basis.SNAPSHOT
        decision_id = self._decisions.record(item, recorded, request.owner, cycle.profile.name, basis)
        reservation = self._reservations.hold(
            item,
            self._reader.state.candidates[cycle.view.columns.uids[row]],
            owner=request.owner,
            attempt_id=request.attempt_id,
            held_until=clock.monotonic() + request.hold,
            wall=clock.wall(),
            profile=cycle.profile.name,
            assumed=assumed,
        )
        reservation.decision_id = decision_id
        return CycleResult(Done.RESERVED, reservation)

    def _renew(self, cycle: Cycle, held: Reservation, request: ReserveRequest) -> Reservation:
        item = cycle.item
        check_owner(held, request.owner)
        if request.candidate.name != held.candidate.name:
            raise PlacementError(
                Reason.RESERVATION_CONFLICT,
                f"{item.title} is reserved on {held.candidate.name}: release it or bind it.",
                metadata={"candidate": held.candidate.name, "candidate_uid": held.candidate.uid},
                retry_after=0.0,
            )
        if held.state is not State.HELD:
            raise _in_progress(held)
        row_of(cycle, request.candidate, self._reader.kind(item))
        if (invalid := invalidity(self._reader, held)) is not None:
            self._reservations.drop(held, invalid[0])
            self._telemetry.metrics.reservation_conflicts["reserve"].inc()
            raise invalid[1]
        self._reservations.renew(held, self._reader.clock.monotonic() + request.hold)
        return held


def invalidity(reader: Reader, reservation: Reservation) -> tuple[End, PlacementError] | None:
    """Return how a reservation must end because it is no longer valid, and the error, or None if it is valid."""
    item, candidate = reader.state.items.get(reservation.item.uid), reservation.candidate
    if item is None or item.attempt != reservation.item.attempt:
        return End.ITEM_CHANGED, stale_item(reservation.item)
    why = reader.member_ineligibility(item) if reservation.group else reader.ineligibility(item)
    if why is not None:
        return End.ITEM_CHANGED, not_eligible(item, why)
    if reservation.checked_generation == reader.state.generation:
        return None  # nothing has changed since the filters accepted it
    kind, cycle = reader.kind(item), cycle_of(reader, reservation)
    match recheck(kind, cycle, candidate.uid, _waived(cycle, reservation)):
        case Ineligible() as why:
            return End.REJECTED, not_eligible(item, why)
        case CandidateGone():
            namesake = reader.state.candidate_named(item.pool, candidate.name)
            uid = namesake.uid if namesake is not None and namesake.uid != candidate.uid else ""
            return End.CANDIDATE_GONE, stale_target(item, candidate.ref, uid, kind)
        case Rejected(row, code):
            has_same_size = reader.state.candidates[candidate.uid].capacity == candidate.capacity
            is_taken = code in cycle.profile.resolvable and has_same_size and item.spec == reservation.item.spec
            error = conflict(item, candidate.name, rejection_at(cycle, row, code))
            return End.TAKEN if is_taken else End.REJECTED, error
    return None


def cycle_of(reader: Reader, reservation: Reservation) -> Cycle:
    """Start a cycle for a reserved item.

    A lasting reservation ignores nominees, as a running item does. A preemptor that needs its place ends it. Any other
    would be counted twice, because its victims are still there.
    """
    state = reader.state
    cycle = reader.new_cycle(state.items[reservation.item.uid], reservation.profile)
    if cycle.view.nominees and (reservation.is_callers or reservation.pre_bound):
        return Cycle(cycle.profile, cycle.item, state.view(cycle.item, state.holds.nominees()))
    return cycle


def _waived(cycle: Cycle, reservation: Reservation) -> tuple[int, ...]:
    if not reservation.is_callers:
        return reservation.waived
    reasons = enumerate(cycle.profile.reasons, 1)
    return *reservation.waived, *(code for code, reason in reasons if reason in _ONLY_WHEN_PLACED)


def row_of(cycle: Cycle, candidate: CandidateRef, kind: Kind) -> int:
    """Return the row of the named candidate. Raises PlacementError UNKNOWN_CANDIDATE or STALE_TARGET."""
    columns, item = cycle.view.columns, cycle.item
    row = columns.row_of_name.get(candidate.name)
    if row is None:
        raise PlacementError(
            Reason.UNKNOWN_CANDIDATE,
            f"there is no {kind.messages.describe(item.pool, candidate.name)}.",
            metadata={"candidate": candidate.name, **kind.messages.pool_metadata(item.pool)},
        )
    if candidate.uid and candidate.uid != columns.uids[row]:
        raise stale_target(item, candidate, columns.uids[row], kind)
    return row


def stale_target(item: Item, candidate: CandidateRef, uid: str, kind: Kind) -> PlacementError:
    """Return the STALE_TARGET error. `uid` is the recreated candidate's UID, or "" if the candidate left the pool."""
    now = f"has uid {uid} now" if uid else f"is not {kind.messages.describe(item.pool)} any more"
    return PlacementError(
        Reason.STALE_TARGET,
        f"{candidate.name} {now}, it was {candidate.uid}: filter again.",
        metadata={"candidate": candidate.name, "asked_uid": candidate.uid, "uid": uid},
        retry_after=0.0,
    )


def _in_progress(reservation: Reservation) -> PlacementError:
    item = reservation.item
    return PlacementError(
        Reason.BIND_IN_PROGRESS,
        f"{item.title} is being bound to {reservation.candidate.name}: call Bind to wait for the result.",
        metadata={"candidate": reservation.candidate.name, "state": reservation.state.value},
    )

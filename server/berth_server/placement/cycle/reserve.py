"""Reserve and Release: room on a candidate that the caller names. Synchronous between the look and the record."""

from berth_server.api import results
from berth_server.api.errors import PlacementError, Reason
from berth_server.api.requests import ReadOptions, ReleaseRequest, ReserveRequest
from berth_server.framework.cycle import Cycle
from berth_server.framework.kind import Kind
from berth_server.objects.candidate import CandidateRef
from berth_server.objects.item import Item
from berth_server.placement.context.core import Core
from berth_server.placement.context.reader import rejection_at
from berth_server.placement.cycle.descriptions import (
    check_owner,
    check_single,
    conflict,
    not_eligible,
    reservation_info,
)
from berth_server.placement.cycle.plan import Planner, not_judged
from berth_server.state.reservations import End, Reservation, State


class Reserver:
    """Takes and gives back room by name. Natural keys make calls idempotent: the same again renews the same hold."""

    def __init__(self, core: Core, planner: Planner) -> None:
        self._core = core
        self._planner = planner

    async def reserve(self, request: ReserveRequest) -> results.ReserveResult:
        """See ports.Service."""
        read = ReadOptions(profile=request.profile, deadline=request.deadline)
        item = await self._core.reader.locate(request.item, read)
        cycle = self._core.reader.new_cycle(item, request.profile)
        reservation = self.take(cycle, request)
        return results.ReserveResult(self._core.reader.snapshot(cycle), reservation_info(self._core, reservation))

    async def release(self, request: ReleaseRequest) -> bool:
        """See ports.Service."""
        core = self._core
        core.reader.run_due_timers()
        reservation = core.reservations.get(request.reservation_id)
        if reservation is None:
            return False
        if not request.of_others:
            check_owner(reservation, request.owner)
        check_single(reservation)
        if reservation.state is not State.HELD:
            raise _in_progress(reservation)
        core.reservations.drop(reservation, End.RELEASED)
        core.ingest.flush_events()
        return True

    def take(self, cycle: Cycle, request: ReserveRequest) -> Reservation:
        """Reserve or renew, on a look that was just taken. Raises PlacementError; then nothing new is held."""
        core, item = self._core, cycle.item
        core.attempts.of(request.attempt_id, item.uid)
        why = core.ineligibility(item) or not_judged(core.kind(item), cycle)
        if why is not None:
            raise not_eligible(item, why)
        held = core.reservations.of_item(item.uid)
        if held is not None:
            return self._renew(cycle, held, request)
        row = row_of(cycle, request.candidate, core.kind(item))
        return self._planner.reserve(cycle, row, request.owner, request.hold, request.attempt_id)

    def _renew(self, cycle: Cycle, held: Reservation, request: ReserveRequest) -> Reservation:
        core, item = self._core, cycle.item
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
        row = row_of(cycle, request.candidate, core.kind(item))
        code = cycle.judge(row)
        if code:
            core.reservations.drop(held, End.REJECTED)
            core.metrics.reservation_conflicts["reserve"].inc()
            core.ingest.flush_events()
            raise conflict(item, held.candidate.name, rejection_at(cycle, row, code))
        core.reservations.renew(held, core.clock.monotonic() + request.hold)
        return held


def row_of(cycle: Cycle, candidate: CandidateRef, kind: Kind) -> int:
    """Return the row of a candidate that a caller names. Raises PlacementError UNKNOWN_CANDIDATE or STALE_TARGET."""
    columns, item = cycle.view.columns, cycle.item
    row = columns.row_of_name.get(candidate.name)
    if row is None:
        raise PlacementError(
            Reason.UNKNOWN_CANDIDATE,
            f"there is no {kind.describe_pool(item.pool, candidate.name)}.",
            metadata={"candidate": candidate.name, **kind.pool_metadata(item.pool)},
        )
    if candidate.uid and candidate.uid != columns.uids[row]:
        raise stale_target(item, candidate, columns.uids[row], kind)
    return row


def stale_target(item: Item, candidate: CandidateRef, uid: str, kind: Kind) -> PlacementError:
    """Return the error for a candidate that was replaced by another of its name, or left ("")."""
    now = f"has uid {uid} now" if uid else f"is not {kind.describe_member(item.pool)} any more"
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
        f"{item.title} is being bound to {reservation.candidate.name}: call Bind to join it.",
        metadata={"candidate": reservation.candidate.name, "state": reservation.state.value},
    )

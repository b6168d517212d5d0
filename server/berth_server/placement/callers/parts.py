"""Builds the objects that serve callers, and tells them when a caller's reservation begins and ends."""

from berth_server.kinds.pod.devices.reserved import devices_in
from berth_server.placement.binding.parts import BindingParts
from berth_server.placement.callers.end_causes import EndCauses
from berth_server.placement.callers.new_claims import ClaimCreationWaiter
from berth_server.placement.callers.outcomes import CallerOutcomes
from berth_server.placement.callers.recheck_marks import RecheckMarks
from berth_server.placement.callers.records import ReservationRecords
from berth_server.placement.callers.renewal import Renewer
from berth_server.placement.callers.restore import ReservationRestorer
from berth_server.placement.callers.transfer import Transfers
from berth_server.placement.callers.turns import CallerRelease, Turns
from berth_server.placement.callers.wait_for_reservation import WaitForReservationHandler
from berth_server.placement.callers.wait_subjects import WaitSubjects
from berth_server.placement.context.parts import ContextParts
from berth_server.placement.cycle.caller_limits import CallerLimits
from berth_server.placement.cycle.validity import fingerprint_of
from berth_server.placement.groups.holds import GroupHolds
from berth_server.placement.preemption.ongoing import evicted_priority
from berth_server.placement.preemption.parts import PreemptionParts
from berth_server.placement.queueing.pop_and_done import PopAndDone
from berth_server.placement.status.reporter import PendingStatusReporter
from berth_server.state.reservation_records import EXTENDER, End, Reservation


class CallerParts:
    """The objects that serve a caller, from its wait in the queue to the end of its reservation."""

    def __init__(
        self,
        context: ContextParts,
        caller_limits: CallerLimits,
        holds: GroupHolds,
        reporter: PendingStatusReporter,
        binding: BindingParts,
        pop_and_done: PopAndDone,
        preemption: PreemptionParts,
    ) -> None:
        self._context = context
        self._brake = binding.brake
        self._preemption = preemption
        self._has_taken_over = False

        self.end_causes = EndCauses(context.reader, context.reservations)
        self.records = ReservationRecords(context, reporter)
        self.turns = Turns(context, holds, pop_and_done.groups, reporter, preemption)
        self.outcomes = CallerOutcomes(context, reporter, holds, self.end_causes, self.turns)
        self.renewer = Renewer(context, holds, self.end_causes)
        subjects = WaitSubjects(context, holds)
        self.wait_for_reservation = WaitForReservationHandler(
            context, caller_limits, subjects, pop_and_done, self.turns
        )
        self.release = CallerRelease(context, holds, subjects, self.turns)
        self.new_claims = ClaimCreationWaiter(context.reader, holds)
        self.transfers = Transfers(context, caller_limits, self.end_causes, self.records, self.new_claims)
        self._recheck_marks = RecheckMarks(context, on_new_fingerprint=self.records.store_soon)
        """Marks the reservations that the next renewal must check."""

        context.ingest.subscribe(self._recheck_marks.updated)
        context.ingest.subscribe(self.wait_for_reservation.updated)
        context.ingest.subscribe(self.turns.updated)
        context.ingest.subscribe(self.new_claims.updated)
        context.reservations.began = self._reservation_began
        context.reservations.held_again = self._reservation_held_again
        context.reservations.ttl_changed = self.records.store_soon
        binding.hold_binder.store = self.records.store_now

    def take_over(self) -> None:
        """Restore the reservations and the turns of the previous leader. Call it before this replica decides anything.

        It runs once, and does nothing until this replica leads and has read the cluster.
        """
        is_ready = self._context.reader.replica.leader and self._context.ingest.synced
        if self._has_taken_over or not is_ready:
            return
        self._has_taken_over = True
        ReservationRestorer(self._context, self.records, self.end_causes).restore()
        self.turns.expect_callers()

    def _reservation_began(self, reservation: Reservation) -> None:
        """Handle the start of any reservation. For a caller's, note what later checks and the next leader need."""
        if reservation.owner == EXTENDER:
            # A Pod of another scheduler is being bound, and may be in the way of a caller's reservation.
            self._recheck_marks.mark_neighbours_of(reservation.item, End.TAKEN)
        if not reservation.is_callers:
            return
        if not reservation.is_inherited:  # an inherited reservation has these facts from its record
            self._note_initial_facts(reservation)
            self.records.store_soon(reservation)
        self.end_causes.forget_end_of_tree(reservation)
        self._recheck_marks.start_watching(reservation)

    def _note_initial_facts(self, reservation: Reservation) -> None:
        """Note on a new reservation what is true at its start, and could not be found out later."""
        state = self._context.state
        item = reservation.item
        reservation.fingerprint = fingerprint_of(item)  # a checksum, which reveals later changes of the item
        reservation.devices = devices_in(state.assumed.of_claimant(item.uid))

        # The highest priority that the item's preemption has removed for this place, if any.
        preemption = self._preemption.ongoing(item.uid)
        plan = preemption.plan if preemption else None
        reservation.evicted_priority = evicted_priority(state, item, reservation.candidate.uid, plan)

    def _reservation_held_again(self, reservation: Reservation) -> None:
        """Start a new TTL for a reservation that stays after its bind has failed for a temporary reason."""
        self._context.reservations.renew(reservation, self._context.reader.clock.monotonic() + reservation.ttl)
        self._brake.end_stall(reservation.item)
        self.records.store_soon(reservation)

    def reservation_ended(self, reservation: Reservation, end: End) -> None:
        """Follow the end of any reservation."""
        # Do this for every reservation. If a driver's attempt has taken over a caller's, `is_callers` has become False.
        self._recheck_marks.stop_watching(reservation)
        if reservation.is_callers:
            self.end_causes.ended(reservation.id, reservation.group, reservation.owner, end)
            self.records.reservation_ended(reservation, end)
            self.turns.reservation_ended(reservation)

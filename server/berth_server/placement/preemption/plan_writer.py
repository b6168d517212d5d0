"""Sends the writes of a preemption, in an order in which no victim is removed in vain.

`Actuator` has the writes sent with two methods:

1. `prepare`, once. It waits for the dry run of the preemptor's binding, which must succeed. A plan may also rely on
   other preemptions, for example on the capacity that their victims will free. If one of those is called off, its
   victims stay. So `prepare` waits for their dry runs too, and for the current writes of those of lower priority. Then
   it asks for the taints, and ends the drivers' reservations that are in the way.
2. `try_writes`, once and again for each retry. It writes the nominations and the taints, checks the plan, and
   announces the eviction in each victim's status. Then it checks the plan again, and only then removes the victims.

A step begins only if the step before it has succeeded for all victims. The preemption can end at any await, such as
when its preemptor is deleted. That is why the steps keep asking whether it `is_current`.
"""

from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from typing import Final

from berth_server.objects.frozen import Frozen
from berth_server.objects.steps import ShortSteps
from berth_server.placement.context.reader import Reader
from berth_server.placement.preemption.evictor import Evictor
from berth_server.placement.preemption.ongoing import DryRun, Eviction, Ongoing, OngoingTable
from berth_server.placement.preemption.tainter import Tainter
from berth_server.placement.preemption.validity import Validator
from berth_server.placement.status.reporter import PendingStatusReporter
from berth_server.placement.writes.dispatcher import for_each
from berth_server.state.reservation_records import End
from berth_server.state.reservations import Reservations


class TryResult(Frozen):
    """How one try of a preemption's writes has ended."""

    is_incomplete: bool = False
    """Whether a write has failed, or the preemption has ended before all writes were sent."""
    objection: str = ""
    """Why the preemption must be called off, if it must."""

    @property
    def is_success(self) -> bool:
        """Whether the preemption can go on to its next step."""
        return not self.is_incomplete and not self.objection


_SUCCESS: Final = TryResult()
_INCOMPLETE: Final = TryResult(is_incomplete=True)
_FAILED: Final = "failed"
"""The outcome, as the metric labels it, of a preemption in which an eviction was forbidden. It stops the others."""


@dataclass(eq=False)
class PlanWriter:
    """Makes single tries of a preemption's writes. `Actuator` decides what follows from each result."""

    _reader: Reader
    _reservations: Reservations
    _table: OngoingTable
    _reporter: PendingStatusReporter
    _evictor: Evictor
    _validator: Validator
    _tainter: Tainter | None
    _request_review: Callable[[], None]
    """Starts a review, which ends the preemptions whose place something else has taken."""
    _call_off_if_displaced: Callable[[Ongoing], Awaitable[None]]
    """Calls a preemption off if it waits to retry a write, and its plan no longer holds."""

    async def prepare(self, ongoing: Ongoing, own_dry_run: DryRun, earlier_dry_runs: Sequence[DryRun]) -> TryResult:
        """Wait until the writes may begin. `earlier_dry_runs` were in flight when the preemption started."""
        objection = await self._wait_for_dry_run(own_dry_run)
        if not objection and ongoing.evictions:
            objection = await _wait_for_earlier_dry_runs(earlier_dry_runs)
        if not objection and ongoing.evictions:
            objection = await self._wait_for_lower_priorities(ongoing)

        if not self._table.is_current(ongoing):
            return _INCOMPLETE
        if objection:
            return TryResult(objection=objection)

        self.request_taints(ongoing)
        self._end_reservations_of_drivers(ongoing)
        return _SUCCESS

    async def _wait_for_dry_run(self, dry_run: DryRun) -> str:
        """Return why the preemptor's binding would fail, or ""."""
        try:
            return await dry_run
        finally:
            # A review gives up no lost place while a dry run is in flight, so repeat it. That dry run's preemption may
            # be what has taken the place, and gives it back if the dry run fails.
            self._table.dry_runs.discard(dry_run)
            self._request_review()

    async def _wait_for_lower_priorities(self, ongoing: Ongoing) -> str:
        """Deal with the preemptions of lower priority whose victims this plan awaits. Return an objection, or "".

        If this plan takes the place of one of them, that one is called off and spares its victims. This plan then no
        longer holds either, so it is checked again afterwards.
        """
        lower_preemptions = {
            other
            for other in self._table.find_awaiting(ongoing.plan.awaited)
            if other.is_writing and other.plan.priority < ongoing.plan.priority
        }
        if not lower_preemptions:
            return ""
        for other in lower_preemptions:
            await other.try_ended.wait()
            await self._call_off_if_displaced(other)
        return await self.find_objection(ongoing)

    def request_taints(self, ongoing: Ongoing) -> None:
        """Ask for a taint on each of the plan's candidates, if taints are enabled and Berth may write them."""
        if self._tainter is not None and self._tainter.is_allowed:
            ongoing.tainted = frozenset(member.candidate for member in ongoing.plan.placed)
            self._tainter.want(ongoing.tainted)

    def _end_reservations_of_drivers(self, ongoing: Ongoing) -> None:
        """End the reservations of lower priority that are in the way and still wait for their claims.

        A caller that loses its reservation is harmed like a victim, so `try_writes` ends those only with the victims.
        """
        in_the_way = self._validator.yielding_reservations(ongoing.plan)
        of_drivers = [reservation for reservation in in_the_way if not reservation.is_callers]
        self._reservations.drop_all(of_drivers, End.YIELDED)

    async def try_writes(self, ongoing: Ongoing) -> TryResult:
        """Write the nominations, the taints and the announcements, check the plan again, and remove the victims."""
        evictions = ongoing.evictions

        # Before a retry, the cluster has had time to change.
        is_retry = ongoing.failures > 0
        if is_retry and (objection := await self.find_objection(ongoing)):
            return TryResult(objection=objection)

        # 1. Keep the place for the preemptor.
        are_nominated = await for_each(sorted(ongoing.waiting), self._reporter.confirm)
        if not are_nominated or not self._table.is_current(ongoing):
            return _INCOMPLETE
        taint_result = await self._write_taints(ongoing)
        if not taint_result.is_success:
            return taint_result

        # 2. Announce the evictions.
        announcement_result = await self._announce(ongoing)
        if not announcement_result.is_success:
            return announcement_result

        # 3. Check the plan for the last time, if it harms a victim or revokes the reservation of a caller.
        is_harmful = bool(evictions or self._validator.revoked_reservations(ongoing.plan))
        if is_harmful and (objection := await self.find_objection(ongoing)):
            return TryResult(objection=objection)

        # 4. Free the place.
        if self._table.is_current(ongoing):
            self._reservations.drop_all(self._validator.revoked_reservations(ongoing.plan), End.YIELDED)
        are_removed = await self._remove_victims(ongoing)
        return _SUCCESS if are_removed else _INCOMPLETE

    async def _write_taints(self, ongoing: Ongoing) -> TryResult:
        if self._tainter is None:
            return _SUCCESS
        if await self._tainter.confirm(ongoing.tainted):
            return _SUCCESS
        if self._tainter.is_allowed:
            return _INCOMPLETE
        return TryResult(objection="the API server has refused the taint")

    async def _announce(self, ongoing: Ongoing) -> TryResult:
        """Mark the victims if the plan still holds. A mark can be withdrawn, but controllers may have acted on it."""
        if ongoing.evictions and (objection := await self.find_objection(ongoing)):
            return TryResult(objection=objection)
        are_announced = await for_each(ongoing.evictions, self._evictor.announce)
        return _SUCCESS if are_announced else _INCOMPLETE

    async def _remove_victims(self, ongoing: Ongoing) -> bool:
        """Evict the units of victims concurrently. Return whether all writes succeeded.

        The try stops if the preemption ends, if a member stops waiting, or if the API server forbids one eviction.
        """
        member_count = len(ongoing.waiting)

        def is_still_wanted() -> bool:
            has_failed = ongoing.label_if_unscheduled == _FAILED
            all_still_wait = len(ongoing.waiting) == member_count
            return self._table.is_current(ongoing) and all_still_wait and not has_failed

        async def remove_unit(eviction: Eviction) -> bool:
            is_done = await self._evictor.remove(eviction, is_still_wanted)
            if eviction.is_refused:
                ongoing.label_if_unscheduled = _FAILED
            return is_done

        return await for_each(ongoing.evictions, remove_unit)

    async def find_objection(self, ongoing: Ongoing) -> str:
        """Return why a preemption's plan no longer holds, or ""."""
        pause = ShortSteps(self._reader.clock)
        # Once the writes are over, `ongoing.evictions` is emptied, and no longer shows that a victim was removed.
        are_writes_over = not ongoing.is_writing
        may_have_evicted = are_writes_over or ongoing.has_committed_eviction
        return await self._validator.objection(
            ongoing.preemptor, ongoing.plan, ongoing.profile, pause, may_have_evicted=may_have_evicted
        )


async def _wait_for_earlier_dry_runs(dry_runs: Sequence[DryRun]) -> str:
    """Return an objection if the dry run of an earlier preemption fails, or else "".

    A plan counts on the victims of the earlier preemptions, and avoids their places.
    """
    refusals = [await dry_run for dry_run in dry_runs]
    if any(refusals):
        return "it was planned beside a preemption that was called off"
    return ""
